//! The physical encoding of row keys.

use bytes::Bytes;

use crate::keys::memcomparable;
use crate::{DecodeError, KeyFamily, LogicalKey, ShardId};

/// Length of the version stamp at the end of a data key.
const STAMP_BYTES: usize = 8;
/// Length of the shard id at the start of a data key.
const SHARD_BYTES: usize = 8;

/// A decoded data key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataKey {
    /// Physical keyspace.
    pub shard: ShardId,
    /// The row's logical key.
    pub key: LogicalKey,
    /// The raw commit timestamp, as defined by `drover-types`.
    pub commit_ts: u64,
}

impl DataKey {
    /// Encodes the storage key of this version.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = key_prefix(self.shard, &self.key);
        out.extend_from_slice(&(!self.commit_ts).to_be_bytes());
        out
    }

    /// Decodes a data key.
    ///
    /// # Errors
    /// If the bytes are not exactly one data key.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (prefix, commit_ts) = split_versioned_key(bytes)?;
        let (shard, rest) = prefix
            .split_first_chunk::<SHARD_BYTES>()
            .ok_or(DecodeError::Truncated { field: "shard", at: prefix.len() })?;
        let (route_key, used) = memcomparable::decode(rest)?;
        let family = *rest.get(used).ok_or(DecodeError::Truncated { field: "family", at: prefix.len() })?;
        let tail = &rest[used + 1..];
        let suffix = match KeyFamily(family) {
            KeyFamily::PLAIN if tail.is_empty() => Bytes::new(),
            KeyFamily::PLAIN => return Err(DecodeError::Trailing { field: "plain key", count: tail.len() }),
            _ => {
                let (suffix, used) = memcomparable::decode(tail)?;
                if used != tail.len() {
                    return Err(DecodeError::Trailing { field: "suffix", count: tail.len() - used });
                }
                suffix.into()
            }
        };
        Ok(Self {
            shard: ShardId(u64::from_be_bytes(*shard)),
            key: LogicalKey { route_key: route_key.into(), family: KeyFamily(family), suffix },
            commit_ts,
        })
    }
}

/// The prefix shared by all versions of `key` in `shard`, and by no other key's versions.
pub fn key_prefix(shard: ShardId, key: &LogicalKey) -> Vec<u8> {
    let mut out =
        Vec::with_capacity(SHARD_BYTES + memcomparable::usual_len(&key.route_key) + key.suffix.len() + STAMP_BYTES);
    out.extend_from_slice(&shard.0.to_be_bytes());
    memcomparable::encode_into(&key.route_key, &mut out);
    out.push(key.family.0);
    if key.family != KeyFamily::PLAIN {
        memcomparable::encode_into(&key.suffix, &mut out);
    }
    out
}

/// Appends the [`key_prefix`] of a plain key, for a caller that reuses its buffer.
pub fn plain_key_prefix_into(shard: ShardId, route_key: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&shard.0.to_be_bytes());
    memcomparable::encode_into(route_key, out);
    out.push(KeyFamily::PLAIN.0);
}

/// The least physical key of any row of `shard` whose route key is at or above `route_key`, in every column family
/// that is keyed by `shard | memcomparable(route_key)`.
pub fn shard_prefix(shard: ShardId, route_key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(SHARD_BYTES + route_key.len() + 2);
    out.extend_from_slice(&shard.0.to_be_bytes());
    memcomparable::encode_into(route_key, &mut out);
    out
}

/// The least physical key above every row of `shard`; `None` for the highest shard id.
pub fn shard_end(shard: ShardId) -> Option<Vec<u8>> {
    shard.0.checked_add(1).map(|next| next.to_be_bytes().to_vec())
}

/// Splits a data key into the part that all versions of its row share, and the commit timestamp.
///
/// # Errors
/// If the key is too short to contain a version stamp.
pub fn split_versioned_key(bytes: &[u8]) -> Result<(&[u8], u64), DecodeError> {
    let (prefix, stamp) = bytes
        .split_last_chunk::<STAMP_BYTES>()
        .ok_or(DecodeError::Truncated { field: "version stamp", at: bytes.len() })?;
    Ok((prefix, !u64::from_be_bytes(*stamp)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_bytes() {
        let key = DataKey { shard: ShardId(0x0102), key: LogicalKey::plain("a\0b"), commit_ts: 1 };
        let stamp = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe];
        assert_eq!(key.encode(), [&[0, 0, 0, 0, 0, 0, 1, 2][..], b"a\0\xffb\0\x01", &[0], &stamp].concat());
        let record = DataKey {
            shard: ShardId(1),
            key: LogicalKey { route_key: "k".into(), family: KeyFamily(3), suffix: "s".into() },
            commit_ts: u64::MAX,
        };
        assert_eq!(record.encode(), [&[0, 0, 0, 0, 0, 0, 0, 1][..], b"k\0\x01", &[3], b"s\0\x01", &[0; 8]].concat());
    }

    fn part() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(0xff), any::<u8>()], 0..6)
    }

    prop_compose! {
        fn data_key()(
            shard in 0u64..3, key in part(), family in 0u8..3, suffix in part(),
            commit_ts in prop_oneof![0u64..4, any::<u64>()],
        ) -> DataKey {
            let suffix = if family == 0 { Bytes::new() } else { suffix.into() };
            let key = LogicalKey { route_key: key.into(), family: KeyFamily(family), suffix };
            DataKey { shard: ShardId(shard), key, commit_ts }
        }
    }

    proptest! {
        #[test]
        fn round_trips(key in data_key()) {
            prop_assert_eq!(DataKey::decode(&key.encode()).unwrap(), key);
        }

        #[test]
        fn bytes_sort_by_shard_then_key_then_newest_first(a in data_key(), b in data_key()) {
            let logical = (a.shard, &a.key, std::cmp::Reverse(a.commit_ts))
                .cmp(&(b.shard, &b.key, std::cmp::Reverse(b.commit_ts)));
            prop_assert_eq!(a.encode().cmp(&b.encode()), logical);
        }

        #[test]
        fn shard_prefix_bounds_rows_by_route_key(key in data_key(), bound in part()) {
            let above = key.encode() >= shard_prefix(key.shard, &bound);
            prop_assert_eq!(above, key.key.route_key.as_ref() >= bound.as_slice());
            prop_assert!(key.encode() < shard_end(key.shard).unwrap());
        }

        #[test]
        fn arbitrary_input_never_panics_and_decodes_only_to_itself(input: Vec<u8>) {
            if let Ok(key) = DataKey::decode(&input) {
                prop_assert_eq!(key.encode(), input);
            }
        }
    }
}
