//! Maintains the intervals whose history is kept below their safe point (`docs/internals/design/0032-kept-history.md`).
//!
//! # Invariants
//!
//! - The oldest readable snapshot of a key never falls, and does not change while the key moves.
//! - Only owned keys are listed.
//! - No reply and no other state depends on the list, so a recovery may replay the log without it.

use drover_guards::{self as guards, Guard};
use drover_mvcc::{KeptHistory, StoreError};
use drover_types::JobId;

use super::Prepared;
use crate::state::GroupState;

impl Prepared<'_> {
    /// Keeps as much of `wanted` as is still readable, and nothing else.
    pub(super) fn keep(&mut self, wanted: &KeptHistory) {
        let before = self.batch.kept();
        let mut spans = Vec::new();
        for owned in &self.state.owned {
            if self.state.moves.is_pinned(&owned.interval) && guards::on(Guard::KeptHistoryPinned) {
                spans.extend(before.within(&owned.interval));
                continue;
            }
            for (part, from) in wanted.within(&owned.interval) {
                for (piece, oldest) in before.pieces(&part, owned.safe_point.max(owned.history_start)) {
                    spans.push((piece, if guards::on(Guard::KeptHistoryRises) { from.max(oldest) } else { from }));
                }
            }
        }
        self.batch.set_kept(spans.into_iter().collect());
    }

    /// Passes a range's part of the list to its next owner, after a step of `job` has changed the state `before`.
    pub(super) fn move_kept(&mut self, job: JobId, before: &GroupState) -> Result<(), StoreError> {
        let Self { batch, state, .. } = self;
        match (before.moves.source(job), state.moves.source(job), before.moves.import(job)) {
            (None, Some(armed), _) if guards::on(Guard::KeptHistoryTravels) => {
                batch.pack_kept(armed.shard, &armed.interval, job);
            }
            (Some(ended), None, _) if state.owner_of(&ended.interval).is_some() => {
                batch.unpack_kept(ended.shard, &ended.interval, job)?;
            }
            (Some(released), None, _) => {
                let mut kept = KeptHistory::clone(&batch.kept());
                kept.remove(&released.interval);
                batch.set_kept(kept);
            }
            (_, _, Some(import)) if state.owner_of(&import.interval).is_some() => {
                batch.unpack_kept(import.shard, &import.interval, job)?;
            }
            _ => {}
        }
        Ok(())
    }
}
