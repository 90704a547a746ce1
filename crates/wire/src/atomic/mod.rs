//! Atomic operations: writes whose value apply computes. See `docs/internals/design/0028-atomic.md`.
//!
//! Nodes work on the stored messages, [`AtomicOp`] and [`AtomicOutcome`]. `packing` carries them in the released types
//! of a write, and `rpc` converts them from and to the messages of clients.

mod packing;
mod rpc;

pub(crate) use packing::refuse_marker;

use drover_kv::{Versioned, WriteKind};

use crate::WireError;
pub use crate::proto::storage::v1::atomic_op::Change;
pub use crate::proto::storage::v1::atomic_outcome::{Evaluation, Mismatch, Replaced, TooLarge};
pub use crate::proto::storage::v1::header_field::{Rule, Scale};
pub use crate::proto::storage::v1::{AtomicOp, AtomicOutcome, AtomicReplace, HeaderField};
use crate::version::optional_ts;

/// How the refusal of a cluster below version 0.4 starts. Clients then use compare-and-set.
pub const UNSUPPORTED: &str = "atomic operations need";

/// The bytes that apply may copy for a write, besides its payload.
pub fn reserved_bytes(kind: &WriteKind) -> usize {
    AtomicOp::unpack(kind).map_or(0, |op| op.reserved_bytes as usize)
}

impl AtomicOp {
    /// Whether the outcome includes the replaced value.
    pub fn returns_previous(&self) -> bool {
        matches!(&self.change, Some(Change::Replace(replace)) if replace.returns_previous)
    }

    /// Whether apply copies the current value, for which the operation must reserve bytes.
    pub fn copies_value(&self) -> bool {
        self.returns_previous() || matches!(self.change, Some(Change::Append(_)))
    }

    /// Refuses what a later build could evaluate differently.
    pub(crate) fn validated(self) -> Result<Self, WireError> {
        match &self.change {
            None => Err(WireError::Missing("change")),
            Some(Change::Replace(replace)) if replace.header.iter().any(|field| field.rule.is_none()) => {
                Err(WireError::Missing("rule"))
            }
            Some(_) => Ok(self),
        }
    }
}

impl AtomicOutcome {
    /// The outcome of an operation that wrote nothing.
    pub fn unwritten(evaluation: Evaluation) -> Self {
        Self { commit_ts: 0, evaluation: Some(evaluation) }
    }

    /// The size of the replaced value that the outcome includes.
    pub fn previous_bytes(&self) -> usize {
        if let Some(Evaluation::Replaced(previous)) = &self.evaluation { previous.value.len() } else { 0 }
    }
}

impl Replaced {
    /// The previous version, if the outcome has one.
    pub fn into_version(self) -> Option<Versioned> {
        let (commit_ts, expire_at) = (optional_ts(self.commit_ts)?, optional_ts(self.expire_at));
        Some(Versioned { value: self.value, commit_ts, expire_at })
    }
}
