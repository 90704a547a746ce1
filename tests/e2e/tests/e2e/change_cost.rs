//! What a node reads from its table files for one change in a large store.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{Client, GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::wait::eventually;
use drover_wire::proto::v1;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cli::Cli;
use crate::upgrade::{OWN_VERSION, cluster_version};
use crate::watch_service::{One, connect, metric, prefix};

const FIRST: NodeId = NodeId(1);
const FLUSH_MS: u32 = 500;
/// Spans have random sizes, and one in a million is larger.
pub const SPAN_LIMIT_BYTES: u64 = 10_000_000;

pub fn builder(nodes: u64) -> ClusterBuilder {
    let builder = Cluster::builder().nodes(nodes).data_groups(1).with_preload();
    // A sweep of cached rows reads no file, so at the default rate one could outlast `settled_reads`.
    builder.set("storage.flush_interval_ms", FLUSH_MS).set("storage.gc_bytes_per_second", 1 << 30)
}

/// A tenth of a megabyte that does not compress.
pub fn noise() -> Bytes {
    let mut value = vec![0_u8; 100_000];
    StdRng::seed_from_u64(1).fill(&mut value[..]);
    value.into()
}

async fn loaded(builder: ClusterBuilder, megabytes: u64) -> (Cluster, Client) {
    let cluster = builder.start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let value = noise();
    cluster_version(&client, OWN_VERSION).await;
    cluster.lead(GroupId(2), FIRST, TIMEOUT).await.unwrap();
    for batch in 0..megabytes {
        let txn = client.begin();
        (0..10).for_each(|n| txn.put(format!("a/{batch:04}/{n}"), value.clone()));
        txn.commit().await.unwrap();
    }
    (cluster, client)
}

/// Waits until a node has flushed, swept and compacted. Returns the bytes that it has read since the first call.
pub async fn settled_reads(cluster: &Cluster, node: NodeId) -> u64 {
    let faults = cluster.node(node).faults();
    faults.slow_table_reads(Duration::ZERO).unwrap();
    let poll = async || {
        let before = faults.table_reads().unwrap().bytes;
        tokio::time::sleep(Duration::from_millis(2 * u64::from(FLUSH_MS))).await;
        let after = faults.table_reads().unwrap().bytes;
        if after - before < 100_000 { Ok(after) } else { Err(after) }
    };
    eventually("the reads to end", poll).await
}

/// The bytes that a node reads during `work`.
pub async fn reads_of(cluster: &Cluster, node: NodeId, work: impl Future<Output = ()>) -> u64 {
    let before = settled_reads(cluster, node).await;
    work.await;
    let bytes = cluster.node(node).faults().table_reads().unwrap().bytes - before;
    eprintln!("node {node} has read {bytes} bytes");
    bytes
}

async fn back_up_and_resume_a_watch(megabytes: u64) {
    let (cluster, client) = loaded(builder(1), megabytes).await;
    let cli = Cli::of(&cluster);
    let create = format!("backup create {}", cluster.dir().join("backups").display());
    cli.json(&create).await;
    let after_ts = client.now().await.unwrap().raw();
    let written = client.put("a/0007/new", "v").await.unwrap();
    let backup = async { assert_eq!(cli.json(&format!("{create} --incremental")).await["rows"], 1) };
    assert!(reads_of(&cluster, FIRST, backup).await < SPAN_LIMIT_BYTES);

    let resume = async {
        cluster.kill_all().unwrap();
        cluster.start_all(TIMEOUT).await.unwrap();
        let mut watch =
            One::open(connect(&cluster, FIRST), v1::WatchCreate { after_ts, ..prefix("a/") }).await.unwrap();
        assert_eq!(watch.until(written).await.unwrap().len(), 1);
        settled_reads(&cluster, FIRST).await;
    };
    assert!((1..SPAN_LIMIT_BYTES).contains(&reads_of(&cluster, FIRST, resume).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incremental_backup_and_a_watch_after_a_restart_read_only_near_the_change() {
    back_up_and_resume_a_watch(20).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn they_read_under_a_tenth_of_100_megabytes() {
    back_up_and_resume_a_watch(100).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn collecting_one_deletion_reads_under_a_tenth_of_100_megabytes() {
    let (cluster, client) = loaded(builder(1).set("storage.gc_retention_ms", 10_000), 100).await;
    let swept = async || metric(&cluster, "drover_replica_swept_versions_total").await;
    let collect = async |key: &'static str| {
        let before = swept().await;
        client.delete(key).await.unwrap();
        let poll = async || if swept().await > before { Ok(()) } else { Err("not swept") };
        eventually("the collection", poll).await;
        settled_reads(&cluster, FIRST).await;
    };
    // The load has its own costs: the eighth flush compacts its files, and the first collection examines its rows and
    // merges the files that are small.
    for flush in 0..8 {
        client.put(format!("b/{flush}"), "v").await.unwrap();
        settled_reads(&cluster, FIRST).await;
    }
    collect("a/0099/9").await;
    // Every eighth flush starts a compaction, so the mean must cover several of them.
    let keys = ["a/0030/0", "a/0060/0", "a/0010/0", "a/0080/0", "a/0040/0", "a/0070/0", "a/0020/0", "a/0050/0"];
    let mut total = 0;
    for key in keys {
        total += reads_of(&cluster, FIRST, collect(key)).await;
    }
    assert!((1..SPAN_LIMIT_BYTES).contains(&(total / keys.len() as u64)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_new_leader_reads_under_a_tenth_of_a_watched_range() {
    let (cluster, client) = loaded(builder(3), 240).await;
    let mut watch = One::open(connect(&cluster, FIRST), prefix("a/")).await.unwrap();
    let transfer = async {
        cluster.lead(GroupId(2), NodeId(2), TIMEOUT).await.unwrap();
        assert!(watch.until(client.now().await.unwrap()).await.unwrap().is_empty());
        settled_reads(&cluster, NodeId(2)).await;
    };
    assert!(reads_of(&cluster, NodeId(2), transfer).await < SPAN_LIMIT_BYTES);
}
