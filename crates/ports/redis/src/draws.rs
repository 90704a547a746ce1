//! Random choices for `RANDOMKEY`, and for `SPOP` without an index, at a cost that does not grow with the candidates.
//!
//! A fair choice must scan all candidates. Each scan therefore also caches one in [`SPARE_RATIO`] of them as *spare
//! draws*. Before a later command uses those, it gives the candidates that were added since the same chance, and it
//! checks that its choice still exists. It thus draws from its own snapshot. A scan that runs out of time is resumed by
//! the next one, so none are passed over.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_types::{KeyspaceId, Timestamp};
use parking_lot::Mutex;
use rand::seq::SliceRandom;

use crate::Db;

const SPARE_RATIO: usize = 128;
const SCAN_TIME: Duration = Duration::from_secs(1);
/// How long spare draws are kept, so that the next part of a resumed scan gets its turn.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The memory of a node's spare draws, and of one draw besides its bytes.
const CACHE_BYTES: usize = 16 << 20;
const ITEM_BYTES: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    Keys(KeyspaceId),
    /// The members of the set with this generation.
    Members([u8; 8]),
}

/// A node's spare draws, and their memory.
#[derive(Default)]
pub(crate) struct SpareDraws(Mutex<(HashMap<Source, Draws>, usize)>);

/// Distinct candidates in random order.
#[derive(Default)]
pub(crate) struct Draws {
    items: Vec<Bytes>,
    /// The chance of each candidate to be among `items`.
    share: f64,
    /// The snapshot whose candidates have had that chance.
    pub at: Timestamp,
    scanned: Option<Instant>,
    /// Where the scan started.
    start: Bytes,
    /// Where the next scan starts. Empty for the first candidate.
    pub resume: Bytes,
}

impl Draws {
    /// Takes what an earlier command has [kept](Draws::keep). The caller must [update](Draws::update) it.
    pub fn spare(db: &Db<'_>, source: Option<Source>) -> Self {
        let Some((node, source)) = db.context.node.as_ref().zip(source) else { return Self::default() };
        let (all, bytes) = &mut *node.draws.0.lock();
        let mut draws = all.remove(&source).inspect(|draws| *bytes -= draws.bytes()).unwrap_or_default();
        if draws.scanned.is_some_and(|scanned| scanned.elapsed() > MAX_AGE) {
            draws.items.clear();
        }
        draws
    }

    /// Draws again for the candidates that were `added` up to the snapshot `at`, some of which may have existed before.
    /// If they are unknown, it drops all draws.
    pub fn update(&mut self, added: Option<Vec<Bytes>>, at: Timestamp) {
        let Some(added) = added else { return self.items.clear() };
        let is_scanned = |one: &Bytes| *one >= self.start && (self.resume.is_empty() || *one < self.resume);
        let added: HashSet<_> = added.into_iter().filter(is_scanned).collect();
        if !added.is_empty() {
            self.items.retain(|item| !added.contains(item));
            self.items.extend(added.into_iter().filter(|_| rand::random_bool(self.share)));
            self.items.shuffle(&mut rand::rng());
        }
        self.at = self.at.max(at);
    }

    pub fn keep(self, db: &Db<'_>, source: Option<Source>) {
        let is_useful = !self.is_empty() || !self.resume.is_empty();
        let Some((node, source)) = db.context.node.as_ref().zip(source).filter(|_| is_useful) else { return };
        let (all, bytes) = &mut *node.draws.0.lock();
        if *bytes > CACHE_BYTES {
            (*all, *bytes) = Default::default();
        }
        *bytes += self.bytes();
        *bytes -= all.insert(source, self).map_or(0, |replaced| replaced.bytes());
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn take(&mut self, count: usize) -> Vec<Bytes> {
        let left = self.items.len().saturating_sub(count);
        self.share *= left as f64 / self.items.len().max(1) as f64;
        self.items.split_off(left)
    }

    fn bytes(&self) -> usize {
        let keys = self.items.iter().chain([&self.start, &self.resume]);
        (self.items.capacity() + 2) * ITEM_BYTES + keys.map(Bytes::len).sum::<usize>()
    }
}

/// Draws from the candidates of one scan, each with the same chance.
pub(crate) struct Sampler {
    wanted: usize,
    chance: f64,
    started: Instant,
    seen: usize,
    items: Vec<Bytes>,
    /// A reservoir sample of one candidate, which is used if no other is drawn.
    reservoir: Option<Bytes>,
}

impl Sampler {
    /// Given the number of candidates, one scan nearly always yields `wanted`. Otherwise it yields at least one.
    pub fn new(wanted: usize, candidates: Option<u64>) -> Self {
        let share = candidates.map_or(0.0, |candidates| (wanted + wanted / 4 + 8) as f64 / candidates as f64);
        let chance = (share + 1.0 / SPARE_RATIO as f64).min(1.0);
        Self { wanted, chance, started: Instant::now(), seen: 0, items: Vec::new(), reservoir: None }
    }

    pub fn is_done(&self) -> bool {
        self.seen > 0 && self.started.elapsed() > SCAN_TIME
    }

    /// Considers one candidate, and returns the bytes of memory used to keep it.
    pub fn offer(&mut self, candidate: &[u8]) -> usize {
        self.seen += 1;
        if rand::random_bool(self.chance) {
            self.items.push(Bytes::copy_from_slice(candidate));
            return ITEM_BYTES + candidate.len();
        }
        if self.items.is_empty() && rand::random_range(0..self.seen) == 0 {
            self.reservoir = Some(Bytes::copy_from_slice(candidate));
        }
        0
    }

    /// Ends a scan of the snapshot `at`, which has offered the candidates from `start` up to `resume`.
    pub fn finish(self, at: Timestamp, start: Bytes, resume: &[u8]) -> Draws {
        let mut items = if self.items.is_empty() { Vec::from_iter(self.reservoir) } else { self.items };
        items.shuffle(&mut rand::rng());
        items.truncate(self.wanted + self.seen / SPARE_RATIO);
        let share = items.len() as f64 / self.seen.max(1) as f64;
        Draws { items, share, at, scanned: Some(Instant::now()), start, resume: Bytes::copy_from_slice(resume) }
    }
}
