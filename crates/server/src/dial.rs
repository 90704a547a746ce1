//! Connects to the client API of another node.

use drover_tls::Dialer;
use tonic::transport::{Channel, Endpoint, Error};

/// The user agent of a node that calls another's client API.
pub const NODE_AGENT: &str = "drover-node";

/// The endpoint through which this node calls the client API of the node at `address`.
///
/// # Errors
/// If the address is invalid.
pub fn peer_endpoint(address: &str) -> Result<Endpoint, Error> {
    Endpoint::from_shared(format!("http://{address}"))?.user_agent(NODE_AGENT)
}

/// Connects to a [`peer_endpoint`].
///
/// # Errors
/// If the address is invalid or the connection fails.
pub async fn connect_to_peer(dialer: &Dialer, address: &str) -> Result<Channel, Error> {
    dialer.connect(peer_endpoint(address)?).await
}
