//! Transactions. `drover-txn` buffers their writes and reruns them after conflicts, with a [`Client`] as its backend.
//!
//! This file has the entry points, `backend` sends the calls, and `status` finds the outcome of a commit whose response
//! was lost. The servers hold no state for a transaction until it commits or takes a reservation.

mod backend;
mod status;

use std::sync::Arc;

pub use drover_txn::{ScanOptions, Snapshot, Transaction, TransactionContents, TransactionOptions};
use drover_types::{Error, Timestamp};
pub use status::{PreparedPage, PreparedTransaction, TransactionStatus};

use crate::Client;

impl Client {
    /// Runs `work` in a transaction and commits it. On a conflict, runs `work` again with a newer snapshot, within the
    /// limits of [`TransactionOptions::default`] and the client's deadline. `work` may run several times, so it must
    /// have no side effects outside the transaction.
    ///
    /// After three conflicts, each run first reserves the keys of the previous run, which holds off other writers for
    /// up to twice the time that a run takes.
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
        drover_txn::run(Arc::new(self.pinned()), options, work).await
    }

    /// Begins a transaction that the caller commits. The servers hold no state for it until the commit.
    pub fn begin(&self) -> Transaction {
        drover_txn::begin(Arc::new(self.pinned()), None)
    }

    /// Like [`Client::begin`], with a past snapshot. Any write after `at` to a key that the transaction reads is a
    /// conflict. The first read or the commit fails if `at` is in the future or too old.
    pub fn begin_at(&self, at: Timestamp) -> Transaction {
        drover_txn::begin(Arc::new(self.pinned()), Some(at))
    }

    /// Returns a read-only view at `at`, or at the timestamp of its first read. It keeps no read set.
    pub fn snapshot(&self, at: Option<Timestamp>) -> Snapshot {
        drover_txn::snapshot(Arc::new(self.pinned()), at)
    }
}
