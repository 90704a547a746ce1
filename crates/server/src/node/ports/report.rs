//! Lists the node's ports in its status, its probes and its metrics.

use std::sync::Arc;

use drover_config::{Config, PORTS};
use drover_datadir::DataDir;
use drover_seams::blocking;
use drover_wire::proto::v1::PortStatus;
use drover_wire::proto::v1::port_status::State;
use tokio_util::sync::CancellationToken;

use crate::status::ports::NodePorts;
use crate::status::{Nodes, ReadinessSlot};

/// Reports the ports that are on, and those that were on at the previous start.
pub fn start(
    config: &Config,
    data: &DataDir,
    nodes: &Nodes,
    readiness: &Arc<ReadinessSlot>,
    leaving: CancellationToken,
) {
    let view = nodes.view();
    let previous = blocking::here(|| data.known_ports());
    let listed = list(config, &previous, view.tls.dialer().is_tls());
    readiness.set_ports(NodePorts { listed, front: Arc::clone(&view.front), leaving });
    nodes.report_ports(readiness);
    // The slot holds the metrics, so a strong reference would keep a stopped node's stores open.
    let readiness = Arc::downgrade(readiness);
    view.front.metrics().on_scrape(move |metrics| {
        for port in readiness.upgrade().iter().flat_map(|readiness| readiness.ports()) {
            let gauge = metrics.port_ready.with_label_values(&[&port.port, &port.protocol]);
            gauge.set((port.state() == State::Ready).into());
        }
    });
}

/// Saves the ports for the next start. Call it once this one has succeeded, so that a failed start forgets no port.
pub fn save(config: &Config, data: &DataDir) {
    let names: Vec<&str> = config.ports().map(|(port, _)| port.name).collect();
    if let Err(error) = blocking::here(|| if data.known_ports() == names { Ok(()) } else { data.save_ports(&names) }) {
        tracing::warn!(%error, "cannot save the list of ports");
    }
}

fn list(config: &Config, previous: &[String], has_tls: bool) -> Vec<PortStatus> {
    let mut listed = Vec::new();
    for port in PORTS {
        let (url, state) = match (port.listen)(config) {
            Some(listen) => {
                let address = config.advertised(listen, (port.advertise)(config));
                (format!("{}://{address}", port.schemes[usize::from(has_tls)]), State::Unready)
            }
            None if previous.iter().any(|name| name == port.name) => {
                tracing::warn!(setting = port.setting, "the node restarted without a port that it had");
                (String::new(), State::Missing)
            }
            None => continue,
        };
        listed.extend(port.serves.iter().map(|served| PortStatus {
            port: port.name.to_owned(),
            protocol: served.protocol.name.to_owned(),
            keyspace: served.name(config).to_owned(),
            url: url.clone(),
            state: state.into(),
            ..Default::default()
        }));
    }
    listed
}
