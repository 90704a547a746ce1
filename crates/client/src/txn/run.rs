//! Entry points for automatically retried transactions, manually committed transactions and snapshots.

use std::time::Duration;

use drover_hlc::Timestamp;
use drover_kv::{Error, Reason, Reservation};
use drover_wire::encode_reservation;
use drover_wire::proto::v1::ReserveRequest;
use rand::Rng;
use tokio::time::Instant;

use super::commit::RunOutcome;
use super::conflicts::Conflicts;
use super::{Snapshot, Transaction, TransactionOptions};
use crate::Client;

/// Timeout for releasing a reservation, which otherwise ends with its lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a run did not commit.
enum RunError<E> {
    /// A run with a newer snapshot may succeed.
    Conflict(Error),
    /// The deadline passed, and nothing was committed.
    TimedOut(E),
    Failed(E),
}

impl Client {
    /// Runs `work` in a transaction and commits it. On a conflict, runs `work` again with a newer snapshot, within the
    /// limits of [`TransactionOptions::default`] and the client's deadline. `work` may run several times, so it must
    /// have no side effects outside the transaction.
    ///
    /// After three conflicts, each run first reserves the keys of the previous run, which holds off other writers for
    /// up to three seconds.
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
        let (began, due) = (Instant::now(), self.due());
        let remaining = || due.saturating_duration_since(Instant::now());
        let (mut conflicts, mut last_conflict, mut wanted) = (Conflicts::default(), None, None);
        let conflict = loop {
            let transaction = Transaction { due: Some(due), ..Transaction::new(self.clone(), None) };
            let reservation = wanted.take().map(|(keys, lease)| Reservation::new(transaction.id, keys, lease));
            let reserved = reservation.is_some();
            if let Some(reservation) = &reservation {
                self.reserve(reservation, remaining()).await;
            }
            let started = Instant::now();
            let result = transaction.finish_run(work(transaction.clone())).await;
            let took = started.elapsed();
            if let Some(reservation) = reservation {
                self.reserve(&reservation.release(), remaining().min(RELEASE_TIMEOUT)).await;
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
        let message = format!("{} (after {} {unit})", conflict.message, conflicts.runs);
        Err(Error { message, ..conflict }.into())
    }

    /// Takes or releases a reservation. It is advisory, so the transaction continues whatever the response is, also on
    /// nodes of release 0.2, which lack the call.
    async fn reserve(&self, reservation: &Reservation, timeout: Duration) {
        let client = self.with_deadline(timeout);
        let call = client.read_any_node(|node, timeout_ms| {
            let request = ReserveRequest {
                reservation: Some(encode_reservation(reservation)),
                timeout_ms,
                keyspace_id: self.keyspace_id(),
            };
            let mut reservations = node.reservations();
            async move { reservations.reserve(request).await }
        });
        let _ = Box::pin(call).await;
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
