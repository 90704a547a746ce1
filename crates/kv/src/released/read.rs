//! Reads and their replies, in the shapes of release 0.5. The types of the same names in [`crate::node`] explain them.

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::Interval;

use crate::watch::{SpanPage, Topic, WatchOp};
use crate::{
    ChangesCursor, ChangesPage, ChangesQuery, Error, Idempotency, LockInfo, RefreshRequest, ScanLimits, ScanPage,
    Summary, TxnId, TxnStatus, Versioned,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadOp {
    Get { key: Bytes, read_ts: Option<Timestamp> },
    BatchGet { keys: Vec<Bytes>, read_ts: Timestamp },
    Scan(ScanRequest),
    Changes(ChangesQuery),
    Watch(WatchOp),
    LatestCommitTs { key: Bytes },
    Refresh(RefreshRequest),
    TxnStatus { id: TxnId, primary: Bytes },
    Locks { interval: Interval, limit: u32 },
    PrimaryGet { keys: Vec<Bytes>, read_ts: Timestamp },
    PrimaryScan(ScanRequest),
    HasOutcome { key: Bytes, idempotency: Idempotency },
    Export(ChangesQuery),
    Summarize { query: Box<ChangesQuery>, summary: Summary },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRequest {
    pub interval: Interval,
    pub read_ts: Timestamp,
    pub reverse: bool,
    pub keys_only: bool,
    pub count_only: bool,
    pub limits: ScanLimits,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadReply {
    Get { version: Option<Versioned>, read_ts: Option<Timestamp> },
    BatchGet { versions: Vec<Option<Versioned>> },
    Scan(ScanPage),
    Changes(ChangesPage),
    Watch(WatchReply),
    LatestCommitTs(Option<Timestamp>),
    Refreshed,
    TxnStatus(TxnStatus),
    Locks { locks: Vec<LockInfo>, resume: Option<Bytes> },
    HasOutcome(bool),
    Summary { value: u64, cursor: Option<ChangesCursor> },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchReply {
    Pages(Vec<Result<SpanPage, Error>>),
    Hints { term: u64, hints: Vec<(Topic, Timestamp)> },
}
