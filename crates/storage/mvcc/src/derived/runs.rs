//! The runs of one store. Scans add them, and writes keep them current.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;

use super::Sequence;
use super::pool::Share;
use super::run::{Life, Listed, MAX_DEAD, MAX_LISTED, MAX_RECENT, Run, long_before};
use crate::bounds::PhysicalRange;
use crate::gc::EffectiveRules;
use crate::scan::RowPrefix;

/// When the memory pool is fuller than this, new runs must be [compact](Run::is_compact).
const SPARE_PERCENT: usize = 50;
/// An unscanned run is dropped after `MAX_IDLE` if its dead keys can be garbage-collected, or after `MAX_IDLE_IF_SHORT`
/// if memory is short.
const MAX_IDLE: Duration = Duration::from_secs(3_600);
const MAX_IDLE_IF_SHORT: Duration = Duration::from_secs(180);

struct Known {
    run: Run,
    scanned: Instant,
}

/// The overlap of a run with a scan's range.
pub(super) struct Meeting {
    pub part: PhysicalRange,
    /// The keys to look up, in ascending order. `None` if the scan's snapshot is too old for the run.
    pub keys: Option<Vec<Bytes>>,
}

pub(super) struct Runs {
    /// Disjoint, by lower bound.
    known: BTreeMap<Vec<u8>, Known>,
    /// The last write that removed rows without leaving tombstone versions. Older snapshots may still have those rows,
    /// so they must not use runs.
    cleared_at: Sequence,
    memory: Share,
}

impl Runs {
    pub fn new(memory: Share) -> Self {
        Self { known: BTreeMap::new(), cleared_at: Sequence::default(), memory }
    }

    /// The lowest run that overlaps `range`, or the highest with `reverse`.
    fn first_in(&self, range: &PhysicalRange, reverse: bool) -> Option<&Run> {
        let start = self.containing(&range.lower).map_or(&range.lower, |run| &run.range.lower);
        let bounds = (Included(start), range.upper.as_ref().map_or(Unbounded, Excluded));
        let mut runs = self.known.range::<Vec<u8>, _>(bounds).map(|(_, known)| &known.run);
        if reverse { runs.next_back() } else { runs.next() }
    }

    fn containing(&self, key: &[u8]) -> Option<&Run> {
        let before = self.known.range::<[u8], _>((Unbounded, Included(key))).next_back();
        before.map(|(_, known)| &known.run).filter(|run| run.range.ends_after(key))
    }

    /// The first run that a scan of `range` in `snapshot` meets, if it skips the keys that are dead at `now`.
    pub fn next(
        &mut self,
        range: &PhysicalRange,
        reverse: bool,
        snapshot: Sequence,
        now: Timestamp,
    ) -> Option<Meeting> {
        loop {
            let run = self.first_in(range, reverse)?;
            let part = run.range.intersection(range).expect("the run overlaps the range");
            if (run.dead_from > now || snapshot < self.cleared_at) && guards::on(Guard::RunsOnlyForLaterReads) {
                return Some(Meeting { part, keys: None });
            }
            let lower = run.range.lower.clone();
            // Writes have added too many live keys, so drop the run. This scan then creates new runs for the parts that
            // are still mostly dead.
            if !run.is_useful(now, 2) {
                self.take(&lower);
                continue;
            }
            let known = self.known.get_mut(&lower).expect("the run was just found");
            known.scanned = Instant::now();
            let run = &mut known.run;
            let old = long_before(now);
            if run.listed.iter().any(|listed| listed.life.is_dead_at(old)) {
                self.memory.free(run.bytes());
                run.settle(now, MAX_RECENT);
                self.memory.add(run.bytes());
            }
            let is_wanted = |listed: &&Listed| !listed.life.is_dead_at(now) && part.contains(&listed.prefix);
            let keys = run.listed.iter().filter(is_wanted).map(|listed| listed.prefix.clone()).collect();
            return Some(Meeting { part, keys: Some(keys) });
        }
    }

    /// Adds a run, if it is useful by itself or with its neighbours, and no other scan has added one in its range.
    pub fn offer(&mut self, mut run: Run, now: Timestamp) {
        if self.first_in(&run.range, false).is_some() {
            return;
        }
        self.settle(&mut run, now);
        let below = self.known.range::<Vec<u8>, _>(..&run.range.lower).next_back().map(|(_, known)| &known.run);
        let below = below.filter(|below| below.range.upper.as_ref() == Some(&run.range.lower) && below.can_join(&run));
        if let Some(lower) = below.map(|below| below.range.lower.clone()) {
            run = self.take(&lower).run.join(run);
        }
        let can_join = |upper: &Vec<u8>| self.known.get(upper).is_some_and(|above| above.run.can_join(&run));
        if let Some(upper) = run.range.upper.clone().filter(can_join) {
            run = run.join(self.take(&upper).run);
        }
        self.settle(&mut run, now);
        self.insert(run, now, Instant::now());
    }

    /// Records a stored version, if a run covers it.
    pub fn update(&mut self, prefix: &[u8], life: Life) {
        let before = self.known.range_mut::<[u8], _>((Unbounded, Included(prefix))).next_back();
        let Some((lower, known)) = before.filter(|(_, known)| known.run.range.ends_after(prefix)) else { return };
        self.memory.add(known.run.put(prefix, life));
        if known.run.listed.len() < 2 * MAX_LISTED && !self.memory.is_pool_above(100) {
            return;
        }
        let lower = lower.clone();
        let now = life.commit_ts;
        let Known { mut run, scanned } = self.take(&lower);
        self.settle(&mut run, now);
        let is_full = run.listed.len() > MAX_LISTED || run.dead > MAX_DEAD;
        let middle = run.listed.get(run.listed.len() / 2).filter(|_| is_full);
        match middle
            .and_then(|listed| RowPrefix::decode(&listed.prefix).ok().map(|row| row.route_start(&listed.prefix)))
        {
            Some(edge) if edge > lower => run.split(edge).into_iter().for_each(|half| self.insert(half, now, scanned)),
            // Dropping a run is always safe, and bounds a list that cannot be split.
            _ if run.listed.len() > MAX_LISTED => {}
            _ => self.insert(run, now, scanned),
        }
    }

    /// Drops the runs that overlap `range`, whose rows the write at `sequence` has replaced.
    pub fn remove(&mut self, range: &PhysicalRange, sequence: Sequence) {
        self.cleared_at = sequence;
        while let Some(lower) = self.first_in(range, false).map(|run| run.range.lower.clone()) {
            self.take(&lower);
        }
    }

    /// Drops idle runs.
    pub fn trim(&mut self, rules: &EffectiveRules) {
        let is_short = self.memory.is_pool_above(SPARE_PERCENT);
        let is_full = self.memory.is_pool_above(90);
        let is_idle = |lower: &Vec<u8>, Known { run, scanned }: &mut Known| {
            scanned.elapsed() > MAX_IDLE_IF_SHORT && (is_full || is_short && !run.is_compact())
                || scanned.elapsed() > MAX_IDLE && rules.of(lower) >= Some(run.dead_from)
        };
        self.known.extract_if(.., is_idle).for_each(|(_, known)| self.memory.free(known.run.bytes()));
    }

    fn settle(&self, run: &mut Run, now: Timestamp) {
        run.settle(now, if self.memory.is_pool_above(SPARE_PERCENT) { 0 } else { MAX_RECENT });
    }

    fn insert(&mut self, run: Run, now: Timestamp, scanned: Instant) {
        let fits = !self.memory.is_pool_above(if run.is_compact() { 100 } else { SPARE_PERCENT });
        if fits && run.is_useful(now, 1) {
            self.memory.add(run.bytes());
            self.known.insert(run.range.lower.clone(), Known { run, scanned });
        }
    }

    fn take(&mut self, lower: &[u8]) -> Known {
        let known = self.known.remove(lower).expect("the caller has just found the run");
        self.memory.free(known.run.bytes());
        known
    }
}
