//! Repeats the attempts of a commit until one of them ends it.

use std::sync::Arc;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_fsm::txn_fingerprint;
use drover_raftgroup::KeyQueues;
use drover_types::{Attempt, Error, Limits, Mutation, Reason, Timestamp, TxnRef, TxnUpdate};
use rand::RngExt;

use super::blind::Turns;
use super::increments::counters;
use super::reserved::MAX_RESERVATION_WAITS;
use super::{Commit, CommitAttempt, CommitPart, Ended, Origin};
use crate::coordinator::Coordinator;
use crate::dispatch::Attempts;
use crate::keyspace::{Layout, Sender, StoredCommit};
use crate::parking::{Interest, ParkState, WakeReason, is_fenced};
use crate::routing::Backoff;
use crate::txn::plan::Plan;

/// What one attempt of a commit leaves to the next.
struct Retries<'q> {
    attempt: Attempt,
    attempts: Attempts,
    backoff: Backoff,
    is_first: bool,
    park_state: ParkState,
    wake_reason: WakeReason,
    /// The fingerprint in the locks that earlier attempts may have left. No other one can replace them.
    locked_as: Option<u64>,
    queues: &'q KeyQueues,
    turns: Turns<'q>,
    /// How many attempts ended as [`Ended::Blocked`].
    blocked: u32,
    reservation_waits: u32,
}

impl<'q> Retries<'q> {
    /// `number` counts the client's attempts.
    fn new(number: u32, queues: &'q KeyQueues) -> Self {
        Self {
            // The top bit is clear so that this coordinator can increment the value for each retry.
            attempt: Attempt { number, coordinator: rand::rng().random::<u64>() >> 1 },
            // This coordinator does not know the outcome of the client's earlier attempts.
            attempts: Attempts::after(number > 1),
            backoff: Backoff::default(),
            is_first: true,
            park_state: ParkState::default(),
            wake_reason: WakeReason::RoutesChanged,
            locked_as: None,
            queues,
            turns: Turns::default(),
            blocked: 0,
            reservation_waits: 0,
        }
    }
}

impl Coordinator {
    pub(super) async fn commit_with_retries(self: &Arc<Self>, commit: &Commit) -> Result<Timestamp, Error> {
        let deadline = commit.deadline;
        let CommitPart { keyspace, ref request, .. } = commit.first;
        let mut retries = Retries::new(request.number, &self.contended);
        loop {
            let (routes, stored) = self.translate(commit, &mut retries).await?;
            if counters(&request.mutations).next().is_some()
                && let Err(error) = self.copy_counters(&routes, keyspace, &request.mutations, deadline).await
            {
                let Retries { backoff, attempts, .. } = &mut retries;
                let waited = Box::pin(self.before_retry(error, routes.version(), backoff, attempts, deadline)).await;
                waited.map_err(|error| attempts.failed_before_sending(error))?;
                continue;
            }
            let plan = Plan::new(&routes, &stored.request.mutations, &stored.request.reads);
            // Refuse for overload only before the first attempt. A later one may have to replace locks or settle an
            // outcome that its predecessor left.
            if retries.is_first {
                self.backlog.admit(&plan.written_groups())?;
            }
            let this = CommitAttempt::new(self, commit, &stored, &routes, &retries);
            let is_held = retries.wake_reason == WakeReason::RoutesChanged
                && this.keys_written().any(|key| is_fenced(routes.route_of(key)));
            let ended = this.run(&plan, stored.is_pinned, is_held, &mut retries).await;
            retries.turns.release(match &ended {
                Err(Ended::Blocked(locked)) => locked.lock.as_ref().map(|lock| &lock.key),
                _ => None,
            });
            let ended = match ended {
                Err(Ended::Reserved { key, conflict }) => {
                    Box::pin(this.after_reservation(&plan, &key, conflict, &mut retries)).await
                }
                ended => ended,
            };
            let Retries { backoff, attempts, park_state, wake_reason, turns, blocked, .. } = &mut retries;
            match ended {
                Ok(commit_ts) => {
                    self.note_issued(commit_ts);
                    return Ok(commit_ts);
                }
                Err(Ended::Committed(commit_ts)) => return Ok(commit_ts),
                Err(Ended::Failed(error) | Ended::Reserved { conflict: error, .. }) => return Err(error),
                Err(Ended::Again) => {
                    let waited = self.newer_routes(plan.version, backoff, attempts, deadline).await;
                    waited.map_err(|error| this.give_up(error, &plan))?;
                }
                Err(Ended::Blocked(locked)) => {
                    *blocked += 1;
                    attempts.note(locked.clone());
                    locked.lock.iter().for_each(|lock| turns.want(&lock.key));
                    let waited = Box::pin(self.outwait(&locked, backoff, attempts, deadline)).await;
                    waited.map_err(|error| this.give_up(error, &plan))?;
                }
                Err(Ended::Fenced) => {
                    let interest = Interest::new(this.keys_written(), &routes);
                    let woken = self.park(interest, this.bytes_parked(), park_state, attempts, deadline).await;
                    *wake_reason = woken.map_err(|error| this.give_up(error, &plan))?;
                    if is_held {
                        continue;
                    }
                }
            }
            // Retry as a higher attempt. The previous one's rollback may still be running in the background, and would
            // remove the new locks if they had the same attempt.
            retries.attempt.coordinator += 1;
            retries.is_first = false;
        }
    }

    /// Translates a transaction by the current map. Parks it while a switch of its keys is paused.
    async fn translate<'r>(
        &self,
        commit: &'r Commit,
        retries: &mut Retries<'_>,
    ) -> Result<(Arc<RouteMap>, StoredCommit<'r>), Error> {
        let Retries { park_state, attempts, .. } = retries;
        // Only chunks must fit a message.
        let limits =
            if commit.is_chunked { Limits { batch_bytes: usize::MAX, ..*self.limits() } } else { *self.limits() };
        loop {
            let routes = self.routes().current();
            match stored_commit(&routes, commit, &limits) {
                Ok(stored) => return Ok((routes, stored)),
                Err(error) if error.reason == Reason::RouteFenced => attempts.note(error),
                Err(error) => return Err(attempts.failed_before_sending(error)),
            }
            let bytes = commit.first.request.mutations.iter().map(Mutation::payload_bytes).sum();
            self.park_for_switch(&routes, bytes, park_state, attempts, commit.deadline).await?;
        }
    }
}

/// All parts of a transaction in the route keys of `routes`.
fn stored_commit<'r>(routes: &RouteMap, commit: &'r Commit, limits: &Limits) -> Result<StoredCommit<'r>, Error> {
    let first = &commit.first;
    first.sender.check(routes, first.keyspace)?;
    let mut stored = StoredCommit::new(&Layout::new(routes, first.keyspace)?, &first.request, limits)?;
    for part in &commit.others.parts {
        // A native client may read a keyspace that it may not write.
        let only_reads = part.sender == Sender::Native && part.request.mutations.is_empty();
        if !only_reads {
            part.sender.check(routes, part.keyspace)?;
        }
        stored.append(StoredCommit::new(&Layout::new(routes, part.keyspace)?, &part.request, limits)?);
    }
    Ok(stored)
}

impl<'a> CommitAttempt<'a> {
    fn new(
        coordinator: &'a Arc<Coordinator>,
        commit: &Commit,
        stored: &'a StoredCommit<'_>,
        routes: &RouteMap,
        retries: &Retries<'_>,
    ) -> Self {
        let request = &*stored.request;
        let origin = Origin {
            sender: commit.first.sender,
            keyspace: commit.first.keyspace,
            primary: commit.first.request.mutations[0].key.clone(),
            keyspaces: Arc::clone(routes.keyspaces()),
            missing: commit.others.missing.clone(),
        };
        Self {
            coordinator,
            request,
            origin,
            txn: TxnRef { id: request.id, attempt: retries.attempt },
            fingerprint: txn_fingerprint(request.start_ts, &request.mutations),
            not_after: commit.not_after,
            is_chunked: commit.is_chunked,
            blocked: retries.blocked,
            deadline: commit.deadline,
        }
    }

    /// Runs the protocol that fits `plan`. `is_pinned` is [`StoredCommit::is_pinned`], and `is_held` means that the map
    /// shows a fence on a written key.
    async fn run(
        &self,
        plan: &Plan,
        is_pinned: bool,
        is_held: bool,
        retries: &mut Retries<'_>,
    ) -> Result<Timestamp, Ended> {
        let Retries { attempts, queues, turns, locked_as, is_first, .. } = retries;
        if is_pinned || locked_as.is_some_and(|earlier| earlier != self.fingerprint) {
            return Box::pin(self.end_after_switch(plan, attempts.is_unknown())).await;
        }
        // The attempt holds no locks yet, so it can park.
        if is_held {
            attempts.note_parked();
            return Err(Ended::Fenced);
        }
        if plan.single().is_some() && !self.is_chunked {
            return self.commit_single_group(plan, attempts).await;
        }
        if self.request.mutations.iter().any(needs_one_group) {
            return Box::pin(self.end(spans_groups(), attempts.is_unknown(), plan)).await;
        }
        counters(&self.request.mutations).for_each(|key| turns.want(key));
        if !turns.take(queues, self.deadline).await {
            return Err(self.give_up(attempts.timed_out(), plan).into());
        }
        *locked_as = Some(self.fingerprint);
        self.commit_multi_group(plan, *is_first && self.request.number <= 1, attempts.is_unknown()).await
    }

    /// Waits for another transaction's reservation of `key`, or fails with `conflict`.
    async fn after_reservation(
        &self,
        plan: &Plan,
        key: &Bytes,
        conflict: Error,
        retries: &mut Retries<'_>,
    ) -> Result<Timestamp, Ended> {
        retries.reservation_waits += 1;
        retries.attempts.note(conflict.clone());
        let may_wait = retries.reservation_waits <= MAX_RESERVATION_WAITS;
        if may_wait && self.outwait_reservation(plan, key).await.is_ok() {
            return Err(Ended::Again);
        }
        self.end(conflict, retries.attempts.is_unknown(), plan).await
    }

    /// The error that ends the commit after a wait has failed with `error`.
    fn give_up(&self, error: Error, plan: &Plan) -> Error {
        if error.is_unknown() { self.unknown(error, plan) } else { error }
    }
}

/// Whether only a commit in one entry can apply the mutation. A lock holds a value, and a prepare derives only sums.
fn needs_one_group(mutation: &Mutation) -> bool {
    matches!(mutation.update, TxnUpdate::Atomic(_)) && mutation.update.increments_by().is_none()
}

fn spans_groups() -> Error {
    let message = "the atomic operations of a transaction span groups; nothing was changed; read and put the keys";
    Error::definite(Reason::TxnConflict, message)
}
