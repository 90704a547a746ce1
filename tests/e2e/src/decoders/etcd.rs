//! The requests of the etcd port, and the rows of its keyspace.

use bytes::Bytes;
pub use drover_etcd::fuzzing::{grpc_request, grpc_requests, json_request, json_requests};
use drover_etcdtypes::pb::KeyValue;
use drover_etcdtypes::row::{Envelope, Lease, decode_mark, encode_mark, indexed_key, lease_id, stored_key, user_key};

/// Whether the bytes are the value of a row. Also reads them as its key.
pub fn row(bytes: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(bytes);
    assert!(user_key(&bytes).is_none_or(|key| stored_key(&key) == bytes));
    std::hint::black_box((indexed_key(&bytes), lease_id(&bytes)));
    let envelope =
        Envelope::decode(bytes.clone()).map(|one| assert_eq!(Envelope::decode(one.encode()).ok(), Some(one)));
    let lease = Lease::decode(bytes.clone()).map(|one| assert_eq!(Lease::decode(one.encode()).ok(), Some(one)));
    decode_mark(bytes).is_ok() || envelope.is_ok() || lease.is_ok()
}

pub fn rows() -> Vec<Vec<u8>> {
    let kv =
        KeyValue { create_revision: 2, mod_revision: 300, version: 4, lease: -5, value: "v".into(), key: "k".into() };
    [Envelope::of(&kv).encode(), Lease::open(10).encode(), encode_mark(300)].map(Vec::from).into()
}
