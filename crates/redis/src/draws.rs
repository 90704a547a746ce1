//! Random choices for `RANDOMKEY`, and for `SPOP` without an index, at a cost that does not grow with the candidates.
//!
//! A fair choice must scan all candidates. Each scan therefore also caches one in [`SPARE_RATIO`] of them as *spare
//! draws*. Later commands use those, after checking that they still exist. A scan that runs out of time is resumed by
//! the next one, so none are passed over.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_keys::KeyspaceId;
use parking_lot::Mutex;
use rand::seq::SliceRandom;

use crate::Db;

const SPARE_RATIO: usize = 128;
const SCAN_TIME: Duration = Duration::from_secs(1);
/// How long spare draws are kept. A newly added candidate cannot be chosen until they are used up or expire.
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
    scanned: Option<Instant>,
    /// Where the next scan starts. Empty for the first candidate.
    pub resume: Bytes,
}

impl Draws {
    /// Takes what an earlier command has [kept](Draws::keep).
    pub fn spare(db: &Db<'_>, source: Option<Source>) -> Self {
        let Some((node, source)) = db.context.node.as_ref().zip(source) else { return Self::default() };
        let (all, bytes) = &mut *node.draws.0.lock();
        let mut draws = all.remove(&source).inspect(|draws| *bytes -= draws.bytes()).unwrap_or_default();
        if draws.scanned.is_some_and(|scanned| scanned.elapsed() > MAX_AGE) {
            draws.items.clear();
        }
        draws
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
        self.items.split_off(self.items.len().saturating_sub(count))
    }

    fn bytes(&self) -> usize {
        (self.items.capacity() + 2) * ITEM_BYTES + self.resume.len() + self.items.iter().map(Bytes::len).sum::<usize>()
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

    pub fn finish(self, resume: &[u8]) -> Draws {
        let mut items = if self.items.is_empty() { Vec::from_iter(self.reservoir) } else { self.items };
        items.shuffle(&mut rand::rng());
        items.truncate(self.wanted + self.seen / SPARE_RATIO);
        Draws { items, scanned: Some(Instant::now()), resume: Bytes::copy_from_slice(resume) }
    }
}
