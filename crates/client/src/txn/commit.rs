//! The commit, which sends everything at once.

use std::sync::Arc;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_kv::{Error, Mutation, ReadSet, Reason};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::{self, TxnBeginRequest};
use drover_wire::{encode_key_range, encode_txn_id};

use super::Transaction;
use crate::drive::{Attempted, malformed};
use crate::request::encode_mutation;
use crate::{Class, Client};

/// What a run came to.
pub(super) enum Ran {
    Committed(Timestamp),
    /// It may come through with a newer snapshot.
    Conflict(Error),
    Failed(Error),
}

impl Transaction {
    /// Commits; the commit timestamp, which is that of the snapshot if nothing was written (zero if nothing was read either).
    ///
    /// # Errors
    /// `TXN_CONFLICT` if what was read has changed; as for writes otherwise. After an unknown error the message names the
    /// transaction and its primary, for [`Client::transaction_status`]; a clone may commit it again then, and is told what
    /// became of it.
    pub async fn commit(self) -> Result<Timestamp, Error> {
        match self.commit_run().await {
            Ran::Committed(commit_ts) => Ok(commit_ts),
            Ran::Conflict(error) | Ran::Failed(error) => Err(error),
        }
    }

    pub(super) async fn commit_run(&self) -> Ran {
        let first = self.inner.lock().order.first().cloned();
        let Some(primary) = first else { return self.wrote_nothing() };
        // After the clones that commit it, and after the read that takes the snapshot.
        let turn = async { (self.committing.lock().await, self.read_at().await) };
        let Ok((_turn, (begun, _first_read))) = tokio::time::timeout_at(self.client().due(), turn).await else {
            let message = "the deadline passed while a clone of the transaction was committing it or reading; it may have \
                           been committed, or may still be: commit it again to be told";
            return self.left_open(&primary, Error::unknown(Reason::TimeoutIndefinite, message));
        };
        // Not before its turn: what that read has seen counts as well.
        let (mutations, reads) = self.to_commit();
        let Some(primary) = mutations.first().map(|first| first.key.clone()) else { return self.wrote_nothing() };
        // What has failed since the transaction was sent says nothing of what became of it.
        if !self.sent.may_be_committed() {
            if let Some(stale) = self.inner.lock().stale.take() {
                return Ran::Conflict(stale);
            }
            if let Err(error) = self.client.check(|limits| limits.check_txn(&mutations, &reads)) {
                return Ran::Failed(error);
            }
        }
        let start_ts = match begun {
            Some(start_ts) => start_ts,
            None => match self.client().begin_timestamp().await {
                // Whoever commits this again commits the same.
                Ok(begun) => *self.inner.lock().start_ts.get_or_insert(begun),
                Err(error) => return Ran::Failed(error),
            },
        };
        if start_ts == Timestamp::ZERO {
            let message = "the transaction reads the snapshot at zero, which is before everything; nothing was sent; run it \
                           again with a younger one";
            return Ran::Conflict(Error::definite(Reason::TxnTooOld, message));
        }
        let call = Call::Commit(v1::TxnCommitRequest {
            txn_id: encode_txn_id(self.id),
            attempt: 1,
            start_ts: start_ts.raw(),
            mutations: mutations.iter().map(encode_mutation).collect(),
            read_keys: reads.keys,
            read_ranges: reads.intervals.iter().map(encode_key_range).collect(),
            timeout_ms: 0,
        });
        let sent = Some(Arc::clone(&self.sent));
        let attempted = Attempted { call, key: primary.clone(), class: Class::NamedWrite, foreign_key: false, sent };
        let answer = self.client.inner.drive(attempted, self.client().due()).await;
        if answer.as_ref().is_err_and(|error| !error.is_unknown()) {
            self.sent.came_to_nothing();
        }
        match answer {
            Ok(Answer::Commit(answer)) => Ran::Committed(Timestamp::from_raw(answer.commit_ts)),
            Ok(_) => Ran::Failed(malformed(Class::NamedWrite, "an answer to something else than a commit")),
            Err(error) if error.is_unknown() => self.left_open(&primary, error),
            Err(error) if is_conflict(error.reason) => Ran::Conflict(error),
            Err(error) => Ran::Failed(error),
        }
    }

    /// What it does to each key, in the order of the first writes, and what it has read.
    fn to_commit(&self) -> (Vec<Mutation>, ReadSet) {
        let inner = self.inner.lock();
        let mutation = |key: &Bytes| Mutation { key: key.clone(), update: inner.writes[key].clone() };
        let mutations = inner.order.iter().map(mutation).collect();
        let (keys, intervals) = (inner.read_keys.iter().cloned().collect(), inner.read_intervals.clone());
        (mutations, ReadSet { keys, intervals })
    }

    /// What a transaction comes to that writes nothing.
    fn wrote_nothing(&self) -> Ran {
        let mut inner = self.inner.lock();
        let start_ts = inner.start_ts.unwrap_or_default();
        inner.stale.take().map_or(Ran::Committed(start_ts), Ran::Conflict)
    }

    /// It may have been committed: the message names what its status is asked by.
    fn left_open(&self, primary: &Bytes, error: Error) -> Ran {
        let (id, primary) = (self.id, drover_keys::escape(primary));
        Ran::Failed(Error { message: format!("{}; transaction {id}, primary {primary}", error.message), ..error })
    }
}

/// Whether the transaction may come through with a newer snapshot.
fn is_conflict(reason: Reason) -> bool {
    matches!(reason, Reason::TxnConflict | Reason::TxnAborted | Reason::TxnTooOld)
}

impl Client {
    /// A new timestamp.
    pub(crate) async fn begin_timestamp(&self) -> Result<Timestamp, Error> {
        let asked = self.read_nodes(|node, timeout_ms| {
            let mut txn = node.txn();
            async move { txn.begin(TxnBeginRequest { timeout_ms }).await }
        });
        let begun = Timestamp::from_raw(asked.await?.start_ts);
        self.inner.now_is(begun);
        Ok(begun)
    }
}
