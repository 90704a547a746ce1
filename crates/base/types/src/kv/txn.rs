//! Transaction steps, which the coordinator sends to the participating groups.
//!
//! A transaction keeps one [`TxnId`] for its lifetime, and each try to commit it is a separate [`Attempt`]. Its
//! *primary* is the first key it writes. The record stored under that key alone decides the outcome.

use std::fmt;

use bytes::Bytes;

use crate::kv::atomic::{AtomicOp, Change};
use crate::{Interval, Timestamp, Update};

/// A transaction id: 16 random bytes, chosen when the transaction begins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TxnId(pub [u8; 16]);

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TxnId({self})")
    }
}

impl std::str::FromStr for TxnId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u128::from_str_radix(text, 16) {
            Ok(number) if digits => Ok(Self(number.to_be_bytes())),
            Ok(_) | Err(_) => Err("a transaction id has 32 hexadecimal digits"),
        }
    }
}

/// One attempt to commit a transaction. Attempts are ordered, and only a higher one supersedes a lower one.
/// Coordinators never share an attempt, so each can distinguish its locks from those of another coordinator handling
/// the same request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Attempt {
    /// The client's attempt counter, starting at 1.
    pub number: u32,
    /// Chosen at random by the coordinator.
    pub coordinator: u64,
}

impl Attempt {
    /// Above every attempt.
    pub const MAX: Attempt = Attempt { number: u32::MAX, coordinator: u64::MAX };

    /// The highest attempt below this one.
    pub fn before(self) -> Attempt {
        match (self.number, self.coordinator) {
            (0, 0) => self,
            (number, 0) => Attempt { number: number - 1, coordinator: u64::MAX },
            (number, coordinator) => Attempt { number, coordinator: coordinator - 1 },
        }
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:016x}", self.number, self.coordinator)
    }
}

/// Identifies a transaction attempt. Locks, prepares, resolutions and rollbacks carry both parts. A refresh carries
/// only the transaction id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TxnRef {
    /// The transaction.
    pub id: TxnId,
    /// The attempt.
    pub attempt: Attempt,
}

impl fmt::Display for TxnRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (attempt {})", self.id, self.attempt)
    }
}

/// One key that a transaction writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutation {
    /// Route key.
    pub key: Bytes,
    /// What the commit writes there.
    pub update: TxnUpdate,
}

/// What a transaction writes to one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TxnUpdate {
    /// Put this value; it expires `ttl_ms` milliseconds after the commit timestamp, if given.
    Put { value: Bytes, ttl_ms: Option<u64> },
    /// Put this value with an absolute expiry, which is one of [`TxnUpdate::EXPIRIES`].
    PutUntil { value: Bytes, expire_at: Timestamp },
    /// Delete the key.
    Delete,
    /// Derive the value from the current one. Any transaction may [increment](TxnUpdate::increment). A protocol may
    /// commit the other operations within one group; across groups, or if one fails, the transaction has a conflict.
    Atomic(Box<AtomicOp>),
}

impl TxnUpdate {
    /// The raw timestamps that every release accepts as an absolute expiry. They end in the year 4199.
    pub const EXPIRIES: std::ops::Range<u64> = 1..1 << 62;

    /// Adds `by` to a counter. It has no limit on the sum's size, which would make the fingerprint depend on settings.
    pub fn increment(by: i64) -> Self {
        Self::increment_ttl(by, None)
    }

    /// Like [`TxnUpdate::increment`]. If the commit creates the counter, it expires `ttl_ms` later.
    pub fn increment_ttl(by: i64, ttl_ms: Option<u64>) -> Self {
        Self::Atomic(Box::new(AtomicOp { ttl_ms, ..AtomicOp::new(Change::Increment(by), Bytes::new()) }))
    }

    /// The time to live of a put, or of the counter that an increment creates.
    pub fn ttl_ms(&self) -> Option<u64> {
        match self {
            TxnUpdate::Put { ttl_ms, .. } => *ttl_ms,
            TxnUpdate::Atomic(op) => op.ttl_ms,
            TxnUpdate::PutUntil { .. } | TxnUpdate::Delete => None,
        }
    }

    /// The amount, if this is an increment.
    pub fn increments_by(&self) -> Option<i64> {
        let Self::Atomic(op) = self else { return None };
        if let Change::Increment(by) = op.change { Some(by) } else { None }
    }

    /// The bytes that the update brings along. A deletion has none.
    pub fn value(&self) -> &[u8] {
        match self {
            TxnUpdate::Put { value, .. } | TxnUpdate::PutUntil { value, .. } => value,
            TxnUpdate::Atomic(op) => &op.value,
            TxnUpdate::Delete => &[],
        }
    }
}

impl From<Update> for TxnUpdate {
    fn from(update: Update) -> Self {
        match update {
            Update::Put { value, ttl_ms } => TxnUpdate::Put { value, ttl_ms },
            Update::Delete => TxnUpdate::Delete,
        }
    }
}

impl Mutation {
    /// Bytes of key and value.
    pub fn payload_bytes(&self) -> usize {
        /// Covers the encoded rules of an atomic operation.
        const RULE_BYTES: usize = 128;
        let rules = if matches!(self.update, TxnUpdate::Atomic(_)) { RULE_BYTES } else { 0 };
        self.key.len() + self.update.value().len() + rules
    }
}

/// The keys and intervals that a transaction read. They must be unchanged at commit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadSet {
    /// Single keys, absent ones included.
    pub keys: Vec<Bytes>,
    /// Fully scanned intervals.
    pub intervals: Vec<Interval>,
}

impl ReadSet {
    /// Whether nothing was read.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.intervals.is_empty()
    }

    /// Bytes of keys and bounds.
    pub fn payload_bytes(&self) -> usize {
        self.keys.iter().map(Bytes::len).sum::<usize>()
            + self.intervals.iter().map(Interval::bound_bytes).sum::<usize>()
    }
}

/// A blocking lock, with the information needed to look up its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockInfo {
    /// The locked key.
    pub key: Bytes,
    /// The lock holder.
    pub txn: TxnRef,
    /// The key under which the holder's outcome is recorded.
    pub primary: Bytes,
    /// The holder's snapshot timestamp. Its commit timestamp will be higher.
    pub start_ts: Timestamp,
    /// The time after which the holder may be rolled back, unless the primary lock expires later.
    pub expire_at: Timestamp,
}

/// Commits a single-group transaction in one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnCommit {
    /// The transaction attempt.
    pub txn: TxnRef,
    /// The transaction's snapshot timestamp.
    pub start_ts: Timestamp,
    /// At least one mutation, with distinct keys. The first key is the primary.
    pub mutations: Vec<Mutation>,
    /// The read set.
    pub reads: ReadSet,
}

/// Locks the keys that a transaction writes in one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnPrepare {
    /// The transaction attempt.
    pub txn: TxnRef,
    /// The transaction's snapshot timestamp.
    pub start_ts: Timestamp,
    /// The transaction's primary key, which may be in another group.
    pub primary: Bytes,
    /// A hash of all the transaction's mutations. Distinguishes a retry from reuse of the id.
    pub fingerprint: u64,
    /// The lock TTL, in milliseconds from the entry's timestamp.
    pub ttl_ms: u64,
    /// Whether locks of lower attempts may be replaced, because the primary's group has ensured that they cannot
    /// commit.
    pub supersedes: bool,
    /// At least one mutation, with distinct keys.
    pub mutations: Vec<Mutation>,
    /// For each mutation, whether its key is *blind*: the transaction has not read it, so a newer version is no conflict.
    /// Empty if no key is.
    pub blind: Vec<bool>,
}

impl TxnPrepare {
    /// Whether the key of the mutation at `index` is blind.
    pub fn is_blind(&self, index: usize) -> bool {
        self.blind.get(index) == Some(&true)
    }
}

/// The commit point of a multi-group transaction. Writes the outcome record and turns the locks in the primary's group
/// into versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnDecide {
    /// The transaction attempt.
    pub txn: TxnRef,
    /// The transaction's snapshot timestamp.
    pub start_ts: Timestamp,
    /// The commit timestamp, requested from the oracle after all prepares applied. The read set was validated at it.
    pub commit_ts: Timestamp,
    /// The same fingerprint as in the prepares.
    pub fingerprint: u64,
    /// The keys that are locked in the primary's group, the primary first.
    pub keys: Vec<Bytes>,
    /// The keys locked in other groups. A large transaction lists the primary, and then the bounds of its other keys.
    pub remote: Vec<Bytes>,
}

/// An attempt's outcome, which determines how its locks are resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The locks become versions at this timestamp.
    Committed { commit_ts: Timestamp },
    /// The locks are removed.
    RolledBack,
}

/// Resolves locks of an attempt whose outcome is decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnResolve {
    /// The transaction attempt.
    pub txn: TxnRef,
    /// The snapshot timestamp. Determines when the marker may be garbage collected.
    pub start_ts: Timestamp,
    /// The attempt's outcome.
    pub verdict: Verdict,
    /// At least one key. Keys that this attempt has not locked are left unchanged.
    pub keys: Vec<Bytes>,
    /// The transaction's primary, which the marker keeps. Absent below cluster version 0.6.
    pub primary: Option<Bytes>,
}

/// What a rollback or a status read knows about the key that it names as the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyRole {
    /// Any lock with the transaction's id counts as the primary lock. The only role below cluster version 0.6.
    Unchecked,
    /// The key is the primary. A lock that names another primary belongs to another transaction with the same id.
    Primary,
    /// A client named the key. If a lock or a marker there names another primary, the reply refers to that one.
    Claimed,
}

/// Why an attempt is rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RollbackCause {
    /// The lock expired, as of the entry's timestamp. Apply checks the primary lock or, if there is none, `seen`: the
    /// expiry of the secondary lock that the caller encountered.
    Expired { seen: Timestamp },
    /// The client or an operator aborted the transaction.
    Asked,
}

/// Prevents all attempts up to this one from committing, unless one already has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnRollback {
    /// The transaction and the highest attempt to roll back.
    pub txn: TxnRef,
    /// The snapshot timestamp. Determines when the record may be garbage collected.
    pub start_ts: Timestamp,
    /// The transaction's primary key.
    pub primary: Bytes,
    /// The reason for the rollback.
    pub cause: RollbackCause,
    /// What the sender knows about `primary`.
    pub role: KeyRole,
}

/// Keeps the locks of an attempt alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnHeartbeat {
    /// The transaction attempt.
    pub txn: TxnRef,
    /// The transaction's primary key.
    pub primary: Bytes,
    /// The new lock TTL, in milliseconds from the entry's timestamp.
    pub ttl_ms: u64,
}

/// Records that all locks of the committed attempt are resolved, so that its record can be garbage collected later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnFinish {
    /// The transaction attempt. The step is a no-op if a different attempt committed.
    pub txn: TxnRef,
    /// The transaction's primary key.
    pub primary: Bytes,
}

/// One step of a transaction in one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnWrite {
    /// See [`TxnCommit`].
    Commit(TxnCommit),
    /// See [`TxnPrepare`].
    Prepare(TxnPrepare),
    /// See [`TxnDecide`].
    Decide(TxnDecide),
    /// See [`TxnResolve`].
    Resolve(TxnResolve),
    /// See [`TxnRollback`].
    Rollback(TxnRollback),
    /// See [`TxnHeartbeat`].
    Heartbeat(TxnHeartbeat),
    /// See [`TxnFinish`].
    Finish(TxnFinish),
}

impl TxnWrite {
    /// The transaction.
    pub fn id(&self) -> TxnId {
        match self {
            TxnWrite::Commit(TxnCommit { txn, .. })
            | TxnWrite::Prepare(TxnPrepare { txn, .. })
            | TxnWrite::Decide(TxnDecide { txn, .. })
            | TxnWrite::Resolve(TxnResolve { txn, .. })
            | TxnWrite::Rollback(TxnRollback { txn, .. })
            | TxnWrite::Heartbeat(TxnHeartbeat { txn, .. })
            | TxnWrite::Finish(TxnFinish { txn, .. }) => txn.id,
        }
    }

    /// Whether this step ends or keeps alive a transaction that may have prepared. A fence admits these steps and waits
    /// for them. The other steps start new work.
    pub fn ends_a_transaction(&self) -> bool {
        match self {
            TxnWrite::Commit(_) | TxnWrite::Prepare(_) => false,
            TxnWrite::Decide(_)
            | TxnWrite::Resolve(_)
            | TxnWrite::Rollback(_)
            | TxnWrite::Heartbeat(_)
            | TxnWrite::Finish(_) => true,
        }
    }

    /// The keys that the step touches, excluding its read set. Never empty in a decoded step.
    pub fn keys(&self) -> Box<dyn Iterator<Item = &Bytes> + '_> {
        match self {
            TxnWrite::Commit(TxnCommit { mutations, .. }) | TxnWrite::Prepare(TxnPrepare { mutations, .. }) => {
                Box::new(mutations.iter().map(|mutation| &mutation.key))
            }
            TxnWrite::Decide(TxnDecide { keys, .. }) | TxnWrite::Resolve(TxnResolve { keys, .. }) => {
                Box::new(keys.iter())
            }
            TxnWrite::Rollback(TxnRollback { primary, .. })
            | TxnWrite::Heartbeat(TxnHeartbeat { primary, .. })
            | TxnWrite::Finish(TxnFinish { primary, .. }) => Box::new(std::iter::once(primary)),
        }
    }

    /// The first of [`TxnWrite::keys`], under which markers are stored.
    pub fn first_key(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        self.keys().next().unwrap_or(&NONE)
    }

    /// The smallest interval that covers all the step's reads and writes.
    pub(crate) fn hull(&self) -> Interval {
        let point = |key: &Bytes| Interval::point(key.clone());
        let reads = self.reads().into_iter();
        let read = reads.flat_map(|reads| reads.keys.iter().map(point).chain(reads.intervals.iter().cloned()));
        let all = self.keys().map(point).chain(read);
        all.reduce(|hull, next| hull.hull(&next)).unwrap_or_else(|| Interval::point(Bytes::new()))
    }

    /// The read set that the step validates, if any.
    pub fn reads(&self) -> Option<&ReadSet> {
        if let TxnWrite::Commit(commit) = self { Some(&commit.reads) } else { None }
    }

    /// Bytes of payload, for batching and limits.
    pub fn payload_bytes(&self) -> usize {
        let mutations = |mutations: &[Mutation]| mutations.iter().map(Mutation::payload_bytes).sum::<usize>();
        let keys = |keys: &[Bytes]| keys.iter().map(Bytes::len).sum::<usize>();
        match self {
            TxnWrite::Commit(commit) => mutations(&commit.mutations) + commit.reads.payload_bytes(),
            TxnWrite::Prepare(prepare) => mutations(&prepare.mutations) + prepare.primary.len(),
            TxnWrite::Decide(decide) => keys(&decide.keys) + keys(&decide.remote),
            TxnWrite::Resolve(resolve) => keys(&resolve.keys) + keys(resolve.primary.as_slice()),
            TxnWrite::Rollback(TxnRollback { primary, .. })
            | TxnWrite::Heartbeat(TxnHeartbeat { primary, .. })
            | TxnWrite::Finish(TxnFinish { primary, .. }) => primary.len(),
        }
    }
}

/// A transaction's status in the primary's group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnStatus {
    /// No attempt has reached the primary, or the record was garbage collected.
    Nothing,
    /// An attempt has locked the primary and is not decided.
    Prepared { attempt: Attempt, start_ts: Timestamp, expire_at: Timestamp },
    /// Committed by this attempt.
    Committed { attempt: Attempt, commit_ts: Timestamp },
    /// No attempt up to this one commits.
    RolledBack { through: Attempt },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(number: u32, coordinator: u64) -> Attempt {
        Attempt { number, coordinator }
    }

    #[test]
    fn attempts_sort_by_number_then_coordinator() {
        assert!(attempt(1, 9) < attempt(2, 0));
        assert!(attempt(1, 8) < attempt(1, 9));
        let table = [
            (attempt(2, 0), attempt(1, u64::MAX)),
            (attempt(2, 5), attempt(2, 4)),
            (attempt(0, 0), attempt(0, 0)),
            (Attempt::MAX, attempt(u32::MAX, u64::MAX - 1)),
        ];
        for (of, before) in table {
            assert_eq!(of.before(), before, "{of}");
        }
    }

    #[test]
    fn txn_ids_round_trip_as_text() {
        let id = TxnId([0xab; 16]);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(TxnId([0; 16]).to_string(), "00000000000000000000000000000000");
        for bad in ["", "ab", "+b5d8e1c0a7f49b3862d0e1f4a5c6b7d", "zz5d8e1c0a7f49b3862d0e1f4a5c6b7d1"] {
            assert!(bad.parse::<TxnId>().is_err(), "{bad}");
        }
    }
}
