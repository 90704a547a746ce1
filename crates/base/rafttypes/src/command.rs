use std::fmt;

use bytes::Bytes;
use drover_catalog::{CatalogRefusal, CatalogReply};
use drover_types::OpResult;

/// The payload of a normal log entry: an encoded `drover.storage.v1.Command`. Apply decodes it once.
#[derive(Clone, PartialEq, Eq)]
pub struct CommandBytes(pub Bytes);

impl fmt::Debug for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CommandBytes({} bytes)", self.0.len())
    }
}

impl fmt::Display for CommandBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The reply that apply sends to the proposer of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyReply {
    /// The reply to a blank or membership entry.
    None,
    /// The reply to a write batch: one result per operation, in order.
    Writes(Vec<OpResult>),
    /// The catalog's reply or refusal. A refusal changes nothing.
    Catalog(Box<Result<CatalogReply, CatalogRefusal>>),
    /// The reply to any other command.
    Control(ControlReply),
}

/// The reply to a command that is not a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ControlReply {
    /// The command was applied.
    Done,
    /// The command had already taken effect.
    AlreadyDone,
    /// The command was refused for the given reason. Nothing was changed.
    Refused(String),
    /// A gate refused a routed command. Nothing was changed.
    Gated(Box<drover_types::Refusal>),
}
