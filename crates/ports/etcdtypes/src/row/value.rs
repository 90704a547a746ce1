//! The values of the rows.

use bytes::{Buf, Bytes};
use prost::encoding::{decode_varint, encode_varint};

use crate::pb::KeyValue;

const FORMAT: u8 = 1;
const MAX_VARINT_BYTES: usize = 10;

/// A value that the etcd port did not write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a row is not in the format of an etcd keyspace")]
pub struct Malformed;

/// The stored form of a user's value, with etcd's metadata. A writer cannot know its commit revision in advance, so a
/// revision of zero means "the revision at which this row was committed".
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Envelope {
    /// Zero in a key's first version.
    pub create_revision: i64,
    /// Zero unless the row was imported or restored.
    pub mod_revision: i64,
    /// The number of puts since the key was created.
    pub version: i64,
    /// The key's lease, or zero.
    pub lease: i64,
    /// The user's value.
    pub value: Bytes,
}

impl Envelope {
    /// The first byte of a row.
    pub const FORMAT: u8 = FORMAT;

    /// The envelope that stores `kv` with its revisions as they are.
    pub fn of(kv: &KeyValue) -> Self {
        let &KeyValue { create_revision, mod_revision, version, lease, .. } = kv;
        Self { create_revision, mod_revision, version, lease, value: kv.value.clone() }
    }

    /// What a client sees of the user key `key`, if its row was committed at `revision`.
    pub fn into_key_value(self, key: Bytes, revision: i64) -> KeyValue {
        let [create_revision, mod_revision] =
            [self.create_revision, self.mod_revision].map(|stored| if stored == 0 { revision } else { stored });
        KeyValue { key, create_revision, mod_revision, version: self.version, value: self.value, lease: self.lease }
    }

    /// The row's value.
    pub fn encode(&self) -> Bytes {
        encode([self.create_revision, self.mod_revision, self.version, self.lease], &self.value)
    }

    /// # Errors
    /// If `stored` is not an envelope.
    pub fn decode(stored: Bytes) -> Result<Self, Malformed> {
        match decode(stored)? {
            ([create_revision @ (0..), mod_revision @ (0..), version @ (1..), lease], value) => {
                Ok(Self { create_revision, mod_revision, version, lease, value })
            }
            _ => Err(Malformed),
        }
    }
}

/// The value of a lease row and of a renewal row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The granted TTL.
    pub ttl_seconds: i64,
    /// Whether a revocation has started. No key can then be attached.
    pub is_closed: bool,
}

impl Lease {
    /// A lease that is not revoked.
    pub fn open(ttl_seconds: i64) -> Self {
        Self { ttl_seconds, is_closed: false }
    }

    /// The row's value.
    pub fn encode(self) -> Bytes {
        encode([self.ttl_seconds, self.is_closed.into()], &[])
    }

    /// # Errors
    /// If `stored` is not a lease.
    pub fn decode(stored: Bytes) -> Result<Self, Malformed> {
        match decode(stored)? {
            ([ttl_seconds @ (0..), closed @ (0 | 1)], rest) if rest.is_empty() => {
                Ok(Self { ttl_seconds, is_closed: closed == 1 })
            }
            _ => Err(Malformed),
        }
    }
}

/// The value of the compaction mark.
pub fn encode_mark(revision: i64) -> Bytes {
    encode([revision], &[])
}

/// # Errors
/// If `stored` is not a compaction mark.
pub fn decode_mark(stored: Bytes) -> Result<i64, Malformed> {
    match decode(stored)? {
        ([revision], rest) if rest.is_empty() => Ok(revision),
        _ => Err(Malformed),
    }
}

fn encode<const N: usize>(numbers: [i64; N], rest: &[u8]) -> Bytes {
    let mut stored = Vec::with_capacity(1 + N * MAX_VARINT_BYTES + rest.len());
    stored.push(FORMAT);
    for number in numbers {
        encode_varint(number.cast_unsigned(), &mut stored);
    }
    stored.extend_from_slice(rest);
    stored.into()
}

fn decode<const N: usize>(mut stored: Bytes) -> Result<([i64; N], Bytes), Malformed> {
    if stored.try_get_u8() != Ok(FORMAT) {
        return Err(Malformed);
    }
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = decode_varint(&mut stored).map_err(|_| Malformed)?.cast_signed();
    }
    Ok((numbers, stored))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_golden_bytes() {
        let envelope = Envelope { create_revision: 300, mod_revision: 0, version: 2, lease: -1, value: "v".into() };
        let golden = Bytes::from_static(b"\x01\xac\x02\0\x02\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01v");
        assert_eq!((envelope.encode(), Envelope::decode(golden.clone())), (golden.clone(), Ok(envelope)));
        assert!((0..golden.len() - 1).all(|length| Envelope::decode(golden.slice(..length)).is_err()));
        assert_eq!(Lease::open(5).encode(), "\x01\x05\0");
        assert_eq!(Lease::decode("\x01\x05\x01".into()), Ok(Lease { ttl_seconds: 5, is_closed: true }));
        assert_eq!((encode_mark(7), decode_mark("\x01\x07".into())), ("\x01\x07".into(), Ok(7)));
    }

    #[test]
    fn only_a_zero_revision_takes_that_of_the_commit() {
        let kv = Envelope { create_revision: 3, ..Envelope::default() }.into_key_value("k".into(), 9);
        assert_eq!((kv.create_revision, kv.mod_revision), (3, 9));
        assert_eq!(Envelope::of(&kv).into_key_value("k".into(), 20), kv);
    }
}
