//! Responses to client requests.

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_kv::{Entry, Outcome, Versioned};

/// The response to a client request, whether it arrived as a unary call or a session message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The result of a get. `read_ts` is set if the read was served from a snapshot.
    Get { version: Option<Versioned>, read_ts: Option<Timestamp> },
    /// The results of a batch get, in the order of the requested keys.
    BatchGet { versions: Vec<Option<Versioned>>, read_ts: Timestamp },
    /// The outcome of a single-key write.
    Written(Outcome),
    /// One page of a scan.
    Scan { entries: Vec<Entry>, count: u64, cursor: Option<Bytes>, read_ts: Timestamp },
    /// One batch of a range delete.
    RangeDeleted { deleted: u64, cursor: Option<Bytes>, commit_ts: Timestamp },
    /// The newest commit timestamp of a key.
    LatestCommitTs(Option<Timestamp>),
    /// The outcome of a settled operation.
    Settled(Outcome),
    /// A transaction's commit timestamp.
    Committed(Timestamp),
}
