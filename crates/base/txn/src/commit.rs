//! Commits a transaction by sending its writes and read set in one request.

use std::sync::Arc;

use bytes::Bytes;
use drover_types::{Error, Mutation, ReadSet, Reason, Timestamp};

use crate::{Commit, FeedToken, Transaction};

/// The outcome of one run of a transaction.
pub(crate) enum RunOutcome {
    Committed(Timestamp),
    /// A rerun with a newer snapshot may succeed.
    Conflict(Error),
    Failed(Error),
}

impl Transaction {
    /// Commits and returns the commit timestamp. A transaction that neither writes nor acknowledges returns its
    /// snapshot timestamp, or zero if it read nothing either.
    ///
    /// # Errors
    /// `TXN_CONFLICT` if data that the transaction read has changed, or any write error. If the outcome is unknown, the
    /// message gives the transaction id and primary key for `Client::transaction_status`. Committing a clone again
    /// also returns the outcome.
    pub async fn commit(self) -> Result<Timestamp, Error> {
        match self.commit_run().await {
            RunOutcome::Committed(commit_ts) => Ok(commit_ts),
            RunOutcome::Conflict(error) | RunOutcome::Failed(error) => Err(error),
        }
    }

    pub(crate) async fn commit_run(&self) -> RunOutcome {
        let outcome = self.send_commit().await;
        for token in &self.inner.lock().feed_acks {
            token.report_outcome(matches!(outcome, RunOutcome::Committed(_)));
        }
        outcome
    }

    async fn send_commit(&self) -> RunOutcome {
        let Some(primary) = self.commit_key() else { return self.read_only_outcome() };
        // Wait for concurrent commits by clones, and for the read that takes the snapshot.
        let locks = async { (self.committing.lock().await, self.read_at().await) };
        let Ok((_commit_lock, (begun, _first_read))) = tokio::time::timeout(self.timeout(), locks).await else {
            let message = "the deadline passed while a clone of the transaction was committing it or reading; \
                           it may have been committed, or may still be: commit it again to get the outcome";
            return self.unknown_outcome(&primary, Error::unknown(Reason::TimeoutIndefinite, message));
        };
        // Collect the read set only now, so that it includes that read.
        let (mutations, reads) = self.to_commit();
        let Some(primary) = self.commit_key() else { return self.read_only_outcome() };
        let feed_acks = self.inner.lock().feed_acks.clone();
        // Once an attempt may have committed, a later local failure says nothing about the outcome.
        if !self.sent.may_be_committed() {
            if let Some(stale) = self.inner.lock().stale.take() {
                return RunOutcome::Conflict(stale);
            }
            if let Some(Err(error)) = self.backend.limits().map(|limits| limits.check_txn(&mutations, &reads)) {
                return RunOutcome::Failed(error);
            }
        }
        let start_ts = match begun {
            Some(start_ts) => start_ts,
            None => match self.backend.fresh_timestamp(self.timeout()).await {
                // Store the timestamp so that a repeated commit sends the same transaction.
                Ok(begun) => *self.inner.lock().start_ts.get_or_insert(begun),
                Err(error) => return RunOutcome::Failed(error),
            },
        };
        if start_ts == Timestamp::ZERO {
            let message = "the transaction reads at timestamp zero, where there is no snapshot; nothing was sent; \
                           run it again with a newer snapshot";
            return RunOutcome::Conflict(Error::definite(Reason::TxnTooOld, message));
        }
        // Check this after the snapshot is taken. A later rewind then makes the commit conflict.
        if !self.sent.may_be_committed()
            && let Err(error) = feed_acks.iter().try_for_each(FeedToken::check_current)
        {
            return RunOutcome::Failed(error);
        }
        let feed_acks = feed_acks.into_iter().map(Bytes::from).collect();
        let commit = Commit { id: self.id, start_ts, mutations, reads, feed_acks, attempts: Arc::clone(&self.sent) };
        let response = self.backend.commit(commit, self.timeout()).await;
        if response.as_ref().is_err_and(|error| !error.is_unknown()) {
            self.sent.mark_failed();
        }
        match response {
            Ok(commit_ts) => RunOutcome::Committed(*self.inner.lock().commit_ts.insert(commit_ts)),
            Err(error) if error.is_unknown() => self.unknown_outcome(&primary, error),
            Err(error) if is_conflict(error.reason) => RunOutcome::Conflict(error),
            Err(error) => RunOutcome::Failed(error),
        }
    }

    /// The primary, or the empty key if the commit only acknowledges feeds. `None` if there is nothing to commit.
    fn commit_key(&self) -> Option<Bytes> {
        self.primary().or_else(|| (!self.inner.lock().feed_acks.is_empty()).then(Bytes::new))
    }

    /// Returns the mutations, in order of first write, and the read set.
    fn to_commit(&self) -> (Vec<Mutation>, ReadSet) {
        let inner = self.inner.lock();
        let mutation = |key: &Bytes| Mutation { key: key.clone(), update: inner.writes[key].clone() };
        let mutations = inner.order.iter().map(mutation).collect();
        let keys = inner.read_keys.iter().cloned().collect();
        let intervals = inner.read_intervals.clone();
        (mutations, ReadSet { keys, intervals })
    }

    /// The outcome of a transaction without writes.
    fn read_only_outcome(&self) -> RunOutcome {
        let mut inner = self.inner.lock();
        let start_ts = inner.start_ts.unwrap_or_default();
        inner.stale.take().map_or(RunOutcome::Committed(start_ts), RunOutcome::Conflict)
    }

    /// Reports an unknown outcome, adding the id and primary key that the caller needs to query the status.
    fn unknown_outcome(&self, primary: &Bytes, error: Error) -> RunOutcome {
        RunOutcome::Failed(error.reworded(|message| match primary.is_empty() {
            true => format!("{message}; it only acknowledges, so repeat it"),
            false => format!("{message}; transaction {}, primary {}", self.id, drover_types::escape(primary)),
        }))
    }
}

/// Whether a rerun with a newer snapshot may succeed.
pub fn is_conflict(reason: Reason) -> bool {
    matches!(reason, Reason::TxnConflict | Reason::TxnAborted | Reason::TxnTooOld)
}
