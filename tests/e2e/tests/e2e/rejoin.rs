//! Nodes that restart at new addresses, or temporarily without their disk.

use std::path::Path;
use std::time::Duration;

use drover_client::{Client, Interval, Reason};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT, http_get};
use drover_testkit::wait::{WaitError, eventually, wait_until};
use drover_transport::PeerIdentities;
use drover_types::NodeId;

use crate::registered::all_live;

fn settings(path: &Path) -> toml::Table {
    std::fs::read_to_string(path).unwrap().parse().unwrap()
}

/// The stored catalog has the old addresses, and cannot be updated until the default group has a leader.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_change_addresses_reconnect_through_their_configuration() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    cluster.client().await.unwrap().put("k", "v").await.unwrap();
    let ends = futures::future::join_all(cluster.nodes().iter().map(|node| node.terminate(TIMEOUT))).await;
    assert!(ends.into_iter().all(|end| end.unwrap().success()));

    let moved = on_new_ports(&cluster);
    moved.start_all(TIMEOUT).await.unwrap();

    let client = moved.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
    client.put("k", "w").await.unwrap();
    wait_addresses(&client, &moved.endpoints()).await;
}

/// Prepares the same nodes on new ports, without starting them.
fn on_new_ports(cluster: &Cluster) -> Cluster {
    let moved = Cluster::builder().data_groups(1).prepare().unwrap();
    for node in moved.nodes() {
        let before = cluster.node(node.id());
        let mut table = settings(node.config_path());
        table.insert("cluster".to_owned(), settings(before.config_path())["cluster"].clone());
        let data_dir = before.data_dir().display().to_string();
        table["node"].as_table_mut().unwrap().insert("data_dir".to_owned(), data_dir.into());
        std::fs::write(node.config_path(), table.to_string()).unwrap();
    }
    moved
}

async fn wait_addresses(client: &Client, expect: &[String]) {
    eventually("the catalog to know the new addresses", async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let known: Vec<String> = nodes.into_iter().map(|node| node.grpc_address).collect();
        if known == expect { Ok(()) } else { Err(format!("{known:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_follows_a_rolling_address_change() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let moved = on_new_ports(&cluster);
    let mut addresses = cluster.endpoints();
    for (at, node) in moved.nodes().iter().enumerate() {
        client.put("k", node.id().to_string()).await.unwrap();
        assert!(cluster.node(node.id()).terminate(TIMEOUT).await.unwrap().success());
        node.start_and_wait().await.unwrap();
        addresses[at] = node.grpc_address();
        wait_addresses(&client, &addresses).await;
    }
    client.put("k", "w").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "w");
}

/// The other cluster's node has the same id as the previous one, and leads all its groups.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_ignores_another_cluster_at_a_reused_address() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let gone = cluster.node(NodeId(1));
    cluster.lead_all(gone.id()).await.unwrap();
    client.put("k", "v").await.unwrap();
    gone.kill().unwrap();

    let address = gone.grpc_address();
    let other = Cluster::builder().nodes(1).data_groups(1).prepare().unwrap();
    let foreign = &other.nodes()[0];
    let text = std::fs::read_to_string(foreign.config_path()).unwrap();
    std::fs::write(foreign.config_path(), text.replace(&foreign.grpc_address(), &address)).unwrap();
    foreign.start_and_wait().await.unwrap();

    for n in 0..20 {
        assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
        client.put(format!("k/{n}"), "v").await.unwrap();
    }
    let foreign_client = Client::connect([address.clone()]).await.unwrap();
    assert_eq!(foreign_client.count(Interval::all(), None).await.unwrap(), 0, "the client wrote to the wrong cluster");
    let both = [cluster.node(NodeId(2)).grpc_address(), address];
    let refused = Client::connect(both).await.unwrap_err();
    assert_eq!(refused.reason, Reason::WrongCluster, "{refused}");
}

/// Waits until `node` has stored a data directory identity for `other`.
async fn wait_known(node: &Node, other: NodeId, timeout: Duration) -> Result<(), WaitError> {
    let what = format!("node {} to know node {other}", node.id());
    wait_until(&what, timeout, async || {
        let peers = PeerIdentities::open(node.data_dir().join("peers")).map_err(|error| error.to_string())?;
        peers.get(other).map(drop).ok_or("not yet".to_owned())
    })
    .await
}

/// Peers that know the node reject its empty directory. A peer that joined while it was down must do so too. Otherwise
/// that peer would store the wrong identity and make the real node exit at every start.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_rejoins_after_its_disk_is_remounted_despite_a_new_peer() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    client.put("k", "v").await.unwrap();
    all_live(&client, 3).await;
    let [first, away, third] = [1, 2, 3].map(NodeId);
    assert!(cluster.node(away).terminate(TIMEOUT).await.unwrap().success());
    let newcomer = cluster.join().await.unwrap();

    // The newcomer should soon learn the identity from the catalog. If it does not, the rest of the test fails.
    let _ = wait_known(cluster.node(newcomer), away, Duration::from_secs(20)).await;
    let data_dir = cluster.node(away).data_dir().to_owned();
    let unmounted = cluster.dir().join("unmounted");
    std::fs::rename(&data_dir, &unmounted).unwrap();
    // Pause the old peers, which would make the node exit before it contacts the newcomer.
    for node in [first, third] {
        cluster.node(node).stop().unwrap();
    }
    cluster.node(away).start().unwrap();
    wait_known(cluster.node(newcomer), away, TIMEOUT).await.unwrap();
    for node in [first, third] {
        cluster.node(node).resume().unwrap();
    }
    assert!(!cluster.node(away).wait_exit(TIMEOUT).await.unwrap().success());
    assert!(cluster.node(away).log().contains("must join under a new id"));

    std::fs::remove_dir_all(&data_dir).unwrap();
    std::fs::rename(&unmounted, &data_dir).unwrap();
    cluster.node(away).start_and_wait().await.unwrap();
    let link = format!("drover_link_connected{{peer=\"{away}\"}} 1");
    eventually("the newcomer to be connected with the node", async || {
        let response = http_get(&cluster.node(newcomer).admin_address(), "/metrics").await;
        let metrics = response.map_err(|error| error.to_string())?.body;
        if metrics.lines().any(|line| line == link) { Ok(()) } else { Err("not connected".to_owned()) }
    })
    .await;
    // The node's vote counts again.
    cluster.node(third).kill().unwrap();
    let client = cluster.client_of(away).await.unwrap().with_deadline(TIMEOUT);
    client.put("k", "w").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "w");
}
