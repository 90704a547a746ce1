//! Waits for started nodes to register in the catalog.

use drover_client::{Client, RegisteredNode};
use drover_testkit::wait::eventually;

/// Waits until every node has registered and is live.
pub async fn all_live(client: &Client, count: usize) {
    eventually("all nodes to be registered", || async {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let live = nodes.iter().filter(|node| node.live).count();
        if live == count { Ok(()) } else { Err(format!("{live} are live")) }
    })
    .await;
}

/// Waits until every node has registered the `moves` capability, without which moves are refused.
pub async fn all_can_move(client: &Client) {
    eventually("all nodes to have registered", || async {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let able = |node: &RegisteredNode| node.capabilities.iter().any(|name| name == "moves");
        if nodes.iter().all(able) { Ok(()) } else { Err(format!("{nodes:?}")) }
    })
    .await;
}
