//! The keys by which a revert knows its own writes (`docs/internals/design/0029-revert.md`).
//!
//! ```text
//! receipt = the start of the written key | LABEL (16) | hash of the job and the key's rest (8, BE)
//! ```
//!
//! A receipt never has a value. The transaction that writes a key deletes it, so the history holds its commit timestamp.

use bytes::Bytes;

/// Its second half was chosen at random, so that no application's key has it by accident.
const LABEL: &[u8] = b"\0receipt\x9d\xe3\x8b\xc7\xf1\xa6\xd4\xb2";
/// Enough of a key to lie within every grant that covers it.
pub const START_BYTES: usize = 512;

/// The receipt of a key that begins with `start`.
pub fn key(start: &[u8], hash: u64) -> Bytes {
    [start, LABEL, &hash.to_be_bytes()].concat().into()
}

/// Whether a key has the form of a receipt.
pub fn is_receipt(key: &[u8]) -> bool {
    key.split_last_chunk::<8>().is_some_and(|(rest, _)| rest.ends_with(LABEL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_matches_golden_bytes() {
        assert_eq!(&key(b"a/", 2)[..], b"a/\0receipt\x9d\xe3\x8b\xc7\xf1\xa6\xd4\xb2\0\0\0\0\0\0\0\x02");
        assert!(is_receipt(&key(b"a/", 2)));
    }

    #[test]
    fn an_applications_receipt_with_an_id_is_not_one() {
        assert!(!is_receipt(b"order\0receipt0123456789abcdef") && !is_receipt(b"a/"));
    }
}
