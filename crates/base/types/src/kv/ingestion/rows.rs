//! Rows in key order, packed into chunks, so that no row needs an allocation. Numbers are big-endian:
//!
//! ```text
//! key length (4) | value length (4) | expiry, or zero (8) | key | value
//! ```

use std::fmt;

use bytes::Bytes;

use crate::{Error, Interval, Reason, Timestamp};

const HEADER_BYTES: usize = 16;

/// One row of [`SortedRows`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PackedRow<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// Reads at or above this timestamp do not see the row.
    pub expire_at: Option<Timestamp>,
}

impl<'a> PackedRow<'a> {
    /// The size of the row in a chunk.
    pub fn packed_bytes(&self) -> usize {
        HEADER_BYTES + self.key.len() + self.value.len()
    }

    pub(super) fn pack(&self, chunk: &mut Vec<u8>) -> Result<(), Error> {
        let (Ok(key_bytes), Ok(value_bytes)) = (u32::try_from(self.key.len()), u32::try_from(self.value.len())) else {
            return Err(Error::definite(Reason::ValueTooLarge, "the row has 4 GiB or more; nothing was changed"));
        };
        // Zero means no expiry, and timestamp one has passed too.
        let expiry = self.expire_at.map_or(0, |at| at.raw().max(1));
        chunk.extend_from_slice(&key_bytes.to_be_bytes());
        chunk.extend_from_slice(&value_bytes.to_be_bytes());
        chunk.extend_from_slice(&expiry.to_be_bytes());
        chunk.extend_from_slice(self.key);
        chunk.extend_from_slice(self.value);
        Ok(())
    }

    /// Takes the first row off `rest`. Returns `None`, and leaves `rest` alone, unless it starts with a whole row.
    fn unpack(rest: &mut &'a [u8]) -> Option<Self> {
        let bytes = *rest;
        let (key_bytes, bytes) = bytes.split_first_chunk::<4>()?;
        let (value_bytes, bytes) = bytes.split_first_chunk::<4>()?;
        let (expiry, bytes) = bytes.split_first_chunk::<8>()?;
        let (key, bytes) = bytes.split_at_checked(u32::from_be_bytes(*key_bytes) as usize)?;
        let (value, bytes) = bytes.split_at_checked(u32::from_be_bytes(*value_bytes) as usize)?;
        let expiry = u64::from_be_bytes(*expiry);
        *rest = bytes;
        Some(Self { key, value, expire_at: (expiry != 0).then(|| Timestamp::from_raw(expiry)) })
    }
}

/// Rows whose keys ascend strictly. Clones share the chunks.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SortedRows {
    /// Each has at least one row, and only whole rows.
    chunks: Vec<Bytes>,
    len: usize,
    packed_bytes: usize,
    /// Empty if there are no rows.
    last_key: Bytes,
}

impl fmt::Debug for SortedRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SortedRows").field("len", &self.len).field("interval", &self.interval()).finish()
    }
}

impl SortedRows {
    /// Appends a chunk of packed rows.
    ///
    /// # Errors
    /// If the chunk ends inside a row, or a key is empty or not above the one before. No row is added then.
    pub fn append(&mut self, chunk: Bytes) -> Result<(), Error> {
        let mut rest = &chunk[..];
        let mut last_key = &self.last_key[..];
        let mut added = 0;
        while let Some(row) = PackedRow::unpack(&mut rest) {
            check_order(last_key, row.key)?;
            last_key = row.key;
            added += 1;
        }
        if !rest.is_empty() {
            return Err(Error::definite(Reason::InvalidArgument, "a chunk ends inside a row; nothing was changed"));
        }
        if added > 0 {
            self.last_key = Bytes::copy_from_slice(last_key);
            self.len += added;
            self.packed_bytes += chunk.len();
            self.chunks.push(chunk);
        }
        Ok(())
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The size of all chunks together.
    pub fn packed_bytes(&self) -> usize {
        self.packed_bytes
    }

    /// The chunks, as [`SortedRows::append`] takes them.
    pub fn chunks(&self) -> &[Bytes] {
        &self.chunks
    }

    /// The rows, in key order.
    pub fn iter(&self) -> impl Iterator<Item = PackedRow<'_>> {
        self.chunks.iter().flat_map(|chunk| {
            let mut rest = &chunk[..];
            std::iter::from_fn(move || PackedRow::unpack(&mut rest))
        })
    }

    /// The highest key, unless there are no rows.
    pub fn last_key(&self) -> Option<&Bytes> {
        (!self.is_empty()).then_some(&self.last_key)
    }

    /// The interval from the first key through the last, unless there are no rows.
    pub fn interval(&self) -> Option<Interval> {
        let first = Interval::point(Bytes::copy_from_slice(self.iter().next()?.key));
        Some(first.hull(&Interval::point(self.last_key.clone())))
    }

    /// Removes and returns the rows before the first one that `is_taken` rejects. Copies no row.
    pub fn take_while(&mut self, mut is_taken: impl FnMut(PackedRow<'_>) -> bool) -> SortedRows {
        let mut taken = SortedRows::default();
        let mut last_key: &[u8] = &[];
        for row in self.iter().take_while(|row| is_taken(*row)) {
            taken.len += 1;
            taken.packed_bytes += row.packed_bytes();
            last_key = row.key;
        }
        taken.last_key = Bytes::copy_from_slice(last_key);
        let mut missing = taken.packed_bytes;
        for chunk in &mut self.chunks {
            if missing == 0 {
                break;
            }
            let front = chunk.split_to(missing.min(chunk.len()));
            missing -= front.len();
            taken.chunks.push(front);
        }
        self.chunks.retain(|chunk| !chunk.is_empty());
        self.len -= taken.len;
        self.packed_bytes -= taken.packed_bytes;
        if self.len == 0 {
            self.last_key = Bytes::new();
        }
        taken
    }

    /// Removes and returns the first rows that fit into `packed_bytes`.
    pub fn take_bytes(&mut self, packed_bytes: usize) -> SortedRows {
        if packed_bytes >= self.packed_bytes {
            return std::mem::take(self);
        }
        let mut total = 0;
        self.take_while(|row| {
            total += row.packed_bytes();
            total <= packed_bytes
        })
    }
}

/// `previous` is empty before the first row.
pub(super) fn check_order(previous: &[u8], key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::definite(Reason::KeyEmpty, "the key is empty; keys have at least 1 byte"));
    }
    if key <= previous {
        let message = "the keys do not ascend; nothing was changed; sort the rows, and keep one for each key";
        return Err(Error::definite(Reason::InvalidArgument, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::End;

    fn chunk(keys: &[&str]) -> Bytes {
        let mut chunk = Vec::new();
        for key in keys {
            PackedRow { key: key.as_bytes(), value: b"v", expire_at: None }.pack(&mut chunk).unwrap();
        }
        chunk.into()
    }

    fn keys(rows: &SortedRows) -> String {
        rows.iter().map(|row| std::str::from_utf8(row.key).unwrap()).collect()
    }

    #[test]
    fn golden_bytes_of_a_row() {
        let row = PackedRow { key: b"k", value: b"vw", expire_at: Some(Timestamp::from_raw(9)) };
        let golden = b"\0\0\0\x01\0\0\0\x02\0\0\0\0\0\0\0\x09kvw";
        let mut packed = Vec::new();
        row.pack(&mut packed).unwrap();
        assert_eq!(packed, golden);
        assert_eq!(row.packed_bytes(), golden.len());
        assert_eq!(PackedRow::unpack(&mut &golden[..]), Some(row));
    }

    #[test]
    fn a_malformed_or_unsorted_chunk_adds_no_row() {
        let mut rows = SortedRows::default();
        rows.append(chunk(&["b", "c"])).unwrap();
        let whole = chunk(&["d", "e"]);
        for (bad, reason) in [
            (whole.slice(..whole.len() - 1), Reason::InvalidArgument),
            (whole.slice(..3), Reason::InvalidArgument),
            (chunk(&["c"]), Reason::InvalidArgument),
            (chunk(&["e", "d"]), Reason::InvalidArgument),
            (chunk(&[""]), Reason::KeyEmpty),
        ] {
            assert_eq!(rows.append(bad).unwrap_err().reason, reason);
        }
        rows.append(Bytes::new()).unwrap();
        rows.append(whole).unwrap();
        assert_eq!(keys(&rows), "bcde");
        assert_eq!(rows.interval(), Interval::new("b", End::Key("e\0".into())).ok());
    }

    #[test]
    fn rows_can_be_cut_at_any_key() {
        let all = "abcde";
        for cut in 0..=all.len() {
            let mut rest = SortedRows::default();
            rest.append(chunk(&["a", "b"])).unwrap();
            rest.append(chunk(&["c", "d", "e"])).unwrap();
            let taken = rest.take_bytes(cut * (HEADER_BYTES + 2) + 1);
            for (part, expected) in [(&taken, &all[..cut]), (&rest, &all[cut..])] {
                assert_eq!(keys(part), expected);
                assert_eq!(part.len(), expected.len());
                assert_eq!(part.packed_bytes(), part.chunks().iter().map(Bytes::len).sum::<usize>());
                assert_eq!(part.last_key().map(|key| key[0]), expected.bytes().last());
            }
        }
    }
}
