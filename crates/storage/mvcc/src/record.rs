//! Keys of the records column family. A record holds the outcome of an operation. It is stored under the operation's
//! route key, so it moves with that key's range.
//!
//! ```text
//! shard (8, BE) | memcomparable(route_key) | kind (1) | name
//! ```
//!
//! The name needs no escaping because it comes last and has no version suffix.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{DecodeError, JobId, ShardId, memcomparable, shard_prefix};

const SHARD_BYTES: usize = 8;
/// The kind of the record that carries a moving range's [`crate::KeptHistory`]. Scans skip it.
const KEPT_TAG: u8 = 4;

/// The kind of a record, stored as one byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordKind {
    /// The first outcome of an operation with an idempotency key; the name is that key. Byte 1.
    Idempotency,
    /// A transaction's outcome, stored under its primary key; the name is the transaction id. Byte 2.
    TxnOutcome,
    /// A participant's marker for a transaction, stored under the transaction's first key in that participant; the name
    /// is the transaction id. Byte 3.
    TxnMarker,
}

impl RecordKind {
    fn tag(self) -> u8 {
        match self {
            RecordKind::Idempotency => 1,
            RecordKind::TxnOutcome => 2,
            RecordKind::TxnMarker => 3,
        }
    }

    fn from_tag(tag: u8) -> Option<Self> {
        [Self::Idempotency, Self::TxnOutcome, Self::TxnMarker].into_iter().find(|kind| kind.tag() == tag)
    }
}

/// A record returned by a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordRow {
    /// The route key that the record is stored under.
    pub route_key: Bytes,
    /// The record's kind.
    pub kind: RecordKind,
    /// Distinguishes records with the same kind and route key.
    pub name: Bytes,
    /// The record's value, opaque to the store.
    pub value: Bytes,
}

impl RecordRow {
    pub(crate) fn decode(key: &[u8], value: Bytes) -> Result<Self, DecodeError> {
        let (route_key, kind, name) = decode_record_key(key)?;
        Ok(Self { route_key: route_key.into(), kind, name: Bytes::copy_from_slice(name), value })
    }

    /// Returns the record's position within its shard.
    pub fn position(&self) -> RecordPosition {
        RecordPosition { route_key: self.route_key.clone(), kind: self.kind, name: self.name.clone() }
    }
}

/// A record's position within its shard. Positions sort in storage order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordPosition {
    /// The route key that the record is stored under.
    pub route_key: Bytes,
    /// The record's kind.
    pub kind: RecordKind,
    /// The record's name.
    pub name: Bytes,
}

/// Encodes a record's physical key.
pub(crate) fn record_key(shard: ShardId, route_key: &[u8], kind: RecordKind, name: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(SHARD_BYTES + memcomparable::usual_len(route_key) + 1 + name.len());
    out.extend_from_slice(&shard.0.to_be_bytes());
    memcomparable::encode_into(route_key, &mut out);
    out.insert(if guards::on(Guard::RouteKeyFirst) { out.len() } else { SHARD_BYTES }, kind.tag());
    out.extend_from_slice(name);
    out
}

/// Encodes the key of the kept history that `job` moves. `start` is the first key of its range.
pub(crate) fn kept_key(shard: ShardId, start: &[u8], job: JobId) -> Vec<u8> {
    [&shard_prefix(shard, start)[..], &[KEPT_TAG], &job.0.to_be_bytes()].concat()
}

/// Returns the route key, if `bytes` are a [`kept_key`].
pub(crate) fn decode_kept_key(bytes: &[u8]) -> Option<Vec<u8>> {
    let (encoded, [KEPT_TAG, ..]) = bytes.get(SHARD_BYTES..)?.split_last_chunk::<9>()? else { return None };
    memcomparable::decode(encoded).ok().filter(|(_, used)| *used == encoded.len()).map(|(route_key, _)| route_key)
}

/// Decodes a record's physical key into route key, kind and name.
pub(crate) fn decode_record_key(bytes: &[u8]) -> Result<(Vec<u8>, RecordKind, &[u8]), DecodeError> {
    let truncated = |field| DecodeError::Truncated { field, at: bytes.len() };
    let rest = bytes.get(SHARD_BYTES..).ok_or(truncated("shard"))?;
    let (route_key, used) = memcomparable::decode(rest)?;
    let (&tag, name) = rest[used..].split_first().ok_or(truncated("record kind"))?;
    let at = SHARD_BYTES + used;
    let kind = RecordKind::from_tag(tag).ok_or(DecodeError::Invalid { field: "record kind", at, found: tag })?;
    Ok((route_key, kind, name))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_bytes() {
        let key = record_key(ShardId(0x0203), b"a\0b", RecordKind::Idempotency, b"n\0");
        assert_eq!(key, b"\0\0\0\0\0\0\x02\x03a\0\xffb\0\x01\x01n\0");
        let kept = kept_key(ShardId(2), b"a", JobId(3));
        assert_eq!(kept, b"\0\0\0\0\0\0\0\x02a\0\x01\x04\0\0\0\0\0\0\0\x03");
        assert_eq!([decode_kept_key(&kept), decode_kept_key(&key)], [Some(b"a".to_vec()), None]);
        for (kind, byte) in [(RecordKind::Idempotency, 1), (RecordKind::TxnOutcome, 2), (RecordKind::TxnMarker, 3)] {
            assert_eq!(record_key(ShardId(0), b"", kind, b"")[10], byte);
        }
    }

    #[test]
    fn unknown_kinds_and_truncated_keys_are_rejected() {
        for bad in [&b""[..], b"\0\0\0\0\0\0\0\x01", b"\0\0\0\0\0\0\0\x01a\0\x01", b"\0\0\0\0\0\0\0\x01a\0\x01\x09n"] {
            assert!(decode_record_key(bad).is_err(), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn round_trips(shard: u64, route_key: Vec<u8>, tag in 1u8..=3, name: Vec<u8>) {
            let kind = RecordKind::from_tag(tag).unwrap();
            let key = record_key(ShardId(shard), &route_key, kind, &name);
            prop_assert_eq!(decode_record_key(&key).unwrap(), (route_key, kind, name.as_slice()));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = decode_record_key(&bytes);
        }
    }
}
