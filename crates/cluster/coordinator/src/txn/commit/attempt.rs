//! Runs one commit attempt, in one group or across several, and determines whether a failure is definite.

use std::sync::Arc;

use drover_fsm::TxnCrash;
use drover_guards::{self as guards, Guard, Moment, Place};
use drover_raftgroup::reached;
use drover_types::{
    Attempt, CatalogVersion, Certainty, Error, KeyspaceId, Reason, Timestamp, TxnCommit, TxnDecide, TxnRef,
};

use super::{CommitAttempt, Ended, Origin, check_not_after, lock_conflict, too_late};
use crate::dispatch::{Attempts, CallError};
use crate::op;
use crate::op::write::Decision;
use crate::retry::Repeat;
use crate::routing::Backoff;
use crate::txn::plan::Plan;

impl CommitAttempt<'_> {
    /// Validates and writes everything in one entry.
    pub(super) async fn commit_single_group(&self, plan: &Plan, attempts: &mut Attempts) -> Result<Timestamp, Ended> {
        let commit = TxnCommit {
            txn: self.txn,
            start_ts: self.request.start_ts,
            mutations: self.request.mutations.clone(),
            reads: self.request.reads.clone(),
        };
        let step = op::write::commit(commit);
        let crash = TxnCrash::of_step(step.untyped());
        let op = self.write(plan, step);
        let mut backoff = Backoff::default();
        let mut last_lock = None;
        loop {
            reached(crash.point(Moment::Unsent)).await;
            let dispatcher = self.coordinator.dispatcher();
            let call = dispatcher.send_routed(plan.primary, op.clone(), Repeat::Recognised, attempts, self.deadline);
            match call.await {
                Ok(commit_ts) => {
                    reached(crash.point(Moment::Answered)).await;
                    return Ok(commit_ts);
                }
                Err(CallError::Misrouted(_)) => return Err(Ended::Again),
                Err(CallError::Fenced(_)) => return Err(Ended::Fenced),
                // A single-group commit holds no locks, so it may wait.
                Err(CallError::Blocked(error)) => {
                    // Fail with a conflict if a second transaction has locked a key that this one read. Apply reports
                    // locks before conflicts, so on a key that is always locked this commit would wait until its
                    // deadline. A conflict makes the client run the transaction again, and eventually reserve its keys.
                    if let Some(lock) = &error.lock
                        && let Some((key, holder)) = last_lock.replace((lock.key.clone(), lock.txn.id))
                        && key == lock.key
                        && holder != lock.txn.id
                        && self.has_read(&key)
                    {
                        return self.end(lock_conflict(lock), attempts.is_unknown(), plan).await;
                    }
                    let unblocked = self.coordinator.unblock(&error, &mut backoff, attempts, self.deadline);
                    if let Err(error) = unblocked.await {
                        return self.end(error, attempts.is_unknown(), plan).await;
                    }
                }
                // Unlike a single write's record, the transaction's outlives `not_after`, so it can still be settled.
                Err(CallError::Failed(_)) if attempts.has_expired() => {
                    return self.end(too_late(), attempts.is_unknown(), plan).await;
                }
                Err(CallError::Failed(error)) => return self.end(error, attempts.is_unknown(), plan).await,
            }
        }
    }

    /// Fails with `error`. If this or an earlier attempt may still be in flight, first settles the outcome with a
    /// rollback, which stops any unapplied attempt from committing.
    pub(super) async fn end(&self, error: Error, unknown: bool, plan: &Plan) -> Result<Timestamp, Ended> {
        if !unknown {
            return Err(error.into());
        }
        if error.reason == Reason::TxnReused {
            return Err(self.reused(error).await);
        }
        // The transaction's record may have been garbage collected, so its outcome cannot be determined.
        if error.reason == Reason::TxnTooOld {
            return Err(error.with_certainty(Certainty::Unknown).into());
        }
        let settled = match self.settle().await {
            // The record may be under a route key that this attempt does not know yet.
            Ok(Decision::Committed(_)) if self.has_stale_keys() => return Err(Ended::Again),
            Ok(Decision::Committed(commit_ts)) => Box::pin(self.confirm(commit_ts)).await,
            settled => settled,
        };
        match settled {
            Ok(Decision::Committed(commit_ts)) => Ok(commit_ts),
            Err(reused) if reused.reason == Reason::TxnReused => Err(self.reused(reused).await),
            Ok(Decision::RolledBack) => Err(error.with_certainty(Certainty::Definite).into()),
            Err(_) => Err(self.unknown(error, plan).into()),
        }
    }

    /// Rolls back this attempt and all lower ones, unless one has committed.
    async fn settle(&self) -> Result<Decision, Error> {
        let Origin { keyspace, primary, .. } = &self.origin;
        let version = || self.coordinator.routes().peek().keyspaces().version();
        loop {
            let before = version();
            let outcome = self.coordinator.roll_back(*keyspace, self.rollback(primary), self.deadline).await?;
            if outcome != Decision::RolledBack {
                return Ok(outcome);
            }
            // Apply answers from a record before it checks the map's version, and another stale node may have left one
            // under the former route key. A read checks the version first.
            self.coordinator.read_txn_status(*keyspace, self.txn.id, primary, self.deadline).await?;
            if version() == before {
                return Ok(outcome);
            }
        }
    }

    fn has_stale_keys(&self) -> bool {
        !self.coordinator.routes().peek().keyspaces().translates_like(&self.origin.keyspaces)
    }

    /// Checks that the commit which a rollback found has this request's mutations, by a decision that compares the
    /// fingerprint. Its attempt is zero, which holds no lock, so it can change nothing.
    async fn confirm(&self, commit_ts: Timestamp) -> Result<Decision, Error> {
        let txn = TxnRef { id: self.txn.id, attempt: Attempt::default() };
        let start_ts = self.request.start_ts;
        let fingerprint = self.fingerprint;
        let keys = vec![self.primary().clone()];
        let remote = Vec::new();
        let decide = TxnDecide { txn, start_ts, commit_ts, fingerprint, keys, remote };
        self.coordinator.txn_step(op::write::decide(decide), self.deadline).await.map(Decision::Committed)
    }

    /// Handles a resent commit whose id has another fingerprint. Fingerprints cover route keys, so with a stale
    /// map that may be its own earlier attempt.
    async fn reused(&self, error: Error) -> Ended {
        match self.coordinator.confirmed_routes(self.deadline).await {
            Ok(routes) if !routes.keyspaces().translates_like(&self.origin.keyspaces) => Ended::Again,
            // A different transaction committed under this id, and stays committed.
            Ok(_) => error.with_certainty(Certainty::Definite).into(),
            Err(error) => Attempts::after(true).failed_before_sending(error).into(),
        }
    }

    /// Ends a transaction that a switch has overtaken, with its recorded outcome or a conflict.
    pub(super) async fn end_after_switch(&self, plan: &Plan, unknown: bool) -> Result<Timestamp, Ended> {
        let settled = match self.settle().await {
            Ok(Decision::Committed(commit_ts)) => self.confirm(commit_ts).await,
            Err(error) if !unknown => return Err(error.for_read().into()),
            settled => settled,
        };
        match settled {
            Ok(Decision::Committed(commit_ts)) => Ok(commit_ts),
            Ok(Decision::RolledBack) => {
                let message = "some of the transaction's keys were adopted into a keyspace while it ran; nothing was \
                               changed; run the transaction again";
                Err(Error::definite(Reason::TxnConflict, message).into())
            }
            Err(error) if error.reason == Reason::TxnReused => Err(error.for_read().into()),
            Err(error) => Err(self.unknown(error, plan).into()),
        }
    }

    /// Builds the error for an unknown outcome, and settles the attempt in the background so that a later status query
    /// returns the outcome.
    pub(super) fn unknown(&self, error: Error, plan: &Plan) -> Error {
        self.settle_in_the_background(plan);
        let id = self.txn.id;
        let primary = drover_types::escape(&self.origin.primary);
        let why = match error.reason {
            Reason::TimeoutIndefinite => "the deadline passed without a response, and it may have been committed",
            _ => &error.message,
        };
        let message = match self.origin.keyspace {
            // No client can name the row of a feed.
            KeyspaceId::FEEDS => format!("{why}; send the request again"),
            _ => format!("{why}; check the status of transaction {id} under the key {primary} later"),
        };
        error.with_certainty(Certainty::Unknown).reworded(|_| message)
    }

    async fn release_locks(&self, plan: &Plan) {
        if self.is_chunked { Box::pin(self.roll_back_chunks()).await } else { self.roll_back_in_the_background(plan) }
    }

    /// Runs the multi-group protocol. `unknown` is true if an earlier attempt's entry may still be in flight.
    pub(super) async fn commit_multi_group(
        &self,
        plan: &Plan,
        is_first: bool,
        unknown: bool,
    ) -> Result<Timestamp, Ended> {
        let commit_ts = tokio::select! {
            commit_ts = self.prepare_and_validate(plan, is_first) => commit_ts,
            never = self.heartbeats() => match never {},
        };
        let commit_ts = match commit_ts {
            Ok(commit_ts) => commit_ts,
            Err(ended) => {
                // Only this attempt could send its decision, and it never will, so a rollback is safe.
                self.release_locks(plan).await;
                return match ended {
                    Ended::Failed(error) => self.end(error, unknown, plan).await,
                    Ended::Committed(_) | Ended::Again | Ended::Fenced | Ended::Blocked(_) | Ended::Reserved { .. } => {
                        Err(ended)
                    }
                };
            }
        };
        if !guards::on(Guard::TxnAnswerAfterDecision) {
            self.decide_in_the_background(commit_ts, plan.version);
            return Ok(commit_ts);
        }
        // Keep renewing the primary lock until the decision is applied. A blocked request could otherwise roll the
        // transaction back while the decision waits for a leader.
        let decided = tokio::select! {
            decided = self.decide(commit_ts, plan.version) => decided,
            never = self.heartbeats() => match never {},
        };
        match decided {
            Ok((decided_at, remote)) if decided_at == commit_ts => {
                match self.is_chunked {
                    true => Box::pin(self.finish_chunks(commit_ts, remote)).await,
                    false => self.resolve_in_the_background(plan, commit_ts, remote),
                }
                Ok(commit_ts)
            }
            // Another attempt committed and resolves its own locks.
            Ok((decided_at, _)) => {
                self.release_locks(plan).await;
                Ok(decided_at)
            }
            // The decision may still commit, so the locks must stay. Removing one now would lose that key's write.
            Err(error) if error.is_unknown() => Err(self.unknown(error, plan).into()),
            // A range is sealed only without locks, so the primary lock has been rolled back. Start again.
            Err(error) if error.reason == Reason::RouteFenced => {
                self.release_locks(plan).await;
                Err(Ended::Fenced)
            }
            Err(error) => {
                self.release_locks(plan).await;
                self.end(error, unknown, plan).await
            }
        }
    }

    /// Runs the steps before the decision, and returns the commit timestamp.
    async fn prepare_and_validate(&self, plan: &Plan, is_first: bool) -> Result<Timestamp, Ended> {
        let mut commit_ts = None;
        if !guards::on(Guard::TxnTimestampAfterPrepares) {
            commit_ts = Some(self.coordinator.commit_timestamp(&self.request.mutations, self.deadline).await?);
        }
        let changes_at = self.prepare_all(plan, is_first).await?;
        reached(Place::TxnPrepared).await;
        if !guards::on(Guard::TxnRefreshAtCommitTimestamp) {
            self.refresh(self.coordinator.next_timestamp(self.deadline).await?, changes_at).await?;
        }
        // Get the commit timestamp only once every key is locked. A reader that missed a lock then has a lower
        // timestamp, so the commit cannot change its snapshot.
        let commit_ts = match commit_ts {
            Some(commit_ts) => commit_ts,
            None => self.coordinator.commit_timestamp(&self.request.mutations, self.deadline).await?,
        };
        reached(Place::TxnTimestamped).await;
        check_not_after(self.not_after, commit_ts)?;
        // Validate at the commit timestamp itself. At any earlier one, a write could land between the validation
        // and the commit without being noticed.
        if guards::on(Guard::TxnRefresh) && guards::on(Guard::TxnRefreshAtCommitTimestamp) {
            self.refresh(commit_ts, changes_at).await?;
        }
        self.check_sums(commit_ts, changes_at)?;
        self.coordinator.check_missing(&self.origin.missing, self.step_deadline()).await?;
        reached(Place::TxnRefreshed).await;
        Ok(commit_ts)
    }

    /// Runs only while [`Guard::TxnAnswerAfterDecision`] is disabled.
    fn decide_in_the_background(&self, commit_ts: Timestamp, prepared_by: CatalogVersion) {
        let coordinator = Arc::clone(self.coordinator);
        let request = self.request.clone();
        let txn = self.txn;
        let fingerprint = self.fingerprint;
        let deadline = self.deadline;
        let origin = self.origin.clone();
        let not_after = self.not_after;
        let is_chunked = self.is_chunked;
        tokio::spawn(async move {
            let coordinator = &coordinator;
            let request = &request;
            let this = CommitAttempt {
                coordinator,
                request,
                origin,
                txn,
                fingerprint,
                not_after,
                is_chunked,
                blocked: 0,
                deadline,
            };
            drop(this.decide(commit_ts, prepared_by).await);
        });
    }
}
