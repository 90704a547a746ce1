//! Ingestions from the coordinator down to the store, and the claims that they take from a leader.

use std::time::Duration;

use drover_coordinator::keyspace::Sender;
use drover_coordinator::{Coordinator, CoordinatorOptions, IngestTarget};
use drover_fsm::Ingestion;
use drover_mvcc::NewRowsBuilder;
use drover_raftgroup::GroupOptions;
use drover_types::ingestion::{ClaimRequest, Declined, IngestOutcome, RowPacker, SortedRows};
use drover_types::{CatalogVersion, Expectation, Interval, KeyspaceId, Reason, Timestamp, Update, WriteKind};

use crate::support::*;

/// Enough rows for a file.
pub const MANY: usize = 1_100;

/// For each prefix, that many rows with the keys `{prefix}0000` and so on.
pub fn rows(counts: &[(&str, usize)]) -> SortedRows {
    let mut packer = RowPacker::default();
    for (prefix, count) in counts {
        for n in 0..*count {
            packer.push(format!("{prefix}{n:04}").as_bytes(), &[7; 1_024], None).unwrap();
        }
    }
    packer.take()
}

/// An outcome without its details.
#[derive(Debug, PartialEq, Eq)]
pub enum Got {
    Ingested,
    Declined(Declined),
    Failed(Reason),
}

/// Returns the number of rows and the outcome of each part.
pub async fn ingest_through(
    node: &Coordinator,
    keyspace: KeyspaceId,
    snapshot: Timestamp,
    rows: SortedRows,
) -> Vec<(usize, Got)> {
    ingest_into(node, IngestTarget { sender: Sender::Native, keyspace, snapshot }, rows).await
}

/// Like [`ingest_through`], for any sender.
pub async fn ingest_into(node: &Coordinator, target: IngestTarget, rows: SortedRows) -> Vec<(usize, Got)> {
    let parts = node.ingest(target, rows, soon()).await;
    let got = |outcome| match outcome {
        IngestOutcome::Ingested { .. } => Got::Ingested,
        IngestOutcome::Declined(why) => Got::Declined(why),
        IngestOutcome::Failed(error) => Got::Failed(error.reason),
    };
    parts.into_iter().map(|part| (part.rows.len(), got(part.outcome))).collect()
}

impl Fixture {
    async fn ingest(&self, counts: &[(&str, usize)]) -> Vec<(usize, Got)> {
        ingest_through(&self.coordinator, KeyspaceId::DEFAULT, self.now().await, rows(counts)).await
    }

    fn newest_ts(&self, key: &'static str) -> Option<Timestamp> {
        self.group(key).fsm().newest(&key.into(), V1).unwrap().map(|version| version.commit_ts)
    }

    /// Simulates a coordinator that stops once it has sent a file with the key "c1", for the keys that start with "c".
    async fn claim(&self) -> Ingestion {
        let interval = Interval::prefix("c");
        let snapshot = self.now().await;
        let observed_version = CatalogVersion::FIRST;
        let request = ClaimRequest { interval: interval.clone(), snapshot, observed_version, timestamps: 1 };
        let claim = self.left().claim_interval(request, soon()).await.unwrap();
        let mut builder = NewRowsBuilder::new(claim.shard).unwrap();
        builder.put(b"c1", claim.first_ts, b"file", None).unwrap();
        let (rows, content) = builder.finish().unwrap().unwrap();
        self.left().write_table_part(rows.file, 0, content).await.unwrap();
        Ingestion { rows, interval, observed_version, snapshot, first_ts: claim.first_ts, last_ts: claim.first_ts }
    }

    /// Lets that coordinator continue.
    async fn log(&self, ingestion: &Ingestion) -> Result<(), Reason> {
        self.group("c").ingest(ingestion.clone(), soon()).await.map_err(|error| error.reason)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_cut_at_the_bounds_of_routes_and_a_small_part_is_declined() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.ingest(&[("c", MANY), ("x", MANY)]).await, [(MANY, Got::Ingested), (MANY, Got::Ingested)]);
    let parts = fixture.ingest(&[("d", 10), ("n", MANY)]).await;
    assert_eq!(parts, [(10, Got::Declined(Declined::TooFew)), (MANY, Got::Ingested)]);
    let now = fixture.now().await;
    for (key, exists) in [("c0000", true), ("c1099", true), ("d0000", false), ("n0000", true), ("x1099", true)] {
        assert_eq!(fixture.coordinator_value(key, now).await.is_some(), exists, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_a_series_of_small_commits_that_conflict_with_an_earlier_reader() {
    let fixture = Fixture::new().await;
    let snapshot = fixture.now().await;
    let target = IngestTarget { sender: Sender::Native, keyspace: KeyspaceId::DEFAULT, snapshot };
    let parts = fixture.coordinator.ingest(target, rows(&[("c", MANY)]), soon()).await;
    let IngestOutcome::Ingested { commit_ts } = parts[0].outcome else { panic!("{parts:?}") };
    // 250 of these rows fill a run.
    let before_last =
        ["c0000", "c0249", "c0250", "c1099"].map(|key| commit_ts.raw() - fixture.newest_ts(key).unwrap().raw());
    assert_eq!(before_last, [4, 4, 3, 0]);

    assert_eq!(fixture.value_at("c0000", snapshot).await, Ok(None));
    for (id, written) in [(1, "a"), (2, "x")] {
        let reader = request(id, snapshot, vec![set(written, "v")], &["c0500"]);
        assert_eq!(fixture.commit(reader).await.unwrap_err().reason, Reason::TxnConflict);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_with_a_row_a_lock_or_a_recent_deletion_is_declined() {
    let fixture = Fixture::new().await;
    let occupied = [(MANY, Got::Declined(Declined::Occupied))];
    fixture.prepare(1, fixture.now().await, &["b0500-locked"]).await;
    assert_eq!(fixture.ingest(&[("b", MANY)]).await, occupied);
    fixture.put("c0500-between", "v").await.unwrap();
    assert_eq!(fixture.ingest(&[("c", MANY)]).await, occupied);

    let early = fixture.now().await;
    write(fixture.left(), WriteKind::Delete { key: "c0500-between".into() }).await.unwrap();
    assert_eq!(ingest_through(&fixture.coordinator, KeyspaceId::DEFAULT, early, rows(&[("c", MANY)])).await, occupied);
    assert_eq!(["b0000", "c0000"].map(|key| fixture.newest_ts(key)), [None, None]);

    assert_eq!(fixture.ingest(&[("c", MANY)]).await, [(MANY, Got::Ingested)]);
    assert_eq!(fixture.ingest(&[("c", MANY)]).await, occupied);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_range_that_is_moving_is_declined() {
    let fixture = Fixture::new().await;
    fixture.begin_move().await;
    fixture.publish_route(RIGHT, false);
    let parts = fixture.ingest(&[("n", MANY), ("y", MANY)]).await;
    assert_eq!(parts, [(MANY, Got::Ingested), (MANY, Got::Declined(Declined::Moving))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_above_the_limit_fails_all_rows() {
    let fixture = Fixture::new().await;
    let mut packer = RowPacker::default();
    packer.push(b"a", &vec![0; fixture.coordinator.limits().value_bytes], None).unwrap();
    packer.push(b"x", &vec![0; fixture.coordinator.limits().value_bytes + 1], None).unwrap();
    let parts = ingest_through(&fixture.coordinator, KeyspaceId::DEFAULT, fixture.now().await, packer.take()).await;
    assert_eq!(parts, [(2, Got::Failed(Reason::ValueTooLarge))]);
    assert_eq!(fixture.newest_ts("a"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_read_above_a_claim_waits_and_it_then_finds_the_rows() {
    let fixture = Fixture::new().await;
    let ingestion = fixture.claim().await;
    fixture.put("d", "outside").await.unwrap();
    let later = fixture.now().await;
    assert_eq!(fixture.value_at("c1", ingestion.snapshot).await, Ok(None));
    assert_eq!(fixture.value_at("d", later).await, Ok(Some("outside".into())));
    let mut read = Box::pin(fixture.value_at("c1", later));
    tokio::time::timeout(Duration::from_millis(50), &mut read).await.unwrap_err();
    assert_eq!(fixture.log(&ingestion).await, Ok(()));
    assert_eq!(read.await, Ok(Some("file".into())));
    assert_eq!(fixture.log(&ingestion).await, Err(Reason::TxnAborted), "a claim leads to one entry");
}

/// Neither entry writes the interval, so apply alone would accept the file below what they have read.
///
/// Hazard H118.
#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_reads_a_claimed_interval_cancels_the_claim() {
    let fixture = Fixture::new().await;
    let ingestion = fixture.claim().await;
    let update = Update::Put { value: "v".into(), ttl_ms: None };
    let compare = WriteKind::CompareAndSet { key: "c1".into(), expect: Expectation::Present, update };
    write(fixture.left(), compare).await.unwrap();
    assert_eq!(fixture.log(&ingestion).await, Err(Reason::TxnAborted));

    let ingestion = fixture.claim().await;
    fixture.commit(request(1, ingestion.snapshot, vec![set("a", "v")], &["c1"])).await.unwrap();
    assert_eq!(fixture.log(&ingestion).await, Err(Reason::TxnAborted));
    assert_eq!(fixture.newest_ts("c1"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_delete_cancels_a_claim_before_it_counts_its_rows() {
    let fixture = Fixture::new().await;
    let ingestion = fixture.claim().await;
    fixture.clock.held.send_replace(true);
    let kind = WriteKind::DeleteRange { interval: Interval::prefix("c"), resume: None };
    let mut delete = Box::pin(write(fixture.left(), kind));
    tokio::time::timeout(Duration::from_millis(50), &mut delete).await.unwrap_err();
    assert_eq!(fixture.log(&ingestion).await, Err(Reason::TxnAborted));
    fixture.clock.held.send_replace(false);
    delete.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_claim_ends_only_if_it_delays_a_read() {
    let claim_grace = Duration::from_millis(20);
    let fixture =
        Fixture::with(CoordinatorOptions::default(), GroupOptions { claim_grace, ..Default::default() }).await;
    let abandoned = fixture.claim().await;
    assert_eq!(fixture.value_at("c1", fixture.now().await).await, Ok(None));
    assert_eq!(fixture.log(&abandoned).await, Err(Reason::TxnAborted));

    let slow = fixture.claim().await;
    tokio::time::sleep(3 * claim_grace).await;
    assert_eq!(fixture.log(&slow).await, Ok(()));
}
