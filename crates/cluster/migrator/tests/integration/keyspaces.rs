//! The keyspace driver on real groups. Requests go straight to the groups, with route keys.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_catalog::job::{JobOptions, JobPhase};
use drover_catalog::keyspace::{KeyspaceCommand, KeyspaceEvent, KeyspaceRecord, KeyspaceState, ServedCommand};
use drover_catalog::{Catalog, CatalogCommandKind, RouteMap};
use drover_migrator::MigratorOptions;
use drover_types::{
    Attempt, CatalogVersion, Change, ChangesQuery, End, Error, Idempotency, Interval, KeyspaceStep, Marker, Mutation,
    Outcome, ReadOp, ReadReply, Reason, Timestamp, TxnDecide, TxnId, TxnPrepare, TxnRef, TxnUpdate, TxnWrite,
    WriteKind, WriteOp,
};
use drover_wire::GroupOp;

use crate::support::*;

fn not_after() -> Timestamp {
    Timestamp::from_raw(1_060_000 << 16)
}

fn put(key: impl Into<Bytes>, ttl_ms: Option<u64>) -> WriteKind {
    WriteKind::Put { key: key.into(), value: "value".into(), ttl_ms }
}

/// Two versions fit in a chunk, so chunks end within keys.
fn small_chunks() -> MigratorOptions {
    MigratorOptions { chunk_bytes: 130, ..MigratorOptions::default() }
}

impl Fixture {
    /// A cluster whose keyspace 1 is an alias for "a/", with `keys` keys of three versions each.
    async fn with_alias(keys: u8) -> Self {
        let this = Self::new(Duration::ZERO).await;
        for key in (0..keys).map(|n| Bytes::from(format!("a/{n}"))) {
            for kind in [put(key.clone(), None), WriteKind::Delete { key: key.clone() }, put(key, Some(5_000))] {
                this.write(kind, CatalogVersion::FIRST).await.unwrap();
            }
        }
        this.keyspace(KeyspaceCommand::Create { name: "a".to_owned(), prefix: Some("a/".into()), adopt: None }).await;
        this
    }

    async fn keyspace(&self, command: KeyspaceCommand) {
        self.catalog(CatalogCommandKind::Keyspace(command)).await;
    }

    async fn adopt(&self, max_pause_ms: u64, rate: u64) {
        let max_pause_ms = Some(max_pause_ms);
        let max_bytes_per_second = Some(rate);
        self.keyspace(KeyspaceCommand::Adopt { name: "a".to_owned(), max_pause_ms, max_bytes_per_second }).await;
    }

    fn map(&self) -> RouteMap {
        self.default_group().fsm().catalog().borrow().routes().unwrap().clone()
    }

    fn primary(&self) -> Interval {
        self.map().keyspaces().primary(1).unwrap()
    }

    async fn until(&self, predicate: impl Fn(&Catalog) -> bool) -> Arc<Catalog> {
        let mut catalog = self.default_group().fsm().catalog();
        let found = tokio::time::timeout_at(soon().into(), catalog.wait_for(|catalog| predicate(catalog))).await;
        Arc::clone(
            &found
                .unwrap_or_else(|_| panic!("{:?}", self.default_group().fsm().catalog().borrow().keyspace(1)))
                .unwrap(),
        )
    }

    async fn record(&self, predicate: impl Fn(&KeyspaceRecord) -> bool) -> Arc<KeyspaceRecord> {
        Arc::clone(self.until(|catalog| predicate(catalog.keyspace(1).unwrap())).await.keyspace(1).unwrap())
    }

    async fn write(&self, kind: WriteKind, map: CatalogVersion) -> Result<Outcome, Error> {
        let key = rand::random::<[u8; 8]>().to_vec().into();
        let idempotency = (!matches!(kind, WriteKind::Txn(_))).then_some(Idempotency { key, not_after: not_after() });
        let group = &self.groups[&self.map().route_of(kind.record_key()).group];
        group.serve_write(WriteOp { kind, observed_version: Some(map), idempotency }, soon()).await
    }

    /// All versions under a prefix, without it.
    async fn versions(&self, prefixed: Interval) -> Vec<Change> {
        let map = self.map();
        let now = self.coordinator.next_timestamp(soon()).await.unwrap();
        let mut all = Vec::new();
        for route in map.intersecting(&prefixed) {
            let query = ChangesQuery::new(route.interval.intersection(&prefixed).unwrap(), Timestamp::ZERO, now);
            match self.groups[&route.group]
                .serve_read(ReadOp::Changes(query), Some(map.version()), None, soon())
                .await
                .unwrap()
            {
                ReadReply::Changes(page) => all.extend(page.changes),
                other => panic!("{other:?}"),
            }
        }
        all.iter_mut().for_each(|change| change.key = change.key.slice(prefixed.start().len()..));
        all
    }

    /// Delivers every step again. Those that write or delete rows must be refused, up to the map of `version`.
    async fn replay_steps(&self, version: CatalogVersion) {
        let steps = self.here.steps.borrow().clone();
        for call in steps {
            let GroupOp::Keyspace { step, observed_version } = call.op.clone() else { unreachable!() };
            let result = self.directory.execute(call, None, soon()).await;
            assert!(
                result.is_err() || observed_version > version || matches!(step, KeyspaceStep::RequireVersion(_)),
                "{step:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_drivers_resume_a_copy_while_both_sides_move_and_late_steps_change_nothing() {
    let fixture = Fixture::with_alias(8).await;
    let history = fixture.versions(Interval::prefix("a/")).await;
    fixture.adopt(60_000, 1).await;
    let first = fixture.drive(small_chunks());
    let stopped = fixture.record(|record| record.rows > 0).await;
    drop(first);
    assert_eq!((stopped.keyspace.state, stopped.keyspace.records_until), (KeyspaceState::Copying, not_after()));
    assert_eq!(fixture.write(put("a/0", None), CatalogVersion::FIRST).await.unwrap_err().reason, Reason::StaleRoute);

    let options = JobOptions { max_pause_ms: 60_000, max_bytes_per_second: 0 };
    let upper = Interval::new([fixture.primary().start(), &b"5"[..]].concat(), End::Unbounded).unwrap();
    let jobs = [fixture.start(range("a/3", "b"), SPARE, options).await, fixture.start(upper, SPARE, options).await];
    fixture.adopt(60_000, 0).await;
    let _drivers = [fixture.drive(small_chunks()), fixture.drive(small_chunks())];
    let done = fixture.record(|record| !record.has_work()).await;
    for job in jobs {
        assert_eq!(fixture.job(job, |job| job.phase == JobPhase::Done).await.starts, 1);
    }
    fixture.until(|catalog| !catalog.keyspace_registry().unwrap().bootstrap_pending).await;
    assert!(done.tries.attempts > stopped.tries.attempts);
    fixture.replay_steps(CatalogVersion(done.keyspace.version.0 - 1)).await;
    assert_eq!((done.rows, fixture.versions(fixture.primary()).await), (24, history));
    assert_eq!(fixture.versions(Interval::prefix("a/")).await, []);

    let before_drop = fixture.map().version();
    fixture.keyspace(KeyspaceCommand::SetLegacy { name: "a".to_owned(), refuse: true }).await;
    fixture.record(|record| !record.keyspace.is_legacy_pending()).await;
    let forwarded = put([fixture.primary().start(), &b"0"[..]].concat(), None);
    assert_eq!(fixture.write(forwarded.clone(), before_drop).await.unwrap_err().reason, Reason::StaleRoute);
    fixture.write(forwarded, fixture.map().version()).await.unwrap();
    fixture.keyspace(KeyspaceCommand::Drop { name: "a".to_owned() }).await;
    fixture.until(|catalog| catalog.keyspace(1).is_none()).await;
    assert_eq!(fixture.map().keyspaces().freed()[0].records_until, not_after());
    fixture.write(put("a/0", None), fixture.map().version()).await.unwrap();
    fixture.replay_steps(before_drop).await;
    assert_eq!(fixture.versions(fixture.primary()).await, []);
    assert_eq!(fixture.versions(Interval::prefix("a/")).await.len(), 1, "the prefix belongs to `default` again");
}

/// Hazard H69.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_in_an_empty_prefix_delays_the_switch_and_is_copied() {
    let fixture = Fixture::with_alias(0).await;
    let marker = Bytes::from(vec![u8::MAX; 17]);
    fixture.keyspace(KeyspaceCommand::DrawMarker { marker: marker.clone() }).await;
    fixture.keyspace(KeyspaceCommand::MarkerReserved { marker }).await;
    fixture.adopt(500, 0).await;
    fixture
        .keyspace(KeyspaceCommand::Advance { id: 1, version: fixture.map().version(), event: KeyspaceEvent::Pause })
        .await;

    // A node that has not heard of the pause prepares a transaction.
    let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 1 } };
    let primary = Bytes::from("a/k");
    let start_ts = fixture.coordinator.next_timestamp(soon()).await.unwrap();
    let mutations = vec![Mutation { key: primary.clone(), update: TxnUpdate::Put { value: "v".into(), ttl_ms: None } }];
    let prepare = TxnPrepare {
        txn,
        start_ts,
        primary: primary.clone(),
        fingerprint: 1,
        ttl_ms: 60_000,
        supersedes: false,
        mutations,
        blind: Vec::new(),
    };
    fixture.write(WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare))), CatalogVersion::FIRST).await.unwrap();

    let _driver = fixture.drive(small_chunks());
    let resumed = fixture.record(|record| !record.tries.last_error.is_empty() || !record.has_work()).await;
    assert_eq!(resumed.keyspace.state, KeyspaceState::Switching);
    assert!(resumed.tries.last_error.contains("--max-pause"), "{resumed:?}");

    let commit_ts = fixture.coordinator.next_timestamp(soon()).await.unwrap();
    let decide = TxnDecide { txn, start_ts, commit_ts, fingerprint: 1, keys: vec![primary], remote: Vec::new() };
    fixture.write(WriteKind::Txn(Box::new(TxnWrite::Decide(decide))), fixture.map().version()).await.unwrap();
    fixture.adopt(60_000, 0).await;
    fixture.record(|record| !record.has_work()).await;
    assert_eq!(fixture.versions(fixture.primary()).await, [Change::new("k".into(), commit_ts, Some("v".into()), None)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_lost_rows_is_repeated_before_it_completes() {
    let fixture = Fixture::with_alias(2).await;
    let history = fixture.versions(Interval::prefix("a/")).await;
    fixture.here.held.send_replace(Held::Refused);
    fixture.adopt(60_000, 0).await;
    let _driver = fixture.drive(small_chunks());
    for (error, next) in [("the disk is full", Held::Lost), ("the copy differs", Held::Nothing)] {
        let stalled = fixture.record(|record| record.tries.last_error.contains(error) || !record.has_work()).await;
        assert_eq!(stalled.keyspace.state, KeyspaceState::Copying);
        fixture.here.held.send_replace(next);
    }
    assert_eq!(fixture.record(|record| !record.has_work()).await.tries.last_error, "");
    assert_eq!(fixture.versions(fixture.primary()).await, history);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_with_a_key_is_drawn_again_and_an_empty_prefix_skips_the_copy() {
    let fixture = Fixture::with_alias(0).await;
    let taken = Bytes::copy_from_slice(Marker::new([7; 16]).as_bytes());
    for key in [taken.clone(), "a/".into(), "a0".into()] {
        fixture.write(put(key, None), CatalogVersion::FIRST).await.unwrap();
    }
    fixture.keyspace(KeyspaceCommand::DrawMarker { marker: taken.clone() }).await;
    fixture.adopt(60_000, 0).await;
    let _driver = fixture.drive(small_chunks());
    let catalog = fixture.until(|catalog| !catalog.keyspace(1).unwrap().has_work()).await;
    assert_ne!(fixture.map().keyspaces().marker(), Some(&taken));
    assert!(catalog.audit().any(|event| event.details.starts_with("complete, switched")));
    assert_eq!(fixture.versions(Interval::prefix("a")).await.len(), 2, "the prefix itself stays in `default`");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_detach_waits_for_a_prepared_transaction_and_fences_older_maps() {
    let fixture = Fixture::new(Duration::ZERO).await;
    let create =
        ServedCommand::Create { name: "a".into(), protocol: "p".into(), clock: None, importing: false, history_ms: 0 };
    fixture.keyspace(KeyspaceCommand::Served(create)).await;
    let _driver = fixture.drive(small_chunks());
    fixture.until(|catalog| catalog.keyspace_registry().unwrap().is_reserved).await;
    let attached = fixture.map().version();
    let key = |key: u8| Bytes::from([fixture.primary().start(), &[key][..]].concat());

    let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 1 } };
    let start_ts = fixture.coordinator.next_timestamp(soon()).await.unwrap();
    let mutations = vec![Mutation { key: key(1), update: TxnUpdate::Delete }];
    let prepare = TxnPrepare {
        txn,
        start_ts,
        primary: key(1),
        fingerprint: 1,
        ttl_ms: 60_000,
        supersedes: false,
        mutations,
        blind: Vec::new(),
    };
    fixture.write(WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare))), attached).await.unwrap();
    fixture.keyspace(KeyspaceCommand::Served(ServedCommand::Detach { name: "a".into() })).await;
    let early = tokio::time::timeout(Duration::from_millis(300), fixture.record(|record| !record.has_work())).await;
    assert!(early.is_err(), "the detach did not wait");

    let commit_ts = fixture.coordinator.next_timestamp(soon()).await.unwrap();
    let decide = TxnDecide { txn, start_ts, commit_ts, fingerprint: 1, keys: vec![key(1)], remote: Vec::new() };
    fixture.write(WriteKind::Txn(Box::new(TxnWrite::Decide(decide))), fixture.map().version()).await.unwrap();
    assert!(fixture.record(|record| !record.has_work()).await.keyspace.legacy_since > commit_ts);
    assert_eq!(fixture.write(put(key(2), None), attached).await.unwrap_err().reason, Reason::StaleRoute);
}
