//! The transaction that the jobs of a batch share.
//!
//! # Model
//!
//! A read looks in `writes`, then in `cache`, then asks the `snapshot`. Only [`Txn::get`], [`Txn::get_many`] and
//! [`Txn::validate_range`] add to the read set. The commit does not validate the other reads. They are for *guarded*
//! rows, such as a collection's elements: whenever the protocol changes those, it must also rewrite a row that is in
//! the read set.
//!
//! A write grant also allows reading, because a command reads a row to update it. A protocol calls [`Txn::check`] before
//! it shows data to a client.

mod cache;
mod expiring;
mod neighbours;
mod past;
mod postponed;
mod ranges;
mod reads;
mod snapshot;
mod space;
mod steps;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cache::Cache;
use drover_front::{Large, Received, Session};
use drover_types::{Error, Interval, KeyspaceId, Limits, Reason, Timestamp, Versioned};
use expiring::Expiring;
use neighbours::Neighbours;
pub(crate) use postponed::{DELAY_MS, Expiry};
pub use ranges::{Page, remainder, starting_at};
use snapshot::Snapshot;
pub use space::Purpose;
use writes::Writes;

use crate::adapter::Result;

/// The memory of a row besides its key and value.
const ROW_BYTES: usize = 96;
/// Memory is charged in units of at least this size.
const CHARGE_BYTES: usize = 64 << 10;
/// Successive charges double up to this size, because small charges all come from the eighth of the budget that
/// ordinary requests need too.
const LARGE_CHARGE_BYTES: usize = 1 << 20;
/// If the memory budget refuses a transaction of at least this size, the error is `BATCH_TOO_LARGE` instead of the
/// budget's own.
const LARGE_BYTES: usize = 24 << 20;
/// The memory limit of an [empty](Txn::empty) transaction, which has no budget to charge.
const UNCHARGED_BYTES: usize = 64 << 20;

/// A live row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The value.
    pub value: Bytes,
    /// The first time at which the row no longer exists.
    pub expire_at: Option<Timestamp>,
    /// `None` for the transaction's own write.
    commit_ts: Option<Timestamp>,
    /// Set by [`Txn::put_for`].
    ttl_ms: Option<u64>,
    is_postponed: bool,
}

impl Row {
    fn written(value: Bytes, expire_at: Option<Timestamp>, ttl_ms: Option<u64>) -> Self {
        Self { value, expire_at, commit_ts: None, ttl_ms, is_postponed: false }
    }
}

impl From<Versioned> for Row {
    fn from(Versioned { value, commit_ts, expire_at }: Versioned) -> Self {
        let expiry = expire_at.map(Expiry::decode);
        let expire_at = expiry.map(|expiry| expiry.at);
        let is_postponed = expiry.is_some_and(|expiry| expiry.is_postponed);
        Self { value, expire_at, commit_ts: Some(commit_ts), ttl_ms: None, is_postponed }
    }
}

fn payload_bytes(key: &[u8], row: Option<&Row>) -> usize {
    key.len() + row.map_or(0, |row| row.value.len())
}

/// A state to return to. Ending a savepoint also ends the later ones.
#[must_use]
pub struct Savepoint {
    depth: usize,
    held: usize,
    discarded: usize,
    growth: isize,
}

/// One snapshot and the writes on top of it. All errors are definite.
#[derive(Default)]
pub struct Txn {
    /// `None` if the keyspace does not exist.
    snapshot: Option<Snapshot>,
    now: Timestamp,
    /// The earliest bound that a job has put on the commit timestamp. Never below `now`.
    not_after: Option<Timestamp>,
    limits: Limits,
    /// Set in the large transaction, which takes its limits and its memory from here.
    large: Option<Arc<Large>>,
    id: [u8; 16],
    issued_ids: u32,
    /// What is left of the last reservation of [`Txn::unique_time_us`].
    microseconds: Range<u64>,
    /// A scan fetches at least this many rows, because the next jobs probably want the next rows.
    read_ahead: usize,
    cache: Cache,
    neighbours: Neighbours,
    writes: Writes,
    /// The read set. The flag says whether the job's user may also write the entry. Only such entries are reserved
    /// after a conflict, so that a reader cannot block writers.
    read_keys: BTreeMap<Bytes, bool>,
    read_ranges: Vec<(Interval, bool)>,
    read_bytes: usize,
    /// Ranges that cover a large transaction's writes. They are reserved after a conflict, because its prepares can
    /// also conflict on rows that it did not read.
    written_hulls: Vec<Interval>,
    discarded: Vec<Interval>,
    /// How many of those ranges the jobs before the running one have discarded.
    discarded_before: usize,
    /// See [`Txn::sweep_at`]. Only hints, so a rollback keeps them.
    sweeps: BTreeSet<(Bytes, Option<Timestamp>, bool)>,
    /// See [`Txn::growth_since`].
    growth: isize,
    /// Why the running job writes, if it has called [`Txn::admit_as`].
    purpose: Option<Purpose>,
    expiring: Expiring,
    /// The memory that the commands hold.
    held: usize,
    charged: usize,
    charges: Vec<Received>,
}

impl Txn {
    /// A transaction on an empty keyspace. It does no I/O, checks no grants and cannot commit.
    pub fn empty(now: Timestamp) -> Self {
        Self { now, id: rand::random(), ..Self::default() }
    }

    /// How long its jobs have waited for reads.
    pub(crate) fn read_time(&self) -> Duration {
        self.snapshot.as_ref().map_or(Duration::ZERO, |snapshot| *snapshot.read_time.lock())
    }

    /// Moves the clock of an [empty](Txn::empty) transaction forward, as if it had committed and a later one had begun.
    /// A protocol can thus test expiry without a node.
    pub fn advance(&mut self, now: Timestamp) {
        assert!(self.snapshot.is_none() && self.now <= now, "only an empty transaction advances, and only forward");
        let mut later = Self::empty(now);
        for (key, row) in self.writes.rows() {
            let Some(row) = row else { continue };
            let after = |ttl_ms| Timestamp::new(self.now.physical().saturating_add_ms(ttl_ms), 0);
            let expire_at = row.ttl_ms.map(after).or(row.expire_at);
            if expire_at.is_none_or(|at| now < at) {
                later.writes.write(key.clone(), Some(Row { expire_at, ttl_ms: None, ..row.clone() }));
            }
        }
        *self = later;
    }

    /// The timestamp of the snapshot. All jobs of a batch share it, and rows expire by it.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Lets the job take effect only at or before `not_after`, such as the end of a lease on a cached row. If the
    /// commit would be later, the job runs again. Rolling back to a savepoint does not remove the bound.
    ///
    /// Fails if `not_after` is before [`Txn::now`], because no later run could meet it either. Renew the lease first.
    pub fn commit_by(&mut self, not_after: Timestamp) -> Result<()> {
        if not_after < self.now {
            let message = format!("the command could not take effect by {not_after}; nothing was changed; try again");
            return Err(Error::definite(Reason::Timeout, message));
        }
        self.not_after = Some(self.not_after.map_or(not_after, |earlier| earlier.min(not_after)));
        Ok(())
    }

    /// The size limits of rows and transactions.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether this is the large transaction. In any other, a job that fails with `BATCH_TOO_LARGE` runs again.
    pub fn is_large(&self) -> bool {
        self.large.is_some()
    }

    /// Fails at once if this many further rows would exceed the limit.
    pub fn expect_writes(&self, rows: usize) -> Result<()> {
        check_count("writes", self.writes.rows().len() + rows, self.limits.txn_mutations, "txn.max_mutations")
    }

    /// Whether further writes of this size would take at most half of what the limits still allow.
    pub fn can_spare(&self, rows: usize, bytes: usize) -> bool {
        rows <= self.limits.txn_mutations.saturating_sub(self.writes.rows().len()) / 2
            && bytes <= self.limits.batch_bytes.saturating_sub(self.writes.payload_bytes() + self.read_bytes) / 2
    }

    /// The keyspace, if it exists.
    pub fn keyspace(&self) -> Option<KeyspaceId> {
        self.snapshot.as_ref().map(|snapshot| snapshot.store.attachment().id())
    }

    /// Whether any job has written a row.
    pub fn has_writes(&self) -> bool {
        !self.writes.rows().is_empty()
    }

    /// Whether a row was written since `savepoint`, and not rolled back.
    pub fn has_written_since(&self, savepoint: &Savepoint) -> bool {
        self.written_since(savepoint).next().is_some()
    }

    /// Returns a unique id. The ids of one transaction ascend.
    pub fn unique_id(&mut self) -> [u8; 20] {
        self.issued_ids += 1;
        let mut id = [0; 20];
        id[..16].copy_from_slice(&self.id);
        id[16..].copy_from_slice(&self.issued_ids.to_be_bytes());
        id
    }

    /// Returns a time in Unix microseconds that no other job in the cluster gets. The times of one transaction ascend.
    ///
    /// The oracle reserves them after the snapshot and before the commit. A job's time therefore follows those of all
    /// jobs whose writes it reads or replaces, on any node.
    pub async fn unique_time_us(&mut self, session: &Session) -> Result<u64> {
        if self.microseconds.is_empty() {
            // The batch's other jobs probably want a time too.
            let count = u8::try_from(self.read_ahead.max(1)).unwrap_or(u8::MAX);
            self.microseconds = session.reserve_microseconds(count).await?;
        }
        Ok(self.microseconds.next().expect("a reservation is not empty"))
    }

    /// Checks that the job's user has a read grant on `reads` and a write grant on `writes`.
    pub async fn check(&self, reads: &[Interval], writes: &[Interval]) -> Result<()> {
        let Some(snapshot) = &self.snapshot else { return Ok(()) };
        snapshot.check(reads, writes).await
    }

    /// Buffers a put, or a delete if `expire_at` has passed. Fails beyond a limit. The latest possible expiry is in the
    /// year 4199.
    pub fn put(&mut self, key: Bytes, value: Bytes, expire_at: Option<Timestamp>) -> Result<()> {
        if expire_at.is_some_and(|at| at <= self.now) {
            return self.delete(key);
        }
        self.limits.check_value(&value)?;
        drover_wire::checked_put(Bytes::new(), None, expire_at)?;
        self.write(key, Some(Row::written(value, expire_at, None)))
    }

    /// Buffers a put that expires `ttl_ms` after the commit, so a watch always sees its value. With [`Txn::put`], a
    /// commit after the expiry stores a deletion. Until the commit, the row reads as having no expiry.
    pub fn put_for(&mut self, key: Bytes, value: Bytes, ttl_ms: u64) -> Result<()> {
        self.limits.check_value(&value)?;
        self.write(key, Some(Row::written(value, None, Some(ttl_ms))))
    }

    /// Buffers a delete. Fails beyond a limit.
    pub fn delete(&mut self, key: Bytes) -> Result<()> {
        self.write(key, None)
    }

    fn write(&mut self, key: Bytes, row: Option<Row>) -> Result<()> {
        self.limits.check_key(&key)?;
        self.count_write(&key, row.as_ref());
        self.writes.write(key, row);
        self.expiring.has_written = true;
        self.expect_writes(0)?;
        self.limits.check_batch(self.writes.payload_bytes() + self.read_bytes)?;
        self.hold(0)
    }

    /// Tells the sweeper, after the commit, to visit the generations in `range`.
    pub fn discard(&mut self, range: Interval) {
        self.count_discard(&range);
        self.discarded.push(range);
    }

    /// Tells the sweeper, after the commit, to visit the generations under a metadata row: at once, or else when that
    /// row expires, which is no earlier than `at`. `is_prompt` asks for no delay after a short TTL, at the cost of a second visit.
    pub fn sweep_at(&mut self, meta_key: Bytes, at: Option<Timestamp>, is_prompt: bool) {
        self.sweeps.insert((meta_key, at, is_prompt));
    }

    /// The row at `key`, or its absence, if the transaction has already read or written it.
    pub fn known(&self, key: &Bytes) -> Option<Option<&Row>> {
        self.writes.rows().get(key).map(Option::as_ref).or_else(|| self.cache.get(key))
    }

    /// Asks the protocol's background task to work on a part of the object at `key`. This is only a hint: it is sent even
    /// if the job fails, and dropped if many are waiting.
    pub fn request_maintenance(&self, key: &[u8], part: &[u8]) {
        if let Some(snapshot) = &self.snapshot {
            let _ = snapshot.store.maintenance.try_send((Bytes::copy_from_slice(key), Bytes::copy_from_slice(part)));
        }
    }

    /// Charges `bytes` to the node's memory budget until the enclosing savepoint ends. Reads charge the rows that they
    /// return, except for [`Txn::walk`]. Call it before allocating anything whose size the client chooses.
    pub fn hold(&mut self, bytes: usize) -> Result<()> {
        // Drop the cache first, so that prefetched rows never push a command over the limit.
        if self.large.as_ref().is_some_and(|large| self.memory_bytes().saturating_add(bytes) > large.memory_bytes()) {
            self.cache.clear();
        }
        let total = self.memory_bytes().saturating_add(bytes);
        let missing = total.saturating_sub(self.charged);
        match (&self.snapshot, &self.large) {
            (None, _) if total > UNCHARGED_BYTES => return Err(too_much(total)),
            (_, Some(large)) if total > large.memory_bytes() => return Err(too_much(total)),
            (Some(snapshot), None) if missing >= CHARGE_BYTES => {
                let memory = snapshot.store.background.memory();
                if total > memory.request_capacity() {
                    return Err(too_much(total));
                }
                let step = missing.max(self.charged.min(LARGE_CHARGE_BYTES));
                let charge = memory.receive(step);
                self.charges.push(charge.map_err(|error| if total < LARGE_BYTES { error } else { too_much(total) })?);
                self.charged += step;
            }
            _ => {}
        }
        self.held += bytes;
        Ok(())
    }

    /// Starts a savepoint.
    pub fn savepoint(&mut self) -> Savepoint {
        Savepoint { depth: self.writes.begin(), held: self.held, discarded: self.discarded.len(), growth: self.growth }
    }

    /// Keeps the writes since `savepoint`, and frees the memory held since then. [`Txn::hold`] what is still in use.
    pub fn release(&mut self, savepoint: Savepoint) {
        self.writes.release(savepoint.depth);
        self.held = savepoint.held;
    }

    /// Undoes the writes since `savepoint`. The reads are still validated.
    pub fn rollback(&mut self, savepoint: Savepoint) {
        self.writes.rollback(savepoint.depth);
        self.discarded.truncate(savepoint.discarded);
        self.held = savepoint.held;
        self.growth = savepoint.growth;
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let entries = self.writes.rows().len() + self.read_keys.len() + self.read_ranges.len() + self.discarded.len();
        self.held + self.cache.memory_bytes() + self.writes.payload_bytes() + self.read_bytes + entries * ROW_BYTES
    }

    fn may_write(&self, key: &[u8]) -> bool {
        self.snapshot.as_ref().is_none_or(|snapshot| snapshot.store.may_write(&snapshot.user, key))
    }

    fn may_write_all(&self, range: &Interval) -> bool {
        self.snapshot.as_ref().is_none_or(|snapshot| snapshot.store.may_write_all(&snapshot.user, range))
    }
}

fn check_count(verb: &str, rows: usize, limit: usize, setting: &str) -> Result<()> {
    if rows <= limit {
        return Ok(());
    }
    let message = format!(
        "the command {verb} more than {limit} rows; nothing was changed; work in smaller steps, or raise {setting}"
    );
    Err(Error::definite(Reason::BatchTooLarge, message))
}

fn too_much(bytes: usize) -> Error {
    let message = format!(
        "the command needs over {} MiB, which is more than this node allows; nothing was changed; request less at a \
         time, or raise limits.batch_bytes",
        bytes >> 20
    );
    Error::definite(Reason::BatchTooLarge, message)
}
