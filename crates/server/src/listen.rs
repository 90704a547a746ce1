//! Binds the node's ports.

use std::io;
use std::net::SocketAddr;

use drover_seams::net;
use tokio::net::TcpListener;

/// A failure to bind a port.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} ({setting}): {}", self.explain())]
pub struct ListenError {
    pub(crate) address: SocketAddr,
    /// The setting that holds the address.
    pub(crate) setting: &'static str,
    pub(crate) cause: io::Error,
}

impl ListenError {
    fn explain(&self) -> String {
        match self.cause.kind() {
            io::ErrorKind::AddrInUse => {
                let hint = if self.setting.starts_with("node.") { " (--listen moves both ports)" } else { "" };
                format!("the port is in use by another process; stop it or choose another port{hint}")
            }
            io::ErrorKind::AddrNotAvailable => {
                "this machine has no such address; use a local address, or 0.0.0.0 for all interfaces".to_owned()
            }
            _ => self.cause.to_string(),
        }
    }
}

/// Opens a port. `setting` is the path of the setting that holds `address`.
///
/// # Errors
/// If the port is in use, the address is not local, or binding fails for another reason.
pub async fn listen(setting: &'static str, address: SocketAddr) -> Result<TcpListener, ListenError> {
    TcpListener::bind(address).await.map_err(|cause| ListenError { address, setting, cause })
}

/// A source of incoming connections.
pub enum Incoming {
    /// A TCP listener.
    Tcp(TcpListener),
    /// A listener on the simulated network.
    Simulated(net::Incoming),
}

/// Like [`listen`], but uses the simulated network in a simulation.
///
/// # Errors
/// As [`listen`].
pub async fn listen_for_nodes(setting: &'static str, address: SocketAddr) -> Result<Incoming, ListenError> {
    match drover_seams::simulated() {
        None => listen(setting, address).await.map(Incoming::Tcp),
        Some(network) => {
            let incoming = network.listen(address).await;
            incoming.map(Incoming::Simulated).map_err(|cause| ListenError { address, setting, cause })
        }
    }
}

/// The protocols that a probe of `name` covers: all those of a port, or one.
pub(crate) fn probed_protocols(name: &str) -> impl Iterator<Item = &'static str> {
    let all =
        drover_config::PORTS.iter().flat_map(|port| port.serves.iter().map(|served| (port.name, served.protocol.name)));
    all.filter(move |(port, protocol)| *port == name || *protocol == name).map(|(_, protocol)| protocol)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_in_use_and_a_foreign_address_are_named_with_their_setting() {
        let taken = listen("node.admin_listen", "127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = taken.local_addr().unwrap();
        let error = listen("node.grpc_listen", address).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("the port is in use"), "{text}");
        assert!(text.contains(&address.to_string()) && text.contains("node.grpc_listen"), "{text}");
        // 192.0.2.0/24 is set aside for documentation.
        let error = listen("node.grpc_listen", "192.0.2.1:0".parse().unwrap()).await.unwrap_err();
        assert!(error.to_string().contains("this machine has no such address"), "{error}");
    }
}
