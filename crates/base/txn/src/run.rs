//! The loop that runs a transaction again after a conflict.

use std::sync::Arc;

use drover_types::{Error, Reason};
use rand::RngExt;
use tokio::time::Instant;

use crate::commit::RunOutcome;
use crate::conflicts::Conflicts;
use crate::held::Held;
use crate::{Backend, Transaction, TransactionOptions};

/// Why a run did not commit.
enum RunError<E> {
    /// A run with a newer snapshot may succeed.
    Conflict(Error),
    /// The deadline passed, and nothing was committed.
    TimedOut(E),
    Failed(E),
}

/// Runs `work` in a transaction and commits it. On a conflict, runs `work` again with a newer snapshot, within `options`
/// and the backend's timeout. `work` must have no side effects outside the transaction.
///
/// # Errors
/// An error from `work`, in which case nothing is committed; the last conflict if the runs or the time are exhausted; or
/// any error of [`Transaction::commit`].
pub async fn run<T, E, W, F>(backend: Arc<dyn Backend>, options: TransactionOptions, work: W) -> Result<T, E>
where
    W: Fn(Transaction) -> F,
    F: Future<Output = Result<T, E>>,
    E: From<Error>,
{
    let began = Instant::now();
    let due = began + backend.timeout();
    let remaining = || due.saturating_duration_since(Instant::now());
    let mut conflicts = Conflicts::default();
    let mut last_conflict = None;
    let mut wanted = None;
    let conflict = loop {
        let transaction = Transaction::new(Arc::clone(&backend), None, Some(due));
        let mut held = match wanted.take() {
            Some((keys, lease)) => Some(Held::take(&backend, transaction.id, keys, lease, remaining()).await),
            None => None,
        };
        let started = Instant::now();
        let reserved = held.is_some();
        let working = work(transaction.clone());
        let worked = async {
            let done = working.await;
            // A holder must not wait for another reservation, and only the groups of its keys can tell that it is one.
            let unused = held.take_if(|held| !held.overlaps(&transaction.inner.lock().footprint()));
            if let Some(unused) = unused {
                unused.release(remaining()).await;
            }
            done
        };
        let result = transaction.finish_run(worked).await;
        let took = started.elapsed();
        if let Some(held) = held {
            held.release(remaining()).await;
        }
        let conflict = match (result, last_conflict) {
            (Ok(done), _) => return Ok(done),
            (Err(RunError::Conflict(conflict)), _) => conflict,
            // Conflicts used up most of the time, so they are the cause of the timeout.
            (Err(RunError::TimedOut(_)), Some(conflict)) if took <= started - began => break conflict,
            (Err(RunError::TimedOut(error) | RunError::Failed(error)), _) => return Err(error),
        };
        conflicts.record(took, reserved);
        let pause = options.backoff(conflicts.runs, rand::rng().random());
        if conflicts.runs >= options.max_runs || !conflicts.has_time(remaining().saturating_sub(pause)) {
            break conflict;
        }
        if conflict.reason == Reason::TxnConflict {
            wanted = conflicts.lease(remaining()).map(|lease| (transaction.inner.lock().footprint(), lease));
        }
        last_conflict = Some(conflict);
        tokio::time::sleep(pause).await;
    };
    let unit = if conflicts.runs == 1 { "run" } else { "runs" };
    let conflict = conflict.reworded(|message| format!("{message} (after {} {unit})", conflicts.runs));
    Err(conflict.into())
}

impl Transaction {
    /// Awaits the caller's `work` on this transaction, then commits.
    async fn finish_run<T, E: From<Error>>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, RunError<E>> {
        let done = work.await.map_err(|error| {
            let mut inner = self.inner.lock();
            match inner.stale.take() {
                Some(stale) => RunError::Conflict(stale),
                None if inner.timed_out => RunError::TimedOut(error),
                None => RunError::Failed(error),
            }
        })?;
        match self.commit_run().await {
            RunOutcome::Committed(_) => Ok(done),
            RunOutcome::Conflict(error) => Err(RunError::Conflict(error)),
            RunOutcome::Failed(error) if error.reason == Reason::Timeout && !error.is_unknown() => {
                Err(RunError::TimedOut(error.into()))
            }
            RunOutcome::Failed(error) => Err(RunError::Failed(error.into())),
        }
    }
}
