//! Directories that are away, replaced or mounted late.

use std::path::Path;

use drover_client::NodeId;
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::wait::{eventually, wait_until};

use super::{Away, assert_unharmed, grown, repairing, sound};
use crate::cli::Cli;
use crate::corruption::files;
use crate::elastic::converged;
use crate::health::shows;

/// Hazard H106.
#[tokio::test(flavor = "multi_thread")]
async fn a_sole_node_goes_on_with_its_directory_while_another_has_the_path() {
    let cluster = Cluster::builder().set("storage.flush_interval_ms", 100).start_alone(None).await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(1));
    let before = client.groups().await.unwrap();
    let away = Away::unmounted(&cluster, node.data_dir());
    shows(&Cli::of(&cluster), "health", 0, "healthy\n", "no longer leads to its data directory").await;
    client.put("meanwhile", "v").await.unwrap();
    // A clean stop flushes the stores.
    assert!(node.terminate(TIMEOUT).await.unwrap().success());
    assert_eq!(node.data_dir().read_dir().unwrap().count(), 0);
    away.restore();
    node.start().unwrap();
    assert_unharmed(&cluster, &client, &before).await;
    assert!(client.get("meanwhile").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_sole_node_whose_directory_is_deleted_waits_for_it() {
    let cluster = Cluster::builder().start_alone(None).await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(1));
    let before = client.groups().await.unwrap();
    let copy = cluster.dir().join("copy");
    node.stop().unwrap();
    assert!(std::process::Command::new("cp").arg("-a").args([node.data_dir(), &copy]).status().unwrap().success());
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    node.resume().unwrap();
    node.wait_log("waiting for this node's data directory", TIMEOUT).await.unwrap();
    std::fs::rename(&copy, node.data_dir()).unwrap();
    sound(&cluster).await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "acknowledged");
    assert_eq!((node.log().matches("founded a new cluster").count(), client.groups().await.unwrap()), (1, before));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_that_founded_a_cluster_on_its_mount_point_gives_way_to_its_volume() {
    let cluster = Cluster::builder().start_alone(None).await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(1));
    let before = client.groups().await.unwrap();
    node.kill().unwrap();
    let volume = Away::unmounted(&cluster, node.data_dir());
    node.start_and_wait().await.unwrap();
    volume.restore();
    node.wait_log("now holds the files of a node", TIMEOUT).await.unwrap();
    eventually("the old cluster", async || client.get("k").await).await;
    assert_unharmed(&cluster, &client, &before).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_that_starts_on_its_mount_point_resumes_when_the_volume_arrives() {
    let (cluster, client) = grown(Cluster::builder()).await;
    let before = client.groups().await.unwrap();
    let node = cluster.node(NodeId(3));
    node.kill().unwrap();
    let volume = Away::unmounted(&cluster, node.data_dir());
    node.start().unwrap();
    node.wait_log("it joins within 30 s", TIMEOUT).await.unwrap();
    volume.restore();
    assert_unharmed(&cluster, &client, &before).await;
    assert_eq!(client.nodes().await.unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_new_node_is_not_ready_until_it_has_replaced_its_predecessor_and_leaves_a_late_volume_alone() {
    let (cluster, client) = grown(Cluster::builder().set("raft.snapshot_bytes_per_second", 64 << 10)).await;
    let node = cluster.node(NodeId(3));
    node.kill().unwrap();
    let volume = Away::unmounted(&cluster, node.data_dir());
    let contents =
        |dir: &Path| -> Vec<Vec<u8>> { files(dir).into_iter().map(|path| std::fs::read(path).unwrap()).collect() };
    let stored = contents(&volume.moved);
    node.start().unwrap();
    let held = wait_until("the repair", 2 * TIMEOUT, async || {
        let reply = http_get(&node.admin_address(), "/readyz").await.map_err(|error| error.to_string())?;
        assert_ne!(reply.status, 200, "{}", reply.body);
        if reply.body.contains("node 3 had this address") { Ok(()) } else { Err(reply.body) }
    });
    held.await.unwrap();
    volume.restore();
    node.wait_ready(TIMEOUT).await.unwrap();
    for group in client.groups().await.unwrap() {
        assert!(
            group.replicas.iter().map(|one| (one.node_id, one.votes)).eq([1, 2, 4].map(|id| (id, true))),
            "{group:?}"
        );
    }
    shows(&Cli::of(&cluster), "health", 0, "healthy\n", "no longer leads to its data directory").await;
    assert!(contents(node.data_dir()) == stored);
    assert!(cluster.nodes().iter().all(|node| !node.log().contains("cannot trust")));
    cluster.node(NodeId(2)).kill().unwrap();
    client.put("after", "v").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_new_node_is_ready_if_the_planner_cannot_replace_its_predecessor() {
    let (cluster, client) = grown(Cluster::builder()).await;
    let cli = Cli::of(&cluster);
    let node = cluster.node(NodeId(3));
    cli.text("balance set mode off").await;
    node.kill().unwrap();
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    node.start().unwrap();
    node.wait_ready(2 * TIMEOUT).await.unwrap();
    shows(&cli, "status", 0, "degraded\n", "repair is off").await;
    cli.text("balance set mode repair").await;
    converged(&client, "the repair", |groups| groups[1].replicas.iter().map(|one| one.node_id).eq([1, 2, 4])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_refuses_the_log_and_the_stores_of_another() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = repairing(&cluster).await;
    let [node, other] = [2, 3].map(|id| cluster.node(NodeId(id)));
    let before = client.groups().await.unwrap();
    eventually("the owner", async || other.data_dir().join("groups/OWNER").metadata()).await;
    for one in [node, other] {
        one.terminate(TIMEOUT).await.unwrap();
    }
    for name in ["raftlog", "groups"] {
        let own = Away::moved(&cluster, &node.data_dir().join(name));
        std::os::unix::fs::symlink(other.data_dir().join(name), &own.path).unwrap();
        node.start().unwrap();
        assert!(!node.wait_exit(TIMEOUT).await.unwrap().success());
        node.wait_log("it belongs to node 3", TIMEOUT).await.unwrap();
        own.restore();
    }
    for one in [node, other] {
        one.start().unwrap();
    }
    assert_unharmed(&cluster, &client, &before).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_copy_that_takes_the_place_of_an_open_log_is_never_used() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(3));
    let _original = Away::copied(&cluster, &node.data_dir().join("raftlog"));
    client.put("only in the original", "v").await.unwrap();
    eventually("the new id", async || node.data_dir().join("log-id").metadata()).await;
    node.restart().unwrap();
    node.wait_log("a copy has taken its place", TIMEOUT).await.unwrap();
    converged(&client, "new replicas", |groups| {
        groups.iter().all(|one| one.replicas.iter().any(|it| it.replica_id > 3))
    })
    .await;
}
