//! The keys of *nested* maps, which belong to another map, as consumer groups do to their stream.
//!
//! ```text
//! key of its metadata row    that of the parent | "\0nested\0" | family (8) | number (8)
//! ```
//!
//! A nested map has the usual metadata row and generations, and may be a parent itself. The *family* is a random id,
//! stored as the last integer of the parent's type state. As with a generation, the sweeper deletes its rows once the
//! parent no longer has it.
//!
//! A transaction validates every metadata row on its way down, so changing a nested map need not rewrite the parent.

use bytes::Bytes;
use drover_types::{Interval, memcomparable};

use super::Generation;

const MARK: &[u8; 8] = b"\0nested\0";
const LEVEL_BYTES: usize = MARK.len() + 2 * size_of::<u64>();
/// The index of the family in a map's type state.
pub(super) const FAMILY: usize = 5;

pub(super) fn key(parent: &[u8], family: u64, number: u64) -> Bytes {
    [parent, MARK, &family.to_be_bytes(), &number.to_be_bytes()].concat().into()
}

/// The rows of all maps that are or were nested in `parent`.
pub(super) fn rows_of(parent: &[u8]) -> Interval {
    Interval::prefix([parent, MARK].concat())
}

/// The key of the metadata row that decides whether `row` is live, and the prefix to delete if it is not.
pub(super) fn owner(row: &Bytes) -> Option<(Bytes, Bytes)> {
    let (_, mut meta_key_bytes) = memcomparable::decode(row).ok()?;
    while row[meta_key_bytes..].starts_with(MARK) && row.len() > meta_key_bytes + LEVEL_BYTES {
        meta_key_bytes += LEVEL_BYTES;
    }
    let prefix_bytes =
        meta_key_bytes + if row[meta_key_bytes..].starts_with(MARK) { LEVEL_BYTES } else { size_of::<Generation>() };
    (row.len() >= prefix_bytes).then(|| (row.slice(..meta_key_bytes), row.slice(..prefix_bytes)))
}

/// The family, if this is the key of a nested metadata row.
pub(super) fn family(key: &[u8]) -> Option<u64> {
    let (parent, _) = owner(&Bytes::copy_from_slice(key))?;
    key[parent.len()..].strip_prefix(MARK)?.first_chunk().copied().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_belongs_to_the_nearest_metadata_row_above_it() {
        let top = Bytes::from("s\0\x01");
        let child = key(&top, 7, 1);
        let grandchild = key(&child, 8, 0);
        assert_eq!(child, "s\0\x01\0nested\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x01");
        assert_eq!([&top, &child, &grandchild].map(|key| family(key)), [None, Some(7), Some(8)]);
        assert_eq!(owner(&grandchild), Some((child.clone(), grandchild.clone())));
        for meta_key in [top, child, grandchild] {
            let prefix = Bytes::from([&meta_key[..], b"12345678"].concat());
            assert_eq!(family(&prefix), None);
            assert_eq!(owner(&key(&prefix, 1, 1)), Some((meta_key, prefix)), "an element can have any bytes");
        }
    }
}
