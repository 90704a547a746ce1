//! The keys of the rows.

use bytes::Bytes;
use drover_types::{End, Interval};

const ESCAPE: &[u8] = b"\0\x01";
const INDEX: &[u8] = b"\0\0k";
const LEASE: &[u8] = b"\0\0l";
const RENEWAL: &[u8] = b"\0\0r";
/// The length of a row's tag and its lease id.
const PREFIX_BYTES: usize = LEASE.len() + size_of::<i64>();

/// The key of the compaction mark, which stores the revision of the last `Compact`.
pub const MARK_KEY: &[u8] = b"\0\0c";
/// The key of the clock that times the leases. It holds timestamps of its cluster, so a restore skips it.
pub const CLOCK_KEY: &[u8] = b"\0\0q";
/// The key of the row that identifies an import's source cluster and its current run. A restore skips it.
pub const IMPORT_KEY: &[u8] = b"\0\0i";
/// The key that records the last recovery after which the leases were repaired.
pub const REPAIR_KEY: &[u8] = b"\0\0v";

/// The stored form of a user key. The empty key, which is only valid as a bound, maps like the lowest one.
pub fn stored_key(key: &Bytes) -> Bytes {
    match &key[..] {
        [] => Bytes::from_static(ESCAPE),
        [0, rest @ ..] => [ESCAPE, rest].concat().into(),
        _ => key.clone(),
    }
}

/// The user key of a row, or `None` if the row is not a user's.
pub fn user_key(stored: &Bytes) -> Option<Bytes> {
    match &stored[..] {
        [0, 1, rest @ ..] => Some([&[0], rest].concat().into()),
        [] | [0, ..] => None,
        _ => Some(stored.clone()),
    }
}

/// The stored keys that a request's `key` and `range_end` select, or `None` if there can be none.
pub fn stored_range(key: &Bytes, range_end: &Bytes) -> Option<Interval> {
    match range_end[..] {
        [] => Some(Interval::point(stored_key(key))),
        [0] => Interval::new(stored_key(key), End::Unbounded).ok(),
        _ => Interval::new(stored_key(key), End::Key(stored_key(range_end))).ok(),
    }
}

/// The stored form of all user keys.
pub fn all_user_keys() -> Interval {
    Interval::new(ESCAPE, End::Unbounded).expect("an unbounded interval is not empty")
}

/// The key of a lease's row.
pub fn lease_key(id: i64) -> Bytes {
    [LEASE, &id.to_be_bytes()].concat().into()
}

/// All lease rows.
pub fn lease_range() -> Interval {
    Interval::prefix(LEASE)
}

/// The key of a lease's renewal row.
pub fn renewal_key(id: i64) -> Bytes {
    [RENEWAL, &id.to_be_bytes()].concat().into()
}

/// All renewal rows.
pub fn renewal_range() -> Interval {
    Interval::prefix(RENEWAL)
}

/// The key of the row which records that the key `stored` is attached to a lease.
pub fn index_key(id: i64, stored: &[u8]) -> Bytes {
    [INDEX, &id.to_be_bytes(), stored].concat().into()
}

/// All index rows of a lease.
pub fn index_range(id: i64) -> Interval {
    Interval::prefix(index_key(id, &[]))
}

/// The stored key that an index row names.
pub fn indexed_key(index: &Bytes) -> Option<Bytes> {
    (index.starts_with(INDEX) && index.len() > PREFIX_BYTES).then(|| index.slice(PREFIX_BYTES..))
}

/// The lease id in the key of a lease row, a renewal row or an index row.
pub fn lease_id(stored: &[u8]) -> Option<i64> {
    let rest = [INDEX, LEASE, RENEWAL].into_iter().find_map(|tag| stored.strip_prefix(tag))?;
    rest.first_chunk().copied().map(i64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All keys of up to three bytes from the edges of the encoding.
    fn keys() -> Vec<Bytes> {
        let mut all = vec![Bytes::new()];
        for index in 0..21 {
            all.extend([0, 1, b'c', 0xff].map(|byte| Bytes::from([&all[index][..], &[byte]].concat())));
        }
        all.split_off(1)
    }

    #[test]
    fn a_range_contains_exactly_its_user_keys_and_no_internal_row() {
        let keys = keys();
        let internal = [MARK_KEY.into(), lease_key(-1), renewal_key(0), index_key(1, b"k")];
        for start in &keys {
            assert_eq!(user_key(&stored_key(start)).as_ref(), Some(start));
            for end in &keys {
                let range = stored_range(start, end);
                let contains = |stored: &Bytes| range.as_ref().is_some_and(|range| range.contains(stored));
                assert!(!internal.iter().any(contains));
                for key in &keys {
                    assert_eq!(contains(&stored_key(key)), start <= key && (key < end || end == "\0"));
                }
            }
        }
        assert!(internal.iter().all(|key| user_key(key).is_none()));
    }

    #[test]
    fn keys_have_their_golden_bytes() {
        assert_eq!(stored_key(&"\0a".into()), "\0\x01a");
        assert_eq!(lease_key(258), "\0\0l\0\0\0\0\0\0\x01\x02");
        assert_eq!(renewal_key(258), "\0\0r\0\0\0\0\0\0\x01\x02");
        assert_eq!(index_key(258, b"a"), "\0\0k\0\0\0\0\0\0\x01\x02a");
        let index = index_key(-2, b"a");
        assert_eq!((lease_id(&index), indexed_key(&index)), (Some(-2), Some("a".into())));
    }
}
