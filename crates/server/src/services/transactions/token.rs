//! The token of a run: its id, its snapshot and its keyspace in big-endian order, followed by its primary key.
//! A run that only acknowledges has the keyspace of the feeds' positions instead, and its first feed token as the key.
//!
//! It grants nothing. Ids belong to the caller, who also needs the right to write the key.

use bytes::{Buf, Bytes};
use drover_txn::Transaction;
use drover_types::{Error, KeyspaceId, Timestamp, TxnId};

use crate::services::invalid;

/// What an abort needs to know about a run that writes or acknowledges.
#[derive(Debug, PartialEq, Eq)]
pub struct RunToken {
    pub id: TxnId,
    pub start_ts: Timestamp,
    pub keyspace: KeyspaceId,
    pub primary: Bytes,
}

impl RunToken {
    /// Returns `None` if a commit of `txn` would change nothing.
    pub fn of(txn: &Transaction, keyspace: KeyspaceId) -> Option<Self> {
        let (keyspace, primary) = match txn.primary() {
            Some(primary) => (keyspace, primary),
            None => (KeyspaceId::FEEDS, txn.first_feed_ack()?),
        };
        Some(Self { id: txn.id(), start_ts: txn.start_ts().unwrap_or_default(), keyspace, primary })
    }

    pub fn encode(&self) -> Bytes {
        let start_ts = self.start_ts.raw().to_be_bytes();
        let keyspace = self.keyspace.0.to_be_bytes();
        [&self.id.0[..], &start_ts, &keyspace, &self.primary].concat().into()
    }

    /// Returns `None` for the empty token of a run that changes nothing.
    pub fn decode(mut token: &[u8]) -> Result<Option<Self>, Error> {
        if token.is_empty() {
            return Ok(None);
        }
        match (token.try_get_u128(), token.try_get_u64(), token.try_get_u32()) {
            (Ok(id), Ok(start_ts), Ok(keyspace)) if !token.is_empty() => Ok(Some(Self {
                id: TxnId(id.to_be_bytes()),
                start_ts: Timestamp::from_raw(start_ts),
                keyspace: KeyspaceId(keyspace),
                primary: Bytes::copy_from_slice(token),
            })),
            _ => Err(invalid("the token is not from a response of Run")),
        }
    }
}
