//! Commits a transaction by sending its writes and read set in one request.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_kv::{Error, Mutation, ReadSet, Reason};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::{self, TxnBeginRequest};
use drover_wire::{encode_key_range, encode_txn_id};

use super::Transaction;
use crate::drive::{PendingCall, malformed};
use crate::request::encode_mutation;
use crate::{Class, Client};

/// The outcome of one run of a transaction.
pub(super) enum RunOutcome {
    Committed(Timestamp),
    /// A rerun with a newer snapshot may succeed.
    Conflict(Error),
    Failed(Error),
}

impl Transaction {
    /// Commits and returns the commit timestamp. A transaction without writes returns its snapshot timestamp, or zero
    /// if it read nothing either.
    ///
    /// # Errors
    /// `TXN_CONFLICT` if data that the transaction read has changed, or any write error. If the outcome is unknown, the
    /// message gives the transaction id and primary key for [`Client::transaction_status`]. Committing a clone again
    /// also returns the outcome.
    pub async fn commit(self) -> Result<Timestamp, Error> {
        match self.commit_run().await {
            RunOutcome::Committed(commit_ts) => Ok(commit_ts),
            RunOutcome::Conflict(error) | RunOutcome::Failed(error) => Err(error),
        }
    }

    pub(super) async fn commit_run(&self) -> RunOutcome {
        let first = self.inner.lock().order.first().cloned();
        let Some(primary) = first else { return self.read_only_outcome() };
        // Wait for concurrent commits by clones, and for the read that takes the snapshot.
        let locks = async { (self.committing.lock().await, self.read_at().await) };
        let Ok((_commit_lock, (begun, _first_read))) = tokio::time::timeout_at(self.client().due(), locks).await else {
            let message = "the deadline passed while a clone of the transaction was committing it or reading; \
                           it may have been committed, or may still be: commit it again to get the outcome";
            return self.unknown_outcome(&primary, Error::unknown(Reason::TimeoutIndefinite, message));
        };
        // Collect the read set only now, so that it includes that read.
        let (mutations, expiries, reads) = self.to_commit();
        let Some(primary) = mutations.first().map(|first| first.key.clone()) else { return self.read_only_outcome() };
        // Once an attempt may have committed, a later local failure says nothing about the outcome.
        if !self.sent.may_be_committed() {
            if let Some(stale) = self.inner.lock().stale.take() {
                return RunOutcome::Conflict(stale);
            }
            if let Err(error) = self.client.check(|limits| limits.check_txn(&mutations, &reads)) {
                return RunOutcome::Failed(error);
            }
        }
        let start_ts = match begun {
            Some(start_ts) => start_ts,
            None => match self.client().begin_timestamp().await {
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
        let call = Call::Commit(v1::TxnCommitRequest {
            txn_id: encode_txn_id(self.id),
            attempt: 1,
            start_ts: start_ts.raw(),
            mutations: mutations.iter().map(|one| encode_mutation(one, expiries.get(&one.key))).collect(),
            read_keys: reads.keys,
            read_ranges: reads.intervals.iter().map(encode_key_range).collect(),
            timeout_ms: 0,
            keyspace_id: self.client.keyspace_id(),
        });
        let sent = Some(Arc::clone(&self.sent));
        let pending = PendingCall { call, key: primary.clone(), class: Class::NamedWrite, foreign_key: false, sent };
        let response = self.client.inner.drive(self.client.in_keyspace(pending), self.client().due()).await;
        if response.as_ref().is_err_and(|error| !error.is_unknown()) {
            self.sent.mark_failed();
        }
        match response {
            Ok(Answer::Commit(response)) => RunOutcome::Committed(Timestamp::from_raw(response.commit_ts)),
            Ok(_) => RunOutcome::Failed(malformed(Class::NamedWrite, "an unexpected response to a commit")),
            Err(error) if error.is_unknown() => self.unknown_outcome(&primary, error),
            Err(error) if is_conflict(error.reason) => RunOutcome::Conflict(error),
            Err(error) => RunOutcome::Failed(error),
        }
    }

    /// Returns the mutations, in order of first write, their absolute expiries, and the read set.
    fn to_commit(&self) -> (Vec<Mutation>, BTreeMap<Bytes, Timestamp>, ReadSet) {
        let inner = self.inner.lock();
        let mutation = |key: &Bytes| Mutation { key: key.clone(), update: inner.writes[key].clone() };
        let mutations = inner.order.iter().map(mutation).collect();
        let (keys, intervals) = (inner.read_keys.iter().cloned().collect(), inner.read_intervals.clone());
        (mutations, inner.expiries.clone(), ReadSet { keys, intervals })
    }

    /// The outcome of a transaction without writes.
    fn read_only_outcome(&self) -> RunOutcome {
        let mut inner = self.inner.lock();
        let start_ts = inner.start_ts.unwrap_or_default();
        inner.stale.take().map_or(RunOutcome::Committed(start_ts), RunOutcome::Conflict)
    }

    /// Reports an unknown outcome, adding the id and primary key that the caller needs to query the status.
    fn unknown_outcome(&self, primary: &Bytes, error: Error) -> RunOutcome {
        let (id, primary) = (self.id, drover_keys::escape(primary));
        RunOutcome::Failed(Error {
            message: format!("{}; transaction {id}, primary {primary}", error.message),
            ..error
        })
    }
}

/// Whether a rerun with a newer snapshot may succeed.
pub(crate) fn is_conflict(reason: Reason) -> bool {
    matches!(reason, Reason::TxnConflict | Reason::TxnAborted | Reason::TxnTooOld)
}

impl Client {
    /// Fetches a new timestamp from the cluster.
    pub(crate) async fn begin_timestamp(&self) -> Result<Timestamp, Error> {
        let call = self.read_any_node(|node, timeout_ms| {
            let mut txn = node.txn();
            async move { txn.begin(TxnBeginRequest { timeout_ms }).await }
        });
        let begun = Timestamp::from_raw(call.await?.start_ts);
        self.inner.set_cluster_time(begun);
        Ok(begun)
    }
}
