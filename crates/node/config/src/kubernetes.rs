//! Recognizes the variables that Kubernetes injects into a pod for each Service in its namespace. Those of a Service
//! named `drover-cluster` or `drover-node-1` start like settings.

/// Whether a variable describes a Service, whatever its name.
pub(super) fn is_service_link(variable: &str, value: &str) -> bool {
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    let words: Vec<&str> = variable.split('_').collect();
    match words[..] {
        [.., "SERVICE", "HOST" | "PORT"] => true,
        // A named port.
        _ if variable.contains("_SERVICE_PORT_") && is_port(value) => true,
        [.., "PORT", port, "TCP" | "UDP" | "SCTP"]
        | [.., "PORT", port, "TCP" | "UDP" | "SCTP", "PROTO" | "PORT" | "ADDR"] => is_port(port),
        // Only the value tells this from a mistaken setting such as `DROVER_NODE_PORT=7400`.
        [.., "PORT"] => matches!(value.split_once("://"), Some(("tcp" | "udp" | "sctp", _))),
        _ => false,
    }
}
