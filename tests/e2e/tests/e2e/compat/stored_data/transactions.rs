//! Data directories of three nodes that were killed in the middle of transactions.
//!
//! They hold flushed rows, an unflushed log tail, old versions, TTLs, a prepared transaction, a committed transaction
//! with unresolved locks, and a move in the middle of its backfill.

use std::path::Path;
use std::time::Duration;

use drover_client::{Client, ClusterId, Interval, JobPhase, NodeId, ScanQuery, Timestamp};
use drover_guards::{CrashPoint, Moment, Place, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::moves::Pace;
use drover_testkit::wait::eventually;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use super::{finish_move, now_ms, shuttle, start_at, tar, unpack};
use crate::compat::{LAST_RELEASE, assert_kept, recorded, released_binary};

const MOVED_ROWS: usize = 400;

/// What the released binary reported before it was killed.
#[derive(Serialize, Deserialize)]
struct Expected {
    killed_at_ms: i64,
    /// A timestamp before the last writes, and the rows at it.
    snapshot: (u64, Vec<String>),
    /// All rows except those of the two interrupted transactions.
    rows: Vec<String>,
    audit_log: Vec<String>,
    job: u64,
}

/// Two data groups, which split the keys at `n`. Locks do not expire during the test.
pub(super) fn builder() -> ClusterBuilder {
    let builder = Cluster::builder().data_groups(2).set("cluster.id", ClusterId([2; 16]).to_string());
    builder.set("txn.lock_ttl_ms", 600_000).set("migration.chunk_bytes", 16 << 10)
}

/// Lists every row with its commit and expiry timestamps.
async fn rows(client: &Client, at: Option<Timestamp>) -> Vec<String> {
    let entries = client.scan(ScanQuery { at, ..ScanQuery::new(Interval::all()) }).into_stream();
    let rows = entries.map_ok(|entry| {
        let times = (entry.version.commit_ts.raw(), entry.version.expire_at.map(Timestamp::raw));
        format!("{}={} {times:?}", entry.key.escape_ascii(), entry.version.value.escape_ascii())
    });
    rows.try_collect().await.unwrap()
}

async fn audit_log(client: &Client) -> Vec<String> {
    let events = client.audit_events(1000).await.unwrap().into_iter();
    events.map(|e| format!("{} {} {} {} {}", e.at_unix_ms, e.actor, e.action, e.subject, e.details)).collect()
}

/// Writes each kind of row to both groups, and returns the last commit timestamp.
async fn write_rows(client: &Client, round: &'static str) -> Timestamp {
    for group in ["a", "z"] {
        client.put(format!("{group}/overwritten"), round).await.unwrap();
        client.put(format!("{group}/{round}/\0binary"), vec![0, 0xff]).await.unwrap();
        client.put_ttl(format!("{group}/{round}/expired"), "v", Duration::from_millis(1)).await.unwrap();
        client.put_ttl(format!("{group}/{round}/ttl"), "v", Duration::from_secs(3600)).await.unwrap();
        client.put(format!("{group}/{round}/deleted"), "v").await.unwrap();
        client.delete(format!("{group}/{round}/deleted")).await.unwrap();
    }
    let txn = client.begin();
    (0..MOVED_ROWS).for_each(|n| txn.put(format!("e/{round}/{n:03}"), format!("{n:02000}")));
    txn.put(format!("z/{round}"), "in a transaction");
    txn.commit().await.unwrap()
}

/// Starts a transaction over both groups, and stalls its coordinator at `point`.
async fn interrupt_transaction(cluster: &Cluster, coordinator: NodeId, name: &str, point: CrashPoint) {
    cluster.node(coordinator).arm(None, Some(point)).unwrap();
    let txn = cluster.client_of(coordinator).await.unwrap().with_deadline(TIMEOUT).begin();
    txn.put(format!("b/txn/{name}"), "v");
    txn.put(format!("y/txn/{name}"), "v");
    tokio::spawn(txn.commit());
    cluster.node(coordinator).wait_held(point, 1, TIMEOUT).await.unwrap();
}

/// Runs the released binary, kills it and archives its data directories.
async fn record(archive: &Path) {
    // The directories remember these ports, so they are ones that no other test uses.
    let cluster = builder().first_port(11_900).set("storage.flush_interval_ms", 3_600_000).prepare().unwrap();
    cluster.nodes().iter().for_each(|node| node.set_binary(Some(released_binary())));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap();
    let snapshot_ts = write_rows(&client, "flushed").await;
    for node in cluster.node_ids() {
        // A clean shutdown flushes the stores.
        crate::upgrade::replace(&cluster, node, &Some(released_binary())).await;
    }
    write_rows(&client, "unflushed").await;
    cluster.wait_unlocked(TIMEOUT).await.unwrap();
    let shuttle = shuttle(&client);
    let job = shuttle.begin(Pace { max_bytes_per_second: Some(64 << 10), ..Pace::RELAXED }).await.unwrap();
    eventually("some rows to be copied", async || {
        let status = shuttle.status(job).await.unwrap();
        status.progress.filter(|progress| progress.bytes_copied > 64 << 10).ok_or("too few")
    })
    .await;
    let snapshot = (snapshot_ts.raw(), rows(&client, Some(snapshot_ts)).await);
    let rows = rows(&client, None).await;
    let audit_log = audit_log(&client).await;
    interrupt_transaction(&cluster, NodeId(1), "prepared", Place::TxnPrepared.into()).await;
    interrupt_transaction(&cluster, NodeId(2), "committed", CrashPoint::Txn(TxnEntry::Decide, Moment::Answered)).await;
    for replica in cluster.node_status(NodeId(1)).await.unwrap().replicas {
        assert!(0 < replica.flushed_index && replica.flushed_index < replica.applied_index, "{replica:?}");
    }
    assert_eq!(client.prepared_transactions(None).await.unwrap().whole().unwrap().len(), 2);
    assert_eq!(shuttle.phase(job).await, Ok(JobPhase::Backfill));
    cluster.kill_all().unwrap();

    let expected = Expected { killed_at_ms: now_ms(), snapshot, rows, audit_log, job: job.0 };
    std::fs::write(cluster.dir().join("expected.json"), serde_json::to_vec_pretty(&expected).unwrap()).unwrap();
    // RocksDB's LOG files are diagnostics.
    let members = ["--exclude=LOG", "--exclude=LOG.old.*", "node-1", "node-2", "node-3", "expected.json"];
    tar("-czf", archive, cluster.dir(), &members);
}

/// Starts this build on archived data directories, finishes the interrupted work and checks every row.
async fn assert_opens(release: &str, archive: &Path) {
    let cluster = builder().prepare().unwrap();
    let expected: Expected = unpack(archive, &cluster);
    let client = start_at(&cluster, expected.killed_at_ms).await;
    assert_kept(release, &expected.audit_log, &audit_log(&client).await);

    let locked = client.prepared_transactions(None).await.unwrap().whole().unwrap();
    let prepared = locked.iter().find(|txn| txn.primary.ends_with(b"prepared")).expect("the locks survived");
    assert_eq!(prepared.keys.len(), 2, "{prepared:?}");
    client.resolve_transaction(prepared.id, true).await.unwrap();

    finish_move(&client, expected.job).await;

    let (interrupted, others): (Vec<_>, Vec<_>) =
        rows(&client, None).await.into_iter().partition(|row| row.contains("/txn/"));
    let interrupted: Vec<_> = interrupted.iter().filter_map(|row| row.split(' ').next()).collect();
    assert_eq!(interrupted, ["b/txn/committed=v", "y/txn/committed=v"]);
    assert_eq!(others.len(), 2 * MOVED_ROWS + 12);
    assert_eq!(others, expected.rows);
    assert_eq!(rows(&client, Some(Timestamp::from_raw(expected.snapshot.0))).await, expected.snapshot.1);
    write_rows(&client, "upgraded").await;
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directories_of_release_0_2_open_whole() {
    assert_opens("0.2", &recorded("0.2", "cluster.tar.gz")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn data_directories_just_written_by_the_release_open_whole() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("cluster.tar.gz");
    record(&archive).await;
    assert_opens(LAST_RELEASE, &archive).await;
}
