//! `drover.storage.v1.Command.kept_history`: the history that a command must keep when it raises safe points.

use drover_mvcc::KeptHistory;
use drover_rafttypes::CommandBytes;
use drover_types::Error;
use drover_wire::proto::storage::v1 as pb;
use prost::Message;

use crate::{ApplyError, Body, Command, DecodedEntry};

impl Command {
    /// Like [`Command::encode`], for an entry that first replaces the group's kept history, if `kept` is set. That
    /// needs cluster version 0.5.
    ///
    /// # Errors
    /// As for [`Command::encode`].
    ///
    /// # Panics
    /// If the command raises no safe point.
    pub fn encode_keeping(&self, admitted_term: u64, kept: Option<&KeptHistory>) -> Result<CommandBytes, Error> {
        assert!(self.raises_safe_points(), "apply ignores the kept history of other commands");
        // Concatenated messages merge.
        let field = pb::Command { kept_history: kept.map(KeptHistory::encode), ..Default::default() };
        Ok(CommandBytes([&self.encode(admitted_term)?.0[..], &field.encode_to_vec()].concat().into()))
    }

    fn raises_safe_points(&self) -> bool {
        matches!(self, Command::AdvanceSafePoint(_) | Command::JoinIntervals(_))
    }
}

/// The kept history in the bytes that `entry` was decoded from.
pub(crate) fn decode(entry: &DecodedEntry, bytes: &[u8]) -> Result<Option<KeptHistory>, ApplyError> {
    if !matches!(&entry.body, Body::Command { command, .. } if command.raises_safe_points()) {
        return Ok(None);
    }
    let bad = |what: String| ApplyError::BadEntry { index: entry.log_id.index, what };
    let field = pb::Command::decode(bytes).map_err(|error| bad(error.to_string()))?.kept_history;
    field.map(|field| KeptHistory::decode(&field).map_err(|why| bad(why.to_owned()))).transpose()
}
