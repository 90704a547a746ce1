//! A client's requests, on user keys. [`Request`] describes each.
//!
//! The native port decodes a [`Request`] from a message, and converts its [`Answer`] with one of the constants.

use bytes::Bytes;
use drover_types::atomic::{AtomicOp, Evaluation};
use drover_types::{ChangesPage, ChangesQuery, Entry, Interval, KeyspaceId, Outcome, Timestamp, Versioned, WriteKind};
use drover_wire::{CommitRequest, ReadOptions, Request, ScanPageRequest, WriteOptions};

use super::{Expected, Got, Op, RangeDeleted};
use crate::Answer;

/// The reply to [`Request::Get`].
pub const GET: Expected<Answer, Got> = expected!(read, Answer::Get { version, read_ts } => Got { version, read_ts });
/// The reply to [`Request::BatchGet`].
pub const BATCH_GET: Expected<Answer, Versions> =
    expected!(read, Answer::BatchGet { versions, read_ts } => (versions, read_ts));
/// The reply to [`Request::Scan`].
pub const SCAN: Expected<Answer, Scanned> =
    expected!(read, Answer::Scan { entries, count, cursor, read_ts } => Scanned { entries, count, cursor, read_ts });
/// The reply to [`Request::Changes`].
pub const CHANGES: Expected<Answer, ChangesPage> = expected!(read, Answer::Changes(page) => page);
/// The reply to [`Request::LatestCommitTs`].
pub const LATEST_COMMIT_TS: Expected<Answer, Option<Timestamp>> = expected!(read, Answer::LatestCommitTs(at) => at);
/// The reply to [`Request::Write`] of any kind.
pub const WRITE: Expected<Answer, Outcome> = expected!(write, Answer::Written(outcome) => outcome);
/// The reply to [`Request::DeleteRange`].
pub const DELETE_RANGE: Expected<Answer, RangeDeleted> = expected!(
    write,
    Answer::RangeDeleted { deleted, cursor, commit_ts } => RangeDeleted { deleted, next: cursor, commit_ts },
);
/// The reply to [`Request::Settle`].
pub const SETTLE: Expected<Answer, Outcome> = expected!(write, Answer::Settled(outcome) => outcome);
/// The reply to [`Request::Commit`].
pub const COMMIT: Expected<Answer, Timestamp> = expected!(write, Answer::Committed(commit_ts) => commit_ts);

/// One item for each key, and the snapshot.
pub type Versions = (Vec<Option<Versioned>>, Timestamp);

/// One page of a scan.
pub struct Scanned {
    /// The rows, unless the scan only counts.
    pub entries: Vec<Entry>,
    /// Their number.
    pub count: u64,
    /// The resume token, unless this is the last page.
    pub cursor: Option<Bytes>,
    /// The snapshot of all pages.
    pub read_ts: Timestamp,
}

/// The outcome of a put, a delete or a compare-and-set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stored {
    /// The key was written at this timestamp.
    At(Timestamp),
    /// The comparison failed against this version, and nothing was written.
    CompareFailed(Option<Versioned>),
}

/// The outcome of an atomic operation that replaces a value if its condition holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replacement {
    /// The key was written.
    Done { commit_ts: Timestamp, previous: Option<Versioned> },
    /// The condition does not hold, and nothing was written.
    Mismatch,
}

impl<R> Op<Request, R> {
    /// Addresses the request to a keyspace.
    pub fn in_keyspace(self, keyspace: KeyspaceId) -> Self {
        self.wrap(|request| request.in_keyspace(keyspace))
    }
}

/// Reads one key.
pub fn get(key: Bytes, options: ReadOptions) -> Op<Request, Got> {
    Op::new(Request::Get { key, options }, GET)
}

/// Reads keys at one snapshot.
pub fn batch_get(keys: Vec<Bytes>, options: ReadOptions) -> Op<Request, Versions> {
    Op::new(Request::BatchGet { keys, options }, BATCH_GET)
}

/// Reads one page of a scan.
pub fn scan(scan: ScanPageRequest) -> Op<Request, Scanned> {
    Op::new(Request::Scan(scan), SCAN)
}

/// Reads one page of the versions between two timestamps.
pub fn changes(query: ChangesQuery) -> Op<Request, ChangesPage> {
    Op::new(Request::Changes { query, timeout_ms: None }, CHANGES)
}

/// Reads the commit timestamp of a key's newest version, including deletions.
pub fn latest_commit_ts(key: Bytes) -> Op<Request, Option<Timestamp>> {
    Op::new(Request::LatestCommitTs { key, options: ReadOptions::default() }, LATEST_COMMIT_TS)
}

/// Runs a put, a delete or a compare-and-set, without an idempotency key.
pub fn store(kind: WriteKind) -> Op<Request, Stored> {
    let expected = expected!(
        write,
        Answer::Written(Outcome::Written { commit_ts }) => Stored::At(commit_ts),
        Answer::Written(Outcome::CompareFailed { current }) => Stored::CompareFailed(current),
    );
    Op::new(Request::Write { kind, options: WriteOptions::default() }, expected)
}

/// Runs an atomic operation that replaces a value, without an idempotency key.
pub fn replace(key: Bytes, op: AtomicOp) -> Op<Request, Replacement> {
    let expected = expected!(
        write,
        Answer::Written(Outcome::Atomic { commit_ts: Some(commit_ts), evaluation: Evaluation::Replaced(previous) }) =>
            Replacement::Done { commit_ts, previous },
        Answer::Written(Outcome::Atomic { commit_ts: None, evaluation: Evaluation::Mismatch }) => Replacement::Mismatch,
    );
    let kind = WriteKind::Atomic { key, op: Box::new(op) };
    Op::new(Request::Write { kind, options: WriteOptions::default() }, expected)
}

/// Deletes one batch of a range, without an idempotency key.
pub fn delete_range(interval: Interval, cursor: Option<Bytes>) -> Op<Request, RangeDeleted> {
    Op::new(Request::DeleteRange { interval, cursor, options: WriteOptions::default() }, DELETE_RANGE)
}

/// Commits a transaction, and returns its commit timestamp.
pub fn commit(commit: CommitRequest) -> Op<Request, Timestamp> {
    Op::new(Request::Commit(commit), COMMIT)
}
