//! Runs a Txn on the node that leads its keys, where its reads cost no round trip and all nodes' Txns share one queue.
//!
//! The *origin* is the node that the client is connected to, and it chooses a transaction id. The *executor* evaluates
//! the Txn and commits it under that id. If no reply arrives, the origin *settles* the outcome: it tries to roll the id
//! back, which either fences the executor or finds its commit. The response is not stored, because the origin can
//! rebuild it from the snapshot just before the commit.
//!
//! # Invariants
//!
//! - An id is sent once, and its executor commits at most once.
//! - The origin runs a Txn again only if the reply or the rollback shows that the id can never commit.
//! - An executor never forwards. If it has lost the leadership, it still runs the Txn correctly, only more slowly.

mod executor;
mod origin;

pub(crate) use executor::serve;
pub(crate) use origin::Origin;
pub(super) use origin::run;
use prost::{Message, Oneof};

use crate::pb;

/// The largest forwarded request or response. The origin runs a larger request itself, and rebuilds a larger response
/// from the commit timestamp.
const MAX_BYTES: usize = 256 << 10;

#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    /// A timestamp that was issued before the request was sent. The commit's deadline and the lifetime of a rollback
    /// record both count from it.
    #[prost(uint64, tag = "2")]
    since: u64,
    #[prost(uint64, tag = "3")]
    timeout_ms: u64,
    /// A `TxnRequest`.
    #[prost(bytes = "bytes", tag = "4")]
    txn: bytes::Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Reply {
    /// `None` if the executor does not know whether the Txn has committed.
    #[prost(oneof = "Outcome", tags = "1, 2, 3, 4")]
    outcome: Option<Outcome>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Outcome {
    #[prost(message, tag = "1")]
    Response(pb::TxnResponse),
    /// The commit timestamp, without the response.
    #[prost(uint64, tag = "2")]
    Committed(u64),
    /// Nothing was changed, and another attempt may succeed.
    #[prost(message, tag = "3")]
    Conflict(()),
    /// Nothing was changed. The origin runs the Txn, and so finds any error itself.
    #[prost(message, tag = "4")]
    Returned(()),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_have_these_bytes() {
        let request = Request { id: vec![7], since: 2, timeout_ms: 3, txn: "t".into() };
        assert_eq!(request.encode_to_vec(), b"\x0a\x01\x07\x10\x02\x18\x03\x22\x01t");
        for (outcome, bytes) in [
            (Outcome::Response(Default::default()), b"\x0a\0"),
            (Outcome::Committed(5), b"\x10\x05"),
            (Outcome::Conflict(()), b"\x1a\0"),
            (Outcome::Returned(()), b"\x22\0"),
        ] {
            assert_eq!(Reply { outcome: Some(outcome) }.encode_to_vec(), bytes);
        }
    }
}
