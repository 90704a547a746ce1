//! Connects move steps to the store's write batch. [`crate::moving`] defines how a step changes rows and state.

use std::ops::ControlFlow;

use drover_mvcc::{Batch, RawRow, RowChecksum, StoreError, Tracking};
use drover_rafttypes::ControlReply;
use drover_types::{Interval, JobId, ShardId};

use super::Prepared;
use crate::ApplyError;
use crate::codec::entry::MoveCommand;
use crate::moving::{LinkId, MoveStep, MovedRows, Stop, apply_step};
use crate::ownership::OwnershipChange;

impl MovedRows for Batch<'_> {
    type Error = StoreError;

    fn empty(&mut self, shard: ShardId, interval: &Interval) {
        Batch::delete_range(self, shard, interval);
    }

    fn empty_tracker(&mut self, shard: ShardId, job: JobId) {
        Batch::delete_tracker(self, shard, job);
    }

    fn import(&mut self, shard: ShardId, row: &RawRow, is_new: bool) -> Result<RowChecksum, StoreError> {
        Batch::import(self, shard, row, is_new)
    }

    fn is_locked(&self, shard: ShardId, interval: &Interval) -> Result<bool, StoreError> {
        let mut locked = false;
        let mut visit = |_, _| {
            locked = true;
            ControlFlow::Break(())
        };
        self.scan_locks(shard, interval, &mut visit)?;
        Ok(locked)
    }

    fn set_tracking(&mut self, ranges: Vec<Tracking>) {
        Batch::set_tracking(self, ranges);
    }
}

impl Prepared<'_> {
    /// Applies the move step at log index `index`.
    pub(super) fn move_step(&mut self, index: u64, command: &MoveCommand) -> Result<ControlReply, ApplyError> {
        // Skip the clone for the steps that never change ownership. Import chunks are frequent.
        let before =
            (!matches!(command.step, MoveStep::ImportChunk(_) | MoveStep::MarkLink)).then(|| self.state.clone());
        match apply_step(&mut self.state, &mut self.batch, index, command) {
            Ok(true) => {
                if let MoveStep::ImportTable(table) = &command.step {
                    let import = self.state.moves.imports.iter().find(|import| import.job == command.job);
                    self.table = Some((table.clone(), import.expect("an import took the table").interval.clone()));
                }
                if let MoveStep::ImportLink(link) = &command.step {
                    self.link = Some(LinkId { job: command.job, reserved: link.reserved });
                }
                if let Some(before) = before {
                    self.changes.extend(OwnershipChange::moved(index, command, &before, &self.state));
                    self.move_kept(command.job, &before)?;
                }
                Ok(ControlReply::Done)
            }
            Ok(false) => Ok(ControlReply::AlreadyDone),
            Err(Stop::Refused(refusal)) => Ok(ControlReply::Refused(format!("{refusal}; nothing was changed"))),
            Err(Stop::Fatal(error)) => Err(error.into()),
        }
    }
}
