//! A group's replicated state and rows, which change only through log entries. Production functions decide each entry's
//! effect. An entry that a gate refuses changes nothing.

use bytes::Bytes;
use drover_fsm::Lock;
use drover_fsm::codec::txn::TxnMarker;
use drover_fsm::gate::fence::{self, Class};
use drover_fsm::gate::txn::{LockStatus, Requester};
use drover_fsm::gate::{composed, conditions, floor, idempotency, owner, txn};
use drover_fsm::moving::{MoveRefusal, MoveStep, Stop, apply_step, note_tracked, tracked_ranges};
use drover_fsm::{
    GroupState, MoveCommand, OwnedInterval, ReadError, admit, advance_safe_point, gc_rules, join_intervals,
    may_become_visible, recheck_snapshot,
};
use drover_guards::{self as guards, Guard};
use drover_mvcc::Stored;
use drover_types::{
    Attempt, CatalogVersion, GroupId, Idempotency, Interval, JobId, Refusal, ShardId, Timestamp, TxnId, TxnRef,
    TxnUpdate,
};

use crate::catalog::{ModelCatalog, key};
use crate::rows::Rows;
use crate::scope::{Scope, keys};

/// The only transaction of the model.
const TXN: TxnId = TxnId([1; 16]);
/// The fingerprint of the transaction's mutations.
const FINGERPRINT: u64 = 7;

/// A modelled Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Group {
    /// The production group state.
    pub state: GroupState,
    /// The rows, in the production encoding.
    pub rows: Rows,
    /// The log index. It counts only entries whose index is later compared, since only their identity matters.
    index: u64,
    reading: Option<SlowRead>,
}

/// An attempt of the transaction.
pub fn attempt(number: u8) -> TxnRef {
    TxnRef { id: TXN, attempt: Attempt { number: u32::from(number), coordinator: 1 } }
}

fn point() -> Interval {
    Interval::point(key())
}

/// Finds the key's shard among the intervals that the owner gate returned. Falls back to the first interval when that
/// gate is disabled.
fn locate(owned: &[OwnedInterval], key: &Bytes) -> (ShardId, Bytes) {
    let of = owned.iter().find(|owned| owned.interval.contains(key)).unwrap_or(&owned[0]);
    (of.shard, key.clone())
}

/// The commit timestamp of the key's live value at `at`.
fn written_at(rows: &Rows, shard: ShardId, key: &Bytes, at: Timestamp) -> Option<Timestamp> {
    conditions::live(rows.visible(shard, key, at), at).map(|version| version.commit_ts)
}

/// A read that has passed the gates but has not yet read the rows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct SlowRead {
    shard: ShardId,
    at: Timestamp,
    /// The rows when the read began, minus those collected since. Compaction filters ignore snapshots.
    snapshot: Rows,
}

impl Group {
    /// Creates a group that owns the routes the catalog assigns to it.
    pub fn new(catalog: &ModelCatalog, id: GroupId) -> Self {
        let owned = catalog.routes().filter(|route| route.group == id).map(|route| OwnedInterval {
            interval: route.interval.clone(),
            route: route.id,
            shard: route.shard,
            acquired_version: CatalogVersion::FIRST,
            floor_ts: Timestamp::ZERO,
            history_start: Timestamp::ZERO,
            safe_point: Timestamp::ZERO,
            txn_horizon: Timestamp::ZERO,
        });
        let state = GroupState { bootstrapped: true, owned: owned.collect(), ..GroupState::default() };
        Self { state, rows: Rows::default(), index: 0, reading: None }
    }

    /// Applies a move step.
    ///
    /// # Errors
    /// Returns the reason for a refusal.
    pub fn move_step(&mut self, command: &MoveCommand) -> Result<(), MoveRefusal> {
        let numbered =
            matches!(command.step, MoveStep::ArmMigration { .. } | MoveStep::ApplyWriteFence | MoveStep::Seal);
        let index = self.index + 1;
        match apply_step(&mut self.state, &mut self.rows, index, command) {
            Ok(changed) => {
                self.index += u64::from(changed && numbered);
                self.track();
                Ok(())
            }
            Err(Stop::Refused(refusal)) => Err(refusal),
            Err(Stop::Fatal(never)) => match never {},
        }
    }

    fn track(&mut self) {
        note_tracked(&mut self.state, self.rows.tracking());
        drover_fsm::moving::MovedRows::set_tracking(&mut self.rows, tracked_ranges(&self.state));
    }

    /// Runs the gates that every write passes before the content-dependent gates.
    fn route_gates(
        &self,
        footprint: &Interval,
        observed: Option<CatalogVersion>,
        class: Class,
    ) -> Result<&[OwnedInterval], Refusal> {
        let owned = owner::check(&self.state, footprint)?;
        composed::check(owned, observed)?;
        fence::check(&self.state, footprint, class)?;
        Ok(owned)
    }

    fn wrote(&mut self, shard: ShardId, key: &Bytes, at: Timestamp, value: &Stored) {
        self.rows.put_version(shard, key, at, value);
        floor::note_written(&mut self.state, at);
        self.track();
    }

    /// Applies a write to every key in `scope`.
    ///
    /// # Errors
    /// Returns the reason for a refusal.
    pub fn write(
        &mut self,
        scope: Scope,
        observed: Option<CatalogVersion>,
        at: Timestamp,
        value: &Stored,
    ) -> Result<(), Refusal> {
        let owned = self.route_gates(&owner::written(&scope.footprint()), observed, Class::New)?;
        let locations: Vec<(ShardId, Bytes)> =
            scope.indexes().iter().map(|key_index| locate(owned, &keys()[*key_index])).collect();
        let newest = match floor::needs_newest(&self.state, at) {
            true => locations.iter().filter_map(|(shard, key)| self.newest(*shard, key)).max(),
            false => None,
        };
        floor::check(&self.state, owned, newest, at)?;
        for (shard, key) in &locations {
            conditions::unlocked(self.rows.lock(*shard, key).map(|lock| lock.info(key.clone())))?;
        }
        locations.iter().for_each(|(shard, key)| self.wrote(*shard, key, at, value));
        Ok(())
    }

    /// Applies a failing compare-and-set and returns the commit timestamp of the value it found.
    ///
    /// # Errors
    /// Returns the reason for a refusal.
    pub fn compare(
        &mut self,
        key: &Bytes,
        observed: Option<CatalogVersion>,
        at: Timestamp,
    ) -> Result<Option<Timestamp>, Refusal> {
        let owned = self.route_gates(&Interval::point(key.clone()), observed, Class::New)?;
        let found = self.read_in_entry(owned, key, at)?;
        if guards::on(Guard::FailedCompareIsRead) {
            self.state.read_floor = self.state.read_floor.max(at);
        }
        Ok(found)
    }

    /// Applies a commit that read the key and writes elsewhere in this group, so the write fence does not block it.
    /// Returns the commit timestamp of the value it found.
    ///
    /// # Errors
    /// Returns the reason for a refusal.
    pub fn validate(&mut self, observed: Option<CatalogVersion>, at: Timestamp) -> Result<Option<Timestamp>, Refusal> {
        let owned = owner::check_read_set(&self.state, &point())?;
        composed::check(owned, observed)?;
        let found = self.read_in_entry(owned, &key(), at)?;
        self.state.read_floor = self.state.read_floor.max(at);
        Ok(found)
    }

    /// Reads a key for an entry at `at` and returns the value's commit timestamp.
    fn read_in_entry(&self, owned: &[OwnedInterval], key: &Bytes, at: Timestamp) -> Result<Option<Timestamp>, Refusal> {
        let (shard, key) = locate(owned, key);
        let newest = self.newest(shard, &key).filter(|_| floor::needs_newest(&self.state, at));
        floor::check(&self.state, owned, newest, at)?;
        conditions::unlocked(self.rows.lock(shard, &key).map(|lock| lock.info(key.clone())))?;
        Ok(written_at(&self.rows, shard, &key, at))
    }

    /// The commit timestamp of the key's newest version.
    pub fn newest(&self, shard: ShardId, key: &Bytes) -> Option<Timestamp> {
        self.rows.visible(shard, key, Timestamp::MAX).map(|(at, _)| at)
    }

    /// Applies a prepare for a transaction attempt with snapshot `start_ts`.
    pub fn prepare(
        &mut self,
        observed: Option<CatalogVersion>,
        number: u8,
        start_ts: Timestamp,
        value: &Stored,
    ) -> Result<(), Refusal> {
        let this = attempt(number);
        let (shard, _) = locate(owner::check(&self.state, &point())?, &key());
        let marker = self.rows.marker(shard, &key(), TXN);
        if txn::marker(marker.as_ref(), this.attempt, FINGERPRINT)?.is_some() {
            // The transaction has committed and its lock is resolved, so the prepare succeeds without effect.
            return Ok(());
        }
        let owned = self.route_gates(&point(), observed, Class::New)?;
        txn::check_snapshot_age(owned, start_ts)?;
        let who = Requester { txn: this, fingerprint: FINGERPRINT, supersedes: true };
        let lock_status = txn::check_lock(&key(), self.rows.lock(shard, &key()), who)?;
        if let Some(changed_at) = self.newest(shard, &key()).filter(|at| *at > start_ts) {
            return Err(Refusal::Conflict { key: key(), changed_at });
        }
        if lock_status != LockStatus::Own {
            let update = match value {
                Stored::Put { value, .. } => TxnUpdate::Put { value: value.clone(), ttl_ms: None },
                Stored::Tombstone => TxnUpdate::Delete,
            };
            let lock = Lock {
                txn: this,
                primary: "z".into(),
                start_ts,
                expire_at: Timestamp::MAX,
                fingerprint: FINGERPRINT,
                update,
                leaves_marker: false,
            };
            self.state.locks += u64::from(self.rows.put_lock(shard, &key(), lock));
        }
        Ok(())
    }

    /// Resolves an attempt's lock: turns it into a version at `committed`, or removes it.
    pub fn resolve(
        &mut self,
        observed: Option<CatalogVersion>,
        number: u8,
        start_ts: Timestamp,
        committed: Option<Timestamp>,
    ) -> Result<(), Refusal> {
        let this = attempt(number);
        let owned = self.route_gates(&point(), observed, Class::Finishing)?;
        committed.map_or(Ok(()), |at| floor::check_finishing(&self.state, owned, at))?;
        let (shard, _) = locate(owned, &key());
        let mut fingerprint = None;
        if let Some(lock) = self.rows.lock(shard, &key()).filter(|lock| txn::is_holder(lock, this)).cloned() {
            fingerprint = Some(lock.fingerprint);
            self.state.locks -= u64::from(self.rows.unlock(shard, &key()));
            if let Some(at) = committed {
                let value = match lock.update {
                    TxnUpdate::Put { value, .. } => Stored::Put { value, expire_at: None },
                    TxnUpdate::Delete => Stored::Tombstone,
                    other => unreachable!("the model prepares no {other:?}"),
                };
                self.wrote(shard, &key(), at, &value);
            }
        }
        let marker = TxnMarker { start_ts, attempt: this.attempt, commit_ts: committed, fingerprint };
        if txn::should_write_marker(&marker, self.rows.marker(shard, &key(), TXN).as_ref()) {
            self.rows.put_marker(shard, &key(), TXN, &marker);
            self.track();
        }
        Ok(())
    }

    /// Reads each key at `at` and returns the commit timestamp of its value, if any.
    ///
    /// # Errors
    /// Returns the reason for a refusal.
    pub fn read(
        &self,
        scope: Scope,
        observed: Option<CatalogVersion>,
        at: Timestamp,
    ) -> Result<Vec<Option<Timestamp>>, ReadError> {
        let owned = admit(&self.state, &scope.footprint(), observed, Some(at))?;
        let see = |key_index: &usize| {
            let (shard, key) = locate(owned, &keys()[*key_index]);
            let blocking = self.rows.lock(shard, &key).filter(|lock| may_become_visible(lock, Some(at)));
            conditions::unlocked(blocking.map(|lock| lock.info(key.clone())))?;
            Ok(written_at(&self.rows, shard, &key, at))
        };
        scope.indexes().iter().map(see).collect()
    }

    /// Starts a read of the key that stalls after passing the gates.
    ///
    /// # Errors
    /// Returns the reason for a refusal.
    pub fn begin_read(&mut self, observed: Option<CatalogVersion>, at: Timestamp) -> Result<(), ReadError> {
        let (shard, _) = locate(admit(&self.state, &point(), observed, Some(at))?, &key());
        self.reading = Some(SlowRead { shard, at, snapshot: self.rows.clone() });
        Ok(())
    }

    /// Resumes the stalled read and returns its timestamp and result, as in [`Group::read`]. Returns `None` if no read
    /// is stalled or the group now refuses it.
    pub fn end_read(&mut self) -> Option<(Timestamp, Option<Timestamp>)> {
        let SlowRead { shard, at, snapshot } = self.reading.take()?;
        let rows = if guards::on(Guard::SnapshotsHeld) { &snapshot } else { &self.rows };
        recheck_snapshot(&self.state, &point(), at).ok().map(|()| (at, written_at(rows, shard, &key(), at)))
    }

    /// Whether the group would serve the key to a request routed at `version`.
    pub fn serves(&self, version: CatalogVersion) -> bool {
        admit(&self.state, &point(), Some(version), None).is_ok_and(|owned| owned[0].interval.contains(&key()))
    }

    /// Advances the safe point and the idempotency record horizon.
    pub fn advance(&mut self, to: Timestamp) {
        self.state.record_horizon = self.state.record_horizon.max(to);
        let rows = &self.rows;
        let oldest =
            |shard, interval: &Interval| Ok::<_, !>(rows.oldest_lock(shard, interval).map_or(to, |lock| lock.min(to)));
        let Ok(_) = advance_safe_point(&mut self.state, to, oldest);
    }

    /// Joins the owned intervals that cover `interval`, and returns whether they are now one.
    pub fn join(&mut self, interval: &Interval) -> bool {
        let oldest = |shard, part: &Interval| Ok::<_, !>(self.rows.oldest_lock(shard, part));
        let Ok(joined) = join_intervals(&mut self.state, interval, oldest);
        joined.is_ok()
    }

    /// Collects all eligible garbage.
    pub fn collect(&mut self) {
        let rules = gc_rules(&self.state);
        self.rows.collect(&rules);
        self.reading.iter_mut().for_each(|read| read.snapshot.collect(&rules));
    }

    /// Advances the transaction horizon and removes the markers at or below it.
    pub fn forget_txns(&mut self, to: Timestamp) {
        for owned in &mut self.state.owned {
            owned.txn_horizon = owned.txn_horizon.max(to);
            if !self.state.moves.is_pinned(&owned.interval) {
                self.rows.forget_markers(owned.shard, &owned.interval, owned.txn_horizon);
            }
        }
    }

    /// Whether records of the key may be removed up to the horizon.
    pub fn forgets_records(&self) -> bool {
        self.state.owner_of(&point()).is_some() && !self.state.moves.is_pinned(&point())
    }

    /// Whether the group would settle a write as never applied, given its `not_after` and no idempotency record.
    pub fn settles(&self, not_after: Timestamp) -> bool {
        let settled = Idempotency { key: "k".into(), not_after };
        idempotency::known_result(idempotency::Attempt::Settle, &settled, None, self.state.record_horizon).is_none()
    }

    /// Removes the markers of jobs below `horizon`.
    pub fn advance_horizon(&mut self, horizon: JobId) {
        self.state.moves.advance_horizon(horizon);
    }

    /// Whether an attempt holds the lock in a shard.
    pub fn locks(&self, shard: ShardId, number: u8) -> bool {
        self.rows.lock(shard, &key()).is_some_and(|lock| lock.txn == attempt(number))
    }
}
