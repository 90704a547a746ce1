//! Responses to client requests.

use bytes::Bytes;
use drover_types::atomic::Evaluation;
use drover_types::{ChangesPage, Entry, Error, Outcome, Timestamp, Versioned};

/// Asks whether a read may keep a partial response of this many bytes while it waits for other groups.
pub type Hold<'a> = &'a (dyn Fn(usize) -> Result<(), Error> + Sync);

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
    /// One page of changes.
    Changes(ChangesPage),
    /// One batch of a range delete.
    RangeDeleted { deleted: u64, cursor: Option<Bytes>, commit_ts: Timestamp },
    /// The newest commit timestamp of a key.
    LatestCommitTs(Option<Timestamp>),
    /// The outcome of a settled operation.
    Settled(Outcome),
    /// A transaction's commit timestamp.
    Committed(Timestamp),
}

impl Answer {
    /// The approximate memory that the response's rows occupy, in bytes.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Answer::Get { version, .. }
            | Answer::Written(Outcome::CompareFailed { current: version })
            | Answer::Settled(Outcome::CompareFailed { current: version }) => {
                versions_bytes(std::slice::from_ref(version))
            }
            Answer::Written(Outcome::Atomic { evaluation: Evaluation::Replaced(Some(previous)), .. }) => {
                previous.value.len()
            }
            Answer::BatchGet { versions, .. } => versions_bytes(versions),
            Answer::Scan { entries, .. } => entries_bytes(entries),
            Answer::Changes(page) => page.changes.iter().map(|change| size_of_val(change) + change.page_bytes()).sum(),
            Answer::Written(_)
            | Answer::Settled(_)
            | Answer::RangeDeleted { .. }
            | Answer::LatestCommitTs(_)
            | Answer::Committed(_) => 0,
        }
    }
}

pub(crate) fn versions_bytes(versions: &[Option<Versioned>]) -> usize {
    size_of_val(versions) + versions.iter().flatten().map(|version| version.value.len()).sum::<usize>()
}

pub(crate) fn entries_bytes(entries: &[Entry]) -> usize {
    size_of_val(entries) + entries.iter().map(|entry| entry.key.len() + entry.version.value.len()).sum::<usize>()
}
