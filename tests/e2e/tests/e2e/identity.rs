//! Peers expose a node that was restored from an image, and refuse a copy of a running one.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT};
use drover_testkit::wait::eventually;
use drover_types::NodeId;
use drover_wire::proto::v1::IdentifyRequest;
use drover_wire::proto::v1::internal_client::InternalClient;

const EXPOSED: &str = "restored from an older copy";

pub fn copy(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Waits until `witness` has a stamp that `node` raised after this call began. One may be in flight already.
pub async fn wait_stamp(witness: &Node, node: NodeId) {
    let mut client = InternalClient::connect(format!("http://{}", witness.grpc_address())).await.unwrap();
    let mut first = None;
    eventually("a new stamp", async || {
        let answer = client.identify(IdentifyRequest { node_id: node.0, ..Default::default() }).await;
        let heard = answer.map_err(|status| status.to_string())?.into_inner().heard;
        if heard > *first.get_or_insert(heard) + 1 { Ok(()) } else { Err(format!("stamp {heard}")) }
    })
    .await;
}

/// Only the leader and the restored node had the write. The third node has restarted, and never led.
async fn restore_while_the_leader_is_down(volume: &str) {
    let cluster = Cluster::builder().data_groups(1).set("disk.max_rebuilds", 0).start().await.unwrap();
    let [leader, lagging, restored] = [1, 2, 3].map(|id| cluster.node(NodeId(id)));
    let client = cluster.client_of(leader.id()).await.unwrap().with_deadline(TIMEOUT);
    client.put("k", "old").await.unwrap();
    let volume = restored.data_dir().join(volume);
    let image = cluster.dir().join("image");
    restored.kill().unwrap();
    copy(&volume, &image);
    restored.start_and_wait().await.unwrap();
    cluster.lead_all(leader.id()).await.unwrap();
    wait_stamp(lagging, restored.id()).await;
    // A node saves what it has heard together with its next stamp.
    wait_stamp(leader, lagging.id()).await;
    lagging.kill().unwrap();
    client.put("k", "acknowledged").await.unwrap();

    cluster.kill_all().unwrap();
    copy(&image, &volume);
    restored.start().unwrap();
    lagging.start().unwrap();
    eventually("the restored node to be exposed", async || {
        if let Ok(client) = cluster.client_of(lagging.id()).await
            && let Ok(read) = client.with_deadline(Duration::from_millis(500)).get("k").await
        {
            panic!("two nodes that lack the write have elected a leader: {read:?}");
        }
        let log = restored.log();
        if log.contains(EXPOSED) && log.contains("waiting to rejoin") { Ok(()) } else { Err("it runs") }
    })
    .await;

    leader.start_and_wait().await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "acknowledged");
    restored.wait_log("gave up its replicas", TIMEOUT).await.unwrap();
    tokio::join!(wait_stamp(leader, restored.id()), wait_stamp(lagging, restored.id()));
    assert_eq!(restored.log().matches("gave up its replicas").count(), 1);
    assert!(restored.data_dir().join("groups/untrusted/2-3.reverted").exists());
    assert!(!cluster.node_status(restored.id()).await.unwrap().disk_failing);
    assert!(!leader.log().contains("cannot trust") && !lagging.log().contains("cannot trust"));
}

/// Hazard H104.
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_cannot_elect_a_leader_that_lacks_a_write() {
    restore_while_the_leader_is_down("").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_restored_log_volume_cannot_elect_a_leader_that_lacks_a_write() {
    restore_while_the_leader_is_down("raftlog").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_whole_cluster_returns_to_the_images_of_one_moment() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let image = |node: &Node| node.data_dir().with_extension("image");
    let connect = async || cluster.client().await.unwrap().with_deadline(TIMEOUT);
    for value in ["imaged", "later"] {
        connect().await.put("k", value).await.unwrap();
        wait_stamp(cluster.node(NodeId(1)), NodeId(2)).await;
        cluster.kill_all().unwrap();
        for node in cluster.nodes() {
            if value == "imaged" { copy(node.data_dir(), &image(node)) } else { copy(&image(node), node.data_dir()) }
        }
        cluster.start_all(TIMEOUT).await.unwrap();
    }
    assert_eq!(connect().await.get("k").await.unwrap().unwrap().value, "imaged");
    assert!(cluster.nodes().iter().all(|node| !node.log().contains(EXPOSED)));
}

/// Hazard H105.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_starts_only_once_its_original_has_stopped() {
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    cluster.add_node(None).await.unwrap();
    let id = cluster.add_node(None).await.unwrap();
    let spare = cluster.prepare_node().unwrap();
    let peer = cluster.node(NodeId(1));
    let original = cluster.node(id);
    let twin = cluster.node(spare);
    let client = cluster.client_of(peer.id()).await.unwrap().with_deadline(TIMEOUT);
    let registered = async || client.nodes().await.unwrap().remove(2).grpc_address;
    let assert_refused = async |second: &Node, first: &Node| {
        first.start_and_wait().await.unwrap();
        wait_stamp(peer, id).await;
        second.start().unwrap();
        assert!(!second.wait_exit(TIMEOUT).await.unwrap().success());
        let refusal = format!("node {id} is already running at {}", first.grpc_address());
        assert!(second.log().contains(&refusal), "{}", second.log());
        wait_stamp(peer, id).await;
        assert_eq!(registered().await, first.grpc_address());
        assert!(!first.log().contains(EXPOSED), "{}", first.log());
    };
    for (second, first) in [(twin, original), (original, twin)] {
        original.kill().unwrap();
        copy(original.data_dir(), twin.data_dir());
        assert_refused(second, first).await;
    }
    // Without the copy that took over, the original is only an old image.
    twin.kill().unwrap();
    original.start().unwrap();
    original.wait_log(EXPOSED, TIMEOUT).await.unwrap();
}
