//! The windows of one leadership. Times are durations since it began.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::Interval;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::reservoir::Reservoir;

/// The number of windows that a complete history covers.
pub const LOAD_WINDOWS: u32 = 6;

/// Some route keys of a transaction, in order: its lowest and highest in this group, a few others, and its primary key,
/// which may be in another group. Long keys are truncated.
pub type TxnKeys = Arc<[Bytes]>;

/// Samples load. Equal seeds and calls give equal histories.
#[derive(Debug)]
pub struct LoadRecorder {
    window: Duration,
    /// Each window's end and sample, oldest first. The first request after a window's end starts the next one.
    windows: VecDeque<(Duration, Reservoir<Unit>)>,
    arrivals: Vec<(Interval, Duration)>,
    random: SmallRng,
}

#[derive(Debug)]
struct Unit {
    key: Bytes,
    at: Duration,
    is_write: bool,
    txn: Option<TxnKeys>,
}

/// The load of the last [`LOAD_WINDOWS`] windows.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadHistory {
    /// The length of one window.
    pub window: Duration,
    /// The time covered, which is less than all windows early in a leadership.
    pub covered: Duration,
    /// The samples, in no order. They may name keys that the group does not own.
    pub samples: Vec<LoadSample>,
    /// Ranges that moved to the group, with the time since they did.
    pub arrivals: Vec<(Interval, Duration)>,
}

/// A sampled key.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadSample {
    /// The route key.
    pub key: Bytes,
    /// The time since the request.
    pub age: Duration,
    /// The units of load that the sample represents.
    pub units: f64,
    /// Whether the request was a write.
    pub is_write: bool,
    /// Set if the request was a step of a commit that names the transaction's keys.
    pub txn: Option<TxnKeys>,
}

impl LoadRecorder {
    /// Creates a recorder whose time starts at zero.
    pub fn new(window: Duration, seed: u64) -> Self {
        Self { window, windows: VecDeque::new(), arrivals: Vec::new(), random: SmallRng::seed_from_u64(seed) }
    }

    /// Records a request. For each unit that is sampled, `keys` selects one of the request's keys by a random number,
    /// and returns it with those of its transaction.
    pub fn record<'k>(
        &mut self,
        now: Duration,
        units: u64,
        is_write: bool,
        keys: impl Fn(usize) -> (&'k [u8], Option<TxnKeys>),
    ) {
        if self.windows.back().is_none_or(|(end, _)| *end <= now) {
            let oldest = now.saturating_sub(self.span());
            self.windows.retain(|(end, _)| *end > oldest);
            self.windows.push_back((now + self.window, Reservoir::new()));
        }
        let (_, sample) = self.windows.back_mut().expect("a window is open");
        sample.offer(units, &mut self.random, |random| {
            let (key, txn) = keys(random.random::<u32>() as usize);
            Unit { key: Bytes::copy_from_slice(key), at: now, is_write, txn }
        });
    }

    /// Records that a range moves to the group, so that its earlier load is unknown.
    pub fn record_arrival(&mut self, now: Duration, interval: Interval) {
        let oldest = now.saturating_sub(self.span());
        self.arrivals.retain(|(earlier, at)| *at > oldest && !interval.covers(earlier));
        self.arrivals.push((interval, now));
    }

    /// The history that ends at `now`.
    pub fn history(&self, now: Duration) -> LoadHistory {
        let units = self.windows.iter().flat_map(|(_, sample)| sample.weighted());
        let samples = units.map(|(Unit { key, at, is_write, txn }, units)| LoadSample {
            key: key.clone(),
            age: now.saturating_sub(*at),
            units,
            is_write: *is_write,
            txn: txn.clone(),
        });
        LoadHistory {
            window: self.window,
            covered: now.min(self.span()),
            samples: samples.filter(|sample| sample.age < self.span()).collect(),
            arrivals: self.arrivals.iter().map(|(range, at)| (range.clone(), now.saturating_sub(*at))).collect(),
        }
    }

    fn span(&self) -> Duration {
        self.window * LOAD_WINDOWS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_is_bounded_repeatable_and_expires() {
        let run = |seed| {
            let mut recorder = LoadRecorder::new(Duration::from_secs(1), seed);
            for ms in 0..20_000_u64 {
                let key = ms.to_be_bytes();
                recorder.record(Duration::from_millis(ms), 1, true, |_| (&key[..], None));
                assert!(recorder.windows.len() <= 7);
            }
            assert_eq!(recorder.history(Duration::from_secs(26)).samples, []);
            recorder.history(Duration::from_secs(20))
        };
        assert_eq!(run(1), run(1));
        assert_ne!(run(1), run(2));
    }
}
