//! Applies keyspace steps. They leave no state of their own: a required version is an acquired version, which only
//! rises when a range moves or merges.

use drover_guards::{self as guards, Guard};
use drover_mvcc::Stored;
use drover_rafttypes::ControlReply;
use drover_types::{CatalogVersion, Change, Interval, KeyspaceStep, LogicalKey, Refusal};

use super::Prepared;
use crate::ApplyError;
use crate::gate::fence::{self, Class};
use crate::gate::{composed, floor, owner};
use crate::join::positions;
use crate::ownership::OwnershipChange;
use crate::state::GroupState;

const PINNED_RETRY_MS: u64 = 1_000;

/// Runs the gates for a step that was routed by the map of version `observed`.
///
/// # Errors
/// The refusal of the owner, composed or fence gate.
pub fn check_keyspace_step(state: &GroupState, step: &KeyspaceStep, observed: CatalogVersion) -> Result<(), Refusal> {
    let routed = |interval: &Interval| composed::check(owner::check(state, interval)?, Some(observed));
    match step {
        // Unless reads are fenced, the catalog has not named the next owner, whose version will thus be higher.
        KeyspaceStep::RequireVersion(interval) => owner::check(state, interval).map(drop),
        KeyspaceStep::Backfill(changes) => changes.iter().try_for_each(|change| {
            let key = Interval::point(change.key.clone());
            routed(&key).and_then(|()| fence::check(state, &key, Class::New))
        }),
        // A move cannot track the deletion of a range.
        KeyspaceStep::Purge(interval) if state.moves.is_pinned(interval) && guards::on(Guard::MovingIsPinned) => {
            Err(Refusal::RouteFenced { retry_after_ms: PINNED_RETRY_MS })
        }
        KeyspaceStep::Purge(interval) => routed(interval),
    }
}

impl Prepared<'_> {
    pub(super) fn keyspace_step(
        &mut self,
        index: u64,
        step: &KeyspaceStep,
        observed: CatalogVersion,
    ) -> Result<ControlReply, ApplyError> {
        if let Err(refusal) = check_keyspace_step(&self.state, step, observed) {
            return Ok(ControlReply::Gated(Box::new(refusal)));
        }
        match step {
            KeyspaceStep::RequireVersion(interval) => self.require_version(index, interval, observed),
            KeyspaceStep::Backfill(changes) => changes.iter().try_for_each(|change| self.backfill(change))?,
            KeyspaceStep::Purge(interval) => {
                for owned in &self.state.owned {
                    if let Some(part) = owned.interval.intersection(interval) {
                        self.batch.delete_versions(owned.shard, &part);
                    }
                }
            }
        }
        Ok(ControlReply::Done)
    }

    fn require_version(&mut self, index: u64, interval: &Interval, version: CatalogVersion) {
        // The pieces that a move has cut coalesce only if their versions stay equal.
        let pieces = positions(&self.state.owned, interval);
        for owned in &mut self.state.owned[pieces] {
            if owned.acquired_version < version && guards::on(Guard::KeyspaceVersionRequired) {
                owned.acquired_version = version;
                self.changes
                    .push(OwnershipChange { step: "require-version", ..OwnershipChange::joined(index, owned.clone()) });
            }
        }
    }

    fn backfill(&mut self, Change { key, commit_ts, value, expire_at, .. }: &Change) -> Result<(), ApplyError> {
        let owned = &self.state.owned;
        let shard = owned[owned.partition_point(|owned| !owned.interval.end().is_above(key))].shard;
        let version = value.clone().map_or(Stored::Tombstone, |value| Stored::Put { value, expire_at: *expire_at });
        floor::note_written(&mut self.state, *commit_ts);
        Ok(self.batch.put_version(shard, &LogicalKey::plain(key.clone()), *commit_ts, &version)?)
    }
}
