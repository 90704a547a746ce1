//! Remembers the ids in the queue jobs that were recently popped through this node, for admission on a full disk.
//!
//! A worker retries a job, promotes it or enqueues its successor with the same commands as a producer, and may lose the
//! job if they are refused. In any library, such a write contains the popped job's id, which tells it from a new job.
//! For a job without an id, the [`fingerprint`] of its bytes serves as one.

use std::collections::{HashMap, HashSet, VecDeque};

use bytes::Bytes;

use super::libraries;
use super::tally::Tally;
use crate::Reply;

/// How much of each end of a job is searched for ids. Libraries put their own fields before or after the arguments.
const EDGE_BYTES: usize = 1024;
/// How much is searched while the database is full, for an id that a library names. A stack trace may follow it.
const WIDE_EDGE_BYTES: usize = 32 << 10;
pub(super) const MIN_ID_BYTES: usize = 16;
const MAX_CLAIMED_IDS: usize = 4096;
/// An id that is in more different jobs than this earns no credit. It must name something that they share, such as a
/// tenant.
const MAX_JOBS: usize = 4;
/// Extra bytes that a requeued job may have, such as a stack trace.
const SLACK_BYTES: usize = 16 << 10;
/// The stores that one pop pays for. They are few, because unrelated new jobs may contain the same id, such as a
/// user's.
const STORES_PER_TAKE: u64 = 2;
const GENERATION_IDS: usize = 100_000;
/// What storing a job without an id may cost besides its bytes.
const OVERHEAD_BYTES: u64 = 256;

/// What the writes that repeat an id may still add.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Credit {
    #[prost(uint64, tag = "1")]
    pub stores: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// What is left of [`SLACK_BYTES`]. It is spent last.
    #[prost(uint64, tag = "3")]
    pub slack_bytes: u64,
}

impl Credit {
    /// Returns how much of `owed` it has paid. Its slack also counts against `slack_left`.
    pub fn pay(&mut self, claim: &Claim, owed: usize, slack_left: &mut usize) -> usize {
        let part = self.bytes.min(owed as u64);
        let slack = self.slack_bytes.min(owed as u64 - part).min(*slack_left as u64);
        let Some(stores) = self.stores.checked_sub(claim.stores.into()).filter(|_| part + slack > 0) else { return 0 };
        *self = Self { stores, bytes: self.bytes - part, slack_bytes: self.slack_bytes - slack };
        *slack_left -= slack as usize;
        (part + slack) as usize
    }
}

#[derive(Default)]
struct Entry {
    database: Option<u8>,
    credit: Credit,
    jobs: usize,
}

/// Asks the jobs that a unit names to pay for it.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Claim {
    #[prost(uint32, tag = "1")]
    pub keyspace: u32,
    /// The FNV-1a hashes of the ids.
    #[prost(fixed64, repeated, tag = "2")]
    pub ids: Vec<u64>,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    #[prost(bool, tag = "4")]
    pub stores: bool,
    /// Over a quota, only the jobs of this database pay. On a full disk any job does, because databases share disks.
    #[prost(uint32, optional, tag = "5")]
    pub database: Option<u32>,
    /// Whether the database has grown so far that it hands out no more jobs.
    #[prost(bool, tag = "6")]
    pub is_runaway: bool,
}

impl Claim {
    pub(super) fn new(keyspace: u32, words: &[Bytes], bytes: usize, stores: bool) -> Self {
        let named = words.iter().flat_map(|word| named_ids(word, WIDE_EDGE_BYTES));
        let all = named.chain(words.iter().flat_map(|word| random_ids(word)));
        Self { keyspace, ids: all.take(MAX_CLAIMED_IDS).collect(), bytes: bytes as u64, stores, ..Self::default() }
    }
}

/// The circumstances of a pop.
#[derive(Clone, Copy, Default)]
pub(super) struct Take {
    is_full: bool,
    /// The bytes that have left the database. A job that only moves to another list can be taken any number of times.
    freed_bytes: usize,
    /// Whether the job has only moved to another list or set.
    is_move: bool,
    /// How many levels of its reply can hold jobs without an id. `LMPOP` has three. A stream keeps its entries, which
    /// lie deeper, and so does a script that also adds.
    levels: u8,
}

impl Take {
    pub fn of(tally: &Tally, is_full: bool) -> Self {
        let is_move = tally.commands.iter().all(|(name, ..)| name.ends_with("move") || name.ends_with("poplpush"));
        Self { is_full, is_move, freed_bytes: tally.freed_bytes(), levels: if tally.added_bytes == 0 { 3 } else { 0 } }
    }
}

/// The credit of recently popped jobs, by the hash of their ids. When the young generation is full, the old one is
/// dropped.
#[derive(Default)]
pub(super) struct TakenJobs {
    young: HashMap<u64, Entry>,
    old: HashMap<u64, Entry>,
    /// The ids that the `ledger` has yet to see, the latest first, and whether each already has its row.
    latest: HashMap<Option<u8>, VecDeque<(u64, bool)>>,
}

impl TakenJobs {
    /// Remembers the jobs in the reply of a pop, and returns their ids. Each may add twice its size, because a sorted
    /// set stores its members twice, and some libraries keep a copy of a running job.
    pub fn remember(&mut self, database: Option<u8>, reply: &Reply, take: Take) -> Vec<u64> {
        let Take { is_full, is_move, freed_bytes, levels } = take;
        let mut descend =
            |item: &Reply| self.remember(database, item, Take { levels: levels.saturating_sub(1), ..take });
        match reply {
            Reply::Array(items) | Reply::Set(items) => items.iter().flat_map(descend).collect(),
            Reply::Map(pairs) => pairs.iter().flat_map(|(_, value)| descend(value)).collect(),
            Reply::Bulk(job) => {
                // A job can move any number of times. Its worker earns its size again by removing it.
                let ids = ids_of_job(job, is_full);
                let is_repeated = is_move && ids.iter().all(|id| self.credit(*id).is_some());
                let ids = self.grant(database, ids, if is_repeated { 0 } else { 2 * job.len() }, SLACK_BYTES);
                if ids.is_empty() && levels > 0 {
                    self.grant_unnamed(database, job, is_full && freed_bytes >= job.len())
                } else {
                    ids
                }
            }
            _ => Vec::new(),
        }
    }

    /// Remembers a job that has left a sorted set. Such a removal is never refused, so it earns only what it has freed.
    pub fn remember_unscheduled(&mut self, database: Option<u8>, job: &[u8]) -> Vec<u64> {
        let id = ids_of_job(job, true).pop().unwrap_or_else(|| fingerprint(job));
        self.grant(database, vec![id], 2 * job.len(), 0)
    }

    /// Returns the ids that have earned credit.
    fn grant(&mut self, database: Option<u8>, mut ids: Vec<u64>, bytes: usize, slack_bytes: usize) -> Vec<u64> {
        let is_new_job = ids.iter().any(|id| self.credit(*id).is_none());
        ids.retain(|id| {
            let Entry { credit, jobs, .. } = self.entry(database, *id);
            *jobs += usize::from(is_new_job);
            let bytes = credit.bytes.max(bytes as u64);
            let slack_bytes = credit.slack_bytes.max(slack_bytes as u64);
            *credit = if *jobs <= MAX_JOBS {
                Credit { stores: STORES_PER_TAKE, bytes, slack_bytes }
            } else {
                Credit::default()
            };
            *jobs <= MAX_JOBS
        });
        ids
    }

    /// Lets one more job with these bytes return. Producers may repeat old jobs, so only a job that has
    /// left a full database `is_owed` its size. Any other earns only slack, and only for a few copies.
    fn grant_unnamed(&mut self, database: Option<u8>, job: &[u8], is_owed: bool) -> Vec<u64> {
        let id = fingerprint(job);
        let bytes = 2 * job.len() as u64 + OVERHEAD_BYTES;
        let credit = &mut self.entry(database, id).credit;
        let stores = (credit.stores + 1).min(if is_owed { u64::MAX } else { MAX_JOBS as u64 });
        *credit = match is_owed {
            true => Credit { stores, bytes: (credit.bytes + bytes).min(stores * bytes), ..*credit },
            false => Credit { stores, bytes: 0, slack_bytes: stores * bytes },
        };
        vec![id]
    }

    fn entry(&mut self, database: Option<u8>, id: u64) -> &mut Entry {
        if self.young.len() >= GENERATION_IDS {
            self.old = std::mem::take(&mut self.young);
        }
        let entry = self.young.entry(id).or_insert_with(|| self.old.remove(&id).unwrap_or_default());
        entry.database = database;
        entry
    }

    pub fn credit(&self, id: u64) -> Option<Credit> {
        self.young.get(&id).or_else(|| self.old.get(&id)).map(|entry| entry.credit)
    }

    pub fn add_latest(&mut self, database: Option<u8>, ids: &[u64], is_stored: bool) {
        let latest = self.latest.entry(database).or_default();
        ids.iter().for_each(|id| latest.push_front((*id, is_stored)));
        latest.truncate(GENERATION_IDS / 2);
    }

    pub fn take_latest(&mut self, database: u8) -> VecDeque<(u64, bool)> {
        self.latest.remove(&Some(database)).unwrap_or_default()
    }

    /// Returns how many of the claimed bytes the jobs have paid. Their slack also counts against `slack_left`.
    pub fn pay(&mut self, claim: &Claim, slack_left: &mut usize) -> usize {
        let mut paid = 0;
        for id in &claim.ids {
            let Some(entry) = self.young.get_mut(id).or(self.old.get_mut(id)) else { continue };
            if claim.database.is_none() || claim.database == entry.database.map(u32::from) {
                paid += entry.credit.pay(claim, claim.bytes as usize - paid, slack_left);
            }
        }
        paid
    }
}

/// A hash of a job's size and of both its ends.
pub(super) fn fingerprint(job: &[u8]) -> u64 {
    let (start, rest) = job.split_at(job.len().min(EDGE_BYTES));
    hash(start) ^ hash(&rest[rest.len().saturating_sub(EDGE_BYTES)..]).rotate_left(32) ^ job.len() as u64
}

fn ids_of_job(job: &[u8], is_full: bool) -> Vec<u64> {
    let mut ids: Vec<_> = named_ids(job, if is_full { WIDE_EDGE_BYTES } else { EDGE_BYTES }).collect();
    if ids.is_empty() {
        ids.extend(random_ids(job));
    }
    // A job may repeat its id, and must still count as one job.
    let mut seen = HashSet::new();
    ids.retain(|id| seen.insert(*id));
    ids
}

/// The hashes of the words that follow a library's name for a job's id.
fn named_ids(text: &[u8], edge_bytes: usize) -> impl Iterator<Item = u64> {
    let mut before: [&[u8]; 2] = [&[], &[]];
    words(text, edge_bytes).filter_map(move |word| {
        let is_id = libraries::precede_id(before) && word.iter().any(u8::is_ascii_digit);
        before = [before[1], word];
        is_id.then(|| hash(word))
    })
}

/// The hashes of the words that look like a UUID or another random id.
fn random_ids(text: &[u8]) -> impl Iterator<Item = u64> {
    let is_mixed = |word: &[u8]| word.iter().any(u8::is_ascii_digit) && word.iter().any(u8::is_ascii_alphabetic);
    words(text, EDGE_BYTES).filter(move |word| word.len() >= MIN_ID_BYTES && is_mixed(word)).map(hash)
}

fn words(text: &[u8], edge_bytes: usize) -> impl Iterator<Item = &[u8]> {
    let (start, end) = if text.len() > 2 * edge_bytes { (edge_bytes, text.len() - edge_bytes) } else { (0, 0) };
    let words = [&text[..start], &text[end..]].into_iter().flat_map(|edge| edge.split(|byte| !is_id_byte(*byte)));
    words.filter(|word| !word.is_empty())
}

/// FNV-1a. Nodes of different releases compare these hashes, so the standard library's hasher would not do.
fn hash(word: &[u8]) -> u64 {
    word.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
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
        taken.remember(None, &Reply::array((0..100).map(|number| Reply::bulk(job(number)))), Take::default());
        taken.remember(None, &Reply::bulk(r#"{"user":"fedcba9876543210","jid":"7"}"#), Take::default());
        let mut pay = |text: String, bytes| taken.pay(&Claim::new(1, &[text.into()], bytes, true), &mut (1 << 20));
        assert_eq!([100, 7, 7, 7].map(|number| pay(job(number), 9)), [0, 9, 9, 0]);
        assert_eq!(pay(job(8), 99_000), 2 * job(8).len() + SLACK_BYTES);
        assert_eq!([8, 7].map(|id| pay(format!(r#"{{"user":"fedcba9876543210","jid":"{id}"}}"#), 9)), [0, 9]);
        assert_eq!(hash(b"a"), 0xaf63_dc4c_8601_ec8c);
    }

    #[test]
    fn a_job_pays_for_no_other_databases_quota_and_its_slack_can_run_out() {
        let mut taken = TakenJobs::default();
        taken.remember(Some(0), &Reply::array((0..100).map(|number| Reply::bulk(job(number)))), Take::default());
        let own = 2 * job(0).len();
        let mut slack_left = 10;
        let paid = [(1, Some(1)), (1, Some(0)), (2, None)].map(|(number, database)| {
            taken.pay(&Claim { database, ..Claim::new(1, &[job(number).into()], 99_000, true) }, &mut slack_left)
        });
        assert_eq!(paid, [0, own + 10, own]);
    }
}
