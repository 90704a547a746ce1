//! Lets a commit across groups wait for the lock on a [blind](drover_fsm::gate::blind) key, where it would otherwise
//! fail with a conflict.

use std::time::Instant;

use drover_fsm::gate::blind;
use drover_types::{Error, GroupId, Mutation};

use super::{CommitAttempt, Ended, RESOLVE_TIMEOUT};
use crate::dispatch::Attempts;
use crate::routing::Backoff;
use crate::txn::plan::Plan;
use crate::txn::resolve::Resolution;

/// The waits of one prepare, which may meet one lock after another.
#[derive(Default)]
pub(super) struct LockWait {
    backoff: Backoff,
    until: Option<Instant>,
}

impl CommitAttempt<'_> {
    /// The blind keys of one prepare in `group`.
    pub(super) fn blind_flags(&self, plan: &Plan, group: GroupId, mutations: &[Mutation]) -> Vec<bool> {
        // The decision resolves all locks of the primary's group, and must leave no marker: a recovery takes a marker as
        // proof of the commit, even from an entry that was never committed.
        let needs_marker_in_decision = group == plan.primary && mutations[0].key != self.primary();
        // Starting a large transaction again costs too much, so it reserves its keys instead.
        if self.is_chunked || needs_marker_in_decision || !self.coordinator.has_blind_prepares() {
            return Vec::new();
        }
        blind::flags(mutations, &plan.parts[&group].reads)
    }

    /// Returns once the lock in `error` is resolved, so that the prepare can be sent again. If `alone`, the attempt holds
    /// no locks. Otherwise it waits only for a younger transaction.
    ///
    /// # Errors
    /// [`Ended::Blocked`] if the attempt must release its locks before it waits any longer.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn wait_for_lock(&self, error: Error, alone: bool, wait: &mut LockWait) -> Result<(), Ended> {
        let until = *wait.until.get_or_insert_with(|| self.deadline.min(Instant::now() + RESOLVE_TIMEOUT));
        let (coordinator, backoff) = (self.coordinator, &mut wait.backoff);
        let is_older =
            error.lock.as_ref().is_some_and(|lock| blind::may_wait(self.request.start_ts, self.txn.id, lock));
        let is_resolved = if alone || is_older {
            coordinator.outwait(&error, backoff, &Attempts::default(), until).await.is_ok()
        } else {
            matches!(coordinator.resolve_blocking_lock(&error, backoff, until).await, Ok(Resolution::Resolved(_)))
        };
        if is_resolved { Ok(()) } else { Err(Ended::Blocked(error)) }
    }
}
