//! Clients can connect while a node hangs.

use std::time::Duration;

use drover_client::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;

/// Shorter than the time that nodes and clients wait for an unresponsive node.
const SHORT: Duration = Duration::from_millis(900);

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_node_does_not_delay_new_clients() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    // Node 1 leads no group, so clients must ask it for the address of node 2.
    cluster.lead_all(NodeId(2)).await.unwrap();
    cluster.client_of(NodeId(1)).await.unwrap().put("k", "v").await.unwrap();
    cluster.node(NodeId(3)).stop().unwrap();
    let of = |nodes: &[u64]| nodes.iter().map(|node| cluster.node(NodeId(*node)).grpc_address()).collect::<Vec<_>>();
    for endpoints in [of(&[1]), of(&[1, 3]), of(&[1, 2, 3])] {
        let connecting = Client::builder().endpoints(endpoints).connect_timeout(SHORT).deadline(TIMEOUT).connect();
        let client = connecting.await.unwrap();
        assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
        client.put("k", "v").await.unwrap();
    }
    cluster.node(NodeId(3)).resume().unwrap();
}
