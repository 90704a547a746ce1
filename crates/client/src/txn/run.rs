//! Entry points for automatically retried transactions, manually committed transactions and snapshots.

use drover_hlc::Timestamp;
use drover_kv::Error;
use rand::Rng;
use tokio::time::Instant;

use super::commit::RunOutcome;
use super::{Snapshot, Transaction, TransactionOptions};
use crate::Client;

impl Client {
    /// Runs `work` in a transaction and commits it. On a conflict, runs `work` again with a newer snapshot, within the
    /// limits of [`TransactionOptions::default`] and the client's deadline. `work` may run several times, so it must
    /// have no side effects outside the transaction.
    ///
    /// # Errors
    /// An error from `work`, in which case nothing is committed; `TXN_CONFLICT` if the runs or the deadline are
    /// exhausted; or any write error. If the outcome is unknown, the message gives the transaction id and primary key
    /// for [`Client::transaction_status`].
    pub async fn transaction<T, E, W, F>(&self, work: W) -> Result<T, E>
    where
        W: Fn(Transaction) -> F,
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.transaction_with(TransactionOptions::default(), work).await
    }

    /// Like [`Client::transaction`], with custom retry limits.
    ///
    /// # Errors
    /// See [`Client::transaction`].
    pub async fn transaction_with<T, E, W, F>(&self, options: TransactionOptions, work: W) -> Result<T, E>
    where
        W: Fn(Transaction) -> F,
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let due = self.due();
        for run in 1.. {
            let transaction = Transaction { due: Some(due), ..Transaction::new(self.clone(), None) };
            let conflict = match work(transaction.clone()).await {
                Ok(done) => match transaction.commit_run().await {
                    RunOutcome::Committed(_) => return Ok(done),
                    RunOutcome::Failed(error) => return Err(error.into()),
                    RunOutcome::Conflict(error) => error,
                },
                Err(error) => match transaction.inner.lock().stale.take() {
                    Some(stale) => stale,
                    None => return Err(error),
                },
            };
            let pause = options.backoff(run, rand::rng().random());
            if run >= options.max_runs || Instant::now() + pause >= due {
                let message = format!("{} (after {run} runs)", conflict.message);
                return Err(Error { message, ..conflict }.into());
            }
            tokio::time::sleep(pause).await;
        }
        unreachable!("the loop exits only by returning")
    }

    /// Begins a transaction that the caller commits. The servers hold no state for it until the commit.
    pub fn begin(&self) -> Transaction {
        Transaction::new(self.clone(), None)
    }

    /// Like [`Client::begin`], with a past snapshot. Any write after `at` to a key that the transaction reads is a
    /// conflict. The first read or the commit fails if `at` is in the future or too old.
    pub fn begin_at(&self, at: Timestamp) -> Transaction {
        Transaction::new(self.clone(), Some(at))
    }

    /// Returns a read-only view at `at`, or at the timestamp of its first read. It keeps no read set.
    pub fn snapshot(&self, at: Option<Timestamp>) -> Snapshot {
        let transaction = Transaction::new(self.clone(), at);
        transaction.inner.lock().read_only = true;
        Snapshot(transaction)
    }
}
