//! Reads on the route keys of one group. [`ReadOp`] describes each.

use bytes::Bytes;
use drover_types::watch::{SpanPage, SpanRead, Topic, WatchOp};
use drover_types::{
    CatalogVersion, ChangesCursor, ChangesPage, ChangesQuery, Error, Idempotency, Interval, KeyRole, LockInfo, NodeId,
    ReadOp, ReadReply, RefreshRequest, ScanPage, ScanRequest, Summary, Timestamp, TxnId, TxnStatus, Versioned,
};
use drover_wire::GroupReply::Read;
use drover_wire::{GroupOp, GroupReply};

use super::{Expected, Got, Op};

const VERSIONS: Expected<GroupReply, Vec<Option<Versioned>>> =
    expected!(read, Read(ReadReply::BatchGet { versions }) => versions);
const SCAN_PAGE: Expected<GroupReply, ScanPage> = expected!(read, Read(ReadReply::Scan(page)) => page);
const CHANGES_PAGE: Expected<GroupReply, ChangesPage> = expected!(read, Read(ReadReply::Changes(page)) => page);
const HINTS: Expected<GroupReply, Hints> =
    expected!(read, Read(ReadReply::WatchHints { term, hints, pages }) => Hints { term, hints, pages });

/// One page of locks, in key order.
pub struct Locks {
    /// The locks.
    pub locks: Vec<LockInfo>,
    /// The start of the next page, if there may be more.
    pub resume: Option<Bytes>,
}

/// The reply to a poll of a watching node.
pub(crate) struct Hints {
    /// The leader's term.
    pub term: u64,
    /// The highest new commit timestamp of each topic that has one.
    pub hints: Vec<(Topic, Timestamp)>,
    /// The events that the leader has read ahead.
    pub pages: Vec<(SpanRead, SpanPage)>,
}

/// What a key knows of a transaction.
pub(crate) enum TxnLookup {
    Status(TxnStatus),
    /// The key was claimed to be the primary, but the status is under this route key.
    OtherPrimary(Bytes),
}

impl<R> Op<ReadOp, R> {
    /// Stamps the read with the version of the map that routed it.
    pub fn routed_by(self, version: CatalogVersion) -> Op<GroupOp, R> {
        self.wrap(|op| GroupOp::Read { op, observed_version: Some(version) })
    }

    /// For the reads of watches, whose spans carry their own versions.
    pub(crate) fn unrouted(self) -> Op<GroupOp, R> {
        self.wrap(|op| GroupOp::Read { op, observed_version: None })
    }
}

/// The value of a key at a snapshot, or its latest.
pub(crate) fn get(key: Bytes, read_ts: Option<Timestamp>) -> Op<ReadOp, Got> {
    let expected = expected!(read, Read(ReadReply::Get { version, read_ts }) => Got { version, read_ts });
    Op::new(ReadOp::Get { key, read_ts }, expected)
}

/// The value of each key at a snapshot.
pub(crate) fn batch_get(keys: Vec<Bytes>, read_ts: Timestamp) -> Op<ReadOp, Vec<Option<Versioned>>> {
    let expected = VERSIONS.with_length(keys.len());
    Op::new(ReadOp::BatchGet { keys, read_ts }, expected)
}

/// Like [`batch_get`], including deletions and expired versions.
pub(crate) fn primary_get(keys: Vec<Bytes>, read_ts: Timestamp) -> Op<ReadOp, Vec<Option<Versioned>>> {
    let expected = VERSIONS.with_length(keys.len());
    Op::new(ReadOp::PrimaryGet { keys, read_ts }, expected)
}

/// The commit timestamp of a key's newest version, including deletions.
pub(crate) fn latest_commit_ts(key: Bytes) -> Op<ReadOp, Option<Timestamp>> {
    Op::new(ReadOp::LatestCommitTs { key }, expected!(read, Read(ReadReply::LatestCommitTs(at)) => at))
}

/// One page of a scan.
pub(crate) fn scan(request: ScanRequest) -> Op<ReadOp, ScanPage> {
    Op::new(ReadOp::Scan(request), SCAN_PAGE)
}

/// Like [`scan`], including deletions and expired versions.
pub(crate) fn primary_scan(request: ScanRequest) -> Op<ReadOp, ScanPage> {
    Op::new(ReadOp::PrimaryScan(request), SCAN_PAGE)
}

/// One page of the versions between two timestamps.
pub fn changes(query: ChangesQuery) -> Op<ReadOp, ChangesPage> {
    Op::new(ReadOp::Changes(query), CHANGES_PAGE)
}

/// Like [`changes`], plus the versions that are live at the lower timestamp.
pub fn export(query: ChangesQuery) -> Op<ReadOp, ChangesPage> {
    Op::new(ReadOp::Export(query), CHANGES_PAGE)
}

/// A number that describes one page, and the start of the next.
pub fn summarize(query: ChangesQuery, summary: Summary) -> Op<ReadOp, (u64, Option<ChangesCursor>)> {
    let expected = expected!(read, Read(ReadReply::Summary { value, cursor }) => (value, cursor));
    Op::new(ReadOp::Summarize { query: Box::new(query), summary }, expected)
}

/// Whether an idempotency key has a record under `key`, or may have had one.
pub(crate) fn has_outcome(key: Bytes, idempotency: Idempotency) -> Op<ReadOp, bool> {
    Op::new(ReadOp::HasOutcome { key, idempotency }, expected!(read, Read(ReadReply::HasOutcome(found)) => found))
}

/// Succeeds if a transaction's reads are unchanged at its commit timestamp.
pub(crate) fn refresh(request: RefreshRequest, primary: Bytes) -> Op<ReadOp, ()> {
    Op::new(ReadOp::Refresh { request, primary: Some(primary) }, expected!(read, Read(ReadReply::Refreshed) => ()))
}

/// A transaction's status under `primary`. Only a claimed key may lead to another.
pub(crate) fn txn_status(id: TxnId, primary: Bytes, role: KeyRole) -> Op<ReadOp, TxnLookup> {
    let expected = if role == KeyRole::Claimed {
        expected!(
            read,
            Read(ReadReply::TxnStatus(status)) => TxnLookup::Status(status),
            Read(ReadReply::TxnOtherPrimary { primary }) => TxnLookup::OtherPrimary(primary),
        )
    } else {
        expected!(read, Read(ReadReply::TxnStatus(status)) => TxnLookup::Status(status))
    };
    Op::new(ReadOp::TxnStatus { id, primary, role }, expected)
}

/// At most `limit` locks in an interval.
pub fn locks(interval: Interval, limit: u32) -> Op<ReadOp, Locks> {
    let expected = expected!(read, Read(ReadReply::Locks { locks, resume }) => Locks { locks, resume });
    Op::new(ReadOp::Locks { interval, limit }, expected)
}

/// One page of events for each span.
pub(crate) fn watch_spans(node: NodeId, spans: Vec<SpanRead>) -> Op<ReadOp, Vec<Result<SpanPage, Error>>> {
    let expected = expected!(read, Read(ReadReply::WatchPages(pages)) => pages).with_length(spans.len());
    Op::new(ReadOp::Watch(WatchOp::Read { node, spans }), expected)
}

/// Waits for new commits in the topics of `node`.
pub(crate) fn watch_poll(node: NodeId, term: u64) -> Op<ReadOp, Hints> {
    Op::new(ReadOp::Watch(WatchOp::Poll { node, term }), HINTS)
}

/// Like [`watch_poll`], and also reads the new events.
pub(crate) fn watch_ahead(node: NodeId, term: u64) -> Op<ReadOp, Hints> {
    Op::new(ReadOp::WatchAhead { node, term }, HINTS)
}
