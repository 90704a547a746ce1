//! Lock resolution, shared by readers, writers, the background sweep and operator commands.

use std::time::Instant;

use drover_fsm::{RemoteLocks, TxnCrash};
use drover_guards::{self as guards, Guard, InjectedBug, Moment, is_injected};
use drover_raftgroup::reached;
use drover_types::{
    Error, KeyRole, KeyspaceId, LockInfo, Outcome, Reason, RollbackCause, Timestamp, TxnFinish, TxnResolve,
    TxnRollback, TxnStatus, TxnWrite, Verdict,
};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::coordinator::Coordinator;
use crate::keyspace::Scope;
use crate::op::write::Decision;
use crate::op::{self, Op};
use crate::txn::held::Held;
use crate::txn::plan::{partition_keys, partition_keys_by_route};

/// The action to take on a lock, given the transaction's status in the primary's group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockStep {
    /// The outcome is known, so the lock can be resolved.
    Resolve(Verdict),
    /// The transaction may be rolled back at or after this timestamp.
    RollBackAfter(Timestamp),
}

/// Chooses the action for `lock`.
pub fn lock_step(lock: &LockInfo, status: &TxnStatus) -> LockStep {
    let ours = lock.txn.attempt;
    match status {
        TxnStatus::Committed { attempt, commit_ts, .. } if *attempt == ours => {
            LockStep::Resolve(Verdict::Committed { commit_ts: *commit_ts })
        }
        // The committed attempt has written the key, or will write it, through its own lock.
        TxnStatus::Committed { .. } => LockStep::Resolve(Verdict::RolledBack),
        TxnStatus::RolledBack { through } if ours <= *through => LockStep::Resolve(Verdict::RolledBack),
        // A higher attempt holds the primary: this one can no longer prepare or decide there.
        TxnStatus::Prepared { attempt, .. } if ours < *attempt => LockStep::Resolve(Verdict::RolledBack),
        TxnStatus::Prepared { expire_at, .. } => LockStep::RollBackAfter(*expire_at),
        TxnStatus::RolledBack { .. } | TxnStatus::Nothing => LockStep::RollBackAfter(lock.expire_at),
    }
}

/// The result of trying to resolve a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    /// The lock is resolved.
    Resolved(Verdict),
    /// The transaction may still be running, at least until this timestamp.
    Pending(Timestamp),
}

impl Coordinator {
    /// Looks up the transaction that holds `held`, rolls it back if it has expired, and resolves its locks with one
    /// entry per route. `force` rolls it back before it expires.
    ///
    /// # Errors
    /// A required group did not respond in time. The call is safe to retry.
    pub fn resolve_locks(
        &self,
        held: Held,
        force: bool,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Resolution, Error>> {
        async move {
            let Held { lock, keys } = &held;
            // Settle the outcome at the primary before touching any lock. If an expired lock were removed first, its
            // coordinator could still commit and would lose that write.
            let verdict = match self.settle_holder(lock, force, deadline).await? {
                Resolution::Resolved(verdict) => verdict,
                pending @ Resolution::Pending(_) => return Ok(pending),
            };
            let txn = lock.txn;
            let start_ts = lock.start_ts;
            let mut ended = Ok(Resolution::Resolved(verdict));
            // Resolve each route separately, so that an error on a moving route does not fail the others.
            for keys in partition_keys_by_route(&self.routes().current(), keys) {
                let resolve = TxnResolve { txn, start_ts, verdict, keys, primary: Some(lock.primary.clone()) };
                ended = self.resolve_keys(resolve, deadline).await.and(ended);
            }
            ended
        }
        .boxed()
    }

    /// Returns the final outcome of the attempt that holds `lock`, unless it may still be running.
    async fn settle_holder(&self, lock: &LockInfo, force: bool, deadline: Instant) -> Result<Resolution, Error> {
        loop {
            let status = self.stored_status(lock.txn.id, &lock.primary, deadline).await?;
            let cause = match lock_step(lock, &status) {
                // The status may be that of an older transaction with this id, whose record is about to be collected.
                // A rollback keeps the record for as long as this attempt could prepare, and need not wait for expiry.
                LockStep::Resolve(Verdict::RolledBack) => RollbackCause::Expired { seen: lock.start_ts },
                LockStep::Resolve(verdict) => return Ok(Resolution::Resolved(verdict)),
                // Prefer `Expired`: it needs no explicit request, and works however old the transaction is.
                LockStep::RollBackAfter(at) => match self.next_timestamp(deadline).await? >= at {
                    true => RollbackCause::Expired { seen: lock.expire_at },
                    false if force => RollbackCause::Asked,
                    false => return Ok(Resolution::Pending(at)),
                },
            };
            let txn = lock.txn;
            let start_ts = lock.start_ts;
            let primary = lock.primary.clone();
            let rollback = TxnRollback { txn, start_ts, primary, cause, role: KeyRole::Primary };
            let is_other_attempt = |at| matches!(status, TxnStatus::Committed { commit_ts, .. } if commit_ts == at);
            return match self.txn_step(op::write::roll_back(rollback), deadline).await {
                // Read the status again to learn which attempt committed.
                Ok(Decision::Committed(commit_ts)) if !is_other_attempt(commit_ts) => continue,
                Ok(Decision::RolledBack | Decision::Committed(_)) => Ok(Resolution::Resolved(Verdict::RolledBack)),
                // A heartbeat has just extended the lock.
                Err(error) if error.reason == Reason::FailedPrecondition => Ok(Resolution::Pending(lock.expire_at)),
                Err(error) => Err(error),
            };
        }
    }

    /// Resolves a committed transaction's locks on its `remote` keys or spans, then marks its record as finished.
    ///
    /// # Errors
    /// A required group did not respond in time. The lock sweep retries later.
    pub async fn finish_committed(
        &self,
        committed: &drover_fsm::UnfinishedTxn,
        deadline: Instant,
    ) -> Result<(), Error> {
        let finish = |txn| op::write::step(TxnWrite::Finish(TxnFinish { txn, primary: committed.primary.clone() }));
        if committed.txn.attempt.number > 1 && is_injected(InjectedBug::EarlierAttempt) {
            let mut earlier = committed.txn;
            earlier.attempt.number -= 1;
            self.txn_step(finish(earlier), deadline).await?;
        }
        let verdict = Verdict::Committed { commit_ts: committed.commit_ts };
        let resolve = |keys| TxnResolve {
            txn: committed.txn,
            start_ts: committed.start_ts,
            verdict,
            keys,
            primary: Some(committed.primary.clone()),
        };
        if let RemoteLocks::Spans(spans) = RemoteLocks::decode(&committed.primary, &committed.remote)
            && guards::on(Guard::TxnSpansResolved)
        {
            Box::pin(self.resolve_spans(&resolve(Vec::new()), spans, deadline)).await?;
        } else {
            let parts = partition_keys(&self.routes().current(), &committed.remote).into_values();
            futures::future::try_join_all(parts.map(|keys| self.resolve_keys(resolve(keys), deadline))).await?;
        }
        // Finish last, because it allows the commit record to be collected. A lock that outlived the record would be
        // rolled back although its transaction committed.
        self.txn_step(finish(committed.txn), deadline).await
    }

    /// Resolves keys that were partitioned into one group. Falls back to one key at a time if a move separates them.
    pub(super) async fn resolve_keys(&self, resolve: TxnResolve, deadline: Instant) -> Result<(), Error> {
        let step = |resolve| op::write::step(TxnWrite::Resolve(resolve));
        tokio::select! {
            biased;
            // Once the keys span groups, no group accepts the whole batch.
            () = self.wait_until_separated(&resolve.keys) => {}
            resolved = self.txn_step(step(resolve.clone()), deadline) => return resolved,
        }
        for key in &resolve.keys {
            let one = TxnResolve { keys: vec![key.clone()], ..resolve.clone() };
            self.txn_step(step(one), deadline).await?;
        }
        Ok(())
    }

    /// Waits until `keys` span several groups.
    async fn wait_until_separated(&self, keys: &[bytes::Bytes]) {
        // Watch passively instead of requesting a newer map: the keys usually stay together.
        let mut versions = self.routes().versions();
        let _ = versions.wait_for(|_| partition_keys(&self.routes().current(), keys).len() > 1).await;
    }

    /// Runs a transaction step, routed by its first key. The step must be idempotent.
    pub(super) async fn txn_step<R>(&self, op: Op<TxnWrite, R>, deadline: Instant) -> Result<R, Error> {
        let (step, expected) = op.split();
        expected.check_outcome(self.txn_step_in(Scope::RouteKeys, step, deadline).await?)
    }

    /// Runs a rollback whose primary is a user key, in the one place where the transaction can commit.
    pub(super) async fn roll_back<R>(
        &self,
        keyspace: KeyspaceId,
        rollback: Op<TxnWrite, R>,
        deadline: Instant,
    ) -> Result<R, Error> {
        let (step, expected) = rollback.split();
        expected.check_outcome(self.txn_step_in(Scope::Keyspace(keyspace), step, deadline).await?)
    }

    async fn txn_step_in(&self, scope: Scope, step: TxnWrite, deadline: Instant) -> Result<Outcome, Error> {
        let crash = TxnCrash::of_step(&step);
        reached(crash.point(Moment::Unsent)).await;
        let kind = drover_types::WriteKind::Txn(Box::new(step));
        let outcome = self.routed_write(None, scope, kind, None, deadline).await?;
        reached(crash.point(Moment::Answered)).await;
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{Attempt, TxnId, TxnRef};

    use super::*;

    fn ts(raw: u64) -> Timestamp {
        Timestamp::from_raw(raw)
    }

    fn attempt(number: u32) -> Attempt {
        Attempt { number, coordinator: 0 }
    }

    #[test]
    fn the_primary_status_determines_how_a_lock_is_resolved() {
        let lock = LockInfo {
            key: "k".into(),
            txn: TxnRef { id: TxnId([1; 16]), attempt: attempt(2) },
            primary: "p".into(),
            start_ts: ts(5),
            expire_at: ts(20),
        };
        let committed = |number| TxnStatus::Committed { attempt: attempt(number), commit_ts: ts(9) };
        let prepared = |number| TxnStatus::Prepared { attempt: attempt(number), start_ts: ts(5), expire_at: ts(30) };
        let rolled_back = |number| TxnStatus::RolledBack { through: attempt(number) };
        let undo = LockStep::Resolve(Verdict::RolledBack);
        let table = [
            ("committed by this attempt", committed(2), LockStep::Resolve(Verdict::Committed { commit_ts: ts(9) })),
            ("committed by a lower one", committed(1), undo),
            ("committed by a higher one", committed(3), undo),
            ("rolled back", rolled_back(2), undo),
            ("rolled back, and later ones too", rolled_back(3), undo),
            ("only lower ones rolled back", rolled_back(1), LockStep::RollBackAfter(ts(20))),
            ("prepared", prepared(2), LockStep::RollBackAfter(ts(30))),
            ("a lower one holds the primary", prepared(1), LockStep::RollBackAfter(ts(30))),
            ("a higher one holds the primary", prepared(3), undo),
            ("the primary knows nothing", TxnStatus::Nothing, LockStep::RollBackAfter(ts(20))),
        ];
        for (case, status, expect) in table {
            assert_eq!(lock_step(&lock, &status), expect, "{case}");
        }
    }
}
