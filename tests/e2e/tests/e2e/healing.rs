//! Replicas that cannot be trusted are replaced without an operator, on three nodes, and never at the cost of their group.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use drover_client::{Client, GroupId, Interval, NodeId};
use drover_fsm::FsmStateMachine;
use drover_mvcc::{ExportBudget, RawRow, RowKind, StoreEnv, StoreEnvOptions};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT, http_get};
use drover_testkit::preload::Call;
use drover_testkit::wait::{eventually, wait_until};
use drover_types::Timestamp;

use crate::cli::Cli;
use crate::corruption::{files, largest};
use crate::elastic::{converged, planner_actions};
use crate::health::shows;

const DATA: GroupId = GroupId(2);
const ROWS: usize = 40;

async fn fill(client: &Client) {
    for n in 0..ROWS {
        let mut value = vec![0u8; 32 << 10];
        rand::fill(&mut value[..]);
        client.put(format!("key {n:02}"), value).await.unwrap();
    }
}

/// Starts a cluster in mode `off`. Its rows are in a table file, and in no cache.
async fn start(builder: ClusterBuilder) -> (Cluster, Client, Cli) {
    let cluster = builder.data_groups(1).set("storage.flush_interval_ms", 600_000).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    client.set_balance_policy("interval", "200ms", "test").await.unwrap();
    fill(&client).await;
    cluster.wait_caught_up(DATA, TIMEOUT).await.unwrap();
    restart(&cluster).await;
    let cli = Cli::of(&cluster);
    (cluster, client, cli)
}

async fn restart(cluster: &Cluster) {
    futures::future::try_join_all(cluster.nodes().iter().map(|node| node.terminate(TIMEOUT))).await.unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
}

pub fn table(node: &Node, group: GroupId) -> PathBuf {
    let mut tables = files(&node.data_dir().join(format!("groups/{group}")));
    tables.retain(|path| path.extension().is_some_and(|extension| extension == "sst"));
    largest(tables)
}

pub fn flip(path: &Path, percent: u64) {
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let at = file.metadata().unwrap().len() * percent / 100;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

async fn restart_with_a_bad_row(node: &Node) {
    node.terminate(TIMEOUT).await.unwrap();
    {
        let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
        let (_, fsm) = FsmStateMachine::open(env, &node.data_dir().join("groups/2"), DATA).unwrap();
        let store = fsm.store();
        let shard = fsm.state().owned[0].shard;
        let all = Interval::all();
        let budget = ExportBudget { bytes: 1 << 20, scanned_bytes: 1 << 20 };
        let rows = store.snapshot().export(RowKind::Version, shard, &all, Timestamp::ZERO, b"", budget).unwrap().rows;
        let mut batch = store.batch();
        batch.import(shard, &RawRow { value: Some("garbage".into()), ..rows[0].clone() }, false).unwrap();
        batch.commit().unwrap();
        store.flush().unwrap();
    }
    node.start().unwrap();
}

/// Waits until the node reports damage. A digest makes each replica read all of its rows.
async fn find_damage(cluster: &Cluster, node: u64) {
    eventually("the damage", async || {
        let digests = cluster.compare_digests(NodeId(1), DATA).await;
        let status = cluster.node_status(NodeId(node)).await.unwrap();
        status.replicas.iter().any(|one| one.damage.contains("corrupt")).then_some(()).ok_or(format!("{digests:?}"))
    })
    .await;
}

/// Waits until `count` replicas of the group are new, and nothing is left of the old ones.
pub async fn healed(cluster: &Cluster, client: &Client, group: GroupId, count: usize) {
    converged(client, "new replicas", |groups| {
        let replicas = &groups[group.0 as usize - 1].replicas;
        replicas.len() == 3 && replicas.iter().filter(|one| one.replica_id > 3).count() == count
    })
    .await;
    eventually("the old files to be deleted", async || {
        let dirs = cluster.nodes().iter().filter_map(|node| node.data_dir().join("groups/untrusted").read_dir().ok());
        dirs.flatten().flatten().find(|entry| entry.path().is_dir()).map_or(Ok(()), |left| Err(format!("{left:?}")))
    })
    .await;
    shows(&Cli::of(cluster), "health", 0, "healthy\n", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_leader_and_follower_keep_their_group_alive_and_are_rebuilt_in_turn() {
    let (cluster, client, cli) = start(Cluster::builder()).await;
    cluster.lead(DATA, NodeId(2), TIMEOUT).await.unwrap();
    for (node, percent) in [(2, 30), (3, 60)] {
        flip(&table(cluster.node(NodeId(node)), DATA), percent);
    }
    assert_eq!(cluster.all_rows(NodeId(2)).await.unwrap().len(), ROWS);
    find_damage(&cluster, 3).await;
    shows(&cli, "health", 1, "degraded\n", "group 2 on node 2 is damaged").await;
    cli.refused("group remove-replica 2 1", "FAILED_PRECONDITION").await;

    cli.text("balance set mode repair").await;
    healed(&cluster, &client, DATA, 2).await;
    cluster.node(NodeId(1)).kill().unwrap();
    assert_eq!(cluster.all_rows(NodeId(2)).await.unwrap().len(), ROWS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_damaged_leader_steps_down_even_if_all_disks_are_full() {
    let (cluster, _, cli) = start(Cluster::builder()).await;
    let reserve = cluster.node_status(NodeId(1)).await.unwrap().disk_free_bytes / 3 * 4;
    for node in cluster.nodes() {
        node.add_flags(&[&format!("--disk-reserve-bytes={reserve}")]);
    }
    futures::future::try_join_all(cluster.nodes().iter().map(|node| node.terminate(TIMEOUT))).await.unwrap();
    for node in cluster.nodes() {
        node.start().unwrap();
    }
    let leader = cluster.leader(DATA, TIMEOUT).await.unwrap();
    flip(&table(cluster.node(leader), DATA), 50);
    assert_eq!(cluster.all_rows(leader).await.unwrap().len(), ROWS);
    let health = cli.run("health").await.out;
    assert!(health.contains("is damaged") && health.contains("is full"), "{health}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_row_does_not_decode_stops() {
    let (cluster, _, cli) = start(Cluster::builder().nodes(1)).await;
    let node = cluster.node(NodeId(1));
    restart_with_a_bad_row(node).await;
    eventually("the replica to stop", async || {
        let scan = cli.run("scan --timeout 1s").await;
        node.log().contains("the replica has stopped").then_some(()).ok_or(scan.err)
    })
    .await;
    assert!(node.log().contains("unknown value header"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_starting_node_reports_no_lost_majority() {
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    for _ in 0..2 {
        cluster.add_node(None).await.unwrap();
    }
    let client = cluster.client().await.unwrap();
    let node = cluster.node(NodeId(1));
    client.set_balance_policy("interval", "300ms", "test").await.unwrap();
    converged(&client, "three replicas", |groups| groups.iter().all(|group| group.replicas.len() == 3)).await;
    for _ in 0..3 {
        node.terminate(TIMEOUT).await.unwrap();
        node.start().unwrap();
        let first_status = wait_until("the status", TIMEOUT, async || {
            let reply = http_get(&node.admin_address(), "/v1/status").await.map_err(|error| error.to_string())?;
            if reply.body.contains("verdict") { Ok(reply.body) } else { Err(reply.body) }
        });
        let cli = Cli::of(&cluster);
        let line = format!("health --endpoints {}", node.grpc_address());
        let (status, health) = tokio::join!(first_status, cli.run(&line));
        assert!(!status.as_ref().unwrap().contains("no_majority"), "{status:?}");
        assert!(!health.out.is_empty() && !health.out.contains("drover recover"), "{}{}", health.out, health.err);
        node.wait_ready(TIMEOUT).await.unwrap();
    }
}

/// Hazard H102.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_diverged_replica_stays_out_and_its_files_outlast_the_rebuild() {
    let (cluster, client, cli) = start(Cluster::builder().set("raft.snapshot_bytes_per_second", 128 << 10)).await;
    let node = cluster.node(NodeId(3));
    let untrusted = cluster.node(NodeId(3)).data_dir().join("groups/untrusted");
    std::fs::create_dir(&untrusted).unwrap();
    std::fs::write(untrusted.join("2-3.diverged"), "outvoted").unwrap();
    node.restart().unwrap();
    shows(&cli, "health", 1, "degraded\n", "group 2 on node 3 has stopped: outvoted").await;

    cluster.node(NodeId(2)).kill().unwrap();
    cli.text("balance set mode full").await;
    shows(&cli, "health", 4, "unavailable\n", "`drover recover`").await;
    shows(&cli, "balance plan", 0, "", "no live majority").await;
    assert!(!planner_actions(&client).await.iter().any(|action| action == "remove-replicas"));

    cluster.node(NodeId(2)).start().unwrap();
    let copying = wait_until("half of the snapshot", 2 * TIMEOUT, async || {
        let repair = cli.json("status").await["healing"]["under_replicated"][0].clone();
        repair["copied_bytes"].as_u64().filter(|bytes| *bytes > 600 << 10).ok_or(repair)
    });
    copying.await.unwrap();
    assert!(untrusted.join("2-3/ACTIVE").exists());
    healed(&cluster, &client, DATA, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_finds_its_damage_before_it_sends_a_snapshot() {
    let (cluster, _, cli) = start(Cluster::builder()).await;
    cluster.lead(DATA, NodeId(1), TIMEOUT).await.unwrap();
    cli.text("group remove-replica 2 3").await;
    flip(&table(cluster.node(NodeId(1)), DATA), 50);
    cli.text("group add-replica 2 3 --no-wait").await;
    // The next leader sends its own snapshot, or its log if it still has all of it.
    cluster.node(NodeId(2)).wait_log("PromoteReplica", TIMEOUT).await.unwrap();
    shows(&cli, "health", 1, "degraded\n", "group 2 on node 1 is damaged").await;
    assert!(!cluster.node(NodeId(3)).log().contains("corrupt"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_leader_of_the_catalog_is_rebuilt() {
    let (cluster, client, cli) = start(Cluster::builder().set("storage.scrub_interval_ms", 500)).await;
    cli.text("balance set mode repair").await;
    let leader = cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
    flip(&table(cluster.node(leader), GroupId::DEFAULT), 1);
    healed(&cluster, &client, GroupId::DEFAULT, 1).await;
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_finishes_from_the_one_undamaged_replica() {
    let (cluster, client, cli) = start(Cluster::builder()).await;
    cli.text("group create").await;
    cli.text("balance set mode repair").await;
    cluster.lead(DATA, NodeId(1), TIMEOUT).await.unwrap();
    for (node, percent) in [(2, 40), (3, 60)] {
        flip(&table(cluster.node(NodeId(node)), DATA), percent);
    }
    cli.text("route move 1 --to-group 3 --max-pause 5s --wait").await;
    healed(&cluster, &client, DATA, 2).await;
    assert_eq!(cluster.all_rows(NodeId(2)).await.unwrap().len(), ROWS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_sole_replica_outlives_a_failed_compaction_and_is_trusted_again_once_it_is_readable() {
    let (cluster, client, cli) = start(Cluster::builder().nodes(1)).await;
    let node = cluster.node(NodeId(1));
    let file = table(node, DATA);
    cli.text("balance set mode repair").await;
    // A sweep could find the damage first, and no compaction would then run.
    node.arm(None, Some(drover_guards::Place::StoreSweep.into())).unwrap();
    node.add_flags(&["--storage-flush-interval-ms", "100"]);
    restart(&cluster).await;
    flip(&file, 50);
    eventually("a compaction to fail", async || {
        let put = client.put("key 01", "new").await;
        node.log().contains("the replica has stopped").then_some(()).ok_or(format!("{put:?}"))
    })
    .await;
    shows(&cli, "health", 1, "degraded\n", "no undamaged replica runs").await;
    client.put("key 01", "newer").await.unwrap();
    assert!(client.get("key 39").await.unwrap().is_some());

    flip(&file, 50);
    restart(&cluster).await;
    node.wait_log("readable again", TIMEOUT).await.unwrap();
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), ROWS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn damage_that_returns_ends_in_a_message_about_the_disk() {
    let (mut cluster, client, cli) = start(Cluster::builder().set("disk.max_rebuilds", 1)).await;
    flip(&table(cluster.node(NodeId(3)), DATA), 50);
    find_damage(&cluster, 3).await;
    cli.text("balance set mode repair").await;
    healed(&cluster, &client, DATA, 1).await;
    restart(&cluster).await;
    flip(&table(cluster.node(NodeId(3)), DATA), 50);
    find_damage(&cluster, 3).await;
    shows(&cli, "health", 1, "degraded\n", "the disk of node 3 is failing").await;
    shows(&cli, "balance plan", 0, "", "no node can take a replica of group 2").await;
    cluster.join().await.unwrap();
    converged(&client, "the spare", |groups| groups[1].replicas.iter().map(|one| one.node_id).eq([1, 2, 4])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_survives_a_failed_sync_of_its_manifest() {
    let builder = Cluster::builder().nodes(1).data_groups(1).with_preload().set("storage.flush_interval_ms", 200);
    let cluster = builder.start().await.unwrap();
    let node = cluster.node(NodeId(1));
    let client = cluster.client().await.unwrap();
    client.put("kept", "v").await.unwrap();
    node.faults().fail(Call::Sync, 1, "groups/2/store-1/MANIFEST").unwrap();
    // The replica must stay idle after the failed flush, because a write would stop it before it counts as damaged.
    let _ = client.put("flushed", "v").await;
    node.wait_log("Input/output error", TIMEOUT).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    // RocksDB deletes the tables that it considers unused when the store closes.
    restart(&cluster).await;
    assert_eq!(client.with_deadline(TIMEOUT).get("kept").await.unwrap().unwrap().value, "v");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_stopped_replica_counts_against_its_disk_only_if_it_is_damaged() {
    let (cluster, client, cli) = start(Cluster::builder().set("disk.max_rebuilds", 0)).await;
    let node = cluster.node(NodeId(3));
    restart_with_a_bad_row(node).await;
    eventually("the replica to stop", async || {
        cli.run("group transfer-leader 2 --to 3 --timeout 2s").await;
        let scan = cli.run("scan --timeout 1s").await;
        node.log().contains("the replica has stopped").then_some(()).ok_or(scan.err)
    })
    .await;
    cli.text("balance set mode repair").await;
    healed(&cluster, &client, DATA, 1).await;
    assert!(node.data_dir().join("groups/untrusted/2-3.stopped").exists());

    node.terminate(TIMEOUT).await.unwrap();
    std::fs::remove_file(table(node, DATA)).unwrap();
    node.start().unwrap();
    shows(&cli, "health", 1, "", "the disk of node 3 is failing").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_removed_leader_closes_its_store_while_a_follower_hangs() {
    let (cluster, _, cli) = start(Cluster::builder()).await;
    cli.text("group create").await;
    for group in 1..=3 {
        cluster.lead(GroupId(group), NodeId(1), TIMEOUT).await.unwrap();
    }
    cluster.node(NodeId(3)).stop().unwrap();
    cli.run("group digests 3 --timeout 300ms").await;
    cli.text("group remove 3 --timeout 1m").await;
    let node = cluster.node(NodeId(1));
    let is_gone = async || (!node.data_dir().join("groups/3").exists()).then_some(()).ok_or("it exists");
    eventually("the store's removal", is_gone).await;
    assert!(!node.log().contains("still has readers"));
}
