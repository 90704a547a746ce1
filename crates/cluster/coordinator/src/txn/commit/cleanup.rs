//! Background work after an attempt: resolves its locks and settles an unknown outcome. If it fails, blocked requests
//! and the lock sweep resolve the remaining locks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::UnfinishedTxn;
use drover_types::{Timestamp, TxnResolve, TxnStatus};
use futures::FutureExt;

use super::CommitAttempt;
use super::chunks::unlock;
use crate::op::write::Decision;
use crate::txn::plan::Plan;

/// Timeout for background lock cleanup after a commit or rollback.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for settling an attempt whose outcome is unknown at its deadline.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The approximate memory of a cleanup task, apart from its keys.
const TASK_BYTES: usize = 16 << 10;
/// The approximate memory per key in a task's lists.
const KEY_BYTES: usize = 128;

impl CommitAttempt<'_> {
    /// Runs `cleanup` in the background, unless the node's backlog is full.
    fn detach(&self, plan: &Plan, cleanup: impl Future<Output = ()> + Send + 'static) {
        // The keys are slices of the request, so they keep all of it in memory.
        let request_bytes = self.bytes_written() + self.request.reads.payload_bytes();
        let key_bytes = if self.is_chunked { 0 } else { request_bytes + KEY_BYTES * self.request.mutations.len() };
        let bytes = TASK_BYTES + key_bytes;
        match self.coordinator.backlog.charge(plan.written_groups(), bytes) {
            Some(charge) => drop(tokio::spawn(cleanup.map(|()| drop(charge)))),
            None => tracing::info!(txn = %self.txn, "too much cleanup; leaving this transaction to lock resolution"),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: the spawned task sets its deadline")]
    pub(super) fn resolve_in_the_background(&self, plan: &Plan, commit_ts: Timestamp, remote: Vec<Bytes>) {
        if remote.is_empty() {
            return;
        }
        let coordinator = Arc::clone(self.coordinator);
        let txn = self.txn;
        let start_ts = self.request.start_ts;
        let primary = self.primary().clone();
        self.detach(plan, async move {
            let committed = UnfinishedTxn { txn, start_ts, commit_ts, primary, remote };
            if let Err(error) = coordinator.finish_committed(&committed, Instant::now() + CLEANUP_TIMEOUT).await {
                tracing::debug!(%txn, %error, "failed to resolve locks after commit; leaving them");
            }
        });
    }

    /// Rolls this attempt back unless it has committed, then resolves its locks to match the outcome.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: the spawned task sets its deadline")]
    pub(super) fn settle_in_the_background(&self, plan: &Plan) {
        let coordinator = Arc::clone(self.coordinator);
        let txn = self.txn;
        let start_ts = self.request.start_ts;
        let primary = self.primary().clone();
        let keyspace = self.origin.keyspace;
        let rollback = self.rollback(&self.origin.primary);
        let is_chunked = self.is_chunked;
        let undo = self.undo_step(Vec::new());
        let (steps, keys) = if is_chunked { (Vec::new(), self.spans()) } else { (self.undo(plan), self.secondaries()) };
        self.detach(plan, async move {
            let deadline = Instant::now() + SETTLE_TIMEOUT;
            let Some(_permit) = coordinator.settle_permit(deadline).await else {
                tracing::info!(%txn, "too many unsettled transactions; leaving this one to lock resolution");
                return;
            };
            let settled = async {
                // The rollback races with the commit in the primary's log. Touch no other lock until its result shows
                // which of the two came first.
                match coordinator.roll_back(keyspace, rollback, deadline).await? {
                    Decision::RolledBack if is_chunked => unlock(&coordinator, undo, keys, deadline).await,
                    Decision::RolledBack => {
                        let resolved = steps.into_iter().map(|step| coordinator.resolve_keys(step, deadline));
                        futures::future::try_join_all(resolved).await.map(|_| ())
                    }
                    Decision::Committed(_) => match coordinator.stored_status(txn.id, &primary, deadline).await? {
                        TxnStatus::Committed { attempt, commit_ts } if attempt == txn.attempt => {
                            let committed = UnfinishedTxn { txn, start_ts, commit_ts, primary, remote: keys };
                            coordinator.finish_committed(&committed, deadline).await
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
        let writers = plan.writers().filter(|_| plan.single().is_none());
        writers.map(|(_, part)| self.undo_step(part.keys())).collect()
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: the spawned task sets its deadline")]
    pub(super) fn roll_back_in_the_background(&self, plan: &Plan) {
        let coordinator = Arc::clone(self.coordinator);
        let txn = self.txn;
        let record = self.rollback(self.primary());
        let steps = self.undo(plan);
        self.detach(plan, async move {
            let deadline = Instant::now() + CLEANUP_TIMEOUT;
            let resolved = steps.into_iter().map(|step| coordinator.resolve_keys(step, deadline));
            // Unlike a resolver, this need not wait for the rollback record before it removes locks. Only this
            // attempt's own decision could commit them, and the caller knows that none will.
            let (recorded, resolved) =
                tokio::join!(coordinator.txn_step(record, deadline), futures::future::try_join_all(resolved));
            if let Err(error) = recorded.map(|_| ()).and(resolved.map(|_| ())) {
                tracing::debug!(%txn, %error, "failed to resolve locks after rollback; leaving them");
            }
        });
    }
}
