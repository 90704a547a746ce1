//! A restored node elects a leader that lacks acknowledged writes, and the node that has them returns.

use std::process::Stdio;

use drover_client::{CompatAction, GroupId, NodeId};
use drover_testkit::cluster::{ClusterBuilder, Port, TIMEOUT, drover_binary};
use drover_testkit::wait::{eventually, wait_until};
use drover_testkit::{Cluster, wait_for_match};

use crate::admission::wait_metric;
use crate::cli::Cli;
use crate::compat::{LAST_RELEASE, released_binary};
use crate::health::shows;
use crate::holds::RELAXED;
use crate::identity::{copy, wait_stamp};
use crate::recovery::layout;
use crate::upgrade::{cluster_version, replace};

const LOST: usize = 60;
/// More than were lost, so that the new log is the longer one.
const KEPT: usize = 70;

fn builder() -> ClusterBuilder {
    Cluster::builder().data_groups(1)
}

fn purging() -> ClusterBuilder {
    let builder = builder().set("raft.log_retention_entries", 5).set("raft.purge_batch_entries", 1);
    builder.set("storage.flush_interval_ms", 200)
}

/// Whether node 1 can tell that node 2 was restored.
#[derive(PartialEq)]
enum Image {
    Old,
    /// It has the last stamps, as if it was taken just before the writes.
    Unnoticed,
}

async fn write(cluster: &Cluster, through: u64, prefix: &str, count: usize) {
    let client = cluster.client_of(NodeId(through)).await.unwrap().with_deadline(TIMEOUT);
    for n in 0..count {
        client.put(format!("{prefix}{n}"), "v").await.unwrap();
    }
}

/// Gives all groups to each of `nodes` in turn.
async fn lead(cluster: &Cluster, nodes: &[u64]) {
    for node in nodes {
        cluster.lead_all(NodeId(*node)).await.unwrap();
    }
}

/// Leaves node 1 stopped with one history, and nodes 2 and 3 running with another. Both begin in the same term, and
/// `old_leaders` adds terms to the first.
async fn fork(cluster: Cluster, old_leaders: &[u64], kind: Image) -> Cluster {
    take_image(&cluster, old_leaders).await;
    write(&cluster, 1, "lost", LOST).await;
    restore_image(&cluster, kind).await;
    write(&cluster, 3, "kept", KEPT).await;
    cluster
}

/// Stops node 3, and copies the directory of node 2.
async fn take_image(cluster: &Cluster, old_leaders: &[u64]) {
    let [first, restored, absent] = [1, 2, 3].map(|id| cluster.node(NodeId(id)));
    let cli = Cli::of(cluster);
    let image = cluster.dir().join("image");
    wait_stamp(first, restored.id()).await;
    cli.text("balance set interval 500ms").await;
    lead(cluster, &[2]).await;
    absent.kill().unwrap();
    restored.kill().unwrap();
    copy(restored.data_dir(), &image);
    restored.start_and_wait().await.unwrap();
    lead(cluster, old_leaders).await;
    wait_stamp(first, restored.id()).await;
}

/// Stops node 1, and starts nodes 2 and 3 without what has happened since the image.
async fn restore_image(cluster: &Cluster, kind: Image) {
    let [first, restored, absent] = [1, 2, 3].map(|id| cluster.node(NodeId(id)));
    let image = cluster.dir().join("image");
    first.kill().unwrap();
    restored.kill().unwrap();
    if kind == Image::Unnoticed {
        std::fs::copy(restored.data_dir().join("raftlog/STAMPS"), image.join("raftlog/STAMPS")).unwrap();
    }
    copy(&image, restored.data_dir());
    for node in [restored, absent] {
        node.start().unwrap();
    }
    for node in [restored, absent] {
        node.wait_ready(TIMEOUT).await.unwrap();
    }
}

/// Writes until the leader has purged all entries that node 1 has.
async fn purge(cluster: &Cluster) {
    lead(cluster, &[2, 3]).await;
    for _ in 0..2 {
        write(cluster, 3, "kept", KEPT).await;
    }
    let admin = cluster.node(NodeId(3)).admin_address();
    wait_metric(&admin, "drover_replica_purged_index{group=\"2\"}", |index| index >= 150).await;
}

/// Waits until `health` has exactly these kinds of problem.
pub async fn wait_problems(cli: &Cli, kinds: &[&str]) {
    let what = format!("the problems {kinds:?}");
    let found = wait_until(&what, 2 * TIMEOUT, async || {
        let out = cli.run("health --json").await.out;
        let health: serde_json::Value = serde_json::from_str(&out).map_err(|_| out.clone())?;
        let mut found = Vec::from_iter(health["problems"].as_array().unwrap().iter().map(|one| &one["kind"]));
        found.sort_by_key(|kind| kind.as_str());
        found.dedup();
        if found == kinds { Ok(()) } else { Err(out) }
    });
    found.await.unwrap();
}

/// Follows the advice of `health` up to the release, and returns how many lost writes the dump has.
pub async fn export(cluster: &Cluster) -> usize {
    let cli = Cli::of(cluster);
    let copy = cluster.dir().join("copy");
    cli.text(&format!(
        "recover export --data {} --to {}",
        cluster.node(NodeId(1)).data_dir().display(),
        copy.display()
    ))
    .await;
    let ports = Port::take_consecutive(2).unwrap();
    let address = ports[0].address();
    let log = std::fs::File::create(cluster.dir().join("copy.log")).unwrap();
    let mut server = tokio::process::Command::new(drover_binary().unwrap());
    server.arg("server").arg("--data").arg(&copy).args(["--listen", &address]);
    let mut server = server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).kill_on_drop(true).spawn().unwrap();
    let dump = eventually("a dump of the copy", async || {
        let dumped = cli.run(&format!("dump --endpoints {address} --format jsonl")).await;
        if dumped.code == 0 { Ok(dumped.out) } else { Err(dumped.err) }
    })
    .await;
    server.kill().await.unwrap();
    assert!(!dump.contains("kept"), "{dump}");
    std::fs::write(cluster.dir().join("lost.jsonl"), &dump).unwrap();
    dump.lines().filter(|row| row.contains(r#""key":"lost"#)).count()
}

/// Starts node 1, and checks that its replicas leave while the other two keep serving.
async fn return_of_node_1(cluster: &Cluster, image: Image) {
    cluster.node(NodeId(1)).start().unwrap();
    let cli = Cli::of(cluster);
    shows(&cli, "health", 1, "degraded\n", "node 1 keeps a replica of group 2 with writes").await;
    shows(&cli, "health", 1, "degraded\n", "node 1 keeps a replica of group 1 with writes").await;
    match image {
        Image::Old => wait_problems(&cli, &["forked", "node_outdated", "replica_stopped"]).await,
        Image::Unnoticed => wait_problems(&cli, &["forked", "replica_stopped"]).await,
    }
    write(cluster, 2, "kept", 1).await;
    let rows = cluster.rows_through_every_node().await.unwrap();
    assert!(rows.len() == KEPT && rows.keys().all(|key| key.starts_with(b"kept")), "{rows:?}");
}

/// Hazard H110.
#[tokio::test(flavor = "multi_thread")]
async fn the_writes_of_a_lost_history_stay_until_they_are_exported_and_released() {
    let cluster = fork(builder().start().await.unwrap(), &[], Image::Old).await;
    // The two logs now have equal ids up to the end of the lost one, and the leader has a later term.
    lead(&cluster, &[2, 3]).await;
    return_of_node_1(&cluster, Image::Old).await;

    let cli = Cli::of(&cluster);
    let restored = cluster.node(NodeId(2));
    assert!(!restored.log().contains("gave up its replicas"));
    cli.text("balance set mode repair").await;
    restored.wait_log("gave up its replicas", 2 * TIMEOUT).await.unwrap();
    wait_problems(&cli, &["forked"]).await;
    cluster.assert_replicas_equal().await.unwrap();
    lead(&cluster, &[1]).await;
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), KEPT);

    shows(&cli, "health", 1, "degraded\n", "on node 1, run `drover recover export --data DIR --to COPY`").await;
    shows(&cli, "health", 1, "degraded\n", "Each other keyspace needs its own dump").await;
    assert_eq!(export(&cluster).await, LOST);
    let data = cluster.node(NodeId(1)).data_dir().display();
    let again = cli.run(&format!("recover export --data {data} --to {}", cluster.dir().join("copy").display())).await;
    assert!(again.code != 0 && again.err.contains("exists; nothing was changed"), "{}", again.err);
    assert_eq!(cli.run(&format!("load {}", cluster.dir().join("lost.jsonl").display())).await.code, 0);
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), KEPT + LOST);
    let released = cli.json(&format!("recover release --data {data} --accept-data-loss")).await;
    assert_eq!(released["groups"], serde_json::json!([1, 2]));
    shows(&cli, "health", 0, "healthy\n", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lost_history_with_a_later_term_deposes_no_leader_and_the_restored_node_may_restart() {
    let cluster = fork(builder().start().await.unwrap(), &[1, 2, 1, 2, 1], Image::Old).await;
    return_of_node_1(&cluster, Image::Old).await;
    let restored = cluster.node(NodeId(2));
    restored.restart().unwrap();
    restored.wait_ready(TIMEOUT).await.unwrap();
    write(&cluster, 2, "kept", 1).await;
    assert_eq!(export(&cluster).await, LOST);
}

/// Node 4 is paused, so it still leads group 3, and its heartbeats name an entry that node 2 has forgotten.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_restored_node_stays_while_it_is_needed_when_a_heartbeat_exposes_it() {
    let cluster = layout([&[1, 2, 3], &[1, 2, 3], &[1, 2, 4]]).start().await.unwrap();
    let [first, restored, absent, paused] = [1, 2, 3, 4].map(|id| cluster.node(NodeId(id)));
    absent.kill().unwrap();
    restored.kill().unwrap();
    copy(restored.data_dir(), &cluster.dir().join("image"));
    restored.start_and_wait().await.unwrap();
    cluster.lead(GroupId(3), paused.id(), TIMEOUT).await.unwrap();
    write(&cluster, 4, "z", LOST).await;
    cluster.wait_caught_up(GroupId(3), TIMEOUT).await.unwrap();

    paused.stop().unwrap();
    first.kill().unwrap();
    restored.kill().unwrap();
    copy(&cluster.dir().join("image"), restored.data_dir());
    restored.start().unwrap();
    absent.start().unwrap();
    let client = eventually("node 3 to listen", async || cluster.client_of(absent.id()).await).await;
    eventually("a write", async || client.put("kept", "v").await).await;

    paused.resume().unwrap();
    restored.wait_log("it stays until its groups can spare it", TIMEOUT).await.unwrap();
    // Both groups need node 2 for their majority.
    write(&cluster, 3, "kept", 1).await;
    write(&cluster, 3, "z-kept", 1).await;
    assert_eq!(cluster.all_rows(absent.id()).await.unwrap().len(), LOST + 3);
    assert!(!restored.log().contains("cannot trust its Raft log"), "{}", restored.log());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_snapshot_does_not_replace_a_lost_history() {
    let cluster = fork(purging().start().await.unwrap(), &[], Image::Unnoticed).await;
    purge(&cluster).await;
    return_of_node_1(&cluster, Image::Unnoticed).await;
    assert_eq!(export(&cluster).await, LOST);

    // The landmarks arrive with the snapshots, so the new replicas agree with their leader after a restart.
    let cli = Cli::of(&cluster);
    let first = cluster.node(NodeId(1));
    cli.text("balance set mode repair").await;
    wait_problems(&cli, &["forked"]).await;
    first.restart().unwrap();
    lead(&cluster, &[1, 2]).await;
    wait_problems(&cli, &["forked"]).await;
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lost_history_outlasts_a_snapshot_and_a_rollback_in_a_frozen_cluster() {
    let cluster = purging().prepare().unwrap();
    let released = Some(released_binary());
    cluster.nodes().iter().for_each(|node| node.set_binary(released.clone()));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, LAST_RELEASE).await;
    client.compat(CompatAction::Freeze, "test").await.unwrap();
    for node in 1..=3 {
        replace(&cluster, NodeId(node), &None).await;
    }
    let cluster = fork(cluster, &[], Image::Old).await;
    purge(&cluster).await;
    return_of_node_1(&cluster, Image::Old).await;

    let cli = Cli::of(&cluster);
    let first = cluster.node(NodeId(1));
    first.set_binary(released);
    first.restart().unwrap();
    cli.text("balance set mode repair").await;
    cluster.node(NodeId(2)).wait_log("gave up its replicas", 2 * TIMEOUT).await.unwrap();
    wait_problems(&cli, &["forked"]).await;
    assert_eq!(export(&cluster).await, LOST);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn two_histories_without_a_majority_refuse_each_other_and_either_can_be_exported() {
    let cluster = fork(builder().start().await.unwrap(), &[1, 2, 1], Image::Old).await;
    cluster.node(NodeId(2)).kill().unwrap();
    cluster.node(NodeId(1)).start().unwrap();
    shows(&Cli::of(&cluster), "health", 4, "unavailable\n", "refuses a node with another history").await;
    cluster.kill_all().unwrap();
    assert_eq!(export(&cluster).await, LOST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_removed_while_its_node_was_down_keeps_its_lost_writes() {
    let cluster = fork(purging().start().await.unwrap(), &[], Image::Unnoticed).await;
    purge(&cluster).await;
    let cli = Cli::of(&cluster);
    for group in [1, 2] {
        assert_eq!(cli.run(&format!("group remove-replica {group} 1 --timeout 1m")).await.code, 0);
    }
    cluster.node(NodeId(1)).start().unwrap();
    for group in [1, 2] {
        shows(&cli, "health", 1, "degraded\n", &format!("node 1 keeps a replica of group {group} with writes")).await;
    }
    assert_eq!(export(&cluster).await, LOST);
}

/// Creates group 3 on `nodes`, and moves the rows of group 2 there.
async fn move_to_a_new_group(cluster: &Cluster, nodes: &str) {
    let routes = cluster.client_of(NodeId(2)).await.unwrap().routes().await.unwrap().routes;
    let route = routes.iter().find(|route| route.group_id == 2).unwrap().route_id;
    for line in [format!("group create --nodes {nodes}"), format!("route move {route} --to-group 3 --wait {RELAXED}")] {
        let result = Cli::of(cluster).run(&line).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    }
}

async fn return_to_a_removed_group(cluster: &Cluster) {
    move_to_a_new_group(cluster, "2,3").await;
    let removed = Cli::of(cluster).run("group remove 2 --timeout 1m").await;
    assert_eq!(removed.code, 0, "{}", removed.err);
    cluster.node(NodeId(1)).start().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_replica_of_a_removed_group_stays_if_the_catalog_has_forked() {
    let cluster = fork(builder().start().await.unwrap(), &[], Image::Unnoticed).await;
    return_to_a_removed_group(&cluster).await;
    shows(&Cli::of(&cluster), "health", 1, "degraded\n", "node 1 keeps a replica of group 2 with writes").await;
    assert_eq!(export(&cluster).await, LOST);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_replica_of_a_removed_group_is_deleted_without_a_fork() {
    let cluster = builder().start().await.unwrap();
    let first = cluster.node(NodeId(1));
    write(&cluster, 1, "kept", KEPT).await;
    first.kill().unwrap();
    return_to_a_removed_group(&cluster).await;
    let exists = |name| first.data_dir().join("groups").join(name).exists();
    eventually("the deletion", async || if exists("2") { Err("kept".to_owned()) } else { Ok(()) }).await;
    assert!(!exists("untrusted"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_group_that_the_lost_history_created_is_exported() {
    let cluster = builder().start().await.unwrap();
    take_image(&cluster, &[]).await;
    move_to_a_new_group(&cluster, "1,2").await;
    write(&cluster, 1, "lost", LOST).await;
    restore_image(&cluster, Image::Unnoticed).await;
    cluster.node(NodeId(1)).start().unwrap();
    for group in [1, 2, 3] {
        let report = format!("node 1 keeps a replica of group {group} with writes");
        shows(&Cli::of(&cluster), "health", 1, "degraded\n", &report).await;
    }
    assert_eq!(export(&cluster).await, LOST);
}

/// Group 2 loses one entry, whose commit node 1 has not saved. Only the fork of group 1 shows that.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_last_write_before_a_crash_is_kept() {
    let cluster = builder().start().await.unwrap();
    let [first, restored, absent] = [1, 2, 3].map(|id| cluster.node(NodeId(id)));
    lead(&cluster, &[1]).await;
    wait_stamp(first, restored.id()).await;
    absent.kill().unwrap();
    // A pause, unlike a restart, adds no entry to the group.
    restored.stop().unwrap();
    copy(restored.data_dir(), &cluster.dir().join("image"));
    restored.resume().unwrap();
    for _ in 0..2 {
        wait_stamp(first, restored.id()).await;
    }
    write(&cluster, 1, "lost", 1).await;
    restore_image(&cluster, Image::Unnoticed).await;
    write(&cluster, 3, "kept", KEPT).await;
    return_of_node_1(&cluster, Image::Unnoticed).await;
    assert_eq!(export(&cluster).await, 1);
}

/// That entry tells the histories apart if the leader was restored with its memory.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_logs_an_entry_when_it_connects_to_a_voter_again() {
    let cluster = builder().start().await.unwrap();
    lead(&cluster, &[1]).await;
    write(&cluster, 1, "kept", 1).await;
    let last_entry = async || {
        let status = cluster.node_status(NodeId(1)).await.unwrap();
        let replica = status.replicas.iter().find(|replica| replica.group_id == 2).unwrap();
        (replica.term, replica.last_log_index)
    };
    cluster.node(NodeId(3)).kill().unwrap();
    wait_stamp(cluster.node(NodeId(1)), NodeId(2)).await;
    let before = last_entry().await;
    cluster.node(NodeId(3)).start().unwrap();
    wait_for_match!("a new entry", TIMEOUT, last_entry().await, last if last > before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_node_forgets_the_keyspaces_that_one_has_cached_from_a_lost_history() {
    let mut cluster = builder().start().await.unwrap();
    let bystander = cluster.join().await.unwrap();
    let wait_cached = async |node, count| {
        eventually("the cached keyspaces", async || {
            let found = cluster.client_of(node).await.map_err(|error| error.to_string())?.cached_keyspaces();
            let lost = found.iter().filter(|keyspace| keyspace.name.starts_with("lost")).count();
            if lost == count { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    };
    take_image(&cluster, &[]).await;
    for name in ["lost1", "lost2", "lost3"] {
        Cli::of(&cluster).text(&format!("keyspace create {name}")).await;
    }
    wait_cached(bystander, 3).await;
    restore_image(&cluster, Image::Unnoticed).await;
    cluster.node(bystander).wait_log("a history that the cluster has lost", TIMEOUT).await.unwrap();
    for node in [bystander, NodeId(2), NodeId(3)] {
        wait_cached(node, 0).await;
    }
}
