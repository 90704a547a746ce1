//! A running node finds damage that no client has read.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT};
use drover_testkit::wait::{eventually, wait_until};
use drover_types::{GroupId, NodeId};

use crate::admission::wait_metric;
use crate::cli::Cli;
use crate::health::shows;

const GROUP: GroupId = GroupId(2);
const VICTIM: NodeId = NodeId(3);
const STORE: &str = "groups/2/store-1";
const VERIFIED: &str = "drover_replica_verified_timestamp_seconds{group=\"2\"}";
const READ: &str = "drover_disk_verified_bytes_total";

/// The leader compares no replicas, so only the victim's verification reads its files.
fn builder() -> ClusterBuilder {
    Cluster::builder().data_groups(1).set_on(VICTIM, "storage.scrub_interval_ms", 500)
}

async fn write(cluster: &Cluster, keys: std::ops::Range<u32>, value_bytes: usize) {
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    for key in keys {
        let mut value = vec![0_u8; value_bytes];
        rand::fill(&mut value[..]);
        client.put(key.to_string(), value).await.unwrap();
    }
}

/// A clean stop flushes the stores.
async fn restart(node: &Node) {
    node.terminate(TIMEOUT).await.unwrap();
    node.start_and_wait().await.unwrap();
}

async fn cluster_with_tables(rows: u32) -> Cluster {
    let cluster = builder().start().await.unwrap();
    cluster.lead(GROUP, NodeId(1), TIMEOUT).await.unwrap();
    write(&cluster, 0..rows, 1_000).await;
    cluster.wait_caught_up(GROUP, TIMEOUT).await.unwrap();
    restart(cluster.node(VICTIM)).await;
    cluster
}

fn largest(node: &Node, dir: &str, part: &str) -> PathBuf {
    let entries = fs::read_dir(node.data_dir().join(dir)).unwrap().flatten();
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part));
    named.max_by_key(|entry| entry.metadata().unwrap().len()).unwrap().path()
}

/// The middle of a file, without its preallocated end.
fn middle(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).unwrap() / 2
}

fn flip(path: &Path) {
    let bytes = fs::read(path).unwrap();
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(&[bytes[middle(&bytes)] ^ 2], middle(&bytes) as u64).unwrap();
}

fn truncate(path: &Path) {
    File::options().write(true).open(path).unwrap().set_len(middle(&fs::read(path).unwrap()) as u64).unwrap();
}

fn delete(path: &Path) {
    fs::remove_file(path).unwrap();
}

async fn assert_found(node: &Node, dir: &str, part: &str, damage: fn(&Path)) {
    let path = largest(node, dir, part);
    damage(&path);
    let finding = if dir == "raftlog" { "rewrote the Raft log" } else { "the replica is damaged" };
    node.wait_log(finding, TIMEOUT).await.unwrap();
    let log = node.log();
    let name = path.file_name().unwrap().to_str().unwrap();
    assert!(log.lines().any(|line| line.contains(finding) && line.contains(name)), "{name}: {log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn flipped_bits_in_a_table_and_in_the_log_are_found() {
    let cluster = cluster_with_tables(50).await;
    let node = cluster.node(VICTIM);
    let cli = Cli::of(&cluster);
    shows(&cli, "health", 0, "healthy\n", "verified: 2 of 6 replicas since ").await;
    assert_found(node, STORE, ".sst", flip).await;
    shows(&cli, "health", 1, "degraded\n", "checksum mismatch in the block at offset ").await;
    assert_found(node, "raftlog", ".raftlog", flip).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_log_is_noticed_within_seconds_at_the_default_interval() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let node = cluster.node(VICTIM);
    fs::rename(node.data_dir().join("raftlog"), cluster.dir().join("gone")).unwrap();
    node.wait_log("the Raft log cannot be read", Duration::from_secs(10)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_row_survives_a_flipped_bit_and_then_a_lost_node() {
    let cluster = cluster_with_tables(2_000).await;
    let node = cluster.node(VICTIM);
    let cli = Cli::of(&cluster);
    let rows = cluster.all_rows(NodeId(1)).await.unwrap();
    assert_found(node, STORE, ".sst", flip).await;
    shows(&cli, "health", 1, "degraded\n", ".sst").await;
    cli.text("balance set mode repair").await;
    let replaced = wait_until("a verified replacement", 4 * TIMEOUT, async || {
        let status = cluster.node_status(VICTIM).await.map_err(|error| error.to_string())?;
        let sound = status.replicas.iter().filter(|one| one.damage.is_empty() && one.verified_unix_ms != 0);
        (sound.filter(|one| one.voters.contains(&VICTIM.0)).count() == 2).then_some(()).ok_or(format!("{status:?}"))
    });
    replaced.await.unwrap();
    cluster.lead(GROUP, VICTIM, TIMEOUT).await.unwrap();
    cluster.lead(GroupId::DEFAULT, VICTIM, TIMEOUT).await.unwrap();
    cluster.node(NodeId(1)).kill().unwrap();
    assert!(cluster.all_rows(VICTIM).await.unwrap() == rows);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn truncated_and_deleted_files_are_found() {
    for damage in [truncate, delete] {
        for (dir, part, log) in
            [(STORE, ".sst", ".raftlog"), (STORE, "MANIFEST", ".rewrite"), ("groups/2", "ACTIVE", "DURABLE")]
        {
            let cluster = cluster_with_tables(50).await;
            assert_found(cluster.node(VICTIM), dir, part, damage).await;
            assert_found(cluster.node(VICTIM), "raftlog", log, damage).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_small_files_that_a_start_needs_are_restored() {
    let cluster = Cluster::builder().set("storage.scrub_interval_ms", 500).start_alone(None).await.unwrap();
    let node = &cluster.nodes()[0];
    for name in ["identity", "replicas", "start.toml"] {
        let path = node.data_dir().join(name);
        delete(&path);
        eventually(name, async || path.exists().then_some(()).ok_or("missing")).await;
    }
    restart(node).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn compactions_purges_snapshots_and_removals_are_not_damage() {
    let builder = builder().set("storage.scrub_interval_ms", 1).set("storage.flush_interval_ms", 100);
    let builder = builder.set("raft.log_retention_entries", 10).set("raft.purge_batch_entries", 1);
    let builder = builder.set("storage.raftlog_file_bytes", 1 << 20).set("storage.raftlog_max_bytes", 16 << 20);
    let cluster = builder.start().await.unwrap();
    let node = cluster.node(VICTIM);
    let cli = Cli::of(&cluster);
    for _ in 0..3 {
        node.kill().unwrap();
        write(&cluster, 0..100, 50_000).await;
        node.start().unwrap();
        write(&cluster, 0..200, 50_000).await;
        cli.text("group remove-replica 2 3").await;
        cli.text("group add-replica 2 3").await;
    }
    shows(&cli, "health", 0, "healthy\n", "verified: 6 of 6 replicas").await;
    for log in cluster.nodes().iter().map(Node::log) {
        assert!(!["store is corrupt", "is damaged", "cannot verify"].iter().any(|part| log.contains(part)), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_pass_and_its_result_survive_restarts() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let node = &cluster.nodes()[0];
    // Four tables of 8 MiB, which take two seconds each. The log holds as much again.
    for table in 0..4 {
        write(&cluster, table * 32..(table + 1) * 32, 256 << 10).await;
        restart(node).await;
    }
    node.add_flags(&["--storage-scrub-interval-ms", "2m"]);
    restart(node).await;
    let is_saved = |has_cursor: &dyn Fn(&str) -> bool| {
        let saved: serde_json::Value =
            serde_json::from_slice(&fs::read(node.data_dir().join("scrub")).unwrap()).unwrap();
        has_cursor(saved["2"]["cursor"].as_str().unwrap_or_default()).then_some(()).ok_or(saved)
    };
    let tables = fs::read_dir(node.data_dir().join(STORE)).unwrap().flatten();
    let first = tables.filter(|one| one.metadata().unwrap().len() > 4 << 20).map(|one| one.path()).min().unwrap();
    wait_until("one table", 2 * TIMEOUT, async || {
        is_saved(&|cursor| Path::new(cursor).file_name() >= first.file_name())
    })
    .await
    .unwrap();
    restart(node).await;
    eventually("the end of the pass", async || is_saved(&str::is_empty)).await;
    wait_metric(&node.admin_address(), READ, |bytes| (1..28 << 20).contains(&bytes)).await;
    restart(node).await;
    wait_metric(&node.admin_address(), VERIFIED, |seconds| seconds > 0).await;
    wait_metric(&node.admin_address(), READ, |bytes| bytes == 0).await;
}
