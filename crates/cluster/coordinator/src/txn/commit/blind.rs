//! Lets a commit across groups wait for the lock on a [blind](drover_fsm::gate::blind) key, where it would otherwise
//! fail with a conflict.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::gate::blind;
use drover_raftgroup::{KeyQueues, KeyTurn};
use drover_types::{Error, GroupId, Mutation};

use super::increments::counters;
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
/// How long a commit keeps the other writers of one key waiting while it waits for another key.
const BRIEF_WAIT: Duration = Duration::from_millis(50);

/// A commit's turns among those of its node that want the same keys. Only one of them then competes for a lock, and the
/// others cost nothing until it has ended. Turns are advisory, and a commit holds no locks while it waits for them.
#[derive(Default)]
pub(super) struct Turns<'a> {
    wanted: BTreeSet<Bytes>,
    held: Vec<(Bytes, KeyTurn<'a>)>,
}

impl<'a> Turns<'a> {
    /// Notes a key that other commits probably want too.
    pub(super) fn want(&mut self, key: &Bytes) {
        if self.wanted.len() < MAX_QUEUED_KEYS {
            self.wanted.insert(key.clone());
        }
    }

    /// Waits for the turns on the wanted keys. Returns false if the deadline passes before it has one.
    ///
    /// It skips a further turn that does not come soon, because the commit that has it may be waiting for a lock.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: limits a wait")]
    pub(super) async fn take(&mut self, queues: &'a KeyQueues, deadline: Instant) -> bool {
        if self.held.len() < self.wanted.len() {
            // Release all turns and take them again in key order, which prevents a deadlock.
            self.held.clear();
            let mut until = deadline;
            for key in &self.wanted {
                match tokio::time::timeout_at(until.into(), queues.turn(key)).await {
                    Ok(turn) => self.held.push((key.clone(), turn)),
                    Err(_) if self.held.is_empty() => return false,
                    Err(_) => {}
                }
                until = until.min(Instant::now() + BRIEF_WAIT);
            }
        }
        true
    }

    /// Gives up the turns before a wait. It keeps the one on a `locked` key, whose other writers must wait anyway.
    pub(super) fn release(&mut self, locked: Option<&Bytes>) {
        self.held.retain(|(key, _)| Some(key) == locked);
    }
}

impl CommitAttempt<'_> {
    /// The blind keys of one prepare in `group`.
    pub(super) fn blind_flags(&self, plan: &Plan, group: GroupId, mutations: &[Mutation]) -> Vec<bool> {
        // The decision resolves all locks of the primary's group, and must leave no marker: a recovery takes a marker as
        // proof of the commit, even from an entry that was never committed.
        let needs_marker_in_decision = group == plan.primary && mutations[0].key != self.primary();
        // Starting a large transaction again costs too much, so it reserves its keys instead.
        if self.is_chunked || needs_marker_in_decision {
            return Vec::new();
        }
        blind::flags(mutations, &plan.parts[&group].reads)
    }

    /// How long the attempt may wait for the lock in `error`, if that holds up the writers of a counter. The time doubles
    /// with each restart, so that a commit on a slow network is not starved.
    pub(super) fn brief_wait(&self, error: &Error) -> Option<Duration> {
        let locked = error.lock.as_ref().map(|lock| &lock.key);
        let delays_others = counters(&self.request.mutations).any(|key| Some(key) != locked);
        delays_others.then(|| BRIEF_WAIT.saturating_mul(2_u32.saturating_pow(self.blocked)).min(RESOLVE_TIMEOUT))
    }

    /// Returns once the lock in `error` is resolved, so that the prepare can be sent again. If `alone`, the attempt holds
    /// no locks. Otherwise it waits only for a younger transaction.
    ///
    /// # Errors
    /// [`Ended::Blocked`] if the attempt must release its locks before it waits any longer.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn wait_for_lock(&self, error: Error, alone: bool, wait: &mut LockWait) -> Result<(), Ended> {
        let limit = self.deadline.min(Instant::now() + self.brief_wait(&error).unwrap_or(RESOLVE_TIMEOUT));
        let until = *wait.until.insert(wait.until.map_or(limit, |until| until.min(limit)));
        let coordinator = self.coordinator;
        let backoff = &mut wait.backoff;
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
