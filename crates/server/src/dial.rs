//! Connects to the client API of another node.

use std::time::Duration;

use drover_tls::Dialer;
use tonic::transport::{Channel, Endpoint, Error};

/// The user agent of a node that calls another's client API.
pub const NODE_AGENT: &str = "drover-node";

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// One dialer for each IP address of a seed, whose name may list several nodes, including this one. A name that does not
/// resolve gets `dialer` itself, which tries again and reports the cause.
pub(crate) async fn each_address(dialer: &Dialer, seed: &str) -> Vec<Dialer> {
    let resolved = tokio::time::timeout(RESOLVE_TIMEOUT, dialer.resolve(seed)).await;
    resolved.ok().and_then(Result::ok).unwrap_or_else(|| vec![dialer.clone()])
}

/// Like [`each_address`] for several seeds, each of which is returned with its dialers.
pub(crate) async fn all_addresses(dialer: &Dialer, seeds: &[String]) -> Vec<(Dialer, String)> {
    let resolved = futures::future::join_all(seeds.iter().map(|seed| each_address(dialer, seed))).await;
    resolved.into_iter().zip(seeds).flat_map(|(all, seed)| all.into_iter().map(|one| (one, seed.clone()))).collect()
}

/// The endpoint through which this node calls the client API of the node at `address`.
///
/// # Errors
/// If the address is invalid.
pub fn peer_endpoint(address: &str) -> Result<Endpoint, Error> {
    // `h2` counts each late response to a cancelled call, and would close the connection after 1,024.
    Endpoint::from_shared(format!("http://{address}"))?.http2_max_local_error_reset_streams(None).user_agent(NODE_AGENT)
}

/// Connects to a [`peer_endpoint`].
///
/// # Errors
/// If the address is invalid or the connection fails.
pub async fn connect_to_peer(dialer: &Dialer, address: &str) -> Result<Channel, Error> {
    dialer.connect(peer_endpoint(address)?).await
}
