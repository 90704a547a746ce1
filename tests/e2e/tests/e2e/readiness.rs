//! `/readyz` reports whether a node can serve.

use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::http_get;
use drover_types::NodeId;

#[tokio::test]
async fn a_single_node_stays_ready() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    // A replica is not ready after three seconds without contact with a quorum.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let response = http_get(&cluster.node(NodeId(1)).admin_address(), "/readyz").await.unwrap();
    assert_eq!(response.status, 200, "{}", response.body);
}
