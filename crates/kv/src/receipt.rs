//! The keys by which a revert knows its own commits (`docs/internals/design/0029-revert.md`).
//!
//! ```text
//! receipt = the job's first key | "\0receipt" | job's id (8, BE) | transaction's snapshot (8, BE)
//! ```
//!
//! A receipt never has a value. Each transaction of the job deletes one, so the history holds its commit timestamp.

use bytes::Bytes;
use drover_hlc::Timestamp;

const LABEL: &[u8] = b"\0receipt";
/// Enough of the first key to lie within the grant that covers it.
const START_BYTES: usize = 512;

/// The prefix of all receipts of a job.
pub fn prefix(start: &[u8], job: Timestamp) -> Bytes {
    [&start[..start.len().min(START_BYTES)], LABEL, &job.raw().to_be_bytes()].concat().into()
}

/// The receipt of one transaction.
pub fn key(prefix: &[u8], snapshot: Timestamp) -> Bytes {
    [prefix, &snapshot.raw().to_be_bytes()].concat().into()
}

/// Whether a key has the form of a receipt.
pub fn is_receipt(key: &[u8]) -> bool {
    key.split_last_chunk::<16>().is_some_and(|(rest, _)| rest.ends_with(LABEL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_matches_golden_bytes() {
        let receipt = key(&prefix(b"a/", Timestamp::from_raw(1)), Timestamp::from_raw(2));
        assert_eq!(&receipt[..], b"a/\0receipt\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02");
        assert!(is_receipt(&receipt) && !is_receipt(&receipt[..receipt.len() - 1]) && !is_receipt(b"a/"));
    }
}
