//! Ingestions through the Rust client, beside watches, writes, moves and crashes. `auth` has the test of grants.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{
    Client, Declined, End, GroupId, IngestOutcome, IngestPart, Interval, JobPhase, NodeId, Reason, RowPacker,
    ScanQuery, SortedRows, Timestamp, WatchEvent, WatchQuery,
};
use drover_guards::{CrashPoint, Place};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::load::random_value;
use drover_testkit::moves::{Pace, Shuttle};
use futures::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::cli::Cli;
use crate::feeds::{drain, query};
use crate::port::wait_all_serving;
use crate::quotas::wait_used;
use crate::registered::all_can_move;
use crate::upgrade::{OWN_VERSION, cluster_version, mixed};
use crate::watch_service::metric;

/// Owns the keys below "n".
const LEFT: GroupId = GroupId(2);
const RIGHT: GroupId = GroupId(3);
/// Enough rows for a file.
const MANY: usize = 1_100;
const VALUE_BYTES: usize = 1_024;

/// For each prefix, the rows with the keys from `{prefix}0000` on.
pub fn rows(prefixes: &[&str]) -> SortedRows {
    let mut packer = RowPacker::default();
    for prefix in prefixes {
        for n in 0..MANY {
            packer.push(format!("{prefix}{n:04}").as_bytes(), &random_value(VALUE_BYTES), None).unwrap();
        }
    }
    packer.take()
}

/// Names the outcome of each part.
pub fn outcomes(parts: &[IngestPart]) -> Vec<&'static str> {
    let name = |part: &IngestPart| match &part.outcome {
        IngestOutcome::Ingested { .. } => "ingested",
        IngestOutcome::Declined(Declined::Occupied) => "occupied",
        IngestOutcome::Declined(Declined::Unsupported) => "unsupported",
        IngestOutcome::Failed(error) if !error.is_unknown() => error.name(),
        other => panic!("{other:?}"),
    };
    parts.iter().map(name).collect()
}

struct Fixture {
    cluster: Cluster,
    client: Client,
    /// What the default keyspace must hold.
    rows: BTreeMap<Bytes, Bytes>,
}

fn builder() -> ClusterBuilder {
    Cluster::builder().data_groups(2)
}

impl Fixture {
    async fn start(builder: ClusterBuilder) -> Self {
        let cluster = builder.start().await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        cluster_version(&client, OWN_VERSION).await;
        Self { cluster, client, rows: BTreeMap::new() }
    }

    async fn client_of(&self, node: NodeId) -> Client {
        self.cluster.client_of(node).await.unwrap().with_deadline(TIMEOUT)
    }

    async fn put(&mut self, key: &'static str) {
        self.client.put(key, "put").await.unwrap();
        self.rows.insert(key.into(), "put".into());
    }

    fn expect_rows(&mut self, rows: &SortedRows) {
        self.rows.extend(rows.iter().map(|row| (Bytes::copy_from_slice(row.key), Bytes::copy_from_slice(row.value))));
    }

    /// Expects the rows of the parts that were ingested, and returns all outcomes.
    fn record(&mut self, parts: &[IngestPart]) -> Vec<&'static str> {
        for part in parts.iter().filter(|part| matches!(part.outcome, IngestOutcome::Ingested { .. })) {
            self.expect_rows(&part.rows);
        }
        outcomes(parts)
    }

    async fn ingest(&mut self, prefixes: &[&str]) -> Vec<&'static str> {
        let parts = self.client.ingest(rows(prefixes), None).await;
        self.record(&parts)
    }

    /// Returns the leaders of the default group and of [`LEFT`], and the node that leads neither.
    async fn spread(&self) -> [NodeId; 3] {
        self.cluster.spread_leaders([GroupId::DEFAULT, LEFT, RIGHT]).await.unwrap()
    }

    /// Starts an ingestion through `node`, and returns once that has sent the file and paused.
    async fn begin_paused(&self, node: NodeId, prefix: &str) -> JoinHandle<Vec<IngestPart>> {
        let point = Place::IngestionSent.into();
        self.cluster.node(node).arm(None, Some(point)).unwrap();
        let ingestion = tokio::spawn(self.client_of(node).await.ingest(rows(&[prefix]), None));
        self.cluster.node(node).wait_held(point, 1, TIMEOUT).await.unwrap();
        ingestion
    }

    fn release(&self, node: NodeId) {
        self.cluster.node(node).arm(None, None).unwrap();
    }

    async fn assert_intact(&self) {
        self.cluster.wait_ready(TIMEOUT).await.unwrap();
        self.cluster.assert_replicas_equal().await.unwrap();
        assert!(self.cluster.rows_through_every_node().await.unwrap() == self.rows);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_part_is_ingested_unless_its_interval_has_a_key() {
    let mut fixture = Fixture::start(builder()).await;
    fixture.put("x0500-between").await;
    let parts = fixture.client_of(NodeId(1)).await.ingest(rows(&["c", "x"]), None).await;
    assert_eq!(fixture.record(&parts), ["ingested", "occupied"]);
    for (part, outcome) in parts.iter().zip(["ingested", "occupied"]) {
        assert_eq!(part.rows.len(), MANY);
        let series = format!(r#"drover_ingestion_bytes_total{{outcome="{outcome}"}}"#);
        assert_eq!(metric(&fixture.cluster, &series).await as usize, part.rows.packed_bytes());
    }
    fixture.assert_intact().await;
    fixture.cluster.assert_no_warnings(&[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn rows_keep_their_expiries() {
    let fixture = Fixture::start(builder().nodes(1)).await;
    let client = &fixture.client;
    let past = client.now().await.unwrap();
    let future = Timestamp::new(past.physical().saturating_add_ms(3_600_000), 7);
    let mut packer = RowPacker::default();
    for (key, expire_at) in [("a", Some(past)), ("b", Some(future)), ("c", None)] {
        packer.push(key.as_bytes(), &random_value(500_000), expire_at).unwrap();
    }
    assert_eq!(outcomes(&client.ingest(packer.take(), None).await), ["ingested"]);
    for (key, expected) in [("a", None), ("b", Some(Some(future))), ("c", Some(None))] {
        assert_eq!(client.get(key).await.unwrap().map(|version| version.expire_at), expected, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn watches_and_feeds_get_each_row_once_in_small_transactions() {
    let mut fixture = Fixture::start(builder()).await;
    let client = fixture.client.clone();
    let live = client.watch(Interval::prefix("k")).await.unwrap();
    let start_ts = live.start_ts();
    let mut feed = client.feed(query("all", "k")).await.unwrap();
    fixture.put("ka").await;
    assert_eq!(fixture.ingest(&["kb", "kc"]).await, ["ingested"]);
    fixture.put("kd").await;
    let late = client.watch(WatchQuery::new(Interval::prefix("k")).after(start_ts)).await.unwrap();

    let check = |events: &[WatchEvent]| {
        let seen = events.iter().map(|event| (&event.key, &event.version.as_ref().unwrap().value));
        assert!(seen.eq(&fixture.rows), "{} events of {} rows", events.len(), fixture.rows.len());
        assert!(events.chunk_by(|one, next| one.timestamp == next.timestamp).all(|commit| commit.len() <= 256));
    };
    for mut watch in [live, late] {
        let mut events = Vec::new();
        while events.len() < fixture.rows.len() {
            events.extend(timeout(TIMEOUT, watch.next()).await.unwrap().unwrap().events);
        }
        check(&events);
    }
    check(&drain(&client, &mut feed).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn concurrent_calls_take_turns_in_a_small_memory_budget() {
    let mut fixture = Fixture::start(builder().nodes(1).set("limits.inflight_bytes", "32MiB")).await;
    // Each call exceeds the node's limit of 4 MiB.
    let calls = ["a", "b", "c"].map(|call| {
        let prefixes = [0, 1, 2, 3, 4].map(|n| format!("{call}{n}/"));
        fixture.client.ingest(rows(&prefixes.each_ref().map(String::as_str)), None)
    });
    for parts in join_all(calls).await {
        assert_eq!(fixture.record(&parts), ["ingested"; 2]);
    }
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_write_does_not_wait_for_a_file_and_is_not_hidden_by_it() {
    let mut fixture = Fixture::start(builder()).await;
    let [.., coordinator] = fixture.spread().await;
    let ingestion = fixture.begin_paused(coordinator, "c").await;
    fixture.put("c0500").await;
    fixture.release(coordinator);
    assert_eq!(fixture.record(&ingestion.await.unwrap()), ["occupied"]);
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_dead_coordinator_delays_reads_for_seconds() {
    let mut fixture = Fixture::start(builder()).await;
    let [_, leader, coordinator] = fixture.spread().await;
    fixture.begin_paused(coordinator, "c").await.abort();
    fixture.cluster.node(coordinator).kill().unwrap();
    let reader = fixture.client_of(leader).await.with_deadline(Duration::from_secs(15));
    assert_eq!(reader.count(Interval::prefix("c"), None).await, Ok(0));

    // The node that is down must fetch this file when it gets the entry.
    assert_eq!(fixture.ingest(&["c"]).await, ["ingested"]);
    fixture.release(coordinator);
    fixture.cluster.node(coordinator).start().unwrap();
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_coordinator_ingests_its_rows_once_whichever_replica_crashes() {
    let mut fixture = Fixture::start(builder()).await;
    // The node is an index into `spread`.
    let cases = [
        (Place::TableReceived, 0),
        (Place::TableReceived, 1),
        (Place::IngestionUnproposed, 1),
        (Place::TableIngested, 0),
        (Place::TableIngested, 1),
        (Place::IngestionApplied, 1),
    ];
    for (round, (place, role)) in cases.into_iter().enumerate() {
        let nodes = fixture.spread().await;
        let victim = nodes[role];
        let point = CrashPoint::At(place);
        fixture.cluster.node(victim).arm(Some(point), None).unwrap();
        let prefix = format!("c{round}/");
        let parts = fixture.client_of(nodes[2]).await.ingest(rows(&[&prefix]), None).await;
        assert_eq!(fixture.record(&parts), ["ingested"], "{point} on node {victim}");
        fixture.cluster.node(victim).wait_crash(point, TIMEOUT).await.unwrap();
        fixture.release(victim);
        fixture.cluster.node(victim).start().unwrap();
        fixture.assert_intact().await;
    }
    fixture.cluster.kill_all().unwrap();
    fixture.cluster.start_all(TIMEOUT).await.unwrap();
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_file_is_whole_or_absent_wherever_its_coordinator_crashes() {
    let mut fixture = Fixture::start(builder()).await;
    // Columns: the point, the coordinator as an index into `spread`, and whether the entry has committed by then.
    let cases = [
        (Place::IngestionClaimed, 2, false),
        (Place::IngestionSent, 2, false),
        (Place::IngestionUnproposed, 1, false),
        (Place::TableIngested, 1, true),
        (Place::IngestionApplied, 1, true),
    ];
    for point in CrashPoint::all().filter(|point| point.to_string().starts_with("ingestion.")) {
        assert!(cases.iter().any(|(place, ..)| point == CrashPoint::At(*place)), "no case crashes at {point}");
    }
    for (round, (place, role, has_committed)) in cases.into_iter().enumerate() {
        let victim = fixture.spread().await[role];
        let point = CrashPoint::At(place);
        fixture.cluster.node(victim).arm(Some(point), None).unwrap();
        let prefix = format!("c{round}/");
        let file = rows(&[&prefix]);
        let ingestion = tokio::spawn(fixture.client_of(victim).await.ingest(file.clone(), None));
        fixture.cluster.node(victim).wait_crash(point, TIMEOUT).await.unwrap();
        // The client would send the rows again once its node is back.
        ingestion.abort();
        fixture.release(victim);
        fixture.cluster.node(victim).start().unwrap();
        fixture.cluster.wait_ready(TIMEOUT).await.unwrap();

        let found = fixture.client.count(Interval::prefix(prefix), None).await.unwrap();
        assert_eq!(found, if has_committed { MANY as u64 } else { 0 }, "{point}");
        let again = fixture.client.ingest(file.clone(), None).await;
        assert_eq!(outcomes(&again), [if has_committed { "occupied" } else { "ingested" }], "{point}");
        fixture.expect_rows(&file);
        fixture.assert_intact().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_file_follows_a_range_that_moves_before_its_entry_and_moves_with_it_afterwards() {
    let mut fixture = Fixture::start(builder()).await;
    all_can_move(&fixture.client).await;
    let interval = Interval::new("w", End::Unbounded).unwrap();
    let shuttle = Shuttle { client: fixture.client.clone(), interval, groups: [RIGHT, LEFT] };
    let move_range = async || {
        let job = shuttle.begin(Pace::RELAXED).await.unwrap();
        assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
    };
    let ingestion = fixture.begin_paused(NodeId(1), "x").await;
    move_range().await;
    fixture.release(NodeId(1));
    assert_eq!(fixture.record(&ingestion.await.unwrap()), ["ingested"]);
    fixture.assert_intact().await;
    move_range().await;
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn rows_count_towards_a_quota_and_are_refused_above_it() {
    /// A key of `rows` with the prefix of its keyspace, and its value.
    const ROW_BYTES: usize = 22 + 5 + VALUE_BYTES;
    let fixture = Fixture::start(builder().nodes(1)).await;
    let client = &fixture.client;
    Cli::of(&fixture.cluster).text("keyspace create app --timeout 1m").await;
    client.set_keyspace_quota("app", Some(2_000_000), "test").await.unwrap();
    let app = client.keyspace("app").await.unwrap();
    for (files, prefix) in [(1, "a"), (2, "b")] {
        assert_eq!(outcomes(&app.ingest(rows(&[prefix]), None).await), ["ingested"]);
        wait_used(client, "app", (files * MANY * ROW_BYTES) as u64).await;
    }
    let parts = app.ingest(rows(&["c"]), None).await;
    std::assert_matches!(&parts[0].outcome, IngestOutcome::Failed(error) if error.reason == Reason::DiskFull);
    assert_eq!(outcomes(&client.ingest(rows(&["c"]), None).await), ["ingested"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn rows_of_a_keyspace_with_revisions_need_it_detached_and_get_revisions() {
    let fixture = Fixture::start(builder().nodes(1).etcd()).await;
    wait_all_serving(&fixture.cluster).await;
    let etcd = fixture.client.keyspace("etcd").await.unwrap();
    assert_eq!(outcomes(&etcd.ingest(rows(&["k"]), None).await), ["FAILED_PRECONDITION"]);

    let detached = Cli::of(&fixture.cluster).json("keyspace detach etcd").await;
    let step = detached["served"]["revisions"]["step"].as_u64().unwrap();
    assert!(step > 1);
    assert_eq!(outcomes(&etcd.ingest(rows(&["k"]), None).await), ["ingested"]);
    let mut scan = etcd.scan(ScanQuery::new(Interval::prefix("k")));
    let mut timestamps = Vec::new();
    while let Some(page) = scan.next_page().await.unwrap() {
        timestamps.extend(page.entries.iter().map(|entry| entry.version.commit_ts.raw()));
    }
    timestamps.dedup();
    assert!(timestamps.len() > 1 && timestamps.iter().all(|raw| raw.is_multiple_of(step)), "{timestamps:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn either_node_of_a_cluster_at_the_last_release_declines_the_rows() {
    let (cluster, client) = mixed::start(builder()).await;
    for node in [mixed::OLD, mixed::NEW] {
        let through = cluster.client_of(node).await.unwrap().with_deadline(TIMEOUT);
        assert_eq!(outcomes(&through.ingest(rows(&["c"]), None).await), ["unsupported"], "node {node}");
    }
    assert_eq!(client.count(Interval::all(), None).await, Ok(0));
}
