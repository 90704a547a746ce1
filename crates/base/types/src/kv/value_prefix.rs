//! What a scan with `prefixes_only` returns in place of a value: its first bytes, then its full length (4 bytes,
//! big-endian).

use bytes::Bytes;

/// Encodes the prefix `first` of a value that has `length` bytes.
pub fn encode(first: &[u8], length: usize) -> Bytes {
    [first, &u32::try_from(length).expect("a value has less than 4 GiB").to_be_bytes()].concat().into()
}

/// Leaves the value's first bytes in `encoded`, and returns its full length.
pub fn take_length(encoded: &mut Bytes) -> Option<usize> {
    let (first, length) =
        encoded.split_last_chunk().map(|(first, length)| (first.len(), u32::from_be_bytes(*length)))?;
    encoded.truncate(first);
    Some(length as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_its_golden_bytes() {
        let mut prefix = encode(b"ab", 258);
        assert_eq!(prefix, "ab\0\0\x01\x02");
        assert_eq!((take_length(&mut prefix), take_length(&mut prefix), prefix), (Some(258), None, "ab".into()));
    }
}
