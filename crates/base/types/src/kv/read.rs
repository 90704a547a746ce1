use bytes::Bytes;

use crate::kv::txn::KeyRole;
use crate::kv::watch::{SpanPage, SpanRead, Topic, WatchOp};
use crate::{
    ChangesCursor, ChangesPage, ChangesQuery, Error, Idempotency, Interval, LockInfo, NodeId, ReadSet, Summary,
    Timestamp, TxnId, TxnStatus,
};

/// One read on route keys of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadOp {
    /// The value of one key: the newest one, or as of `read_ts`.
    Get { key: Bytes, read_ts: Option<Timestamp> },
    /// The values of several keys as of one timestamp.
    BatchGet { keys: Vec<Bytes>, read_ts: Timestamp },
    /// Part of an interval as of one timestamp.
    Scan(ScanRequest),
    /// One page of the versions between two timestamps.
    Changes(ChangesQuery),
    /// A request of a watching node.
    Watch(WatchOp),
    /// Like [`WatchOp::Poll`], but the leader also reads the new events.
    WatchAhead { node: NodeId, term: u64 },
    /// The commit timestamp of a key's newest version, including deletions.
    LatestCommitTs { key: Bytes },
    /// Whether a transaction's reads would be the same at `commit_ts` as they were at `start_ts`.
    /// `primary` tells its own locks from those of another transaction with the same id.
    Refresh { request: RefreshRequest, primary: Option<Bytes> },
    /// A transaction's status in the group that owns its primary.
    TxnStatus { id: TxnId, primary: Bytes, role: KeyRole },
    /// Locks in an interval, at most `limit`, in key order.
    Locks { interval: Interval, limit: u32 },
    /// Like `BatchGet`, but also returns expired versions, without their value, and deletions, which expire at their
    /// commit timestamp. With one key, `Timestamp::MAX` makes it a latest read.
    PrimaryGet { keys: Vec<Bytes>, read_ts: Timestamp },
    /// Like `Scan`, with the versions that `PrimaryGet` returns.
    PrimaryScan(ScanRequest),
    /// Whether this idempotency key has a record under `key`, or may have had one. If so, its write cannot apply.
    HasOutcome { key: Bytes, idempotency: Idempotency },
    /// Like `Changes`, plus each key's version that is live at the lower timestamp. Ignores locks and pending writes.
    Export(ChangesQuery),
    /// A number that describes one page of an interval.
    Summarize { query: Box<ChangesQuery>, summary: Summary },
}

/// Checks that a transaction's reads in one group are still valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefreshRequest {
    /// The transaction, whose own locks are ignored.
    pub id: TxnId,
    /// The transaction's snapshot timestamp.
    pub start_ts: Timestamp,
    /// The commit timestamp. Must be requested from the oracle after the transaction acquired all its locks.
    pub commit_ts: Timestamp,
    /// The read set.
    pub reads: ReadSet,
}

/// Limits for one scan page. Zero disables a limit, but the server's own limits still apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScanLimits {
    /// Maximum number of rows.
    pub rows: u64,
    /// Maximum bytes of keys and values. The first row is always returned.
    pub bytes: u64,
}

/// A scan of an interval inside one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRequest {
    /// The interval that remains to be scanned.
    pub interval: Interval,
    /// The snapshot timestamp.
    pub read_ts: Timestamp,
    /// Scan in descending key order.
    pub reverse: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only the start and the length of each value, as [`crate::kv::value_prefix`] encodes them.
    pub prefixes_only: bool,
    /// Only count the rows; none are returned, and `limits.rows` bounds the rows counted.
    pub count_only: bool,
    /// Limits for this page.
    pub limits: ScanLimits,
}

/// One visible version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned {
    /// The value. Empty in a keys-only scan.
    pub value: Bytes,
    /// The commit timestamp.
    pub commit_ts: Timestamp,
    /// The expiry timestamp, if any.
    pub expire_at: Option<Timestamp>,
}

/// A key and its visible version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Route key.
    pub key: Bytes,
    /// Visible version.
    pub version: Versioned,
}

/// The resume position of a scan. The remaining keys are at or above this key (forward) or strictly below it (reverse).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanCursor(pub Bytes);

impl ScanCursor {
    /// Creates a cursor whose next row is `key`.
    pub fn before(key: Bytes, reverse: bool) -> Self {
        // Reverse cursors are exclusive, so use the successor of `key` to include `key` itself.
        if reverse { Self([&key[..], &[0]].concat().into()) } else { Self(key) }
    }
}

/// One page of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScanPage {
    /// Rows in scan order.
    pub entries: Vec<Entry>,
    /// The number of rows. Equals `entries.len()` except in a count-only scan.
    pub count: u64,
    /// Set if the interval was not finished.
    pub cursor: Option<ScanCursor>,
}

/// The response to a [`ReadOp`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadReply {
    /// Response to [`ReadOp::Get`]. `read_ts` is the snapshot timestamp, if the read used one.
    Get { version: Option<Versioned>, read_ts: Option<Timestamp> },
    /// Response to [`ReadOp::BatchGet`], in request order.
    BatchGet { versions: Vec<Option<Versioned>> },
    /// Response to [`ReadOp::Scan`].
    Scan(ScanPage),
    /// Response to [`ReadOp::Changes`].
    Changes(ChangesPage),
    /// Response to [`WatchOp::Read`], in request order.
    WatchPages(Vec<Result<SpanPage, Error>>),
    /// Response to a poll: the leader's term, and the highest new commit timestamp of each topic that has one. Only
    /// [`ReadOp::WatchAhead`] gets pages.
    WatchHints { term: u64, hints: Vec<(Topic, Timestamp)>, pages: Vec<(SpanRead, SpanPage)> },
    /// Response to [`ReadOp::LatestCommitTs`]; `None` if no version is known.
    LatestCommitTs(Option<Timestamp>),
    /// Response to [`ReadOp::Refresh`]: nothing has changed.
    Refreshed,
    /// Response to [`ReadOp::TxnStatus`].
    TxnStatus(TxnStatus),
    /// Response to [`ReadOp::TxnStatus`] for a claimed key: the transaction's status is under this route key.
    TxnOtherPrimary { primary: Bytes },
    /// Response to [`ReadOp::Locks`]. `resume` is the start of the next page, if there may be more locks.
    Locks { locks: Vec<LockInfo>, resume: Option<Bytes> },
    /// Response to [`ReadOp::HasOutcome`].
    HasOutcome(bool),
    /// Response to [`ReadOp::Summarize`]. `cursor` is the start of the next page, if there is one.
    Summary { value: u64, cursor: Option<ChangesCursor> },
}
