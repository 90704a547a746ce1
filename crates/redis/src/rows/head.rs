//! The value of a key's first row.
//!
//! ```text
//! string              00 | value
//! small collection    kind | meta | (element | value)*
//! large collection    10 + kind | meta | generation (8) | has gaps | (low | high | live | deleted)*
//! meta                a count, and that many integers; the others are zero
//! ```
//!
//! Integers are LEB128. Elements, their values and bounds start with their length.

use bytes::{Buf, Bytes};

use super::extents::{Extent, Extents};
use super::{Generation, damaged};
use crate::{Error, Result};

const LARGE: u8 = 0x10;
/// No collection comes near this, and sums of such counts cannot overflow.
const MAX_COUNT: u64 = 1 << 40;

/// The type of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    String = 0,
    Hash = 1,
    Set = 2,
    List = 3,
    SortedSet = 4,
    Stream = 5,
}

impl Kind {
    const ALL: [Kind; 6] = [Kind::String, Kind::Hash, Kind::Set, Kind::List, Kind::SortedSet, Kind::Stream];

    /// The reply of `TYPE`.
    pub fn name(self) -> &'static str {
        ["string", "hash", "set", "list", "zset", "stream"][self as usize]
    }
}

/// The integers that a collection's type keeps for itself.
pub(crate) type Meta = [u64; 6];

/// Where a collection's elements are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Elements {
    /// In the head, ascending.
    Inline(Vec<(Bytes, Bytes)>),
    Rows(Generation, Extents),
}

/// A key's type, expiry and encoded content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Head {
    /// Unix time in milliseconds.
    pub expire_at: Option<u64>,
    kind: Kind,
    value: Bytes,
}

/// The value of a string's head.
pub(crate) fn encode_string(string: &[u8]) -> Bytes {
    [&[Kind::String as u8], string].concat().into()
}

/// The string in a head's value, or `WRONGTYPE`.
pub(crate) fn decode_string(value: Bytes) -> Result<Bytes> {
    Head::decode(value, None)?.string()
}

impl Head {
    pub fn of_string(string: impl AsRef<[u8]>, expire_at: Option<u64>) -> Self {
        Self { expire_at, kind: Kind::String, value: encode_string(string.as_ref()) }
    }

    pub(super) fn of_collection(kind: Kind, meta: &Meta, elements: &Elements, expire_at: Option<u64>) -> Self {
        let used = meta.iter().rposition(|integer| *integer != 0).map_or(0, |last| last + 1);
        let mut out = vec![kind as u8, used as u8];
        meta[..used].iter().for_each(|integer| put_integer(&mut out, *integer));
        match elements {
            Elements::Inline(pairs) => {
                pairs.iter().flat_map(|(element, value)| [element, value]).for_each(|bytes| put_bytes(&mut out, bytes));
            }
            Elements::Rows(generation, extents) => {
                out[0] |= LARGE;
                out.extend(generation);
                out.push(extents.has_gaps.into());
                for Extent { low, high, live, deleted } in &extents.all {
                    put_bytes(&mut out, low);
                    put_bytes(&mut out, high);
                    put_integer(&mut out, *live);
                    put_integer(&mut out, *deleted);
                }
            }
        }
        Self { expire_at, kind, value: out.into() }
    }

    /// Reads only the type. The rest is decoded on demand.
    pub(super) fn decode(value: Bytes, expire_at: Option<u64>) -> Result<Self> {
        let kind = value.first().filter(|tag| **tag != LARGE).and_then(|tag| Kind::ALL.get(usize::from(tag & !LARGE)));
        Ok(Self { expire_at, kind: *kind.ok_or_else(damaged)?, value })
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The value of the row.
    pub fn encoded(&self) -> &Bytes {
        &self.value
    }

    /// Whether the elements have rows of their own.
    pub fn is_large(&self) -> bool {
        self.value[0] & LARGE != 0
    }

    /// The string, or `WRONGTYPE`.
    pub fn string(&self) -> Result<Bytes> {
        if self.kind == Kind::String { Ok(self.value.slice(1..)) } else { Err(Error::WRONG_TYPE) }
    }

    pub(super) fn collection(&self) -> Result<(Meta, Elements)> {
        decode_collection(&mut self.value.slice(1..), self.is_large()).ok_or_else(damaged)
    }

    pub(super) fn generation(&self) -> Result<Option<Generation>> {
        Ok(match self.is_large().then(|| self.collection()).transpose()? {
            Some((_, Elements::Rows(generation, _))) => Some(generation),
            Some((_, Elements::Inline(_))) | None => None,
        })
    }
}

fn decode_collection(input: &mut Bytes, is_large: bool) -> Option<(Meta, Elements)> {
    let mut meta = Meta::default();
    for integer in meta.get_mut(..usize::from(input.try_get_u8().ok()?))? {
        *integer = take_integer(input)?;
    }
    if !is_large {
        let mut pairs = Vec::new();
        while !input.is_empty() {
            pairs.push((take_bytes(input)?, take_bytes(input)?));
        }
        return pairs.is_sorted_by(|a, b| a.0 < b.0).then_some((meta, Elements::Inline(pairs)));
    }
    let generation = input.try_get_u64().ok()?.to_be_bytes();
    let mut extents = Extents { all: Vec::new(), has_gaps: input.try_get_u8().ok()? != 0 };
    while !input.is_empty() {
        let (low, high) = (take_bytes(input)?, take_bytes(input)?);
        let (live, deleted) = (take_integer(input)?, take_integer(input)?);
        let is_in_order = low <= high && extents.all.last().is_none_or(|last| last.high < low);
        if !is_in_order || live == 0 || live.max(deleted) > MAX_COUNT {
            return None;
        }
        extents.all.push(Extent { low, high, live, deleted });
    }
    Some((meta, Elements::Rows(generation, extents)))
}

fn put_integer(out: &mut Vec<u8>, mut integer: u64) {
    while integer >= 0x80 {
        out.push(integer as u8 | 0x80);
        integer >>= 7;
    }
    out.push(integer as u8);
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_integer(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_integer(input: &mut Bytes) -> Option<u64> {
    let mut integer = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = input.try_get_u8().ok()?;
        integer |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(integer);
        }
    }
    None
}

fn take_bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(take_integer(input)?).ok()?;
    (length <= input.len()).then(|| input.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(encode_string(b"ab"), b"\0ab"[..]);
        let inline = Elements::Inline(vec![("".into(), "v".into()), ("ab".into(), "".into())]);
        let extent = Extent { low: "a".into(), high: "bc".into(), live: 300, deleted: 7 };
        let rows = Elements::Rows(*b"12345678", Extents { all: vec![extent], has_gaps: true });
        let empty = Elements::Inline(Vec::new());
        for (kind, meta, elements, bytes) in [
            (Kind::Hash, [0; 6], &inline, &b"\x01\0\0\x01v\x02ab\0"[..]),
            (Kind::Set, [0; 6], &inline, b"\x02\0\0\x01v\x02ab\0"),
            (Kind::List, [0, 128, 0, 0, 0, 0], &rows, b"\x13\x02\0\x80\x0112345678\x01\x01a\x02bc\xac\x02\x07"),
            (Kind::SortedSet, [0; 6], &rows, b"\x14\x0012345678\x01\x01a\x02bc\xac\x02\x07"),
            (Kind::Stream, [u64::MAX, 0, 0, 0, 0, 0], &empty, b"\x05\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ] {
            assert_eq!(Head::of_collection(kind, &meta, elements, None).value, bytes);
            let head = Head::decode(bytes.into(), None).unwrap();
            assert_eq!((head.kind, head.collection().unwrap()), (kind, (meta, elements.clone())));
        }
    }

    #[test]
    fn malformed_heads_are_refused() {
        let empty_extent = b"\x11\x0012345678\0\0\0\0\0";
        for bytes in [&b""[..], b"\x06\0", b"\x10", b"\x01\x07", b"\x01\0\x02a", b"\x01\0\0\0\0\0", empty_extent] {
            assert!(Head::decode(bytes.into(), None).and_then(|head| head.collection()).is_err(), "{bytes:?}");
        }
    }
}
