//! Waits for started nodes to register in the catalog.

use drover_client::{Client, RegisteredNode};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;

/// Waits until every node has registered and is live.
pub async fn all_live(client: &Client, count: usize) {
    wait_until("all nodes to be registered", TIMEOUT, || async {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let live = nodes.iter().filter(|node| node.live).count();
        if live == count { Ok(()) } else { Err(format!("{live} are live")) }
    })
    .await
    .unwrap();
}

/// Waits until every node has registered the `moves` capability, without which moves are refused.
pub async fn all_can_move(client: &Client) {
    wait_until("all nodes to have registered", TIMEOUT, || async {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let able = |node: &RegisteredNode| node.capabilities.iter().any(|name| name == "moves");
        if nodes.iter().all(able) { Ok(()) } else { Err(format!("{nodes:?}")) }
    })
    .await
    .unwrap();
}
