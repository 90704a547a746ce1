//! Queries transaction outcomes and resolves orphaned transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_types::{Error, GroupId, Reason, Timestamp, TxnId};
use drover_wire::proto::v1::txn_state::Kind;
use drover_wire::proto::v1::{
    self, ListPreparedRequest, TxnAbortRequest, TxnHeartbeatRequest, TxnResolveRequest, TxnState, TxnStatusRequest,
};
use drover_wire::{decode_txn_id, encode_txn_id};

use crate::drive::malformed;
use crate::{Class, Client};

/// The status of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionStatus {
    /// The servers have no record: either no commit reached them, or the record was removed.
    Nothing,
    /// The transaction is undecided and holds locks that last at least until `expire_at`.
    Prepared { expire_at: Timestamp },
    /// The transaction committed.
    Committed { commit_ts: Timestamp },
    /// No attempt so far can commit. If `settled`, no future attempt can either.
    RolledBack { settled: bool },
}

/// A transaction that holds locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparedTransaction {
    /// The transaction id.
    pub id: TxnId,
    /// The snapshot timestamp.
    pub start_ts: Timestamp,
    /// The key under which the outcome is recorded.
    pub primary: Bytes,
    /// The locked keys.
    pub keys: Vec<Bytes>,
    /// The status, or `None` if the primary's group did not respond.
    pub status: Option<TransactionStatus>,
}

/// A page of the transactions that hold locks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PreparedPage {
    /// The transactions.
    pub transactions: Vec<PreparedTransaction>,
    /// The cursor for the next page, if there may be one.
    pub cursor: Option<Bytes>,
    /// Groups that did not respond. The page omits their locks.
    pub away: Vec<GroupId>,
}

impl PreparedPage {
    /// Returns the transactions if every group responded.
    ///
    /// # Errors
    /// `UNAVAILABLE`, listing the groups that did not respond.
    pub fn whole(self) -> Result<Vec<PreparedTransaction>, Error> {
        if self.away.is_empty() {
            return Ok(self.transactions);
        }
        let groups = self.away.iter().map(GroupId::to_string).collect::<Vec<_>>().join(", ");
        let message = format!("the leader of group {groups} did not respond; its locks are not shown");
        Err(Error::definite(Reason::Unavailable, message))
    }
}

impl Client {
    /// Returns the status of one of this user's transactions. `primary` is the first key that it wrote.
    ///
    /// # Errors
    /// Always definite.
    pub async fn transaction_status(&self, id: TxnId, primary: impl Into<Bytes>) -> Result<TransactionStatus, Error> {
        let this = &self.pinned();
        this.inner.check_id(&id.0).map_err(Error::for_read)?;
        let primary = primary.into();
        let call = this.read_any_node(|node, timeout_ms| {
            let request = TxnStatusRequest {
                txn_id: encode_txn_id(id),
                primary: primary.clone(),
                timeout_ms,
                keyspace_id: this.keyspace_id(),
            };
            async move { node.txn().status(request).await }
        });
        call.await.and_then(|state| decode_status(Class::Read, &state)).map_err(Error::for_read)
    }

    /// Permanently aborts a transaction unless it has committed, and returns its status. `start_ts` is its snapshot
    /// timestamp. Each user has its own transaction ids, so only an administrator can abort another user's.
    ///
    /// # Errors
    /// Any write error. Retrying is safe.
    pub async fn abort_transaction(
        &self,
        id: TxnId,
        primary: impl Into<Bytes>,
        start_ts: Timestamp,
    ) -> Result<TransactionStatus, Error> {
        let this = &self.pinned();
        this.inner.check_id(&id.0)?;
        let primary = primary.into();
        let call = this.call_any_node(|node, timeout_ms| {
            let txn_id = encode_txn_id(id);
            let primary = primary.clone();
            let request = TxnAbortRequest {
                txn_id,
                primary,
                start_ts: start_ts.raw(),
                timeout_ms,
                keyspace_id: this.keyspace_id(),
            };
            async move { node.txn().abort(request).await }
        });
        call.await.and_then(|state| decode_status(Class::NamedWrite, &state))
    }

    /// Extends the lock TTL of a transaction whose commit is in flight, and returns its status.
    ///
    /// # Errors
    /// Any write error. Retrying is safe.
    pub async fn keep_transaction_alive(
        &self,
        id: TxnId,
        primary: impl Into<Bytes>,
    ) -> Result<TransactionStatus, Error> {
        let this = &self.pinned();
        this.inner.check_id(&id.0)?;
        let primary = primary.into();
        let call = this.call_any_node(|node, timeout_ms| {
            let request = TxnHeartbeatRequest {
                txn_id: encode_txn_id(id),
                primary: primary.clone(),
                timeout_ms,
                keyspace_id: this.keyspace_id(),
            };
            async move { node.txn().heartbeat(request).await }
        });
        call.await.and_then(|state| decode_status(Class::NamedWrite, &state))
    }

    /// Lists one page of the transactions that hold locks, starting at the previous page's cursor.
    /// A client of `default` lists those of all keyspaces.
    ///
    /// # Errors
    /// Always definite.
    pub async fn prepared_transactions(&self, cursor: Option<Bytes>) -> Result<PreparedPage, Error> {
        self.prepared_transactions_with_keyspaces(cursor).await.map(|(page, _)| page)
    }

    /// Like [`Client::prepared_transactions`], and returns the keyspace id of each transaction outside `default`.
    ///
    /// # Errors
    /// Always definite.
    pub async fn prepared_transactions_with_keyspaces(
        &self,
        cursor: Option<Bytes>,
    ) -> Result<(PreparedPage, BTreeMap<TxnId, u32>), Error> {
        let this = &self.pinned();
        let cursor = cursor.unwrap_or_default();
        let call = this.read_any_node(|node, timeout_ms| {
            let request = ListPreparedRequest { limit_locks: 0, cursor: cursor.clone(), timeout_ms };
            async move { node.txn().list_prepared(request).await }
        });
        let mut page = call.await?;
        let mut keyspaces = BTreeMap::new();
        page.transactions.retain(|txn| this.keyspace.is_none() || txn.keyspace_id == this.keyspace_id());
        let decode = |txn: v1::PreparedTxn| {
            let id = decode_txn_id(&txn.txn_id).map_err(|_| malformed(Class::Read, "a transaction without an id"))?;
            keyspaces.extend((txn.keyspace_id != 0).then_some((id, txn.keyspace_id)));
            Ok(PreparedTransaction {
                id,
                start_ts: Timestamp::from_raw(txn.start_ts),
                primary: txn.primary,
                keys: txn.keys,
                status: txn.state.map(|state| decode_status(Class::Read, &state)).transpose()?,
            })
        };
        let transactions = page.transactions.into_iter().map(decode).collect::<Result<_, Error>>();
        let page = PreparedPage {
            transactions: transactions.map_err(Error::for_read)?,
            cursor: (!page.cursor.is_empty()).then_some(page.cursor),
            away: page.away.into_iter().map(GroupId).collect(),
        };
        Ok((page, keyspaces))
    }

    /// Resolves a transaction that holds locks and returns its status. `force` rolls it back before its locks expire.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the transaction holds no locks or may still be running, or any write error.
    pub async fn resolve_transaction(&self, id: TxnId, force: bool) -> Result<TransactionStatus, Error> {
        let call = self.call_any_node(|node, timeout_ms| async move {
            node.txn().resolve(TxnResolveRequest { txn_id: encode_txn_id(id), force, timeout_ms }).await
        });
        call.await.and_then(|state| decode_status(Class::NamedWrite, &state))
    }
}

fn decode_status(class: Class, state: &TxnState) -> Result<TransactionStatus, Error> {
    match state.kind() {
        Kind::Nothing => Ok(TransactionStatus::Nothing),
        Kind::Prepared => Ok(TransactionStatus::Prepared { expire_at: Timestamp::from_raw(state.expire_at) }),
        Kind::Committed => Ok(TransactionStatus::Committed { commit_ts: Timestamp::from_raw(state.commit_ts) }),
        Kind::RolledBack => Ok(TransactionStatus::RolledBack { settled: state.settled }),
        Kind::Unspecified => Err(malformed(class, "a transaction without a state")),
    }
}
