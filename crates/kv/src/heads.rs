//! Scans that return only the *head* of each value: its first bytes, then its full length (4 bytes, big-endian).
//!
//! The types of a scan are released and can get no field, so inside a node such a scan has a marked byte limit. No
//! message carries the mark: peers have a field for it, and decoders remove it from a client's limits.

use bytes::Bytes;

use crate::ScanLimits;

/// The upper half of a marked byte limit. The lower half is the limit.
const MARK: u64 = 0xFFFF_FFFE << 32;
const LIMIT: u64 = u32::MAX as u64;

/// Limits that ask for heads if `heads` is set, and otherwise do not. Since cluster version 0.5.
pub fn mark(limits: ScanLimits, heads: bool) -> ScanLimits {
    match heads {
        true => ScanLimits { bytes: MARK | limits.bytes.min(LIMIT), ..limits },
        false if unmark(limits).1 => ScanLimits { bytes: u64::MAX, ..limits },
        false => limits,
    }
}

/// The limits themselves, and whether they ask for heads.
pub fn unmark(limits: ScanLimits) -> (ScanLimits, bool) {
    let heads = limits.bytes & !LIMIT == MARK;
    (if heads { ScanLimits { bytes: limits.bytes & LIMIT, ..limits } } else { limits }, heads)
}

/// The head of a value of `length` bytes that starts with `first`.
pub fn encode(first: &[u8], length: usize) -> Bytes {
    [first, &u32::try_from(length).expect("a value has less than 4 GiB").to_be_bytes()].concat().into()
}

/// Leaves the value's first bytes in `head`, and returns its full length.
pub fn take_length(head: &mut Bytes) -> Option<usize> {
    let (first, length) = head.split_last_chunk().map(|(first, length)| (first.len(), u32::from_be_bytes(*length)))?;
    head.truncate(first);
    Some(length as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_limit_of_a_client_asks_for_heads() {
        for bytes in [0, 7, LIMIT + 1, MARK, MARK | 7, u64::MAX] {
            for heads in [false, true] {
                let (limits, is_marked) = unmark(mark(ScanLimits { rows: 3, bytes }, heads));
                assert_eq!((limits.rows, limits.bytes.min(LIMIT), is_marked), (3, bytes.min(LIMIT), heads));
            }
        }
    }

    #[test]
    fn a_head_has_its_golden_bytes() {
        let mut head = encode(b"ab", 258);
        assert_eq!(head, "ab\0\0\x01\x02");
        assert_eq!((take_length(&mut head), take_length(&mut head), head), (Some(258), None, "ab".into()));
    }
}
