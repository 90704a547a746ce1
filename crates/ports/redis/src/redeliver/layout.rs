//! The rows of pops in flight. `N` is the key of the list's metadata row, and numbers are big-endian.
//!
//! ```text
//! directory   N 00 "popped"                                                            (segment (8) owner (8))*
//! record      N 00 "popped" 00 segment (8) connection (8) pop (8) index (4) is back    the element
//! index       00 00 p owner (8) segment (8)                                            the list's name
//! lease       00 00 o owner (8)                                                        nothing; it expires
//! ```
//!
//! A *segment* is the records that one *owner*, a node's process, wrote for one list within a few seconds. Its id is
//! random. A pop writes only to a segment that the directory lists with its owner. The records of a segment that the
//! directory does not list are *void*. The index row lasts from a segment's first record until it is empty for good.

use bytes::{Buf, Bytes};
use drover_types::{Interval, memcomparable};

use crate::rows::meta_key;

/// Follows `N` in a record's key, where an element's key has its generation.
const RECORD_MARK: &[u8; 8] = b"\0popped\0";
pub(super) const INDEX_PREFIX: &[u8] = b"\0\0p";
/// The owner in the directory of a segment that takes no further records, and in a restored index row.
pub(super) const SEALED: u64 = 0;
/// The length of a record's key after the segment.
const SUFFIX_BYTES: usize = 21;

pub(super) fn directory_key(list: &[u8]) -> Bytes {
    [&meta_key(list)[..], &RECORD_MARK[..7]].concat().into()
}

/// The key of the directory and the prefix of the segment, if `row` is a record or such a prefix.
pub(crate) fn segment_of(row: &Bytes) -> Option<(Bytes, Bytes)> {
    let (_, end) = memcomparable::decode(row).ok()?;
    (row[end..].starts_with(RECORD_MARK) && row.len() >= end + 16)
        .then(|| (row.slice(..end + 7), row.slice(..end + 16)))
}

/// The name of the list, or its short form, if `key` is that of a directory.
pub(crate) fn list_of(key: &[u8]) -> Option<Bytes> {
    let (name, end) = memcomparable::decode(key).ok()?;
    (key[end..] == RECORD_MARK[..7]).then(|| name.into())
}

pub(super) fn lease_key(owner: u64) -> Bytes {
    [&b"\0\0o"[..], &owner.to_be_bytes()].concat().into()
}

/// The index rows of an owner's segments.
pub(super) fn index_of(owner: u64) -> Interval {
    Interval::prefix([INDEX_PREFIX, &owner.to_be_bytes()].concat())
}

/// The index rows of the later owners.
pub(super) fn index_after(owner: u64) -> Option<Interval> {
    Interval::new(index_of(owner).end().as_key()?.clone(), Interval::prefix(INDEX_PREFIX).end().clone()).ok()
}

/// Encodes pairs of a segment and its owner.
pub(crate) fn encode_directory(entries: &[(u64, u64)]) -> Bytes {
    entries.iter().flat_map(|(id, owner)| [id.to_be_bytes(), owner.to_be_bytes()]).flatten().collect()
}

pub(crate) fn decode_directory(value: &[u8]) -> Option<Vec<(u64, u64)>> {
    value.chunks(16).map(|mut entry| Some((entry.try_get_u64().ok()?, entry.try_get_u64().ok()?))).collect()
}

/// A segment, as its index row describes it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Segment {
    pub owner: u64,
    pub id: u64,
    pub list: Bytes,
}

impl Segment {
    pub fn decode(index_key: &[u8], list: Bytes) -> Option<Self> {
        let mut rest = index_key.strip_prefix(INDEX_PREFIX)?;
        let segment = Self { owner: rest.try_get_u64().ok()?, id: rest.try_get_u64().ok()?, list };
        rest.is_empty().then_some(segment)
    }

    pub fn index_key(&self) -> Bytes {
        [INDEX_PREFIX, &self.owner.to_be_bytes(), &self.id.to_be_bytes()].concat().into()
    }

    /// What the keys of its records start with.
    pub fn prefix(&self) -> Vec<u8> {
        [&meta_key(&self.list)[..], RECORD_MARK, &self.id.to_be_bytes()].concat()
    }
}

/// The key of a record. The value has no header, so that an element of the largest size fits.
#[derive(Debug, PartialEq)]
pub(crate) struct RecordKey<'a> {
    /// The result of [`Segment::prefix`].
    pub prefix: &'a [u8],
    pub connection: u64,
    pub pop: u64,
    /// The element's place in a pop with a count.
    pub index: u32,
    pub is_back: bool,
}

impl<'a> RecordKey<'a> {
    pub fn decode(key: &'a [u8]) -> Option<Self> {
        let (prefix, mut rest) = key.split_at(key.len().checked_sub(SUFFIX_BYTES)?);
        let connection = rest.get_u64();
        let pop = rest.get_u64();
        let index = rest.get_u32();
        let end = rest.get_u8();
        (end <= 1).then_some(Self { prefix, connection, pop, index, is_back: end == 1 })
    }

    pub fn encode(&self) -> Bytes {
        let connection = self.connection.to_be_bytes();
        let pop = self.pop.to_be_bytes();
        let index = self.index.to_be_bytes();
        [self.prefix, &connection, &pop, &index, &[u8::from(self.is_back)]].concat().into()
    }
}
