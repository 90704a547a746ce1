//! The prepare step: locks the written keys, and keeps the primary lock alive until the decision.

use std::time::{Duration, Instant};

use drover_fsm::TxnCrash;
use drover_guards::Moment;
use drover_raftgroup::reached;
use drover_types::{
    Certainty, Error, GroupId, LockInfo, Mutation, Reason, Timestamp, TxnHeartbeat, TxnPrepare, TxnWrite, WriteKind,
    WriteOp,
};
use drover_wire::GroupOp;

use super::blind::LockWait;
use super::chunks::{CHUNK_BYTES, CHUNK_ROWS, ChunkLimits, split};
use super::increments::counters;
use super::{CommitAttempt, Ended, RESOLVE_TIMEOUT, lock_conflict};
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::Sender;
use crate::op;
use crate::op::write::Locking;
use crate::parking::{Interest, ParkState};
use crate::retry::Repeat;
use crate::txn::held::Held;
use crate::txn::plan::Plan;
use crate::txn::resolve::Resolution;

/// A dead coordinator's locks stall keys and watches for this long. The clients of other protocols give up sooner than
/// Drover's: Patroni after 10 s.
const PROTOCOL_LOCK_TTL_MS: u64 = 2_000;

fn prepare_of(op: &GroupOp) -> Option<&TxnPrepare> {
    let GroupOp::Write(WriteOp { kind: WriteKind::Txn(step), .. }) = op else { return None };
    if let TxnWrite::Prepare(prepare) = step.as_ref() { Some(prepare) } else { None }
}

impl CommitAttempt<'_> {
    /// Locks all written keys and returns the earliest expiry among their current values, if any. Except on the very
    /// first attempt, the primary's group goes first: after that no lower attempt can commit, so its locks may be
    /// replaced.
    pub(super) async fn prepare_all(&self, plan: &Plan, is_first: bool) -> Result<Option<Timestamp>, Ended> {
        let mut writers: Vec<GroupId> = plan.writers().map(|(group, _)| group).collect();
        let mut ended = Ok(None);
        let alone = writers.len() == 1;
        if !is_first {
            ended = Ok(self.prepare(plan, writers.remove(0), true, true).await?);
        }
        let prepared = writers.into_iter().map(|group| self.prepare(plan, group, !is_first, alone));
        // Wait for every prepare: one that is still in flight could arrive after the rollback.
        for one in futures::future::join_all(prepared).await {
            // The order of the arms is their precedence. An earlier attempt's commit outranks any failure, because the
            // client must not be told that a committed transaction failed.
            ended = match (ended, one) {
                (Err(Ended::Committed(at)), _) | (_, Err(Ended::Committed(at))) => Err(Ended::Committed(at)),
                (Err(Ended::Failed(error)), _) | (_, Err(Ended::Failed(error))) => Err(Ended::Failed(error)),
                (Err(Ended::Fenced), _) | (_, Err(Ended::Fenced)) => Err(Ended::Fenced),
                (Err(reserved @ Ended::Reserved { .. }), _) | (_, Err(reserved @ Ended::Reserved { .. })) => {
                    Err(reserved)
                }
                (Err(Ended::Blocked(error)), _) | (_, Err(Ended::Blocked(error))) => Err(Ended::Blocked(error)),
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
        // Each lock repeats the primary key, so with a long one a small entry could expand to gigabytes in apply.
        let overhead_bytes = self.coordinator.options().txn_prepare_overhead_bytes / plan.writers().count();
        let max_rows = overhead_bytes / self.primary().len();
        let limits = if self.is_chunked {
            ChunkLimits { rows: max_rows.min(CHUNK_ROWS), bytes: CHUNK_BYTES }
        } else {
            ChunkLimits { rows: max_rows, bytes: usize::MAX }
        };
        let chunks = split(&plan.parts[&group].mutations, limits, Mutation::payload_bytes);
        let mut changes_at = None;
        // Only the first chunk may wait for a fence. After it the attempt holds locks, and the fence waits for those.
        for (index, chunk) in chunks.into_iter().enumerate() {
            let expiry = self.prepare_chunk(plan, group, chunk, supersedes, alone && index == 0).await?;
            changes_at = changes_at.into_iter().chain(expiry).min();
        }
        Ok(changes_at)
    }

    /// Locks the keys of `mutations` with one entry.
    async fn prepare_chunk(
        &self,
        plan: &Plan,
        group: GroupId,
        mutations: &[Mutation],
        supersedes: bool,
        alone: bool,
    ) -> Result<Option<Timestamp>, Ended> {
        let has_primary = mutations[0].key == self.primary();
        let prepare = TxnPrepare {
            txn: self.txn,
            start_ts: self.request.start_ts,
            primary: self.primary().clone(),
            fingerprint: self.fingerprint,
            ttl_ms: self.lock_ttl_ms(),
            supersedes,
            mutations: mutations.to_vec(),
            blind: self.blind_flags(plan, group, mutations),
        };
        let has_blind = !prepare.blind.is_empty();
        let is_blind = |lock: &LockInfo| has_blind && !self.has_read(&lock.key);
        let step = op::write::prepare(prepare);
        let crash = TxnCrash::of_step(step.untyped());
        reached(crash.point(Moment::Unsent)).await;
        let op = self.write(plan, step);
        let mut attempts = Attempts::default();
        // The turn on a counter must not wait for a fence either.
        let may_park = alone && counters(&self.request.mutations).next().is_none();
        let repeat = if may_park { Repeat::Locking } else { Repeat::Holder };
        let mut park_state = ParkState::default();
        let mut lock_wait = LockWait::default();
        let answer = loop {
            let routes = self.coordinator.routes().current();
            let dispatcher = self.coordinator.dispatcher();
            match dispatcher.send_routed(group, op.clone(), repeat, &mut attempts, self.step_deadline()).await {
                Err(CallError::Fenced(_)) => {
                    let interest = Interest::new(self.keys_written(), &routes);
                    let parked =
                        self.coordinator.park(interest, self.bytes_parked(), &mut park_state, &attempts, self.deadline);
                    if let Err(error) = parked.await {
                        break Err(CallError::Failed(error));
                    }
                }
                Err(CallError::Blocked(error)) if error.lock.as_deref().is_some_and(is_blind) => {
                    Box::pin(self.wait_for_lock(error, alone, &mut lock_wait)).await?;
                }
                answer => break answer,
            }
        };
        match answer {
            Ok(Locking::Locked { changes_at, .. }) => {
                reached(crash.point(Moment::Answered)).await;
                Ok(changes_at)
            }
            // Only the primary's record shows whether this is the same transaction. The retry checks it first.
            Ok(Locking::Committed(_)) if !has_primary => Err(Ended::Again),
            Ok(Locking::Committed(commit_ts)) => Err(Ended::Committed(commit_ts)),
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
                let error = error.with_certainty(Certainty::Definite);
                Err(match prepare_of(op.untyped()).and_then(|prepare| self.reserved_key(prepare, &error)) {
                    Some(key) => Ended::Reserved { key, conflict: error },
                    None => Ended::Failed(error),
                })
            }
        }
    }

    /// Handles a lock on a key that is not blind. Waiting is useless, because the other commit would fail this one. It
    /// retries if the lock can be resolved, and otherwise reports a conflict.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn blocked(&self, error: Error) -> Ended {
        let Some(lock) = &error.lock else { return error.into() };
        let until = self.deadline.min(Instant::now() + RESOLVE_TIMEOUT);
        match self.coordinator.resolve_locks(Held::one(LockInfo::clone(lock)), false, until).await {
            Ok(Resolution::Resolved(_)) => Ended::Again,
            Ok(Resolution::Pending(_)) | Err(_) => lock_conflict(lock).into(),
        }
    }

    fn lock_ttl_ms(&self) -> u64 {
        match self.origin.sender {
            Sender::Protocol { .. } | Sender::Follower { .. } if !self.is_chunked => {
                self.coordinator.lock_ttl_ms().min(PROTOCOL_LOCK_TTL_MS)
            }
            // A late heartbeat would waste a whole large transaction.
            Sender::Native | Sender::Protocol { .. } | Sender::Follower { .. } => self.coordinator.lock_ttl_ms(),
        }
    }

    /// Keeps the lock on the primary alive.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn heartbeats(&self) -> ! {
        let ttl_ms = self.lock_ttl_ms();
        let period = Duration::from_millis(ttl_ms / 3);
        let mut next = Instant::now() + period;
        loop {
            tokio::time::sleep_until(next.into()).await;
            // The period includes the heartbeat's own time, so the lock outlasts one that is lost.
            next = Instant::now() + period;
            let heartbeat = TxnHeartbeat { txn: self.txn, primary: self.primary().clone(), ttl_ms };
            let deadline = self.deadline.min(next);
            if let Err(error) = self.coordinator.txn_step(op::write::heartbeat(heartbeat), deadline).await {
                tracing::info!(txn = %self.txn, %error, "transaction heartbeat failed");
            }
        }
    }
}
