//! The read path, which is the only way to read user data. Each read checks gates, locks and rows in a single view.
//!
//! A *view* is a store snapshot together with the group state that governs it. A read passes the gates ([`admit`]),
//! checks for locks, and fetches its rows. The caller has already proved leadership and waited for pending writes.
//! `maintenance` and `moving` serve leaders and moves, not clients, and have their own rules.
//!
//! # Invariants
//!
//! - A read never waits for a lock. It is refused if the lock could commit a version that the read should see.
//! - A read at a timestamp checks ownership and the safe point again when it has its rows ([`recheck_snapshot`]),
//!   because compaction filters ignore RocksDB snapshots.

mod changes;
mod found;
mod ingestion;
mod keyspace;
mod maintenance;
mod moving;
mod outcome;
mod page;
mod point;
mod scan;
mod txn;
mod validation;
mod walk;
mod watch;

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_mvcc::Stored;
use drover_types::{CatalogVersion, Error, Interval, LogicalKey, Reason, Timestamp, Versioned};
pub use maintenance::{Bounded, DeleteBounds, UnfinishedTxn};
pub use moving::{MoveView, RangeLocks};
pub use page::{PAGE_BYTES, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS};
pub use point::{At, ReadOutcome, VERSION_BYTES};
pub use validation::ValidationLimits;
pub use walk::Walk;
pub use watch::{SpanOutcome, WatchRead};

use crate::cell::View;
use crate::codec::lock::Lock;
use crate::error::ReadError;
use crate::gate::{composed, conditions, owner};
use crate::handle::FsmHandle;
use crate::state::{GroupState, OwnedInterval};

/// A page of records or locks ends once its keys reach this many bytes. The leader puts the keys in one log entry,
/// which must fit in one message regardless of key length.
pub(crate) const MAX_LISTED_KEY_BYTES: usize = 1 << 20;

/// Turns the newest stored version at a timestamp into the one that a read returns.
type Visibility = fn(Option<(Timestamp, Stored)>, Timestamp) -> Option<Versioned>;

/// A read that passed the gates on its whole interval.
struct Admitted<'a> {
    view: &'a View,
    interval: &'a Interval,
    owned: &'a [OwnedInterval],
}

impl<'a> Admitted<'a> {
    /// Runs the read gates; see [`admit`].
    fn check(
        view: &'a View,
        interval: &'a Interval,
        observed: Option<CatalogVersion>,
        at: Option<Timestamp>,
    ) -> Result<Self, ReadError> {
        let admitted = Self { view, interval, owned: admit(&view.state, interval, observed, None)? };
        if let Some(at) = at.filter(|_| guards::on(Guard::HistoryStart)) {
            admitted.retains(at, |owned| owned.history_start.max(owned.safe_point))?;
        }
        Ok(admitted)
    }

    /// Refuses a snapshot below the `bound` of an owned part, unless its history is kept.
    fn retains(&self, at: Timestamp, bound: fn(&OwnedInterval) -> Timestamp) -> Result<(), ReadError> {
        let passed = self.owned.iter().filter(|owned| at < bound(owned));
        let parts = passed.filter_map(|owned| Some((self.interval.intersection(&owned.interval)?, bound(owned))));
        let pieces = parts.flat_map(|(part, bound)| self.view.snapshot.kept().pieces(&part, bound));
        not_too_old(at, pieces.map(|(_, oldest)| oldest).max().unwrap_or_default())
    }

    /// Returns the owned parts of the interval, in ascending order.
    fn parts(&self) -> impl DoubleEndedIterator<Item = (&'a OwnedInterval, Interval)> {
        let parts = self.owned.iter().map(|owned| (owned, self.interval.intersection(&owned.interval)));
        parts.map(|(owned, part)| (owned, part.expect("the owner gate returns overlapping intervals")))
    }

    /// Refuses if `key` has a lock that could commit a version visible at `at`. `None` means a latest read.
    fn key_unlocked(&self, key: &LogicalKey, at: Option<Timestamp>) -> Result<(), ReadError> {
        if self.view.state.locks > 0
            && let Some(lock) = self.view.snapshot.lock(self.owned[0].shard, key)?
        {
            let lock = Lock::decode(lock)?;
            conditions::unlocked(may_become_visible(&lock, at).then(|| lock.info(key.route_key.clone())))?;
        }
        Ok(())
    }

    /// Like [`Admitted::key_unlocked`], for every key in the interval.
    fn interval_unlocked(&self, at: Timestamp) -> Result<(), ReadError> {
        self.each_lock(&mut |key, lock| match may_become_visible(&lock, Some(at)) {
            true => conditions::unlocked(Some(lock.info(key))).map_err(ReadError::from),
            false => Ok(()),
        })
    }

    /// Calls `check` for each lock in the interval, in key order, and stops at the first error.
    fn each_lock(&self, check: &mut dyn FnMut(Bytes, Lock) -> Result<(), ReadError>) -> Result<(), ReadError> {
        if self.view.state.locks == 0 {
            return Ok(());
        }
        let mut result = Ok(());
        for (owned, part) in self.parts() {
            self.view.snapshot.scan_locks(owned.shard, &part, &mut |key, lock| {
                result = Lock::decode(lock).map_err(ReadError::from).and_then(|lock| check(key, lock));
                if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if result.is_err() {
                break;
            }
        }
        result
    }
}

/// Runs the owner and composed gates for a read of `interval` routed with catalog version `observed`. If `at` is set,
/// also checks that the snapshot is retained. Returns the owned intervals that cover `interval`, in ascending order.
///
/// # Errors
/// [`ReadError`] if a gate refuses the read or the snapshot is too old.
pub fn admit<'a>(
    state: &'a GroupState,
    interval: &Interval,
    observed: Option<CatalogVersion>,
    at: Option<Timestamp>,
) -> Result<&'a [OwnedInterval], ReadError> {
    let owned = owner::check(state, interval)?;
    composed::check(owned, observed)?;
    if let Some(at) = at.filter(|_| guards::on(Guard::HistoryStart)) {
        let oldest = owned.iter().map(|o| o.history_start.max(o.safe_point)).max().unwrap_or_default();
        not_too_old(at, oldest)?;
    }
    Ok(owned)
}

/// Whether `lock` could commit a version visible at `at`. A transaction commits above its start timestamp, so reads at
/// or below that timestamp can ignore its locks.
pub fn may_become_visible(lock: &Lock, at: Option<Timestamp>) -> bool {
    at.is_none_or(|at| lock.start_ts < at)
}

impl FsmHandle {
    fn view(&self) -> View {
        self.shared.cell.view()
    }

    fn recheck_snapshot(&self, interval: &Interval, at: Timestamp) -> Result<(), ReadError> {
        recheck_snapshot(&self.state(), interval, at).or_else(|_| {
            // Only a view pairs the safe points with the history that is kept below them.
            let view = &self.view();
            let owned = owner::check(&view.state, interval)?;
            Admitted { view, interval, owned }.retains(at, |owned| owned.safe_point)
        })
    }
}

/// Checks a completed snapshot read at `at` against the current `state`. Compaction filters ignore RocksDB snapshots,
/// and the safe point may have passed `at` during the read. Also checks ownership, because a range released during the
/// read may have been collected before its release.
///
/// # Errors
/// If the caller must discard the result of the read.
pub fn recheck_snapshot(state: &GroupState, interval: &Interval, at: Timestamp) -> Result<(), ReadError> {
    if guards::on(Guard::OwnerAfterRead) {
        owner::check(state, interval)?;
    }
    match guards::on(Guard::SafePointAfterRead) {
        true => not_too_old(at, safe_point_of(state, interval)),
        false => Ok(()),
    }
}

/// Returns the highest safe point of the owned intervals that overlap `interval`.
fn safe_point_of(state: &GroupState, interval: &Interval) -> Timestamp {
    let owned = state.owned.iter().filter(|owned| owned.interval.overlaps(interval));
    owned.map(|owned| owned.safe_point).max().unwrap_or_default()
}

fn not_too_old(at: Timestamp, oldest: Timestamp) -> Result<(), ReadError> {
    if at >= oldest {
        return Ok(());
    }
    Err(ReadError::Failed(Error::definite(
        Reason::SnapshotTooOld,
        format!("the snapshot at {at} is no longer kept (the oldest is {oldest}); read at a newer timestamp"),
    )))
}

#[cfg(test)]
mod tests {
    use drover_rafttypes::{Entry, Payload, decode_log_id};
    use drover_types::{Attempt, GroupId, JobEpoch, JobId, Limits, Refusal, RouteId, ShardId, WriteKind, WriteOp};
    use drover_wire::proto::storage::v1 as pb;
    use openraft::storage::RaftStateMachine;

    use super::*;
    use crate::moving::MoveStep;
    use crate::state::tests::{interval, lock, owned, scan, state, ts};
    use crate::{Command, FsmStateMachine, Grant, MoveCommand, TimedWrite};

    const OBSERVED: Option<CatalogVersion> = Some(CatalogVersion(1));

    fn open() -> (tempfile::TempDir, FsmStateMachine, FsmHandle) {
        let dir = tempfile::tempdir().unwrap();
        let env = drover_mvcc::StoreEnv::new(drover_mvcc::StoreEnvOptions::default()).unwrap();
        let (machine, handle) = FsmStateMachine::open(env, dir.path(), GroupId(1)).unwrap();
        (dir, machine, handle)
    }

    /// Reads "k" in `view` with a get, a batch get and a scan.
    fn every_read(handle: &FsmHandle, view: &View, at: u64) -> [Result<(), ReadError>; 3] {
        let limits = Limits::default();
        [
            handle.get_in(view, &"k".into(), At::Ts(ts(at)), OBSERVED).map(drop),
            handle.batch_get_with(view, &["k".into()], ts(at), OBSERVED, &limits, conditions::live).map(drop),
            handle.scan_with(view, &scan(at), OBSERVED, None).map(drop),
        ]
    }

    fn assert_too_old(read: Result<(), ReadError>) {
        std::assert_matches!(read, Err(ReadError::Failed(Error { reason: Reason::SnapshotTooOld, .. })));
    }

    /// A replica that owns all keys from "a", with two versions of "k". A read at 15 has taken its view but has not
    /// opened an iterator, which would pin the files.
    struct RacingRead {
        machine: FsmStateMachine,
        handle: FsmHandle,
        view: View,
        _dir: tempfile::TempDir,
    }

    impl RacingRead {
        fn new() -> Self {
            let (dir, machine, handle) = open();
            let view = handle.view();
            let interval = interval("a", "");
            let mut this = Self { machine, handle, view, _dir: dir };
            let route = RouteId(1);
            let shard = ShardId(1);
            let acquired_version = CatalogVersion(1);
            this.apply(1, Command::GrantRange(vec![Grant { interval, route, shard, acquired_version }]));
            for (index, commit_ts) in [(2, 10), (3, 20)] {
                let kind = WriteKind::Put { key: "k".into(), value: "v".into(), ttl_ms: None };
                let op = WriteOp { kind, observed_version: OBSERVED, idempotency: None };
                this.apply(index, Command::Write(vec![TimedWrite { op, commit_ts: ts(commit_ts) }]));
            }
            this.view = this.handle.view();
            let kept = this.handle.get(&"k".into(), At::Ts(ts(15)), OBSERVED);
            std::assert_matches!(kept, Ok(ReadOutcome::Version(Some(_))));
            this
        }

        fn apply(&mut self, index: u64, command: Command) {
            let log_id = decode_log_id(&pb::LogId { term: 1, index });
            let entry = Entry { log_id, payload: Payload::Normal(command.encode(1).unwrap()) };
            let entries = futures::stream::iter([Ok((entry, None))]);
            futures::executor::block_on(self.machine.apply(entries)).unwrap();
        }

        /// Collects garbage, and confirms that the row has really disappeared from the snapshot.
        fn collect(&mut self, index: u64) {
            self.apply(index, Command::AdvanceSafePoint(ts(30)));
            self.handle.store().compact().unwrap();
            let seen = self.view.snapshot.visible(ShardId(1), &LogicalKey::plain("k"), ts(15)).unwrap();
            assert_eq!(seen, None, "nothing was collected");
        }
    }

    /// Hazard H38.
    #[test]
    fn a_read_that_races_with_garbage_collection_is_refused() {
        let mut race = RacingRead::new();
        race.collect(4);
        every_read(&race.handle, &race.view, 15).into_iter().for_each(assert_too_old);
    }

    /// Hazard H58.
    #[test]
    fn changes_that_garbage_collection_overtakes_are_refused() {
        let mut race = RacingRead::new();
        let query = |after| drover_types::ChangesQuery::new(interval("a", ""), ts(after), ts(40));
        assert_eq!(race.handle.changes(&query(5), OBSERVED).unwrap().changes.len(), 2);
        race.collect(4);
        // During a page, and between two pages.
        for view in [&race.view, &race.handle.view()] {
            assert_too_old(race.handle.changes_in(view, &query(5), OBSERVED).map(drop));
            assert!(race.handle.changes_in(view, &query(30), OBSERVED).is_ok());
        }
    }

    /// After a release, the state no longer records the range's safe point.
    ///
    /// Hazard H19.
    #[test]
    fn a_snapshot_read_that_races_with_a_release_is_redirected() {
        let mut race = RacingRead::new();
        race.collect(4);
        let steps = [
            MoveStep::ArmMigration { interval: interval("a", ""), target: GroupId(2) },
            MoveStep::ApplyWriteFence,
            MoveStep::ArmReadFence,
            MoveStep::Release { version: CatalogVersion(2) },
        ];
        for (index, step) in (5..).zip(steps) {
            let command = MoveCommand { job: JobId(1), epoch: JobEpoch(1), step };
            race.apply(index, Command::Move(Box::new(command)));
        }
        for refused in every_read(&race.handle, &race.view, 15) {
            std::assert_matches!(refused, Err(ReadError::Refused(Refusal::RouteMoved { hint: Some(_) })));
        }
    }

    /// Creates a replica with `state`, a version of "k" at 10, and a lock on "k". Reads see the lock only if
    /// `state.locks` is nonzero.
    fn published(state: GroupState) -> (tempfile::TempDir, FsmHandle) {
        let (dir, _machine, handle) = open();
        let store = handle.store();
        let mut batch = store.batch();
        let version = drover_mvcc::Stored::Put { value: "v".into(), expire_at: None };
        batch.put_version(ShardId(1), &LogicalKey::plain("k"), ts(10), &version).unwrap();
        let lock = Lock { start_ts: ts(10), expire_at: ts(99), ..lock(1, Attempt::default()) };
        batch.put_lock(ShardId(1), &LogicalKey::plain("k"), lock.encode());
        batch.commit().unwrap();
        let current = handle.shared.cell.load();
        handle.shared.cell.replace(crate::cell::Current { state: state.into(), ..current });
        (dir, handle)
    }

    /// Hazard H36.
    #[test]
    fn a_snapshot_from_before_the_history_of_the_range_is_refused() {
        let owned = OwnedInterval { history_start: ts(20), ..owned("a", "", 1) };
        let (_dir, handle) = published(state(vec![owned]));
        every_read(&handle, &handle.view(), 19).into_iter().for_each(assert_too_old);
        assert_eq!(every_read(&handle, &handle.view(), 20), [Ok(()), Ok(()), Ok(())]);
    }

    /// Hazard H40.
    #[test]
    fn a_lock_blocks_every_read_that_could_see_its_commit() {
        let (_dir, handle) = published(GroupState { locks: 1, ..state(vec![owned("a", "", 1)]) });
        let latest = handle.get(&"k".into(), At::Latest, OBSERVED).map(|_| ());
        let newest = handle.latest_commit_ts(&"k".into(), OBSERVED).map(|_| ());
        for blocked in every_read(&handle, &handle.view(), 11).into_iter().chain([latest, newest]) {
            let Err(ReadError::Refused(Refusal::Locked { lock })) = blocked else { panic!("{blocked:?}") };
            assert_eq!((lock.key.as_ref(), lock.primary.as_ref()), (&b"k"[..], &b"p"[..]));
        }
        // The lock holder started at 10, so it can only commit above 10.
        assert_eq!(every_read(&handle, &handle.view(), 10), [Ok(()), Ok(()), Ok(())]);
        assert_eq!(handle.get(&"l".into(), At::Latest, OBSERVED), Ok(ReadOutcome::Version(None)));
    }

    #[test]
    fn the_recheck_uses_the_highest_safe_point_in_the_interval() {
        let high = OwnedInterval { safe_point: ts(9), ..owned("m", "p", 1) };
        let state = state(vec![owned("a", "m", 1), high]);
        let table = [("a", "m", 0), ("a", "m\0", 9), ("n", "", 9), ("p", "", 0)];
        for (start, end, expect) in table {
            assert_eq!(safe_point_of(&state, &interval(start, end)), ts(expect), "[{start}, {end})");
        }
    }
}
