//! The write of one run of an update. Its result is the commit timestamp, or `None` if it can never apply.

use std::fmt;

use bytes::Bytes;
use drover_txn::is_conflict;
use drover_types::{Error, Expectation, Idempotency, Timestamp, TxnId, Update, Versioned, WriteKind};

use super::Edit;
use crate::drive::malformed;
use crate::request::millis;
use crate::{Class, Client, CompareAndSet, Settled, Transaction, TransactionStatus, WriteAnswer, WriteOptions};

/// Identifies a write of [`Client::update_with`], together with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteId {
    /// For [`Client::settle`].
    Idempotency(Idempotency),
    /// For [`Client::abort_transaction`].
    Transaction { id: TxnId, start_ts: Timestamp },
}

/// A write that applies only if its key is as it was read.
pub(super) enum ConditionalWrite {
    CompareAndSet(Client, Box<WriteKind>, Idempotency),
    /// Keeps an expiry exactly. The TTL of a compare-and-set counts from its commit, so each update would extend it.
    Commit(Transaction, Timestamp),
}

impl ConditionalWrite {
    /// Returns `None` if there is nothing to write.
    pub fn new(
        client: Client,
        key: &Bytes,
        current: Option<&Versioned>,
        read_ts: Timestamp,
        edit: Edit,
    ) -> Option<Self> {
        let update = match (edit, current) {
            (Edit::Keep, _) | (Edit::Delete, None) => return None,
            (Edit::Delete, Some(_)) => Update::Delete,
            (Edit::Put(value), Some(Versioned { expire_at: Some(expire_at), .. })) => {
                let txn = client.begin_at(read_ts);
                txn.add_read_key(key);
                txn.put_until(key.clone(), value, *expire_at);
                return Some(Self::Commit(txn, read_ts));
            }
            (Edit::Put(value), _) => Update::Put { value, ttl_ms: None },
            (Edit::PutTtl(value, ttl), _) => Update::Put { value, ttl_ms: ttl.map(|ttl| millis(ttl).max(1)) },
        };
        let expect = current.map_or(Expectation::Absent, |version| Expectation::Version(version.commit_ts));
        let kind = WriteKind::CompareAndSet { key: key.clone(), expect, update };
        let idempotency = client.new_idempotency();
        Some(Self::CompareAndSet(client, Box::new(kind), idempotency))
    }

    pub fn id(&self) -> WriteId {
        match self {
            Self::CompareAndSet(_, _, idempotency) => WriteId::Idempotency(idempotency.clone()),
            Self::Commit(txn, start_ts) => WriteId::Transaction { id: txn.id(), start_ts: *start_ts },
        }
    }

    pub async fn send(self) -> Result<Option<Timestamp>, Error> {
        match self {
            Self::CompareAndSet(client, kind, idempotency) => {
                let options = WriteOptions { idempotency: Some(idempotency), ..WriteOptions::default() };
                match client.write(*kind, options).await? {
                    WriteAnswer::Compared(CompareAndSet::Written { commit_ts }) => Ok(Some(commit_ts)),
                    WriteAnswer::Compared(CompareAndSet::Failed { .. }) => Ok(None),
                    _ => Err(malformed(Class::NamedWrite, "an unexpected response to a compare-and-set")),
                }
            }
            Self::Commit(txn, _) => match txn.commit().await {
                Err(error) if is_conflict(error.reason) && !error.is_unknown() => Ok(None),
                result => result.map(Some),
            },
        }
    }
}

impl WriteId {
    /// Settles the write that ended with the error `unknown`. If that fails, the outcome stays unknown.
    pub(crate) async fn settle(
        &self,
        client: &Client,
        key: &Bytes,
        unknown: Error,
    ) -> Result<Option<Timestamp>, Error> {
        let failure = match self {
            Self::Idempotency(idempotency) => match client.settle(key.clone(), idempotency).await {
                Ok(Settled::Applied { commit_ts }) => return Ok(Some(commit_ts)),
                Ok(Settled::CompareFailed | Settled::Never) => return Ok(None),
                Err(error) => error,
            },
            Self::Transaction { id, start_ts } => match client.abort_transaction(*id, key.clone(), *start_ts).await {
                Ok(TransactionStatus::Committed { commit_ts }) => return Ok(Some(commit_ts)),
                Ok(TransactionStatus::RolledBack { settled: true }) => return Ok(None),
                Ok(_) => malformed(Class::NamedWrite, "an undecided status after an abort"),
                Err(error) => error,
            },
        };
        Err(unknown
            .reworded(|message| format!("{message}; settling the write ({self}) failed with {}", failure.name())))
    }
}

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Idempotency(Idempotency { key, not_after }) => {
                write!(f, "idempotency key {key:x}, not after {not_after}")
            }
            Self::Transaction { id, start_ts } => write!(f, "transaction {id}, snapshot {start_ts}"),
        }
    }
}
