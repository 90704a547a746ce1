//! Recognizes the pattern of a range's load from its samples. Windows are counted back from now: 0 is the newest.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use drover_raftgroup::{LOAD_WINDOWS, LoadHistory, LoadSample};
use drover_types::Interval;

/// The windows that propose a cut, and those that confirm it.
const OLDER: Range<u32> = LOAD_WINDOWS / 2..LOAD_WINDOWS;
const NEWER: Range<u32> = 0..LOAD_WINDOWS / 2;
/// Load is unknown until it has been measured for this part of a window.
const MIN_COVERED: f64 = 0.2;
/// With fewer samples in a window, a pattern could be chance.
const MIN_WINDOW_SAMPLES: usize = 8;
/// With fewer samples, a key could have the majority by chance.
const MIN_HOT_KEY_SAMPLES: usize = 30;
/// Load is bursty if a window has less than this part of the average.
const MIN_STEADY: f64 = 0.25;
/// A cut must leave this share on each side in the newer windows together.
pub(super) const MIN_SIDE: f64 = 0.25;
/// And this share in each of them, or the load has just shifted.
const MIN_WINDOW_SIDE: f64 = 0.1;
/// Writes are sequential if this share of them lies above the same share of the previous window's.
const SEQUENTIAL: f64 = 0.9;

/// Samples of a range, in key order.
pub(super) struct Load<'a> {
    samples: Vec<&'a LoadSample>,
    window: Duration,
    /// The time for which the whole range has been measured.
    covered: Duration,
}

impl<'a> Load<'a> {
    /// The load on `interval`. The history's samples must be in key order.
    pub fn of(history: &'a LoadHistory, interval: &Interval) -> Self {
        let arrivals = history.arrivals.iter().filter(|(range, _)| range.overlaps(interval));
        let covered = arrivals.map(|(_, age)| *age).fold(history.covered, Duration::min);
        let first = history.samples.partition_point(|sample| sample.key < interval.start());
        let inside = history.samples[first..].iter().take_while(|sample| interval.contains(&sample.key));
        Self { samples: inside.filter(|sample| sample.age <= covered).collect(), window: history.window, covered }
    }

    pub fn is_complete(&self) -> bool {
        self.covered >= self.window * LOAD_WINDOWS
    }

    /// Units per second, rounded up so that a light load differs from none.
    pub fn rate(&self) -> Option<u64> {
        let is_known = self.covered > self.window.mul_f64(MIN_COVERED);
        is_known.then(|| (self.units() / self.covered.as_secs_f64()).ceil() as u64)
    }

    /// The last half window.
    pub fn recent(&self) -> Self {
        let covered = self.covered.min(self.window / 2);
        Self { covered, ..self.only(|sample| sample.age <= covered) }
    }

    pub fn only(&self, keep: impl Fn(&LoadSample) -> bool) -> Self {
        Self { samples: self.samples.iter().copied().filter(|sample| keep(sample)).collect(), ..*self }
    }

    pub fn samples(&self) -> impl Iterator<Item = &'a LoadSample> {
        self.samples.iter().copied()
    }

    /// Other samples, over the same time.
    pub fn with(&self, mut samples: Vec<&'a LoadSample>) -> Self {
        samples.retain(|sample| sample.age <= self.covered);
        Self { samples, ..*self }
    }

    pub fn writes(&self) -> Self {
        self.only(|sample| sample.is_write)
    }

    pub fn below(&self, key: &[u8]) -> Self {
        self.only(|sample| sample.key < key)
    }

    /// The key with over half of the load.
    pub fn hot_key(&self) -> Option<&'a Bytes> {
        let median = self.quantile(0.5)?;
        let is_hot = self.only(|sample| sample.key == median).units() > self.units() / 2.0;
        (is_hot && self.samples.len() >= MIN_HOT_KEY_SAMPLES).then_some(median)
    }

    /// A cut that separates `hot` from the larger part of the other load.
    pub fn cut_beside(&self, hot: &Bytes, max_key_bytes: usize) -> Option<Bytes> {
        let below = self.below(hot);
        let above = self.only(|sample| sample.key > hot);
        if below.units() > above.units() {
            return Some(truncated(hot, max_key_bytes)).filter(|key| below.below(key).units() > 0.0);
        }
        let next = &above.samples.first()?.key;
        let successor = Bytes::from([hot.as_ref(), &[0]].concat());
        [&successor, next].into_iter().map(|key| truncated(key, max_key_bytes)).find(|key| key > hot)
    }

    /// The median of the older windows, if it also divides the newer ones and no window is nearly idle.
    pub fn steady_cut(&self, max_key_bytes: usize) -> Option<Bytes> {
        let least = self.units() / f64::from(LOAD_WINDOWS) * MIN_STEADY;
        let is_busy = |window: Self| window.samples.len() >= MIN_WINDOW_SAMPLES && window.units() >= least;
        if !self.is_complete() || !self.each(0..LOAD_WINDOWS).all(is_busy) {
            return None;
        }
        // The median key may itself be busy, so put it on the side that balances better.
        let older = self.during(OLDER);
        let median = older.quantile(0.5)?;
        let next = older.samples.iter().map(|sample| &sample.key).find(|key| *key > median);
        let candidates = next.into_iter().chain([median]).map(|key| truncated(key, max_key_bytes));
        let key = candidates.max_by(|a, b| older.smaller_side(a).total_cmp(&older.smaller_side(b)))?;
        let holds = self.during(NEWER).smaller_side(&key) >= MIN_SIDE
            && self.each(NEWER).all(|window| window.smaller_side(&key) >= MIN_WINDOW_SIDE);
        holds.then_some(key)
    }

    /// A key near the latest writes, if writes have ascended through the newer windows. Quantiles stand in for the
    /// highest keys, so that a few writes elsewhere do not hide the pattern.
    pub fn sequential_front(&self) -> Option<&'a Bytes> {
        let windows: Vec<Self> = self.writes().each(NEWER).collect();
        let ascends = |pair: &[Self]| pair[0].quantile(1.0 - SEQUENTIAL) > pair[1].quantile(SEQUENTIAL);
        let is_sequential =
            windows.iter().all(|window| window.samples.len() >= MIN_WINDOW_SAMPLES) && windows.windows(2).all(ascends);
        windows[0].quantile(SEQUENTIAL).filter(|_| is_sequential)
    }

    pub fn is_mostly_writes(&self) -> bool {
        self.writes().units() >= self.units() / 2.0
    }

    fn units(&self) -> f64 {
        self.samples.iter().map(|sample| sample.units).sum()
    }

    fn during(&self, windows: Range<u32>) -> Self {
        let ages = self.window * windows.start..self.window * windows.end;
        self.only(|sample| ages.contains(&sample.age))
    }

    fn each(&self, windows: Range<u32>) -> impl Iterator<Item = Self> {
        windows.map(|window| self.during(window..window + 1))
    }

    /// The lowest key with at least `share` of the load at or below it.
    pub fn quantile(&self, share: f64) -> Option<&'a Bytes> {
        let mut remaining = self.units() * share;
        self.samples.iter().find_map(|sample| {
            remaining -= sample.units;
            (remaining <= 0.0).then_some(&sample.key)
        })
    }

    /// The share of the load on the lighter side of a cut at `key`.
    fn smaller_side(&self, key: &[u8]) -> f64 {
        let below = self.below(key).units() / self.units();
        below.min(1.0 - below)
    }
}

pub(super) fn truncated(key: &Bytes, max_bytes: usize) -> Bytes {
    key.slice(..key.len().min(max_bytes))
}
