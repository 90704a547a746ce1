//! Lets a commit across groups wait for the lock on a [blind](drover_fsm::gate::blind) key, where it would otherwise
//! fail with a conflict.

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use drover_fsm::gate::blind;
use drover_raftgroup::{KeyQueues, KeyTurn};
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

/// The most keys for which one commit queues.
const MAX_QUEUED_KEYS: usize = 16;

/// A commit's turns among those of its node that want the same keys. Only one of them then competes for a lock, and the
/// others cost nothing until it has ended. Turns are advisory, and a commit holds no locks while it waits for them.
#[derive(Default)]
pub(super) struct Turns<'a> {
    wanted: BTreeSet<Bytes>,
    held: Vec<KeyTurn<'a>>,
}

impl<'a> Turns<'a> {
    /// Notes a key that other commits probably want too.
    pub(super) fn want(&mut self, key: &Bytes) {
        if self.wanted.len() < MAX_QUEUED_KEYS {
            self.wanted.insert(key.clone());
        }
    }

    /// Waits for the turns on all wanted keys. Returns false if the deadline passes first.
    pub(super) async fn take(&mut self, queues: &'a KeyQueues, deadline: Instant) -> bool {
        if self.held.len() < self.wanted.len() {
            // Start again, because only key order rules out a deadlock.
            self.held.clear();
            for key in &self.wanted {
                let Ok(turn) = tokio::time::timeout_at(deadline.into(), queues.turn(key)).await else { return false };
                self.held.push(turn);
            }
        }
        true
    }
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
