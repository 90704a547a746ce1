//! Which keys one job has handled, whichever process and range it ran with.
//!
//! Each key that the job writes or skips gets one receipt, which lies beside it and lasts as long as its history. No two
//! commits share a timestamp, so a version is the job's own exactly if its receipt has the same.

use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use drover_client::Timestamp;
use drover_kv::receipt;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub struct Receipts {
    job: Timestamp,
    /// The prefixes under which the job cannot write.
    refused: Vec<Bytes>,
    /// Whether this run has read a receipt.
    pub any_found: AtomicBool,
}

impl Receipts {
    pub fn new(job: Timestamp, refused: Vec<Bytes>) -> Self {
        Self { job, refused, any_found: AtomicBool::new(false) }
    }

    /// The receipt of a key.
    pub fn of(&self, key: &Bytes) -> Bytes {
        // The key that equals a prefix belongs to `default`, but every longer one to the keyspace.
        let length = key.len() - usize::from(self.refused.contains(key));
        let (start, rest) = key.split_at(length.min(receipt::START_BYTES));
        receipt::key(start, xxh3_64_with_seed(rest, self.job.raw()))
    }
}
