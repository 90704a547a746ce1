//! The transaction commit protocol.
//!
//! If one group owns every key that the transaction wrote or read, a single log entry validates and applies it.
//! Otherwise the coordinator runs these steps in order:
//!
//! 1. *Prepare*: lock the written keys in all their groups concurrently.
//! 2. Fetch the *commit timestamp*.
//! 3. *Refresh*: validate the read set at that timestamp.
//! 4. *Decide*: write one entry in the primary key's group.
//! 5. Respond to the client, and resolve the locks in the other groups in the background.
//!
//! Correctness depends on this order. A read served before the locks were taken has a timestamp below the commit
//! timestamp. A write that registers after the refresh has a timestamp above it. Once the decision is in the log of the
//! primary's group, any request that hits a lock can find the outcome there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::{TxnCrash, UnsettledTxn, txn_fingerprint};
use drover_guards::{self as guards, Guard, Moment, Place};
use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, GroupId};
use drover_kv::{
    Attempt, Certainty, Error, LockInfo, Mutation, Outcome, ReadAnswer, ReadOp, ReadSet, Reason, RefreshRequest,
    RollbackCause, TxnCommit, TxnDecide, TxnHeartbeat, TxnId, TxnPrepare, TxnRef, TxnResolve, TxnRollback, TxnStatus,
    TxnWrite, Verdict, WriteKind, WriteOp,
};
use drover_raftgroup::reached;
use drover_wire::{CommitRequest, GroupAnswer, GroupOp};
use rand::Rng;

use crate::coordinator::{Coordinator, unexpected_response};
use crate::dispatch::{Attempts, CallError};
use crate::parking::{Interest, ParkState, WakeReason, is_fenced};
use crate::retry::Repeat;
use crate::routing::Backoff;
use crate::txn::held::Held;
use crate::txn::plan::{Plan, partition_keys, partition_reads};
use crate::txn::resolve::Resolution;

/// How long a lock holder may spend resolving another transaction's lock. Its own locks block others meanwhile.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for background lock cleanup after a commit or rollback.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The conflict error for a transaction that does not wait for `lock`.
fn lock_conflict(lock: &LockInfo) -> Error {
    let message = format!(
        "transaction {} is about to write {}; nothing was changed; run the transaction again",
        lock.txn.id,
        drover_keys::escape(&lock.key)
    );
    Error::definite(Reason::TxnConflict, message)
}

/// Timeout for settling an attempt whose outcome is unknown at its deadline.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a commit attempt stopped early.
enum Ended {
    /// An earlier attempt committed the transaction, but its response was lost.
    Committed(Timestamp),
    /// The commit fails with this error.
    Failed(Error),
    /// A retry may succeed: the map was stale, or a blocking lock has been resolved.
    Again,
    /// A written range is fenced. The attempt gives up any locks that the fence would wait for.
    Fenced,
}

impl From<Error> for Ended {
    fn from(error: Error) -> Self {
        Ended::Failed(error)
    }
}

/// One attempt to commit a transaction.
struct CommitAttempt<'a> {
    coordinator: &'a Arc<Coordinator>,
    request: &'a CommitRequest,
    txn: TxnRef,
    fingerprint: u64,
    deadline: Instant,
}

impl Coordinator {
    /// Commits a transaction and returns its commit timestamp. A read-only transaction commits at its snapshot. Poll
    /// the future to completion: dropping it leaves locks behind until they expire.
    ///
    /// # Errors
    /// [`Reason::TxnConflict`] if the read set has changed, [`Reason::TxnAborted`] if the transaction was rolled back,
    /// [`Reason::TxnTooOld`], [`Reason::TxnReused`], or the same errors as a write. After an unknown outcome, the
    /// client may resend the request with a higher attempt number or query the status.
    pub async fn commit(self: &Arc<Self>, request: CommitRequest, deadline: Instant) -> Result<Timestamp, Error> {
        self.limits().check_txn(&request.mutations, &request.reads)?;
        for mutation in &request.mutations {
            self.check_update(&mutation.update)?;
        }
        self.admit(Some(request.start_ts), deadline).await?;
        if request.mutations.is_empty() {
            return Ok(request.start_ts);
        }
        self.commit_with_retries(&request, deadline).await
    }

    async fn commit_with_retries(
        self: &Arc<Self>,
        request: &CommitRequest,
        deadline: Instant,
    ) -> Result<Timestamp, Error> {
        let fingerprint = txn_fingerprint(request.start_ts, &request.mutations);
        // The top bit is clear so that this coordinator can increment the value for each retry.
        let mut attempt = Attempt { number: request.number, coordinator: rand::rng().random::<u64>() >> 1 };
        // This coordinator does not know the outcome of the client's earlier attempts.
        let mut attempts = Attempts::after(request.number > 1);
        let (mut backoff, mut first) = (Backoff::default(), true);
        let (mut park_state, mut woken) = (ParkState::default(), WakeReason::News);
        loop {
            let routes = self.routes().current();
            let plan = Plan::new(&routes, &request.mutations, &request.reads);
            let txn = TxnRef { id: request.id, attempt };
            let this = CommitAttempt { coordinator: self, request, txn, fingerprint, deadline };
            let held = woken == WakeReason::News && this.keys_written().any(|key| is_fenced(routes.route_of(key)));
            let ended = match plan.single() {
                // The attempt holds no locks yet, so it can park.
                _ if held => {
                    attempts.note_parked();
                    Err(Ended::Fenced)
                }
                Some(_) => this.commit_single_group(&plan, &mut attempts).await,
                None => this.commit_multi_group(&plan, first && request.number <= 1, attempts.is_unknown()).await,
            };
            match ended {
                Ok(commit_ts) => {
                    self.note_issued(commit_ts);
                    return Ok(commit_ts);
                }
                Err(Ended::Committed(commit_ts)) => return Ok(commit_ts),
                Err(Ended::Failed(error)) => return Err(error),
                Err(Ended::Again) => {
                    if let Err(error) = self.newer_routes(plan.version, &mut backoff, &attempts, deadline).await {
                        return Err(if error.is_unknown() { this.unknown(error, &plan) } else { error });
                    }
                }
                Err(Ended::Fenced) => {
                    let interest = Interest::new(this.keys_written(), &routes);
                    match self.park(interest, this.bytes_written(), &mut park_state, &attempts, deadline).await {
                        Ok(why) => woken = why,
                        Err(error) => return Err(if error.is_unknown() { this.unknown(error, &plan) } else { error }),
                    }
                    if held {
                        continue;
                    }
                }
            }
            attempt.coordinator += 1;
            first = false;
        }
    }

    /// Rolls back all attempts of a transaction unless it has committed, and returns its status.
    ///
    /// # Errors
    /// The same errors as a write. The call is safe to retry.
    pub async fn abort(
        &self,
        id: TxnId,
        primary: Bytes,
        start_ts: Timestamp,
        deadline: Instant,
    ) -> Result<TxnStatus, Error> {
        self.limits().check_key(&primary)?;
        self.admit(Some(start_ts), deadline).await?;
        let txn = TxnRef { id, attempt: Attempt::MAX };
        let rollback = TxnRollback { txn, start_ts, primary: primary.clone(), cause: RollbackCause::Asked };
        match self.txn_step(TxnWrite::Rollback(rollback), deadline).await? {
            Outcome::TxnRolledBack => Ok(TxnStatus::RolledBack { through: Attempt::MAX }),
            Outcome::TxnCommitted { .. } => self.txn_status(id, &primary, deadline).await,
            other => Err(unexpected_response(&other)),
        }
    }
}

impl CommitAttempt<'_> {
    /// Validates and writes everything in one entry.
    async fn commit_single_group(&self, plan: &Plan, attempts: &mut Attempts) -> Result<Timestamp, Ended> {
        let commit = TxnCommit {
            txn: self.txn,
            start_ts: self.request.start_ts,
            mutations: self.request.mutations.clone(),
            reads: self.request.reads.clone(),
        };
        let step = TxnWrite::Commit(commit);
        let crash = TxnCrash::of(&step);
        let op = self.write(plan, step);
        let mut backoff = Backoff::default();
        loop {
            reached(crash.point(Moment::Unsent)).await;
            let dispatcher = self.coordinator.dispatcher();
            let call = dispatcher.call_routed(plan.primary, op.clone(), Repeat::Recognised, attempts, self.deadline);
            match call.await {
                Ok(GroupAnswer::Written(Outcome::TxnCommitted { commit_ts })) => {
                    reached(crash.point(Moment::Answered)).await;
                    return Ok(commit_ts);
                }
                Ok(other) => return Err(unexpected_response(&other).into()),
                Err(CallError::Misrouted(_)) => return Err(Ended::Again),
                Err(CallError::Fenced(_)) => return Err(Ended::Fenced),
                // A single-group commit holds no locks, so it may wait.
                Err(CallError::Blocked(error)) => {
                    let unblocked = self.coordinator.unblock(&error, &mut backoff, attempts, self.deadline);
                    if let Err(error) = unblocked.await {
                        return self.end(error, attempts.is_unknown(), plan).await;
                    }
                }
                Err(CallError::Failed(error)) => return self.end(error, attempts.is_unknown(), plan).await,
            }
        }
    }

    /// Fails with `error`. If this or an earlier attempt may still be in flight, first settles the outcome with a
    /// rollback, which stops any unapplied attempt from committing.
    async fn end(&self, error: Error, unknown: bool, plan: &Plan) -> Result<Timestamp, Ended> {
        if !unknown {
            return Err(error.into());
        }
        // A different transaction committed under this id, and stays committed.
        if error.reason == Reason::TxnReused {
            return Err(Error { certainty: Certainty::Definite, ..error }.into());
        }
        // The transaction's record may have been garbage collected, so its outcome cannot be determined.
        if error.reason == Reason::TxnTooOld {
            return Err(Error { certainty: Certainty::Unknown, ..error }.into());
        }
        match self.coordinator.txn_step(self.rollback(), self.deadline).await {
            Ok(Outcome::TxnCommitted { commit_ts }) => Ok(commit_ts),
            Ok(Outcome::TxnRolledBack) => Err(Error { certainty: Certainty::Definite, ..error }.into()),
            Ok(_) | Err(_) => Err(self.unknown(error, plan).into()),
        }
    }

    /// Builds the error for an unknown outcome, and settles the attempt in the background so that a later status query
    /// returns the outcome.
    fn unknown(&self, error: Error, plan: &Plan) -> Error {
        self.settle_in_the_background(plan);
        let (id, primary) = (self.txn.id, drover_keys::escape(self.primary()));
        let why = match error.reason {
            Reason::TimeoutIndefinite => "the deadline passed without a response, and it may have been committed",
            _ => &error.message,
        };
        let message = format!("{why}; check the status of transaction {id} under the key {primary} later");
        Error { certainty: Certainty::Unknown, message, ..error }
    }

    /// Runs the multi-group protocol. `unknown` is true if an earlier attempt's entry may still be in flight.
    async fn commit_multi_group(&self, plan: &Plan, is_first: bool, unknown: bool) -> Result<Timestamp, Ended> {
        let undecided = async {
            let mut commit_ts = None;
            if !guards::on(Guard::TxnTimestampAfterPrepares) {
                commit_ts = Some(self.coordinator.fresh(self.deadline).await?);
            }
            let changes_at = self.prepare_all(plan, is_first).await?;
            reached(Place::TxnPrepared).await;
            if !guards::on(Guard::TxnRefreshAtCommitTimestamp) {
                self.refresh(self.coordinator.fresh(self.deadline).await?, changes_at).await?;
            }
            let commit_ts = match commit_ts {
                Some(commit_ts) => commit_ts,
                None => self.coordinator.fresh(self.deadline).await?,
            };
            reached(Place::TxnTimestamped).await;
            if guards::on(Guard::TxnRefresh) && guards::on(Guard::TxnRefreshAtCommitTimestamp) {
                self.refresh(commit_ts, changes_at).await?;
            }
            reached(Place::TxnRefreshed).await;
            Ok::<_, Ended>(commit_ts)
        };
        let commit_ts = tokio::select! {
            commit_ts = undecided => commit_ts,
            never = self.heartbeats() => match never {},
        };
        let commit_ts = match commit_ts {
            Ok(commit_ts) => commit_ts,
            Err(ended) => {
                // Only this attempt could send its decision, and it never will, so a rollback is safe.
                self.roll_back_in_the_background(plan);
                return match ended {
                    Ended::Failed(error) => self.end(error, unknown, plan).await,
                    Ended::Committed(_) | Ended::Again | Ended::Fenced => Err(ended),
                };
            }
        };
        if !guards::on(Guard::TxnAnswerAfterDecision) {
            let (coordinator, request, txn) = (Arc::clone(self.coordinator), self.request.clone(), self.txn);
            let (fingerprint, deadline, prepared_by) = (self.fingerprint, self.deadline, plan.version);
            tokio::spawn(async move {
                let this = CommitAttempt { coordinator: &coordinator, request: &request, txn, fingerprint, deadline };
                drop(this.decide(commit_ts, prepared_by).await);
            });
            return Ok(commit_ts);
        }
        let decided = tokio::select! {
            decided = self.decide(commit_ts, plan.version) => decided,
            never = self.heartbeats() => match never {},
        };
        match decided {
            Ok((decided_at, remote)) if decided_at == commit_ts => {
                self.resolve_in_the_background(commit_ts, remote);
                Ok(commit_ts)
            }
            // Another attempt committed and resolves its own locks.
            Ok((decided_at, _)) => {
                self.roll_back_in_the_background(plan);
                Ok(decided_at)
            }
            Err(error) if error.is_unknown() => Err(self.unknown(error, plan).into()),
            // A range is sealed only without locks, so the primary lock has been rolled back. Start again.
            Err(error) if error.reason == Reason::RouteFenced => {
                self.roll_back_in_the_background(plan);
                Err(Ended::Fenced)
            }
            Err(error) => {
                self.roll_back_in_the_background(plan);
                self.end(error, unknown, plan).await
            }
        }
    }

    /// Locks all written keys and returns the earliest expiry among their current values, if any. Except on the very
    /// first attempt, the primary's group goes first: after that no lower attempt can commit, so its locks may be
    /// replaced.
    async fn prepare_all(&self, plan: &Plan, is_first: bool) -> Result<Option<Timestamp>, Ended> {
        let mut writers: Vec<GroupId> = plan.writers().map(|(group, _)| group).collect();
        let mut ended = Ok(None);
        let alone = writers.len() == 1;
        if !is_first {
            ended = Ok(self.prepare(plan, writers.remove(0), true, true).await?);
        }
        let prepared = writers.into_iter().map(|group| self.prepare(plan, group, !is_first, alone));
        // Wait for every prepare: one that is still in flight could arrive after the rollback.
        for one in futures::future::join_all(prepared).await {
            ended = match (ended, one) {
                (Err(Ended::Committed(at)), _) | (_, Err(Ended::Committed(at))) => Err(Ended::Committed(at)),
                (Err(Ended::Failed(error)), _) | (_, Err(Ended::Failed(error))) => Err(Ended::Failed(error)),
                (Err(Ended::Fenced), _) | (_, Err(Ended::Fenced)) => Err(Ended::Fenced),
                (Err(Ended::Again), _) | (_, Err(Ended::Again)) => Err(Ended::Again),
                (Ok(a), Ok(b)) => Ok(a.into_iter().chain(b).min()),
            };
        }
        ended
    }

    /// Locks the written keys in one group. If `alone`, the attempt can hold no other locks and may wait for a fence.
    async fn prepare(
        &self,
        plan: &Plan,
        group: GroupId,
        supersedes: bool,
        alone: bool,
    ) -> Result<Option<Timestamp>, Ended> {
        let prepare = TxnPrepare {
            txn: self.txn,
            start_ts: self.request.start_ts,
            primary: self.primary().clone(),
            fingerprint: self.fingerprint,
            ttl_ms: self.coordinator.lock_ttl_ms(),
            supersedes,
            mutations: plan.parts[&group].mutations.clone(),
        };
        let step = TxnWrite::Prepare(prepare);
        let crash = TxnCrash::of(&step);
        reached(crash.point(Moment::Unsent)).await;
        let op = self.write(plan, step);
        let mut attempts = Attempts::default();
        let repeat = if alone { Repeat::Locking } else { Repeat::Holder };
        let mut park_state = ParkState::default();
        let answer = loop {
            let routes = self.coordinator.routes().current();
            let dispatcher = self.coordinator.dispatcher();
            match dispatcher.call_routed(group, op.clone(), repeat, &mut attempts, self.deadline).await {
                Err(CallError::Fenced(_)) => {
                    let interest = Interest::new(self.keys_written(), &routes);
                    let parked = self.coordinator.park(
                        interest,
                        self.bytes_written(),
                        &mut park_state,
                        &attempts,
                        self.deadline,
                    );
                    if let Err(error) = parked.await {
                        break Err(CallError::Failed(error));
                    }
                }
                answer => break answer,
            }
        };
        match answer {
            Ok(GroupAnswer::Written(Outcome::TxnLocked { changes_at, .. })) => {
                reached(crash.point(Moment::Answered)).await;
                Ok(changes_at)
            }
            // Only the primary's record shows whether this is the same transaction. The retry checks it first.
            Ok(GroupAnswer::Written(Outcome::TxnCommitted { .. })) if group != plan.primary => Err(Ended::Again),
            Ok(GroupAnswer::Written(Outcome::TxnCommitted { commit_ts })) => Err(Ended::Committed(commit_ts)),
            Ok(other) => Err(unexpected_response(&other).into()),
            Err(CallError::Misrouted(_)) => Err(Ended::Again),
            Err(CallError::Blocked(error)) => Err(self.blocked(error).await),
            // The attempt holds other locks, so it releases them and starts again.
            Err(CallError::Failed(error) | CallError::Fenced(error)) if error.reason == Reason::RouteFenced => {
                Err(Ended::Fenced)
            }
            // The outcome is definite even if the prepare was applied: nothing commits without a decision.
            Err(CallError::Failed(error)) if error.reason == Reason::TimeoutIndefinite => {
                let message = "the deadline passed before the transaction was decided; nothing was changed";
                Err(Error::definite(Reason::Timeout, message).into())
            }
            Err(CallError::Failed(error) | CallError::Fenced(error)) => {
                Err(Error { certainty: Certainty::Definite, ..error }.into())
            }
        }
    }

    /// Handles a lock that blocks a prepare. A lock holder does not wait: it retries if the blocking lock can be
    /// resolved, and otherwise reports a conflict.
    async fn blocked(&self, error: Error) -> Ended {
        let Some(lock) = &error.lock else { return error.into() };
        let until = self.deadline.min(Instant::now() + RESOLVE_TIMEOUT);
        match self.coordinator.resolve_held(Held::one(LockInfo::clone(lock)), false, until).await {
            Ok(Resolution::Resolved(_)) => Ended::Again,
            Ok(Resolution::Pending(_)) | Err(_) => lock_conflict(lock).into(),
        }
    }

    /// Checks that the read set is unchanged between the start timestamp and `commit_ts`. The prepares already checked
    /// the locked keys, so those are checked again only if a value has expired (`changes_at`).
    async fn refresh(&self, commit_ts: Timestamp, changes_at: Option<Timestamp>) -> Result<(), Ended> {
        let (mut backoff, mut attempts) = (Backoff::default(), Attempts::default());
        let locked = self.request.mutations.iter().map(|mutation| &mutation.key).collect();
        let mut open = to_refresh(&self.request.reads, &locked, changes_at, commit_ts);
        while !open.is_empty() {
            let routes = self.coordinator.routes().current();
            let version = routes.version();
            let parts = partition_reads(&routes, &open);
            drop(routes);
            let calls = parts.into_iter().map(|(group, reads)| async move {
                let request = RefreshRequest {
                    id: self.request.id,
                    start_ts: self.request.start_ts,
                    commit_ts,
                    reads: reads.clone(),
                };
                let op = GroupOp::Read { op: ReadOp::Refresh(request), observed_version: Some(version) };
                let mut tried = Attempts::default();
                let dispatcher = self.coordinator.dispatcher();
                let answer = dispatcher.call_routed(group, op, Repeat::Read, &mut tried, self.deadline).await;
                (reads, tried, answer)
            });
            open = ReadSet::default();
            let (mut misrouted, mut blocked) = (false, None);
            for (reads, tried, answer) in futures::future::join_all(calls).await {
                match answer {
                    Ok(GroupAnswer::Read(ReadAnswer::Refreshed)) => continue,
                    Ok(other) => return Err(unexpected_response(&other).into()),
                    Err(CallError::Failed(error)) => return Err(error.into()),
                    Err(CallError::Misrouted(_) | CallError::Fenced(_)) => misrouted = true,
                    Err(CallError::Blocked(error)) => blocked = Some(error),
                }
                attempts = tried;
                open.keys.extend(reads.keys);
                open.intervals.extend(reads.intervals);
            }
            if let Some(error) = blocked {
                self.may_wait_for(&error)?;
                let until = self.deadline.min(Instant::now() + RESOLVE_TIMEOUT);
                match self.coordinator.resolve_blocking_lock(&error, &mut backoff, until).await {
                    Ok(Resolution::Resolved(_)) => {}
                    Ok(Resolution::Pending(_)) => backoff.wait(&attempts, self.deadline).await?,
                    // The group that holds the other transaction's status is unavailable.
                    Err(lookup_error) => return Err(error.lock.as_deref().map_or(lookup_error, lock_conflict).into()),
                }
            } else if misrouted {
                self.coordinator.newer_routes(version, &mut backoff, &attempts, self.deadline).await?;
            }
        }
        Ok(())
    }

    /// Prevents deadlock by wait-die: the older transaction waits and the younger one fails.
    fn may_wait_for(&self, error: &Error) -> Result<(), Ended> {
        let Some(lock) = &error.lock else { return Err(error.clone().into()) };
        let (ours, theirs) = ((self.request.start_ts, self.request.id), (lock.start_ts, lock.txn.id));
        if ours < theirs {
            return Ok(());
        }
        let message = format!(
            "transaction {}, which began earlier, is about to write {}, which this one has read; nothing was \
             changed; run the transaction again",
            lock.txn.id,
            drover_keys::escape(&lock.key)
        );
        Err(Error::definite(Reason::TxnConflict, message).into())
    }

    /// Writes the decision. Returns the commit timestamp and the keys whose locks remain to be resolved. `prepared_by`
    /// is the version of the map that routed the prepares.
    async fn decide(
        &self,
        commit_ts: Timestamp,
        prepared_by: CatalogVersion,
    ) -> Result<(Timestamp, Vec<Bytes>), Error> {
        let (mut backoff, mut attempts) = (Backoff::default(), Attempts::default());
        loop {
            let routes = self.coordinator.routes().current();
            let (version, group) = (routes.version(), routes.route_of(self.primary()).group);
            let mut parts = partition_keys(&routes, &self.keys());
            drop(routes);
            let keys = parts.remove(&group).unwrap_or_default();
            let remote: Vec<Bytes> = parts.into_values().flatten().collect();
            let decide = TxnDecide {
                txn: self.txn,
                start_ts: self.request.start_ts,
                commit_ts,
                fingerprint: self.fingerprint,
                keys,
                remote: remote.clone(),
            };
            let step = TxnWrite::Decide(decide);
            let crash = TxnCrash::of(&step);
            reached(crash.point(Moment::Unsent)).await;
            let kind = WriteKind::Txn(Box::new(step));
            let op = GroupOp::Write(WriteOp { kind, observed_version: Some(version), idempotency: None });
            let dispatcher = self.coordinator.dispatcher();
            match dispatcher.call_routed(group, op, Repeat::Recognised, &mut attempts, self.deadline).await {
                Ok(GroupAnswer::Written(Outcome::TxnCommitted { commit_ts })) => {
                    reached(crash.point(Moment::Answered)).await;
                    // This may be the result of an earlier decision under an older map. Keys that it left locked in
                    // other groups may now share the primary's group, and so be missing from `remote`.
                    let left = if version == prepared_by { remote } else { self.keys() };
                    return Ok((commit_ts, left));
                }
                Ok(other) => return Err(unexpected_response(&other)),
                Err(CallError::Failed(error) | CallError::Blocked(error)) => return Err(error),
                // The attempt may hold locks, so it restarts. If the decision may have been logged, keep retrying
                // instead.
                Err(CallError::Fenced(error)) if !attempts.is_unknown() => return Err(error),
                Err(CallError::Misrouted(_) | CallError::Fenced(_)) => {
                    self.coordinator.newer_routes(version, &mut backoff, &attempts, self.deadline).await?;
                }
            }
        }
    }

    /// Keeps the lock on the primary alive.
    async fn heartbeats(&self) -> std::convert::Infallible {
        let ttl_ms = self.coordinator.lock_ttl_ms();
        loop {
            tokio::time::sleep(Duration::from_millis(ttl_ms / 3)).await;
            let heartbeat = TxnHeartbeat { txn: self.txn, primary: self.primary().clone(), ttl_ms };
            let deadline = self.deadline.min(Instant::now() + Duration::from_millis(ttl_ms / 3));
            if let Err(error) = self.coordinator.txn_step(TxnWrite::Heartbeat(heartbeat), deadline).await {
                tracing::info!(txn = %self.txn, %error, "transaction heartbeat failed");
            }
        }
    }

    fn resolve_in_the_background(&self, commit_ts: Timestamp, remote: Vec<Bytes>) {
        if remote.is_empty() {
            return;
        }
        let coordinator = Arc::clone(self.coordinator);
        let (txn, start_ts, primary) = (self.txn, self.request.start_ts, self.primary().clone());
        tokio::spawn(async move {
            let committed = UnsettledTxn { txn, start_ts, commit_ts, primary, remote };
            if let Err(error) = coordinator.finish_txn(&committed, Instant::now() + CLEANUP_TIMEOUT).await {
                tracing::debug!(%txn, %error, "failed to resolve locks after commit; leaving them");
            }
        });
    }

    /// Rolls this attempt back unless it has committed, then resolves its locks to match the outcome.
    fn settle_in_the_background(&self, plan: &Plan) {
        let coordinator = Arc::clone(self.coordinator);
        let (txn, start_ts, primary) = (self.txn, self.request.start_ts, self.primary().clone());
        let (rollback, steps, keys) = (self.rollback(), self.undo(plan), self.keys());
        tokio::spawn(async move {
            let deadline = Instant::now() + SETTLE_TIMEOUT;
            let Some(_permit) = coordinator.settle_permit(deadline).await else {
                tracing::info!(%txn, "too many unsettled transactions; leaving this one to lock resolution");
                return;
            };
            let settled = async {
                match coordinator.txn_step(rollback, deadline).await? {
                    Outcome::TxnRolledBack => {
                        let resolved = steps.into_iter().map(|step| coordinator.resolve_keys(step, deadline));
                        futures::future::try_join_all(resolved).await.map(|_| ())
                    }
                    _ => match coordinator.txn_status(txn.id, &primary, deadline).await? {
                        TxnStatus::Committed { attempt, commit_ts } if attempt == txn.attempt => {
                            let committed = UnsettledTxn { txn, start_ts, commit_ts, primary, remote: keys };
                            coordinator.finish_txn(&committed, deadline).await
                        }
                        _ => Ok(()),
                    },
                }
            };
            if let Err(error) = settled.await {
                tracing::info!(%txn, %error, "failed to settle transaction; its outcome is still unknown");
            }
        });
    }

    /// The steps that remove this attempt's locks. A single-group commit has none.
    fn undo(&self, plan: &Plan) -> Vec<TxnResolve> {
        let (txn, start_ts, verdict) = (self.txn, self.request.start_ts, Verdict::RolledBack);
        let writers = plan.writers().filter(|_| plan.single().is_none());
        writers.map(|(_, part)| TxnResolve { txn, start_ts, verdict, keys: part.keys() }).collect()
    }

    fn roll_back_in_the_background(&self, plan: &Plan) {
        let (coordinator, txn) = (Arc::clone(self.coordinator), self.txn);
        let (record, steps) = (self.rollback(), self.undo(plan));
        tokio::spawn(async move {
            let deadline = Instant::now() + CLEANUP_TIMEOUT;
            let resolved = steps.into_iter().map(|step| coordinator.resolve_keys(step, deadline));
            let (recorded, resolved) =
                tokio::join!(coordinator.txn_step(record, deadline), futures::future::try_join_all(resolved));
            if let Err(error) = recorded.map(|_| ()).and(resolved.map(|_| ())) {
                tracing::debug!(%txn, %error, "failed to resolve locks after rollback; leaving them");
            }
        });
    }

    fn rollback(&self) -> TxnWrite {
        TxnWrite::Rollback(TxnRollback {
            txn: self.txn,
            start_ts: self.request.start_ts,
            primary: self.primary().clone(),
            cause: RollbackCause::Asked,
        })
    }

    fn write(&self, plan: &Plan, step: TxnWrite) -> GroupOp {
        let kind = WriteKind::Txn(Box::new(step));
        GroupOp::Write(WriteOp { kind, observed_version: Some(plan.version), idempotency: None })
    }

    fn primary(&self) -> &Bytes {
        &self.request.mutations[0].key
    }

    fn keys_written(&self) -> impl Iterator<Item = &[u8]> {
        self.request.mutations.iter().map(|mutation| mutation.key.as_ref())
    }

    fn bytes_written(&self) -> usize {
        self.request.mutations.iter().map(Mutation::payload_bytes).sum()
    }

    fn keys(&self) -> Vec<Bytes> {
        self.request.mutations.iter().map(|mutation| mutation.key.clone()).collect()
    }
}

/// The part of the read set to validate at `commit_ts`. Locked keys are unchanged: the prepares found no newer version,
/// and the locks exclude other writers. Only expiry can change them, at `changes_at` at the earliest.
fn to_refresh(
    reads: &ReadSet,
    locked: &BTreeSet<&Bytes>,
    changes_at: Option<Timestamp>,
    commit_ts: Timestamp,
) -> ReadSet {
    let nothing_expires = changes_at.is_none_or(|changes_at| commit_ts < changes_at);
    let is_unchanged = |key: &&Bytes| nothing_expires && locked.contains(key);
    let keys = reads.keys.iter().filter(|key| !is_unchanged(key)).cloned().collect();
    ReadSet { keys, intervals: reads.intervals.clone() }
}

#[cfg(test)]
mod tests {
    use drover_keys::Interval;

    use super::*;

    #[test]
    fn locked_keys_are_refreshed_only_if_a_value_may_have_expired() {
        let (a, b): (Bytes, Bytes) = ("a".into(), "b".into());
        let reads = ReadSet { keys: vec![a.clone(), b.clone()], intervals: vec![Interval::all()] };
        let at = Timestamp::from_raw;
        // The commit timestamp is 5.
        let table = [
            ("nothing is locked", vec![], None, vec![&a, &b]),
            ("one is", vec![&a], None, vec![&b]),
            ("both are", vec![&a, &b], None, vec![]),
            ("one expires later", vec![&a, &b], Some(6), vec![]),
            ("one expires at the commit", vec![&a, &b], Some(5), vec![&a, &b]),
            ("one has expired before", vec![&a, &b], Some(4), vec![&a, &b]),
        ];
        for (case, locked, changes_at, expect) in table {
            let locked = locked.into_iter().collect();
            let rest = to_refresh(&reads, &locked, changes_at.map(at), at(5));
            assert_eq!(rest.keys.iter().collect::<Vec<_>>(), expect, "{case}");
            assert_eq!(rest.intervals, reads.intervals, "{case}: intervals may hold more than what is locked");
        }
    }
}
