//! No node stays on a stale catalog while it can reach a current one.

use std::time::Duration;

use drover_client::{GroupId, NodeId, RouteId};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use drover_testkit::{Cluster, wait_for_match};
use drover_wire::decode_topology;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::{WatchRoutesRequest, WatchTopologyRequest};

/// A few seconds, with a margin for a busy machine.
const SOON: Duration = Duration::from_secs(12);
/// Long enough for a replica that is cut off to notice it, and for a call to each unreachable node to time out.
const LOSS_OF_CONTACT: Duration = Duration::from_secs(18);
/// Leads the default group throughout.
const LEADER: NodeId = NodeId(3);

async fn start() -> Cluster {
    let cluster = Cluster::builder().nodes(5).data_groups(1).with_proxies().start().await.unwrap();
    cluster.lead(GroupId::DEFAULT, LEADER, TIMEOUT).await.unwrap();
    wait_for_match!("every node to register", TIMEOUT, cluster.client().await.unwrap().nodes().await,
        Ok(nodes) if nodes.iter().all(|node| !node.capabilities.is_empty()));
    cluster
}

fn cut_from_majority(cluster: &Cluster, node: NodeId) {
    (3..=5).for_each(|other| cluster.cut_link(node, NodeId(other)));
}

/// Removes nodes from the default group, and waits until the leader has finished.
async fn remove(cluster: &Cluster, nodes: &[NodeId]) {
    cluster.client_of(LEADER).await.unwrap().remove_replicas(GroupId::DEFAULT, nodes, "test").await.unwrap();
    wait_removal_known(cluster, LEADER, nodes[0], TIMEOUT).await;
}

async fn wait_removal_known(cluster: &Cluster, observer: NodeId, removed: NodeId, timeout: Duration) {
    wait_until(&format!("node {observer} to learn of the removal of node {removed}"), timeout, async || {
        let mut client = ClusterClient::connect(url(cluster, observer)).await.unwrap();
        let mut updates = client.watch_topology(WatchTopologyRequest::default()).await.unwrap().into_inner();
        let cached = decode_topology(updates.message().await.unwrap().unwrap()).unwrap();
        let group = &cached.groups[&GroupId::DEFAULT];
        if group.replicas.contains_key(&removed) { Err(format!("{group:?}")) } else { Ok(()) }
    })
    .await
    .unwrap();
}

fn url(cluster: &Cluster, node: NodeId) -> String {
    format!("http://{}", cluster.node(node).grpc_address())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn two_removed_replicas_that_follow_each_other_learn_of_their_removal() {
    let cluster = start().await;
    let pair = [NodeId(1), NodeId(2)];
    pair.iter().for_each(|node| cut_from_majority(&cluster, *node));
    tokio::join!(remove(&cluster, &pair), tokio::time::sleep(LOSS_OF_CONTACT));
    cluster.heal();
    for node in pair {
        wait_removal_known(&cluster, node, node, SOON).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_reaches_no_member_gets_topology_and_routes_from_another_node() {
    let cluster = start().await;
    let node = NodeId(1);
    let relay = NodeId(2);
    remove(&cluster, &[relay]).await;
    wait_removal_known(&cluster, node, relay, SOON).await;
    cut_from_majority(&cluster, node);
    remove(&cluster, &[node]).await;
    wait_removal_known(&cluster, node, node, SOON).await;

    let admin = cluster.client_of(LEADER).await.unwrap();
    let before = admin.routes().await.unwrap();
    admin.split_route(before.version, RouteId(before.routes[0].route_id), "m", "test").await.unwrap();
    let mut client = DistributionClient::connect(url(&cluster, node)).await.unwrap();
    let request = WatchRoutesRequest { known_version: before.version.0, ..Default::default() };
    let mut newer = client.watch_routes(request).await.unwrap().into_inner();
    assert!(tokio::time::timeout(SOON, newer.message()).await.unwrap().unwrap().is_some());
}
