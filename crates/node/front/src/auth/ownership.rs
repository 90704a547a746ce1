//! Gives each user its own idempotency keys and transaction ids.
//!
//! ```text
//! stored id = first 16 bytes of SHA-256(user | 0 | the client's id)
//! ```
//!
//! No user can find an id that is stored as another's, so the groups need not know about users. `root`, nodes and
//! anonymous callers use stored ids directly. The mapping must never change or depend on roles: a retry under another
//! stored id would apply twice.

use bytes::Bytes;
use drover_types::{Error, TxnId};
use ring::digest::{Context, SHA256};

use crate::describe::RetryId;

/// The user whose ids a request contains.
#[derive(Clone, Copy)]
pub struct Owner<'a>(pub(crate) Option<&'a str>);

/// A transaction id as the client sent it, and as it is stored.
#[derive(Clone, Copy)]
pub struct Renamed {
    sent: TxnId,
    stored: TxnId,
}

impl Renamed {
    /// Makes an error name the transaction as its client does.
    pub fn restore(self, error: Error) -> Error {
        error.reworded(|message| message.replace(&self.stored.to_string(), &self.sent.to_string()))
    }
}

impl Owner<'_> {
    /// The stored id of a transaction.
    pub fn txn_id(self, id: TxnId) -> TxnId {
        self.0.map_or(id, |user| TxnId(stored_id(user, &id.0)))
    }

    /// Replaces the id of a request. Leaves an idempotency key above `key_limit` bytes for the coordinator to refuse.
    pub(crate) fn claim(self, id: RetryId<'_>, key_limit: usize) -> Option<Renamed> {
        let user = self.0?;
        match id {
            RetryId::Transaction(id) => {
                let stored = self.txn_id(*id);
                return Some(Renamed { sent: std::mem::replace(id, stored), stored });
            }
            RetryId::IdempotencyKey(key) if key.len() <= key_limit => {
                *key = Bytes::copy_from_slice(&stored_id(user, key))
            }
            RetryId::IdempotencyKey(_) => {}
        }
        None
    }
}

fn stored_id(user: &str, id: &[u8]) -> [u8; 16] {
    let mut hash = Context::new(&SHA256);
    [user.as_bytes(), &[0], id].into_iter().for_each(|part| hash.update(part));
    *hash.finish().as_ref().first_chunk().expect("a SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_id_has_its_golden_bytes_and_errors_name_the_clients() {
        let sent = TxnId([1; 16]);
        let stored = Owner(Some("ada")).txn_id(sent);
        assert_eq!(stored.to_string(), "ca31d22e8f89879c3e2a06ca32f07cf1");
        assert_eq!(Owner(None).txn_id(sent), sent);
        let error = |id| Error::unknown(drover_types::Reason::TimeoutIndefinite, format!("transaction {id}"));
        assert_eq!(Renamed { sent, stored }.restore(error(stored)), error(sent));
    }
}
