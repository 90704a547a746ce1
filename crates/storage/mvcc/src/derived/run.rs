//! A range in which most keys are deleted or expired, with a list of the others.

use bytes::Bytes;
use drover_types::Timestamp;

use crate::bounds::PhysicalRange;

/// The maximum number of dead keys in a run. It bounds what a reader must scan if its snapshot is too old for the run.
pub(super) const MAX_DEAD: usize = 4_096;
/// The number of listed keys in a full run. Writes may double it before the run is split.
pub(super) const MAX_LISTED: usize = 256;
/// The minimum number of dead keys in a run. Below it, stepping over them is about as fast as a seek.
const MIN_DEAD: usize = 16;
/// A key stays listed this long after its death, for the readers whose snapshots are older than that.
const RECENT_MS: u64 = 10_000;
/// The maximum number of recently dead keys that a run lists.
pub(super) const MAX_RECENT: usize = 128;
/// The memory of a run or of a listed key, besides the bytes of keys.
const RUN_BYTES: usize = 192;
const KEY_BYTES: usize = size_of::<Listed>() + 40;

/// What a run knows of a key's newest version.
#[derive(Clone, Copy)]
pub(super) struct Life {
    pub commit_ts: Timestamp,
    /// From this timestamp on, the key is absent and does not change. The maximum if it does not expire.
    pub dead_from: Timestamp,
    /// What it costs to look the key up, in steps over dead keys.
    pub cost: usize,
}

impl Life {
    pub fn new(commit_ts: Timestamp, absent_from: Option<Timestamp>, value_bytes: usize) -> Self {
        let dead_from = absent_from.map_or(Timestamp::MAX, |absent_from| absent_from.max(commit_ts));
        // The cost grows with the value: a lookup reads all of it, while a counting scan could use the cache of heads.
        Self { commit_ts, dead_from, cost: 3 + value_bytes / 256 }
    }

    pub fn is_dead_at(&self, at: Timestamp) -> bool {
        self.dead_from <= at && self.dead_from != Timestamp::MAX
    }
}

pub(super) struct Listed {
    /// The physical key without its timestamp.
    pub prefix: Bytes,
    pub life: Life,
}

pub(super) struct Run {
    /// No bound lies between two versions of a key.
    pub range: PhysicalRange,
    /// Every key of the range that is not listed is dead from this timestamp on.
    pub dead_from: Timestamp,
    /// An estimate of the number of those keys.
    pub dead: usize,
    /// In key order.
    pub listed: Vec<Listed>,
}

/// The cutoff for recent deaths, `RECENT_MS` before `now`. Keys that were dead by then need not stay listed.
pub(super) fn long_before(now: Timestamp) -> Timestamp {
    Timestamp::new(now.physical().saturating_sub_ms(RECENT_MS), 0)
}

impl Run {
    /// Counts a dead key without listing it.
    pub fn omit(&mut self, life: Life) {
        self.dead += 1;
        self.dead_from = self.dead_from.max(life.dead_from);
    }

    /// Lists a version, unless its key has a newer one. Returns the bytes by which the run grew.
    pub fn put(&mut self, prefix: &[u8], life: Life) -> usize {
        match self.listed.binary_search_by(|listed| listed.prefix[..].cmp(prefix)) {
            Ok(at) if self.listed[at].life.commit_ts > life.commit_ts => {}
            Ok(at) => self.listed[at].life = life,
            Err(at) => {
                self.listed.insert(at, Listed { prefix: Bytes::copy_from_slice(prefix), life });
                return KEY_BYTES + prefix.len();
            }
        }
        0
    }

    /// Stops listing the keys that are dead at `now`, except for the `kept` most recent ones.
    pub fn settle(&mut self, now: Timestamp, kept: usize) {
        let deaths = self.listed.iter().filter(|listed| listed.life.is_dead_at(now));
        let mut deaths: Vec<_> = deaths.map(|listed| listed.life.dead_from).collect();
        let excess = deaths.len().checked_sub(kept + 1).map(|index| *deaths.select_nth_unstable(index).1);
        let until = excess.unwrap_or_default().max(long_before(now));
        let mut listed = std::mem::take(&mut self.listed);
        listed.extract_if(.., |one| one.life.is_dead_at(until)).for_each(|one| self.omit(one.life));
        listed.shrink_to_fit();
        self.listed = listed;
    }

    /// Whether the run is worth having for a scan at `now`: it skips enough dead keys, and its lookups cost at most
    /// `factor` times the steps saved.
    pub fn is_useful(&self, now: Timestamp, factor: usize) -> bool {
        let mut steps = self.dead;
        let mut cost = 0;
        for Listed { life, .. } in &self.listed {
            if life.is_dead_at(now) { steps += 1 } else { cost += life.cost }
        }
        steps >= MIN_DEAD && cost <= steps * factor
    }

    /// Whether the run uses at most one byte of memory per dead key. When memory is short, only such runs are admitted.
    pub fn is_compact(&self) -> bool {
        self.bytes() <= self.dead
    }

    pub fn bytes(&self) -> usize {
        let bounds = 2 * self.range.lower.len() + self.range.upper.as_ref().map_or(0, Vec::len);
        RUN_BYTES + bounds + self.listed.iter().map(|listed| KEY_BYTES + listed.prefix.len()).sum::<usize>()
    }

    pub fn can_join(&self, other: &Self) -> bool {
        self.dead + other.dead <= MAX_DEAD && self.listed.len() + other.listed.len() <= MAX_LISTED
    }

    /// Adds the run that follows it.
    pub fn join(mut self, next: Self) -> Self {
        assert_eq!(self.range.upper.as_ref(), Some(&next.range.lower));
        self.listed.extend(next.listed);
        let range = PhysicalRange { upper: next.range.upper, ..self.range };
        let dead_from = self.dead_from;
        Self { range, dead_from: dead_from.max(next.dead_from), dead: self.dead + next.dead, ..self }
    }

    /// Splits the run at `edge`. Each half gets half of the `dead` estimate, so that a range without dead keys is not
    /// split indefinitely.
    pub fn split(mut self, edge: Vec<u8>) -> [Self; 2] {
        let rest = self.listed.split_off(self.listed.partition_point(|listed| listed.prefix < edge));
        let (low, high) = self.range.split_at(edge);
        let dead_from = self.dead_from;
        let dead = self.dead / 2;
        [Self { range: low, dead_from, dead, listed: self.listed }, Self { range: high, dead_from, dead, listed: rest }]
    }
}
