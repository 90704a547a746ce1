//! Remembers the ids in the queue jobs that were recently popped through this node, for admission on a full disk.
//!
//! A worker retries a job, promotes it or enqueues its successor with the same commands as a producer, and may lose the
//! job if they are refused. In any library, such a write contains the popped job's id, which tells it from a new job.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::Reply;

/// How much of each end of a job is searched for ids. Libraries put their own fields before or after the arguments.
const EDGE_BYTES: usize = 1024;
const MIN_ID_BYTES: usize = 16;
/// An id that is popped more often than this earns no credit. It must name something that many jobs share, such as a
/// tenant.
const MAX_TAKES: usize = 64;
/// Extra bytes that a requeued job may have, such as a stack trace.
const SLACK_BYTES: usize = 16 << 10;
/// The writes that one pop pays for. They are few, because unrelated new jobs may contain the same id, such as a
/// user's.
const WRITES_PER_TAKE: u8 = 2;
const GENERATION_IDS: usize = 100_000;

/// What the writes that repeat an id may still add.
#[derive(Default)]
struct Credit {
    writes: u8,
    /// The largest size of each write.
    bytes: usize,
    takes: usize,
}

/// The credit of recently popped jobs, by the hash of their ids. When the young generation is full, the old one is
/// dropped.
#[derive(Default)]
pub(super) struct TakenJobs {
    young: HashMap<u64, Credit>,
    old: HashMap<u64, Credit>,
}

impl TakenJobs {
    /// Remembers the jobs in the reply of a pop.
    pub fn remember(&mut self, reply: &Reply) {
        match reply {
            Reply::Array(items) | Reply::Set(items) => items.iter().for_each(|item| self.remember(item)),
            Reply::Map(pairs) => pairs.iter().for_each(|(_, value)| self.remember(value)),
            Reply::Bulk(job) => ids(job).for_each(|id| self.grant(id, 2 * job.len() + SLACK_BYTES)),
            _ => {}
        }
    }

    fn grant(&mut self, id: u64, bytes: usize) {
        if self.young.len() >= GENERATION_IDS {
            self.old = std::mem::take(&mut self.young);
        }
        let credit = self.young.entry(id).or_insert_with(|| self.old.remove(&id).unwrap_or_default());
        credit.takes += 1;
        credit.bytes = bytes.max(credit.bytes);
        credit.writes = if credit.takes <= MAX_TAKES { WRITES_PER_TAKE } else { 0 };
    }

    /// Charges a write of `bytes` to a job whose id is in `text`, and returns whether one could pay.
    pub fn pay(&mut self, text: &[u8], bytes: usize) -> bool {
        ids(text).any(|id| {
            let credit = self.young.get_mut(&id).or(self.old.get_mut(&id));
            credit
                .filter(|credit| credit.writes > 0 && credit.bytes >= bytes)
                .map(|credit| credit.writes -= 1)
                .is_some()
        })
    }
}

/// The hashes of the words that look like a UUID or another random id.
fn ids(text: &[u8]) -> impl Iterator<Item = u64> {
    let (start, end) = if text.len() > 2 * EDGE_BYTES { (EDGE_BYTES, text.len() - EDGE_BYTES) } else { (0, 0) };
    let words = [&text[..start], &text[end..]].into_iter().flat_map(|edge| edge.split(|byte| !is_id_byte(*byte)));
    let is_mixed = |word: &[u8]| word.iter().any(u8::is_ascii_digit) && word.iter().any(u8::is_ascii_alphabetic);
    words.filter(move |word| word.len() >= MIN_ID_BYTES && is_mixed(word)).map(|word| {
        let mut hasher = DefaultHasher::new();
        word.hash(&mut hasher);
        hasher.finish()
    })
}

fn is_id_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(number: usize) -> String {
        let arguments = "x".repeat(20_000);
        format!(r#"{{"tenant":"0123456789abcdef","args":"{arguments}","id":"6f1c2a9e-77b0-4c1d-9d3e-{number:012}"}}"#)
    }

    #[test]
    fn a_taken_job_pays_for_its_own_retry_but_for_no_new_job() {
        let mut taken = TakenJobs::default();
        (0..100).for_each(|number| taken.remember(&Reply::array([Reply::bulk("queue"), Reply::bulk(job(number))])));
        assert!(!taken.pay(job(100).as_bytes(), 1) && !taken.pay(job(7).as_bytes(), 99_000));
        assert_eq!([(); 3].map(|()| taken.pay(job(7).as_bytes(), 21_000)), [true, true, false]);
        assert!(taken.pay(b"result:6f1c2a9e-77b0-4c1d-9d3e-000000000008", 100));
    }
}
