//! The value of a key's *metadata row*, which is its first row.
//!
//! ```text
//! string              00 | value
//! small collection    kind | state | (element | value)*
//! large collection    10 + kind | state | generation (8) | extents
//!   or                30 + kind | state | generation (8) | width, or 0 | deletions | is trimmed | extents
//! paged string        a large collection of kind 0
//! state               a count, and that many integers; the others are zero
//! ```

use bytes::{Buf, Bytes};

use super::codec::{put_bytes, put_extents, put_integer, take_bytes, take_extents, take_integer};
use super::tree::Tree;
use super::{Generation, Pairs, damaged, name};
use crate::{Error, Result};

const LARGE: u8 = 0x10;
const EXTENDED: u8 = 0x20;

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

/// A collection's *type state*: integers whose meaning depends on its type, such as the front position of a list or the
/// last id of a stream.
pub(crate) type TypeState = [u64; 6];

/// Where a collection's elements are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Elements {
    /// In the metadata row, ascending.
    Inline(Pairs),
    Rows(Tree),
}

/// A key's metadata row: its type, its expiry, and either its content or where that is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyMeta {
    /// Unix time in milliseconds.
    pub expire_at: Option<u64>,
    kind: Kind,
    value: Bytes,
}

/// The value of a string's metadata row.
pub(crate) fn encode_string(string: &[u8]) -> Bytes {
    [&[Kind::String as u8], string].concat().into()
}

/// [`KeyMeta::string`] of a metadata row's value.
pub(crate) fn decode_string(value: Bytes) -> Result<Option<Bytes>> {
    KeyMeta::decode(value, None)?.string()
}

impl KeyMeta {
    pub fn of_string(string: impl AsRef<[u8]>, expire_at: Option<u64>) -> Self {
        Self { expire_at, kind: Kind::String, value: encode_string(string.as_ref()) }
    }

    pub(super) fn of_collection(
        kind: Kind,
        type_state: &TypeState,
        elements: &Elements,
        expire_at: Option<u64>,
    ) -> Self {
        let used = type_state.iter().rposition(|integer| *integer != 0).map_or(0, |last| last + 1);
        let mut out = vec![kind as u8, used as u8];
        type_state[..used].iter().for_each(|integer| put_integer(&mut out, *integer));
        match elements {
            Elements::Inline(pairs) => {
                pairs.iter().flat_map(|(element, value)| [element, value]).for_each(|bytes| put_bytes(&mut out, bytes));
            }
            Elements::Rows(tree) => {
                out[0] |= LARGE;
                out.extend(tree.generation);
                let extension = [tree.width.unwrap_or(0) as u64, tree.deletions, tree.is_trimmed.into()];
                if extension != [0; 3] {
                    out[0] |= EXTENDED;
                    extension.into_iter().for_each(|integer| put_integer(&mut out, integer));
                }
                put_extents(&mut out, &tree.extents);
            }
        }
        Self { expire_at, kind, value: out.into() }
    }

    /// Reads only the type. The rest is decoded on demand.
    pub(super) fn decode(value: Bytes, expire_at: Option<u64>) -> Result<Self> {
        let (_, value) = name::split(value)?;
        let Some(tag @ (0x00..=0x05 | 0x10..=0x15 | 0x31..=0x35)) = value.first() else { return Err(damaged()) };
        Ok(Self { expire_at, kind: Kind::ALL[usize::from(tag & !(LARGE | EXTENDED))], value })
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The value of the row, without a long name.
    pub fn encoded(&self) -> &Bytes {
        &self.value
    }

    /// Whether the elements have rows of their own.
    pub fn is_large(&self) -> bool {
        self.value[0] & LARGE != 0
    }

    /// Returns the string, or `None` if it is stored in pages. Fails with `WRONGTYPE` for another type.
    pub fn string(&self) -> Result<Option<Bytes>> {
        if self.kind == Kind::String {
            Ok((!self.is_large()).then(|| self.value.slice(1..)))
        } else {
            Err(Error::WRONG_TYPE)
        }
    }

    pub(super) fn collection(&self) -> Result<(TypeState, Elements)> {
        decode_collection(&mut self.value.slice(1..), self.value[0]).ok_or_else(damaged)
    }

    pub(super) fn generation(&self) -> Result<Option<Generation>> {
        Ok(self.tree()?.map(|tree| tree.generation))
    }

    pub(super) fn tree(&self) -> Result<Option<Tree>> {
        Ok(match self.is_large().then(|| self.collection()).transpose()? {
            Some((_, Elements::Rows(tree))) => Some(tree),
            Some((_, Elements::Inline(_))) | None => None,
        })
    }
}

fn decode_collection(input: &mut Bytes, tag: u8) -> Option<(TypeState, Elements)> {
    let mut type_state = TypeState::default();
    for integer in type_state.get_mut(..usize::from(input.try_get_u8().ok()?))? {
        *integer = take_integer(input)?;
    }
    if tag & LARGE == 0 {
        let mut pairs = Vec::new();
        while !input.is_empty() {
            pairs.push((take_bytes(input)?, take_bytes(input)?));
        }
        return pairs.is_sorted_by(|a, b| a.0 < b.0).then_some((type_state, Elements::Inline(pairs)));
    }
    let mut tree = Tree::new(input.try_get_u64().ok()?.to_be_bytes());
    if tag & EXTENDED != 0 {
        tree.width = Some(usize::try_from(take_integer(input)?).ok()?).filter(|width| *width > 0);
        tree.deletions = take_integer(input)?;
        tree.is_trimmed = take_integer(input)? != 0;
    }
    tree.extents = take_extents(input)?;
    Some((type_state, Elements::Rows(tree)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::extents::{Extent, Extents};

    #[test]
    fn golden_bytes() {
        assert_eq!(encode_string(b"ab"), b"\0ab"[..]);
        let inline = Elements::Inline(vec![("".into(), "v".into()), ("ab".into(), "".into())]);
        let extent = Extent { low: "a".into(), high: "bc".into(), live: 300, deleted: 7 };
        let tree = Tree { extents: Extents { all: vec![extent], has_gaps: true }, ..Tree::new(*b"12345678") };
        let extended = Elements::Rows(Tree { width: Some(256), deletions: 9, is_trimmed: true, ..tree.clone() });
        let rows = Elements::Rows(tree);
        let empty = Elements::Inline(Vec::new());
        for (kind, type_state, elements, bytes) in [
            (Kind::Hash, [0; 6], &inline, &b"\x01\0\0\x01v\x02ab\0"[..]),
            (Kind::Set, [0; 6], &inline, b"\x02\0\0\x01v\x02ab\0"),
            (Kind::List, [0, 128, 0, 0, 0, 0], &rows, b"\x13\x02\0\x80\x0112345678\x01\x01a\x02bc\xac\x02\x07"),
            (Kind::SortedSet, [0; 6], &rows, b"\x14\x0012345678\x01\x01a\x02bc\xac\x02\x07"),
            (Kind::Set, [0; 6], &extended, b"\x32\x0012345678\x80\x02\x09\x01\x01\x01a\x02bc\xac\x02\x07"),
            (Kind::Stream, [u64::MAX, 0, 0, 0, 0, 0], &empty, b"\x05\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ] {
            assert_eq!(KeyMeta::of_collection(kind, &type_state, elements, None).value, bytes);
            let meta = KeyMeta::decode(bytes.into(), None).unwrap();
            assert_eq!((meta.kind, meta.collection().unwrap()), (kind, (type_state, elements.clone())));
        }
    }

    #[test]
    fn malformed_metadata_rows_are_refused() {
        let empty_extent = b"\x11\x0012345678\0\0\0\0\0";
        for bytes in [&b""[..], b"\x06\0", b"\x10", b"\x01\x07", b"\x01\0\x02a", b"\x01\0\0\0\0\0", empty_extent] {
            assert!(KeyMeta::decode(bytes.into(), None).and_then(|meta| meta.collection()).is_err(), "{bytes:?}");
        }
    }
}
