//! Records which keys a revert has handled, across all its runs and ranges.
//!
//! Each key that the job writes or skips gets a marker: a neighbouring key that lasts as long as the key's history. No
//! two commits share a timestamp, so the revert wrote a version if its marker has that version's timestamp.

use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use drover_client::Timestamp;
use drover_types::revert_marker::{Form, RevertMarker, START_BYTES};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub struct Markers {
    job: Timestamp,
    /// The prefixes under which the job cannot write.
    refused: Vec<Bytes>,
    /// Whether this run writes markers. It writes the hidden form, and also reads the listed form of older releases.
    pub is_writing: bool,
    /// Whether this run has read a marker.
    pub any_found: AtomicBool,
}

impl Markers {
    pub fn new(job: Timestamp, refused: Vec<Bytes>) -> Self {
        Self { job, refused, is_writing: false, any_found: AtomicBool::new(false) }
    }

    /// The marker of a key.
    pub fn of(&self, key: &[u8], form: Form) -> Bytes {
        // The key that equals a prefix belongs to `default`, but every longer one to the keyspace.
        let length = key.len() - usize::from(self.refused.iter().any(|prefix| prefix == key));
        let (start, rest) = key.split_at(length.min(START_BYTES));
        RevertMarker::key(start, form, xxh3_64_with_seed(rest, self.job.raw()))
    }
}
