//! A node that cannot trust its Raft log gets new replicas, unless a group still needs the old ones.

use std::fs;
use std::process::Command;

use drover_client::{Client, GroupInfo};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT};
use drover_testkit::wait::{eventually, wait_until};
use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1::replica_status::Role;

use crate::cli::Cli;
use crate::elastic::converged;
use crate::recovery;

const GAVE_UP: &str = "gave up its replicas";

/// Turns repairs on, and writes the key `k`.
async fn repairing(cluster: &Cluster) -> Client {
    let client = cluster.client_of(NodeId(2)).await.unwrap().with_deadline(TIMEOUT);
    for (name, value) in [("interval", "300ms"), ("mode", "repair")] {
        eventually("the policy", async || client.set_balance_policy(name, value, "test").await).await;
    }
    client.put("k", "acknowledged").await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
    client
}

/// Asserts that after `fault`, the node gets a new replica of each group and deletes its old log.
async fn assert_heals(cluster: &Cluster, client: &Client, node: &Node, fault: impl AsyncFnOnce()) {
    let before = client.groups().await.unwrap();
    fault().await;
    let is_replaced = |(old, new): (&GroupInfo, &GroupInfo)| {
        new.replicas.iter().any(|one| one.node_id == node.id().0 && one.replica_id >= old.next_replica_id)
    };
    converged(client, "new replicas", |groups| before.iter().zip(groups).all(is_replaced)).await;
    node.wait_ready(TIMEOUT).await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
    assert_eq!(cluster.all_rows(node.id()).await.unwrap()[&b"k"[..]], "acknowledged");
    let old_log = node.data_dir().join("raftlog/untrusted");
    eventually("the old log's deletion", async || if old_log.exists() { Err("it exists") } else { Ok(()) }).await;
}

fn take_image(node: &Node) {
    node.kill().unwrap();
    let image = node.data_dir().with_extension("image");
    assert!(Command::new("cp").arg("-a").args([node.data_dir(), &image]).status().unwrap().success());
    node.start().unwrap();
}

fn restore_image(node: &Node) {
    node.kill().unwrap();
    fs::remove_dir_all(node.data_dir()).unwrap();
    fs::rename(node.data_dir().with_extension("image"), node.data_dir()).unwrap();
    node.start().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalog_leader_heals_after_its_log_is_deleted_while_it_runs() {
    let cluster = Cluster::builder().data_groups(1).with_tls().start().await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(1));
    cluster.lead(GroupId::DEFAULT, node.id(), TIMEOUT).await.unwrap();
    let delete = async || {
        fs::rename(node.data_dir().join("raftlog"), cluster.dir().join("deleted")).unwrap();
        fs::remove_dir_all(cluster.dir().join("deleted")).unwrap();
    };
    assert_heals(&cluster, &client, node, delete).await;
    assert_eq!(node.starts(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_founder_heals_from_an_image_that_knows_no_other_node() {
    let mut cluster = Cluster::builder().set("raft.election_max_ms", 2_000).start_alone(None).await.unwrap();
    take_image(cluster.node(NodeId(1)));
    cluster.wait_ready(TIMEOUT).await.unwrap();
    for _ in 0..2 {
        cluster.add_node(None).await.unwrap();
    }
    let client = cluster.client().await.unwrap();
    client.set_balance_policy("interval", "300ms", "test").await.unwrap();
    converged(&client, "three replicas", |groups| groups.iter().all(|group| group.replicas.len() == 3)).await;
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(1));
    assert_heals(&cluster, &client, node, async || restore_image(node)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn healing_resumes_after_a_crash_at_each_step_and_the_old_log_is_never_used_again() {
    let cluster = Cluster::builder().data_groups(1).set("disk.max_rebuilds", 10).start().await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(3));
    let log = node.data_dir().join("raftlog");
    let volume = cluster.dir().join("volume");
    let unmount = async || {
        node.kill().unwrap();
        fs::rename(&log, &volume).unwrap();
        for point in ["rejoin.marked", "rejoin.fenced", "rejoin.opened", "rejoin.fenced"] {
            node.crash_at(Some(point));
            node.start().unwrap();
            node.wait_crash(point.parse().unwrap(), TIMEOUT).await.unwrap();
            assert!(node.data_dir().join("REVERTED").exists(), "release 0.5 would start after {point}");
        }
        node.crash_at(None);
        node.start().unwrap();
    };
    assert_heals(&cluster, &client, node, unmount).await;
    let mount = async || {
        node.kill().unwrap();
        fs::remove_dir_all(&log).unwrap();
        fs::rename(&volume, &log).unwrap();
        node.start().unwrap();
        node.wait_log("a replaced log has reappeared", TIMEOUT).await.unwrap();
    };
    assert_heals(&cluster, &client, node, mount).await;
    let damage_small_files = async || {
        node.kill().unwrap();
        for name in ["replicas", "peers", "promise", "nodes", "ports", "keyspaces"] {
            fs::write(node.data_dir().join(name), b"\xff").unwrap();
        }
        node.start().unwrap();
    };
    assert_heals(&cluster, &client, node, damage_small_files).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_running_node_resumes_with_a_log_that_was_moved_but_distrusts_a_deleted_one() {
    let cluster = recovery::layout([&[1, 2, 3], &[3], &[1, 2, 3]]).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let node = cluster.node(NodeId(3));
    let log = node.data_dir().join("raftlog");
    let away = cluster.dir().join("away");
    client.put("k", "only copy").await.unwrap();
    fs::rename(&log, &away).unwrap();
    node.wait_log("waiting to rejoin", TIMEOUT).await.unwrap();
    fs::rename(&away, &log).unwrap();
    node.wait_ready(TIMEOUT).await.unwrap();
    assert_eq!(cluster.all_rows(node.id()).await.unwrap()[&b"k"[..]], "only copy");
    fs::rename(&log, &away).unwrap();
    fs::remove_dir_all(&away).unwrap();
    eventually("the evidence", async || fs::metadata(node.data_dir().join("REVERTED"))).await;
}

/// A joining replica may already be a voter in Raft.
///
/// Hazard H103.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_the_disk_does_not_know_is_never_opened() {
    let cluster = recovery::layout([&[1, 2, 3], &[1, 2, 3], &[1, 2]]).start().await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    let node = cluster.node(NodeId(3));
    node.terminate(TIMEOUT).await.unwrap();
    client.add_replica(GroupId(3), node.id(), "test").await.unwrap();
    fs::write(node.data_dir().join("REVERTED"), "restored").unwrap();
    for _ in 0..2 {
        node.start().unwrap();
        let roles = wait_until("three replicas", TIMEOUT, async || {
            let status = cluster.node_status(node.id()).await.map_err(|error| error.to_string())?;
            let roles = status.replicas.iter().map(|one| one.role()).filter(|role| *role != Role::Unspecified);
            <[Role; 3]>::try_from(roles.collect::<Vec<_>>()).map_err(|roles| format!("{roles:?}"))
        });
        assert_eq!(roles.await.unwrap(), [Role::Stopped; 3]);
        node.kill().unwrap();
    }
    assert!(node.data_dir().join("raftlog/untrusted").exists(), "nothing has replaced the old files");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_that_a_group_needs_changes_nothing_and_can_be_recovered() {
    let cluster = recovery::layout([&[1, 2, 3], &[3], &[1, 2, 3]]).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let node = cluster.node(NodeId(3));
    client.put("k", "only copy").await.unwrap();
    fs::rename(node.data_dir().join("raftlog"), cluster.dir().join("deleted")).unwrap();
    node.wait_log("group 2 has no majority without this node", TIMEOUT).await.unwrap();
    let health = Cli::of(&cluster).run("health").await;
    assert!(health.out.contains("drover recover"), "{}{}", health.out, health.err);
    assert!(node.terminate(TIMEOUT).await.unwrap().success() && !node.log().contains(GAVE_UP));
    cluster.kill_all().unwrap();
    recovery::apply_and_start(&cluster, &recovery::plan(&cluster, &[1, 2, 3]).await).await;
    assert_eq!(cluster.all_rows(node.id()).await.unwrap()[&b"k"[..]], "only copy");
}
