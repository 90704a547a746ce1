//! Nodes that come back at other addresses, or first without their disk.

use std::path::Path;
use std::time::Duration;

use drover_client::{Client, Interval, Reason};
use drover_keys::NodeId;
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, PATIENCE, http_get};
use drover_testkit::wait::{WaitError, wait_until};
use drover_transport::PeerIdentities;

use crate::registered::all_live;

fn settings(path: &Path) -> toml::Table {
    std::fs::read_to_string(path).unwrap().parse().unwrap()
}

/// The catalog on their disks tells the old addresses, and cannot be told the new ones before its group has a leader.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_come_back_at_other_addresses_find_each_other_by_their_configuration() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    cluster.client().await.unwrap().put("k", "v").await.unwrap();
    let ends = futures::future::join_all(cluster.nodes().iter().map(|node| node.terminate(PATIENCE))).await;
    assert!(ends.into_iter().all(|end| end.unwrap().success()));

    let moved = elsewhere(&cluster);
    moved.start_all(PATIENCE).await.unwrap();

    let client = moved.client_of(NodeId(1)).await.unwrap().with_deadline(PATIENCE);
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
    client.put("k", "w").await.unwrap();
    wait_addresses(&client, &moved.endpoints()).await;
}

/// The same nodes at other ports, which nobody listens on yet.
fn elsewhere(cluster: &Cluster) -> Cluster {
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
    wait_until("the catalog to know the new addresses", PATIENCE, async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let known: Vec<String> = nodes.into_iter().map(|node| node.grpc_address).collect();
        if known == expect { Ok(()) } else { Err(format!("{known:?}")) }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_runs_follows_nodes_that_move_one_after_the_other() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let (client, moved) = (cluster.client().await.unwrap().with_deadline(PATIENCE), elsewhere(&cluster));
    let mut addresses = cluster.endpoints();
    for (at, node) in moved.nodes().iter().enumerate() {
        client.put("k", node.id().to_string()).await.unwrap();
        assert!(cluster.node(node.id()).terminate(PATIENCE).await.unwrap().success());
        node.start().unwrap();
        node.wait_ready(PATIENCE).await.unwrap();
        addresses[at] = node.grpc_address();
        wait_addresses(&client, &addresses).await;
    }
    client.put("k", "w").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "w");
}

/// Its node has the number of the one that was there before, and leads all that it has.
#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_that_has_come_to_an_address_is_neither_written_to_nor_read() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let (client, gone) = (cluster.client().await.unwrap().with_deadline(PATIENCE), cluster.node(NodeId(1)));
    for group in cluster.groups() {
        cluster.lead(group, gone.id(), PATIENCE).await.unwrap();
    }
    client.put("k", "v").await.unwrap();
    gone.kill().unwrap();

    let address = gone.grpc_address();
    let other = Cluster::builder().nodes(1).data_groups(1).prepare().unwrap();
    let stranger = &other.nodes()[0];
    let text = std::fs::read_to_string(stranger.config_path()).unwrap();
    std::fs::write(stranger.config_path(), text.replace(&stranger.grpc_address(), &address)).unwrap();
    stranger.start().unwrap();
    stranger.wait_ready(PATIENCE).await.unwrap();

    for n in 0..20 {
        assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
        client.put(format!("k/{n}"), "v").await.unwrap();
    }
    let its_own = Client::connect([address.clone()]).await.unwrap();
    assert_eq!(its_own.count(Interval::all(), None).await.unwrap(), 0, "it was written to");
    let both = [cluster.node(NodeId(2)).grpc_address(), address];
    let refused = Client::connect(both).await.unwrap_err();
    assert_eq!(refused.reason, Reason::WrongCluster, "{refused}");
}

/// Waits until a node remembers another one by some data directory.
async fn wait_known(node: &Node, other: NodeId, bound: Duration) -> Result<(), WaitError> {
    let what = format!("node {} to know node {other}", node.id());
    wait_until(&what, bound, async || {
        let peers = PeerIdentities::open(node.data_dir().join("peers")).map_err(|error| error.to_string())?;
        peers.get(other).map(drop).ok_or("it does not".to_owned())
    })
    .await
}

/// Those who know the node turn its empty directory away. One that joined while it was down must do so, too: if it took that for the
/// node's, it would turn the real one away from then on, and end the node at each start.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_was_not_mounted_serves_when_it_is_although_another_one_has_joined_meanwhile() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    client.put("k", "v").await.unwrap();
    all_live(&client, 3).await;
    let [first, away, third] = [1, 2, 3].map(NodeId);
    assert!(cluster.node(away).terminate(PATIENCE).await.unwrap().success());
    let newcomer = cluster.join().await.unwrap();

    // The newcomer hears of it from the catalog, in a moment. If it does not, what follows shows why it should.
    let _ = wait_known(cluster.node(newcomer), away, Duration::from_secs(20)).await;
    let (data_dir, unmounted) = (cluster.node(away).data_dir().to_owned(), cluster.dir().join("unmounted"));
    std::fs::rename(&data_dir, &unmounted).unwrap();
    // They would end it before the newcomer has met it.
    for node in [first, third] {
        cluster.node(node).stop().unwrap();
    }
    cluster.node(away).start().unwrap();
    wait_known(cluster.node(newcomer), away, PATIENCE).await.unwrap();
    for node in [first, third] {
        cluster.node(node).resume().unwrap();
    }
    assert!(!cluster.node(away).wait_exit(PATIENCE).await.unwrap().success());
    assert!(cluster.node(away).log().contains("must join under a new id"));

    std::fs::remove_dir_all(&data_dir).unwrap();
    std::fs::rename(&unmounted, &data_dir).unwrap();
    cluster.node(away).start().unwrap();
    cluster.node(away).wait_ready(PATIENCE).await.unwrap();
    let link = format!("drover_link_connected{{peer=\"{away}\"}} 1");
    wait_until("the newcomer to be connected with the node", PATIENCE, async || {
        let answer = http_get(&cluster.node(newcomer).admin_address(), "/metrics").await;
        let metrics = answer.map_err(|error| error.to_string())?.body;
        if metrics.lines().any(|line| line == link) { Ok(()) } else { Err("it is not".to_owned()) }
    })
    .await
    .unwrap();
    // Its vote counts.
    cluster.node(third).kill().unwrap();
    let client = cluster.client_of(away).await.unwrap().with_deadline(PATIENCE);
    client.put("k", "w").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "w");
}
