//! Moves of unusual ranges, and moves concurrent with other changes. Afterwards all data must be intact, replicas must
//! be equal, and no move state may remain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use drover_client::{
    Client, End, Expectation, GroupId, Interval, JobPhase, NodeId, Reason, ScanQuery, Timestamp, Update,
};
use drover_guards::{CrashPoint, Place};
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::ledger::Ledger;
use drover_testkit::load::{Load, lettered_rows, random_value};
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use futures::StreamExt;
use tokio_util::sync::CancellationToken;

use crate::replicas::stable_voters;

const ACTOR: &str = "test";
/// Slow enough for other operations to overlap the move.
const SLOW: Pace = Pace { max_bytes_per_second: Some(1 << 20), ..Pace::RELAXED };
/// Slow enough to outlast any concurrent operation in these tests.
const VERY_SLOW: Pace = Pace { max_bytes_per_second: Some(64 << 10), ..Pace::RELAXED };
const UNBOUNDED: Pace = Pace { max_bytes_per_second: Some(0), ..Pace::RELAXED };

fn interval(start: &'static str, end: &'static str) -> Interval {
    Interval::new(start, End::Key(end.into())).unwrap()
}

/// A cluster with two data groups. The first owns the keys below `n`.
struct Fixture {
    cluster: Cluster,
    client: Client,
}

impl Fixture {
    async fn new() -> Self {
        Self::of(Cluster::builder()).await
    }

    async fn of(builder: ClusterBuilder) -> Self {
        let cluster = builder.data_groups(2).start().await.unwrap();
        let client = cluster.client().await.unwrap();
        Self { cluster, client }
    }

    fn shuttle(&self, interval: Interval) -> Shuttle {
        Shuttle { client: self.client.clone(), interval, groups: self.cluster.data_groups().try_into().unwrap() }
    }

    /// Moves a range to the other group.
    async fn move_range(&self, shuttle: &Shuttle, pace: Pace) {
        let (_, target) = shuttle.direction().await.unwrap();
        let job = shuttle.begin(pace).await.unwrap();
        assert_eq!(shuttle.ended(job, 2 * TIMEOUT).await.unwrap(), JobPhase::Done);
        assert_eq!(shuttle.direction().await.unwrap().0, target);
    }

    async fn put_all(&self, rows: impl IntoIterator<Item = (String, Bytes)>) -> BTreeMap<Bytes, Bytes> {
        let mut expected = BTreeMap::new();
        for (key, value) in rows {
            self.client.put(key.clone(), value.clone()).await.unwrap();
            expected.insert(key.into(), value);
        }
        expected
    }

    /// Asserts that every node returns exactly these rows, and that no move state remains.
    async fn assert_rows(&self, expected: &BTreeMap<Bytes, Bytes>) {
        for node in self.cluster.node_ids() {
            let rows = self.cluster.all_rows(node).await.unwrap();
            let keys = |rows: &BTreeMap<Bytes, Bytes>| rows.keys().cloned().collect::<Vec<_>>();
            assert!(rows == *expected, "through node {node}: {:?} instead of {:?}", keys(&rows), keys(expected));
        }
        self.assert_no_leftovers().await;
    }

    async fn assert_no_leftovers(&self) {
        self.cluster.wait_ready(TIMEOUT).await.unwrap();
        self.cluster.wait_unlocked(TIMEOUT).await.unwrap();
        self.cluster.wait_no_leftovers(true, TIMEOUT).await.unwrap();
        self.cluster.assert_replicas_equal().await.unwrap();
    }
}

/// Runs `work` under write load, then checks that every acknowledged write is present.
async fn under_writes<T>(fixture: &Fixture, work: impl AsyncFnOnce() -> T) -> T {
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let load = Load { rows: lettered_rows("/written/"), on_row: Arc::new(|_, _| {}) };
    let working = async {
        let done = work().await;
        stop.cancel();
        done
    };
    let (_, done) = tokio::join!(load.run(vec![fixture.client.clone(); 4], &ledger, &stop), working);
    let (acknowledged, refused, _) = ledger.tally();
    assert!(acknowledged > 100 && refused == 0, "{acknowledged} acknowledged, {refused} refused");
    for node in fixture.cluster.node_ids() {
        let rows = fixture.cluster.all_rows(node).await.unwrap();
        let written = rows.into_iter().filter(|(key, _)| key[1..].starts_with(b"/written/")).collect();
        ledger.audit(&written).assert_clean();
    }
    done
}

#[tokio::test(flavor = "multi_thread")]
async fn two_ranges_swap_groups_concurrently() {
    let fixture = Fixture::new().await;
    let low = fixture.shuttle(interval("c", "f"));
    let high = fixture.shuttle(interval("p", "s"));
    for n in 0..30 {
        let letter = if n % 2 == 0 { "d" } else { "q" };
        fixture.client.put(format!("{letter}/much/{n}"), vec![b'm'; 100 << 10]).await.unwrap();
    }
    under_writes(&fixture, async || {
        for _ in 0..4 {
            let direction = (low.direction().await.unwrap(), high.direction().await.unwrap());
            let first = low.begin(VERY_SLOW).await.unwrap();
            let second = high.begin(VERY_SLOW).await.unwrap();
            assert_ne!(first, second);
            eventually("both jobs to be copying", async || {
                let phases = (low.phase(first).await?, high.phase(second).await?);
                (phases == (JobPhase::Backfill, JobPhase::Backfill)).then_some(()).ok_or(format!("{phases:?}"))
            })
            .await;
            low.adjust(first, SLOW).await.unwrap();
            high.adjust(second, SLOW).await.unwrap();
            let (first, second) = tokio::join!(low.ended(first, TIMEOUT), high.ended(second, TIMEOUT));
            assert_eq!((first.unwrap(), second.unwrap()), (JobPhase::Done, JobPhase::Done));
            let reversed = |(source, target)| (target, source);
            assert_eq!(
                (low.direction().await.unwrap(), high.direction().await.unwrap()),
                (reversed(direction.0), reversed(direction.1))
            );
        }
    })
    .await;
    fixture.assert_no_leftovers().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_moves_in_parallel_streams_without_a_checksum_mismatch() {
    let fixture =
        Fixture::of(Cluster::builder().set("migration.streams", 8).set("migration.chunk_bytes", 16 << 10)).await;
    let shuttle = fixture.shuttle(interval("c", "k"));
    fixture.put_all((0..200).map(|n| (format!("d/much/{n}"), Bytes::from(vec![b'm'; 10 << 10])))).await;
    under_writes(&fixture, async || {
        for _ in 0..4 {
            // Separate the leaders, so that chunks cross the network.
            let (source, target) = shuttle.direction().await.unwrap();
            fixture.cluster.spread_leaders([GroupId::DEFAULT, source, target]).await.unwrap();
            let job = shuttle.begin(SLOW).await.unwrap();
            assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
            assert_eq!(shuttle.status(job).await.unwrap().job.unwrap().starts, 1);
        }
    })
    .await;
    fixture.assert_no_leftovers().await;
    assert_eq!(fixture.client.count(interval("d/much/", "d/much0"), None).await.unwrap(), 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_moves_while_source_target_and_driver_replicas_are_replaced() {
    let mut fixture = Fixture::new().await;
    let new = fixture.cluster.join().await.unwrap();
    fixture.client = fixture.cluster.client().await.unwrap();
    let shuttle = fixture.shuttle(interval("c", "k"));
    for n in 0..40 {
        fixture.client.put(format!("d/much/{n}"), vec![b'm'; 100 << 10]).await.unwrap();
    }
    under_writes(&fixture, async || {
        // Replace a replica of the source twice, of the target twice, and then of the default group.
        for at in 0..5 {
            let (source, target) = shuttle.direction().await.unwrap();
            let group = match at {
                0 | 1 => source,
                2 | 3 => target,
                _ => GroupId::DEFAULT,
            };
            let job = shuttle.begin(VERY_SLOW).await.unwrap();
            let members = stable_voters(&fixture.client, group).await;
            let leader = fixture.cluster.leader(group, TIMEOUT).await.unwrap();
            // The new node replaces the leader at first. In later rounds, the removed node returns.
            let joining = fixture.cluster.node_ids().into_iter().find(|node| !members.contains(&node.0)).unwrap();
            assert!(at > 1 || joining == new);
            fixture.client.add_replica(group, joining, ACTOR).await.unwrap();
            assert_eq!(stable_voters(&fixture.client, group).await.len(), 4);
            fixture.client.remove_replicas(group, &[leader], ACTOR).await.unwrap();
            assert!(!stable_voters(&fixture.client, group).await.contains(&leader.0));
            assert_eq!(shuttle.phase(job).await.unwrap(), JobPhase::Backfill, "the backfill ended too early");
            shuttle.adjust(job, UNBOUNDED).await.unwrap();
            assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done, "{source} to {target}");
        }
    })
    .await;
    fixture.assert_no_leftovers().await;
    assert_eq!(fixture.client.count(interval("d/much/", "d/much0"), None).await.unwrap(), 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_range_moves_and_then_accepts_writes() {
    let fixture = Fixture::new().await;
    let shuttle = fixture.shuttle(interval("c", "k"));
    fixture.move_range(&shuttle, Pace::RELAXED).await;
    let expected = fixture.put_all([("c".to_owned(), Bytes::from_static(b"1")), ("j".to_owned(), "2".into())]).await;
    fixture.move_range(&shuttle, Pace::RELAXED).await;
    fixture.assert_rows(&expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_key_moves_without_its_neighbours() {
    let fixture = Fixture::new().await;
    let rows = ["dd", "dda", "de", "dd\0", "dc"].map(|key| (key.to_owned(), Bytes::from(key)));
    let expected = fixture.put_all(rows).await;
    let shuttle = fixture.shuttle(Interval::point("dd"));
    for _ in 0..2 {
        fixture.move_range(&shuttle, Pace::RELAXED).await;
        for key in ["dd", "dda", "de", "dd\0", "dc"] {
            let read = fixture.client.get(key).await.unwrap();
            assert_eq!(read.map(|version| version.value), Some(Bytes::from(key)));
        }
        fixture.assert_rows(&expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_hot_key_moves_with_all_its_versions() {
    const VERSIONS: usize = 100_000;
    let fixture = Fixture::new().await;
    let put = |n: usize| {
        let client = fixture.client.clone();
        async move { (client.put("hot", n.to_string()).await.unwrap(), n) }
    };
    let written: BTreeMap<Timestamp, usize> =
        futures::stream::iter((0..VERSIONS).map(put)).buffer_unordered(512).collect().await;
    assert_eq!(written.len(), VERSIONS);
    let shuttle = fixture.shuttle(interval("c", "k"));
    fixture.move_range(&shuttle, Pace::RELAXED).await;
    let (last, newest) = written.last_key_value().unwrap();
    let read = fixture.client.get("hot").await.unwrap().unwrap();
    assert_eq!((read.commit_ts, &read.value[..]), (*last, newest.to_string().as_bytes()));
    let check = |(at, n): (&Timestamp, &usize)| {
        let client = fixture.client.clone();
        let at = *at;
        let n = *n;
        async move {
            let read = client.get_at("hot", at).await.unwrap().unwrap();
            assert_eq!((read.commit_ts, &read.value[..]), (at, n.to_string().as_bytes()));
        }
    };
    let checks = written.iter().step_by(17).map(check).collect::<Vec<_>>();
    futures::stream::iter(checks).buffer_unordered(64).collect::<()>().await;
    fixture.assert_rows(&[("hot".into(), newest.to_string().into())].into()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_and_expired_keys_stay_gone_and_keep_their_history() {
    let fixture = Fixture::new().await;
    let client = &fixture.client;
    let ttl = Duration::from_millis(1_500);
    let mut expected = fixture.put_all((0..60).map(|n| (format!("d/much/{n}"), vec![b'm'; 100 << 10].into()))).await;
    let mut deleted = Vec::new();
    for n in 0..20 {
        let key = format!("e/deleted/{n}");
        let written = client.put(key.clone(), "was").await.unwrap();
        client.delete(key.clone()).await.unwrap();
        deleted.push((key, written));
    }
    let shuttle = fixture.shuttle(interval("c", "k"));
    let job = shuttle.begin(SLOW).await.unwrap();
    // Write keys on both sides of the copy's position, while writes are being tracked.
    let mut expiring = Vec::new();
    for n in 0..20 {
        let key = format!("{}/expires/{n}", if n % 2 == 0 { "c" } else { "j" });
        expiring.push((key.clone(), client.put_ttl(key, "is", ttl).await.unwrap()));
        let key = format!("f/deleted/{n}");
        let written = client.put(key.clone(), "was").await.unwrap();
        client.delete(key.clone()).await.unwrap();
        deleted.push((key, written));
    }
    eventually("all to expire", async || {
        let left = client.count(interval("c/expires/", "c/expires0"), None).await.map_err(|error| error.to_string())?;
        if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
    })
    .await;
    let status = shuttle.status(job).await.unwrap();
    assert_eq!(status.job.unwrap().phase(), JobPhase::Backfill, "the backfill ended before the keys expired");
    assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
    for (key, written) in deleted.iter().chain(&expiring) {
        assert_eq!(client.get(key.clone()).await.unwrap(), None, "{key}");
        let then = client.get_at(key.clone(), *written).await.unwrap().unwrap();
        assert_eq!(then.commit_ts, *written, "{key}");
    }
    // Later writes to the same keys are visible.
    for (key, _) in &expiring {
        client.put(key.clone(), "again").await.unwrap();
        expected.insert(key.clone().into(), "again".into());
    }
    fixture.assert_rows(&expected).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_with_many_orphaned_locks_moves_once_they_are_resolved() {
    const TXNS: usize = 10_000;
    const BATCH: usize = 1_000;
    const PREPARED: CrashPoint = CrashPoint::At(Place::TxnPrepared);
    // Each paused transaction sends lock heartbeats. A long TTL keeps them from starving the remaining prepares on a
    // slow machine.
    let builder = Cluster::builder().set("txn.lock_ttl_ms", 40_000).set("limits.max_requests", 20_000);
    let fixture = Fixture::of(builder).await;
    let cluster = &fixture.cluster;
    let here = NodeId(1);
    let there = NodeId(2);
    let lost = NodeId(3);
    for (group, node) in [(GroupId::DEFAULT, here), (GroupId(2), here), (GroupId(3), there)] {
        cluster.lead(group, node, TIMEOUT).await.unwrap();
    }
    let expected = fixture.put_all([("c/free".to_owned(), Bytes::from_static(b"0"))]).await;
    let coordinator = cluster.node(lost);
    coordinator.arm(None, Some(PREPARED)).unwrap();
    let only = Client::builder().endpoints([coordinator.grpc_address()]).only_these_endpoints();
    let client = only.deadline(4 * TIMEOUT).max_in_flight(TXNS).connect().await.unwrap();
    let mut txns = tokio::task::JoinSet::new();
    for n in 0..TXNS {
        let txn = client.begin();
        // The first key is the primary, so alternate it between the groups.
        let keys = [format!("e/{n:05}"), format!("t/{n:05}")];
        let first = n % 2;
        txn.put(keys[first].clone(), "never");
        txn.put(keys[1 - first].clone(), "never");
        txns.spawn(txn.commit());
        if txns.len().is_multiple_of(BATCH) {
            coordinator.wait_held(PREPARED, txns.len(), TIMEOUT).await.unwrap();
        }
    }
    coordinator.arm(None, None).unwrap();
    coordinator.kill().unwrap();
    txns.shutdown().await;
    coordinator.start().unwrap();

    let shuttle = fixture.shuttle(interval("c", "k"));
    let written = AtomicUsize::new(0);
    let stop = CancellationToken::new();
    // Writes to unlocked keys continue while the move waits for the locks.
    let writing = async {
        while !stop.is_cancelled() {
            fixture.client.put("c/free", "0").await.unwrap();
            written.fetch_add(1, Ordering::SeqCst);
        }
    };
    let moving = async {
        let job = shuttle.begin(Pace::RELAXED).await.unwrap();
        eventually("the job to wait for locks", async || {
            let status = shuttle.status(job).await.map_err(|error| error.to_string())?;
            let waits = format!("{status:?}");
            if waits.contains("hold locks") { Ok(()) } else { Err(waits) }
        })
        .await;
        let before = written.load(Ordering::SeqCst);
        eventually("writes to an unlocked key", async || match written.load(Ordering::SeqCst) {
            now if now > before + 10 => Ok(()),
            now => Err(format!("{now} after {before}")),
        })
        .await;
        let ended = shuttle.ended(job, 3 * TIMEOUT).await.unwrap();
        stop.cancel();
        assert_eq!(ended, JobPhase::Done);
        let known = shuttle.status(job).await.unwrap().job.unwrap();
        assert_eq!(known.fences, 1, "the job fenced writes despite known locks");
    };
    tokio::join!(writing, moving);
    // Thousands of locks may remain outside the range, and the first reader must resolve them all.
    let mut others = fixture.client.with_deadline(2 * TIMEOUT).scan(ScanQuery::new(interval("t", "u")));
    while let Some(page) = others.next_page().await.unwrap() {
        assert!(page.entries.is_empty(), "{:?} was never committed", page.entries[0].key);
    }
    fixture.assert_rows(&expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_stale_routes_serves_no_stale_data() {
    const ROUTES_RECEIVED: CrashPoint = CrashPoint::At(Place::RoutesHeard);
    let Fixture { cluster, .. } = Fixture::new().await;
    let only = async |node: u64, deadline| {
        let endpoint = cluster.node(NodeId(node)).grpc_address();
        Client::builder().endpoints([endpoint]).only_these_endpoints().deadline(deadline).connect().await.unwrap()
    };
    let current = only(1, TIMEOUT).await;
    let left = only(3, Duration::from_secs(2)).await;
    let version = async |client: &Client| client.routes().await.unwrap().version;
    let fixture = Fixture { client: current, cluster };
    let mut expected =
        fixture.put_all([("c/moves".to_owned(), "old".into()), ("t/stays".to_owned(), "old".into())]).await;
    assert_eq!(left.get("c/moves").await.unwrap().unwrap().value, "old");
    let stale_node = fixture.cluster.node(NodeId(3));
    stale_node.arm(None, Some(ROUTES_RECEIVED)).unwrap();
    let shuttle = fixture.shuttle(interval("c", "k"));
    fixture.move_range(&shuttle, Pace::RELAXED).await;
    expected.extend(fixture.put_all([("c/moves".to_owned(), "new".into())]).await);

    let before = version(&left).await;
    assert!(before < version(&fixture.client).await);
    for error in [
        left.get("c/moves").await.map(drop).unwrap_err(),
        left.put("c/moves", "lost").await.map(drop).unwrap_err(),
        left.compare_and_set("c/moves", Expectation::Value("old".into()), Update::Delete).await.map(drop).unwrap_err(),
        left.count(interval("a", "z"), None).await.map(drop).unwrap_err(),
    ] {
        // On a busy machine the deadline may expire before the definite refusal arrives. The final scan checks that
        // nothing was written.
        assert!(matches!(error.reason, Reason::Timeout | Reason::TimeoutIndefinite), "{error}");
    }
    // The node still serves keys that did not move.
    assert_eq!(left.get("t/stays").await.unwrap().unwrap().value, "old");
    assert_eq!(version(&left).await, before);

    // Let the node receive routes again. Then crash it on the next update, which it must know after the restart.
    stale_node.arm(None, None).unwrap();
    wait_for_match!("the routes to be known", TIMEOUT, left.get("c/moves").await,
        Ok(found) if found.as_ref().is_some_and(|found| found.value == "new"));
    stale_node.arm(Some(ROUTES_RECEIVED), None).unwrap();
    fixture.move_range(&shuttle, Pace::RELAXED).await;
    stale_node.wait_crash(ROUTES_RECEIVED, TIMEOUT).await.unwrap();
    stale_node.arm(None, None).unwrap();
    stale_node.start().unwrap();
    fixture.cluster.wait_ready(TIMEOUT).await.unwrap();
    fixture.assert_rows(&expected).await;
}

/// Only the flush, which takes half a minute, delays this fence.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_fence_waits_for_a_running_flush() {
    let builder = Cluster::builder().set("storage.background_bytes_per_second", 1 << 20);
    let fixture = Fixture::of(builder.set("storage.flush_interval_ms", 3_600_000)).await;
    // Overflow the write buffer with incompressible data outside the range.
    let value = Bytes::from(random_value(2 << 20));
    let mut expected = fixture.put_all((0..18).map(|n| (format!("a/{n}"), value.clone()))).await;
    let shuttle = fixture.shuttle(interval("c", "d"));
    let job = shuttle.begin(Pace::RELAXED).await.unwrap();
    eventually("the job to wait for the flush", async || {
        let status = fixture.client.job(job).await.map_err(|error| error.to_string())?;
        let known = status.job.unwrap();
        let progress = status.progress.unwrap_or_default();
        assert_eq!(known.fences, 0, "the job fenced writes during the flush");
        if progress.waits_for.contains("flushing, compacting") { Ok(()) } else { Err(progress.waits_for) }
    })
    .await;
    expected.extend(fixture.put_all([("c/meanwhile".to_owned(), value)]).await);
    assert_eq!(shuttle.ended(job, 2 * TIMEOUT).await.unwrap(), JobPhase::Done);
    fixture.assert_rows(&expected).await;
}
