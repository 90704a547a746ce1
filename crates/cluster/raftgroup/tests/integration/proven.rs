//! Snapshot reads that reuse a proof of leadership.

use std::time::{Duration, Instant};

use drover_raftgroup::{Group, GroupOptions};
use drover_types::{CatalogVersion, Interval, NodeId, ReadOp, ScanRequest, Timestamp};
use futures::FutureExt;

use crate::support::cluster::{Cluster, long_timeouts};
use crate::support::{Fixture, observed, soon, waits};

/// Each new proof contacts a quorum, and none expires during a test.
fn lasting_proofs() -> GroupOptions {
    let election_min_ms = 60_000;
    let election_max_ms = 120_000;
    let lease_margin_ms = 100_000;
    GroupOptions { election_min_ms, election_max_ms, lease_margin_ms, read_index: true, ..long_timeouts() }
}

fn get(at: impl Into<Option<Timestamp>>) -> ReadOp {
    ReadOp::Get { key: "k".into(), read_ts: at.into() }
}

fn reads(read_ts: Timestamp) -> [ReadOp; 3] {
    let (reverse, keys_only, count_only, limits) = Default::default();
    let scan = ScanRequest {
        interval: Interval::all(),
        read_ts,
        reverse,
        keys_only,
        count_only,
        limits,
        prefixes_only: false,
    };
    [get(read_ts), ReadOp::BatchGet { keys: vec!["k".into()], read_ts }, ReadOp::Scan(scan)]
}

async fn serves(group: &Group, op: ReadOp, observed: Option<CatalogVersion>) -> bool {
    group.serve_read(op, observed, None, Instant::now() + Duration::from_millis(50)).await.is_ok()
}

/// Reads a new write at its timestamp, and then isolates the leader.
async fn prove_and_isolate(cluster: &Cluster) -> (&Group, Timestamp) {
    let [leader, a, b] = cluster.roles();
    let at = cluster.put(leader, "k", "v").await.unwrap();
    cluster.group(leader).serve_read(get(at), observed(), None, soon()).await.unwrap();
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    (cluster.group(leader), at)
}

/// Hazard H87.
#[tokio::test(flavor = "multi_thread")]
async fn a_proof_covers_no_later_timestamp_or_route_map() {
    let cluster = Cluster::found(3, lasting_proofs()).await;
    let (group, at) = prove_and_isolate(&cluster).await;
    // Each failed proof must also leave nothing behind for the next read.
    for op in reads(at.next().unwrap()).into_iter().chain([get(None)]) {
        assert!(!serves(group, op, observed()).await);
    }
    for op in reads(at) {
        assert!(!serves(group, op, Some(CatalogVersion(CatalogVersion::FIRST.0 + 1))).await);
    }
    for op in reads(at).into_iter().chain(reads(Timestamp::from_raw(at.raw() - 1))) {
        group.serve_read(op, observed(), None, soon()).now_or_never().expect("the read needs no other task").unwrap();
    }
    cluster.close().await;
}

/// Hazard H87.
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_stops_serving_a_proven_snapshot() {
    let cluster = Cluster::found(3, GroupOptions { lease_margin_ms: 100, ..lasting_proofs() }).await;
    let (group, at) = prove_and_isolate(&cluster).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!serves(group, get(at), observed()).await);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proof_ends_with_its_leadership() {
    let options = GroupOptions { transfer_catch_up: Duration::from_secs(30), ..lasting_proofs() };
    let cluster = Cluster::found(3, options).await;
    let (group, at) = prove_and_isolate(&cluster).await;
    let leadership = group.require_leader().unwrap();
    cluster.heal();
    group.transfer_leadership(NodeId(cluster.roles()[1]), soon()).await.unwrap();
    leadership.over.cancelled().await;
    assert!(!serves(group, get(at), observed()).await);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proven_snapshot_waits_for_a_pending_write_below_it() {
    let fixture = Fixture::with(lasting_proofs()).await;
    fixture.script.hold();
    let mut write = Box::pin(fixture.put("a", "new"));
    while fixture.group.require_leader().unwrap().pending.is_empty() {
        assert!(tokio::time::timeout(Duration::from_millis(1), &mut write).await.is_err());
    }
    fixture.get("b", Some(1_000)).await.unwrap();
    let mut read = Box::pin(fixture.get("a", Some(1_000)));
    assert!(waits(&fixture, &mut read, "b").await);
    fixture.script.release();
    write.await.unwrap();
    assert_eq!(read.await.unwrap().0.as_deref(), Some("new"));
    fixture.close().await;
}
