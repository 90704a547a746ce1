//! A key and a value, as files and buffers store them.
//!
//! ```text
//! record    size of the key (varint) | size of the value (varint) | key | value
//! ```

use std::ops::Range;

use prost::{decode_length_delimiter, encode_length_delimiter, length_delimiter_len};

/// The offsets of a record's key and value. The next record starts where the value ends.
#[derive(Debug, Default)]
pub(crate) struct Record {
    pub(crate) key: Range<usize>,
    pub(crate) value: Range<usize>,
}

impl Record {
    /// Reads the record that starts at `offset`. Returns `None` unless `records` has all of it.
    pub(crate) fn decode(records: &[u8], offset: usize) -> Option<Self> {
        let mut rest = records.get(offset..)?;
        let key_bytes = decode_length_delimiter(&mut rest).ok()?;
        let value_bytes = decode_length_delimiter(&mut rest).ok()?;
        if key_bytes.checked_add(value_bytes)? > rest.len() {
            return None;
        }
        let key_start = records.len() - rest.len();
        let value_start = key_start + key_bytes;
        Some(Self { key: key_start..value_start, value: value_start..value_start + value_bytes })
    }

    /// Returns the key and the value, given the bytes that the record was decoded from.
    pub(crate) fn read<'a>(&self, records: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        (&records[self.key.clone()], &records[self.value.clone()])
    }
}

/// Appends a record whose value is the concatenation of `value`.
pub(crate) fn encode(records: &mut Vec<u8>, key: &[u8], value: &[&[u8]]) {
    encode_length_delimiter(key.len(), records).expect("a vector grows");
    encode_length_delimiter(total_bytes(value), records).expect("a vector grows");
    records.extend_from_slice(key);
    for part in value {
        records.extend_from_slice(part);
    }
}

/// The number of bytes that [`encode`] appends.
pub(crate) fn encoded_bytes(key: &[u8], value: &[&[u8]]) -> usize {
    let value_bytes = total_bytes(value);
    length_delimiter_len(key.len()) + length_delimiter_len(value_bytes) + key.len() + value_bytes
}

fn total_bytes(parts: &[&[u8]]) -> usize {
    parts.iter().map(|part| part.len()).sum()
}
