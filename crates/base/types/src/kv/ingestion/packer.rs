//! Collects the rows of one ingestion.

use bytes::Bytes;

use super::rows::{PackedRow, SortedRows, check_order};
use crate::{Error, Timestamp};

/// A chunk is one message. At this size, a node charges it apart from the largest requests.
const CHUNK_BYTES: usize = 256 << 10;

/// Packs rows, which must come in key order, into [`SortedRows`].
#[derive(Default)]
pub struct RowPacker {
    closed: SortedRows,
    open: Vec<u8>,
    last_key: Vec<u8>,
}

impl RowPacker {
    /// The packed size of the rows that make a good file.
    pub const FILE_BYTES: usize = 32 << 20;

    /// Copies a row. Reads at or above `expire_at` will not see it.
    ///
    /// # Errors
    /// If the key is empty, or not above the last one since [`RowPacker::take`]. The row is not added then.
    pub fn push(&mut self, key: &[u8], value: &[u8], expire_at: Option<Timestamp>) -> Result<(), Error> {
        check_order(&self.last_key, key)?;
        let row = PackedRow { key, value, expire_at };
        if self.open.len() + row.packed_bytes() > CHUNK_BYTES {
            self.close_chunk();
            self.open.reserve_exact(CHUNK_BYTES.max(row.packed_bytes()));
        }
        row.pack(&mut self.open)?;
        key.clone_into(&mut self.last_key);
        Ok(())
    }

    /// The packed size of the rows so far.
    pub fn packed_bytes(&self) -> usize {
        self.closed.packed_bytes() + self.open.len()
    }

    /// Whether the rows have reached [`RowPacker::FILE_BYTES`].
    pub fn is_full(&self) -> bool {
        self.packed_bytes() >= Self::FILE_BYTES
    }

    /// Returns the rows so far, and starts over.
    pub fn take(&mut self) -> SortedRows {
        self.close_chunk();
        self.last_key.clear();
        std::mem::take(&mut self.closed)
    }

    fn close_chunk(&mut self) {
        let chunk = Bytes::from(std::mem::take(&mut self.open));
        self.closed.append(chunk).expect("the packer checks each row");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_back_as_they_were_packed_and_a_large_one_gets_its_own_chunk() {
        let large = vec![7; CHUNK_BYTES];
        let rows = [
            PackedRow { key: b"a", value: b"", expire_at: None },
            PackedRow { key: b"b", value: &large, expire_at: Some(Timestamp::from_raw(5)) },
            PackedRow { key: b"c", value: b"v", expire_at: None },
        ];
        let mut packer = RowPacker::default();
        for row in rows {
            packer.push(row.key, row.value, row.expire_at).unwrap();
        }
        assert!(packer.push(b"c", b"again", None).is_err());
        let packed = packer.take();
        assert!(packed.iter().eq(rows));
        assert_eq!(packed.chunks().len(), 3);
        assert!(packer.take().is_empty());
    }

    #[test]
    fn an_expiry_of_zero_has_passed() {
        let mut packer = RowPacker::default();
        packer.push(b"k", b"v", Some(Timestamp::ZERO)).unwrap();
        let rows = packer.take();
        assert_eq!(rows.iter().next().unwrap().expire_at, Some(Timestamp::from_raw(1)));
    }
}
