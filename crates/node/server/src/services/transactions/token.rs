//! The token of a run: its id, its snapshot and its keyspace in big-endian order, followed by its primary key.
//!
//! It grants nothing. Ids belong to the caller, who also needs the right to write the key.

use bytes::{Buf, Bytes};
use drover_types::{Error, KeyspaceId, Timestamp, TxnId};

use crate::services::invalid;

/// What an abort needs to know about a run that has writes.
#[derive(Debug, PartialEq, Eq)]
pub struct RunToken {
    pub id: TxnId,
    pub start_ts: Timestamp,
    pub keyspace: KeyspaceId,
    pub primary: Bytes,
}

impl RunToken {
    pub fn encode(&self) -> Bytes {
        let (start_ts, keyspace) = (self.start_ts.raw().to_be_bytes(), self.keyspace.0.to_be_bytes());
        [&self.id.0[..], &start_ts, &keyspace, &self.primary].concat().into()
    }

    /// Returns `None` for the empty token of a run without writes.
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
