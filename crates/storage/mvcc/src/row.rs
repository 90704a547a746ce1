//! Rows as they are copied between stores: the stored bytes without the shard prefix, which differs between stores.

use std::cell::RefCell;

use bytes::Bytes;
use drover_types::{DataKey, Interval, ShardId, Timestamp};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::engine::Family;
use crate::kept::KeptHistory;
use crate::record::{decode_kept_key, decode_record_key};
use crate::value::unframed;

const SHARD_BYTES: usize = 8;
/// A larger row is hashed in place. A smaller one is copied first, which costs less than starting a streaming hash.
const COPIED_ROW_BYTES: usize = 4 << 10;

thread_local! {
    static HASH_INPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The kind of a row, encoded as one byte on disk and on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RowKind {
    /// A version of a key. Byte 1.
    Version,
    /// A record: the outcome of an operation or of a transaction. Byte 2.
    Record,
}

impl RowKind {
    /// Returns the kind's tag byte.
    pub fn tag(self) -> u8 {
        match self {
            RowKind::Version => 1,
            RowKind::Record => 2,
        }
    }

    /// Decodes a tag byte.
    pub fn from_tag(tag: u8) -> Option<Self> {
        [Self::Version, Self::Record].into_iter().find(|kind| kind.tag() == tag)
    }

    pub(crate) fn family(self) -> Family {
        match self {
            RowKind::Version => Family::Data,
            RowKind::Record => Family::Records,
        }
    }
}

/// A row being copied between stores.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RawRow {
    /// The row's kind.
    pub kind: RowKind,
    /// The physical key without the shard prefix.
    pub key: Bytes,
    /// The stored value, or `None` for a deleted record. A copy never deletes individual versions.
    pub value: Option<Bytes>,
}

/// The reason a row cannot be imported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadRow {
    /// The key or value is not in a format that this build supports.
    #[error("malformed row: {0}")]
    Malformed(String),
    /// The row's route key is outside the interval.
    #[error("route key {0:?} is outside the interval")]
    Outside(Bytes),
    /// A version has no value, but a copy never deletes individual versions.
    #[error("a version has no value")]
    VersionWithoutValue,
}

impl RawRow {
    /// Returns the combined size of the key and value.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Checks that the row is well formed and in `interval`. Returns the commit timestamp if the row is a version.
    ///
    /// # Errors
    /// [`BadRow`] if either check fails.
    pub fn check(&self, interval: &Interval) -> Result<Option<Timestamp>, BadRow> {
        let malformed = |reason: &dyn std::fmt::Display| BadRow::Malformed(reason.to_string());
        let physical = with_shard(ShardId(0), &self.key);
        let (route_key, commit_ts) = match self.kind {
            RowKind::Version => {
                let DataKey { key, commit_ts, .. } = DataKey::decode(&physical).map_err(|e| malformed(&e))?;
                let value = self.value.as_ref().ok_or(BadRow::VersionWithoutValue)?;
                unframed(value).map_err(|e| malformed(&e))?;
                (key.route_key, Some(Timestamp::from_raw(commit_ts)))
            }
            RowKind::Record => {
                let route_key = match decode_kept_key(&physical) {
                    Some(route_key) => {
                        KeptHistory::decode(self.value.as_deref().unwrap_or_default()).map_err(|e| malformed(&e))?;
                        route_key
                    }
                    None => decode_record_key(&physical).map_err(|e| malformed(&e))?.0,
                };
                (Bytes::from(route_key), None)
            }
        };
        if interval.contains(&route_key) { Ok(commit_ts) } else { Err(BadRow::Outside(route_key)) }
    }
}

/// Prepends the shard prefix to an exported key.
pub(crate) fn with_shard(shard: ShardId, key: &[u8]) -> Vec<u8> {
    [&shard.0.to_be_bytes()[..], key].concat()
}

/// Strips the shard prefix from a physical key.
pub(crate) fn without_shard(physical: &[u8]) -> &[u8] {
    physical.get(SHARD_BYTES..).unwrap_or_default()
}

/// A checksum of a set of rows: the sum of their hashes modulo 2^128. It is independent of row order and shard, and can
/// be updated one row at a time. It detects accidental differences between copies but does not protect against an
/// adversary.
///
/// A hash is XXH3-128 over `kind (1) | key length (4, BE) | key | value`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct RowChecksum {
    /// Sum of the hashes.
    pub hash: u128,
    /// Number of rows, modulo 2^64.
    pub rows: u64,
}

impl RowChecksum {
    /// Returns the checksum of one row.
    pub fn of(kind: RowKind, key: &[u8], value: &[u8]) -> RowChecksum {
        // Keys are far below 4 GiB: requests are limited to a few KiB.
        let key_len = (key.len() as u32).to_be_bytes();
        let tag = [kind.tag()];
        let parts: [&[u8]; 4] = [&tag, &key_len, key, value];
        let hash = if key.len() + value.len() > COPIED_ROW_BYTES {
            let mut hasher = Xxh3::new();
            parts.iter().for_each(|part| hasher.update(part));
            hasher.digest128()
        } else {
            HASH_INPUT.with_borrow_mut(|input| {
                input.clear();
                parts.iter().for_each(|part| input.extend_from_slice(part));
                xxh3_128(input)
            })
        };
        RowChecksum { hash, rows: 1 }
    }

    /// Returns the checksum delta of changing a row from `old` to `new`.
    pub fn of_change(kind: RowKind, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> RowChecksum {
        let of = |value: Option<&[u8]>| value.map_or(RowChecksum::default(), |value| RowChecksum::of(kind, key, value));
        of(new).minus(of(old))
    }

    /// Adds the rows of `other` to the checksum.
    #[must_use]
    pub fn plus(self, other: RowChecksum) -> RowChecksum {
        RowChecksum { hash: self.hash.wrapping_add(other.hash), rows: self.rows.wrapping_add(other.rows) }
    }

    /// Removes the rows of `other` from the checksum.
    #[must_use]
    pub fn minus(self, other: RowChecksum) -> RowChecksum {
        RowChecksum { hash: self.hash.wrapping_sub(other.hash), rows: self.rows.wrapping_sub(other.rows) }
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{End, LogicalKey};

    use super::*;
    use crate::record::{RecordKind, record_key};

    fn row(kind: RowKind, physical: &[u8], value: Option<&'static [u8]>) -> RawRow {
        RawRow { kind, key: Bytes::copy_from_slice(without_shard(physical)), value: value.map(Bytes::from_static) }
    }

    fn version(key: &'static str, value: Option<&'static [u8]>) -> RawRow {
        let key = DataKey { shard: ShardId(3), key: LogicalKey::plain(key), commit_ts: 9 };
        row(RowKind::Version, &key.encode(), value)
    }

    fn record(key: &str, value: Option<&'static [u8]>) -> RawRow {
        row(RowKind::Record, &record_key(ShardId(3), key.as_bytes(), RecordKind::TxnMarker, b"n"), value)
    }

    #[test]
    fn only_well_formed_rows_in_the_interval_are_accepted() {
        let interval = Interval::new("b", End::Key("d".into())).unwrap();
        let outside = |key: &'static str| Err(BadRow::Outside(key.into()));
        let at = Some(Timestamp::from_raw(9));
        let table = [
            ("a version", version("b", Some(b"\x13")), Ok(at)),
            ("below", version("a", Some(b"\x13")), outside("a")),
            ("at the end", version("d", Some(b"\x13")), outside("d")),
            ("without a value", version("b", None), Err(BadRow::VersionWithoutValue)),
            ("a record", record("c", Some(b"x")), Ok(None)),
            ("a deleted record", record("c", None), Ok(None)),
            ("a record outside", record("d", Some(b"x")), outside("d")),
        ];
        for (case, row, expect) in table {
            assert_eq!(row.check(&interval), expect, "{case}");
        }
        let broken = [
            version("b", Some(b"\x99")),
            RawRow { key: "b".into(), ..version("b", Some(b"\x13")) },
            RawRow { key: Bytes::new(), ..record("b", Some(b"x")) },
            RawRow { kind: RowKind::Record, ..version("b", Some(b"\x13")) },
        ];
        for row in broken {
            assert!(matches!(row.check(&interval), Err(BadRow::Malformed(_))), "{row:?}");
        }
    }

    #[test]
    fn golden_checksum_of_one_row() {
        let checksum = RowChecksum::of(RowKind::Version, b"key", b"value");
        assert_eq!(checksum, RowChecksum { hash: xxh3_128(b"\x01\0\0\0\x03keyvalue"), rows: 1 });
        assert_eq!(format!("{:032x}", checksum.hash), "9e632f348f38c449e7f07867ed3897ed");
    }

    #[test]
    fn a_large_row_has_the_checksum_of_the_same_input_as_a_small_one() {
        for value_bytes in [COPIED_ROW_BYTES - 3, COPIED_ROW_BYTES - 2, 100_000] {
            let value: Vec<u8> = (0..=250).cycle().take(value_bytes).collect();
            let input = [&b"\x01\0\0\0\x03key"[..], &value].concat();
            assert_eq!(RowChecksum::of(RowKind::Version, b"key", &value).hash, xxh3_128(&input));
        }
    }

    #[test]
    fn checksum_depends_on_kind_key_and_value_but_not_on_order() {
        let a = RowChecksum::of(RowKind::Version, b"ab", b"c");
        let b = RowChecksum::of(RowKind::Version, b"a", b"bc");
        assert_ne!(a, b);
        assert_ne!(a, RowChecksum::of(RowKind::Record, b"ab", b"c"));
        assert_eq!(a.plus(b), b.plus(a));
        assert_eq!(a.plus(b).minus(a), b);
        let change = RowChecksum::of_change(RowKind::Record, b"k", Some(b"1"), Some(b"2"));
        let old = RowChecksum::of(RowKind::Record, b"k", b"1");
        let new = RowChecksum::of(RowKind::Record, b"k", b"2");
        assert_eq!(old.plus(change), new);
        assert_eq!(RowChecksum::of_change(RowKind::Record, b"k", Some(b"1"), None).plus(old), RowChecksum::default());
    }
}
