use std::ops::Range;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::rows::Anomalies;
use crate::stage::{BASELINE, Moment, Stage, moves_between};

/// Latencies are clamped to this value, in microseconds.
const MAX_LATENCY_US: u64 = 600_000_000;
/// Time resolution for recording when slow requests happened.
const SLICE: Duration = Duration::from_millis(10);

/// Latencies of one kind of request, in microseconds.
#[derive(Debug, Clone)]
pub struct Latencies {
    /// Requests that began and ended in the baseline stage.
    pub baseline: Histogram<u64>,
    /// Requests that overlap a move.
    pub moving: Histogram<u64>,
    /// Per move, the highest latency of any overlapping request.
    longest_us: Peaks,
    /// The same per time slice since the [`Stage`] was created.
    slices_us: Peaks,
}

impl Default for Latencies {
    fn default() -> Self {
        let empty = Histogram::new_with_bounds(1, MAX_LATENCY_US, 3).expect("these bounds are valid");
        Self { baseline: empty.clone(), moving: empty, longest_us: Peaks::default(), slices_us: Peaks::default() }
    }
}

impl Latencies {
    /// Records a request.
    pub(crate) fn record(&mut self, began: Moment, ended: Moment) {
        let latency = ended.at.saturating_sub(began.at).as_micros();
        let latency_us = u64::try_from(latency).unwrap_or(MAX_LATENCY_US).clamp(1, MAX_LATENCY_US);
        if (began.stage, ended.stage) == (BASELINE, BASELINE) {
            self.baseline.saturating_record(latency_us);
        }
        self.slices_us.raise(slice_of(began.at)..slice_of(ended.at) + 1, latency_us as u32);
        let moves = moves_between(began.stage, ended.stage);
        if !moves.is_empty() {
            self.moving.saturating_record(latency_us);
            self.longest_us.raise(moves, latency_us as u32);
        }
    }

    /// Returns the highest latency, in microseconds, of any request that overlaps one of the windows (to within 10 ms).
    pub fn longest_within_us(&self, stage: &Stage, times: &[(Instant, Instant)]) -> Option<u64> {
        let slice = |instant: &Instant| slice_of(instant.saturating_duration_since(stage.created));
        let slices = times.iter().flat_map(|(from, to)| slice(from)..=slice(to));
        slices.filter_map(|n| self.slices_us.get(n)).max()
    }

    /// Returns the pause of move `n` (zero-based): the highest latency of any overlapping request, in microseconds.
    pub fn pause_us(&self, n: usize) -> Option<u64> {
        self.longest_us.get(n)
    }

    /// Returns the pauses in ascending order, skipping moves that no request overlapped.
    pub fn pauses_us(&self) -> Vec<u64> {
        let mut pauses: Vec<u64> = (0..self.longest_us.0.len()).filter_map(|n| self.pause_us(n)).collect();
        pauses.sort_unstable();
        pauses
    }

    fn add(&mut self, other: &Latencies) {
        self.baseline.add(&other.baseline).expect("both have the same bounds");
        self.moving.add(&other.moving).expect("both have the same bounds");
        self.longest_us.add(&other.longest_us);
        self.slices_us.add(&other.slices_us);
    }
}

/// The highest latency at each index, or zero.
#[derive(Debug, Clone, Default)]
struct Peaks(Vec<u32>);

impl Peaks {
    fn raise(&mut self, indexes: Range<usize>, latency_us: u32) {
        self.0.resize(self.0.len().max(indexes.end), 0);
        self.0[indexes].iter_mut().for_each(|peak| *peak = latency_us.max(*peak));
    }

    fn add(&mut self, other: &Peaks) {
        other.0.iter().enumerate().for_each(|(n, peak)| self.raise(n..n + 1, *peak));
    }

    fn get(&self, index: usize) -> Option<u64> {
        self.0.get(index).copied().filter(|peak| *peak > 0).map(u64::from)
    }
}

fn slice_of(since_created: Duration) -> usize {
    (since_created.as_millis() / SLICE.as_millis()) as usize
}

/// Returns the nearest-rank quantile of `sorted` for a `share` between 0 and 1, or `None` if the slice is empty.
pub fn quantile(sorted: &[u64], share: f64) -> Option<u64> {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.max(1) - 1).copied()
}

/// Statistics collected by the clients.
#[derive(Debug, Clone, Default)]
pub struct ClientStats {
    /// Write latencies.
    pub writes: Latencies,
    /// Read latencies.
    pub reads: Latencies,
    /// Number of acknowledged writes.
    pub acknowledged: u64,
    /// Number of failed requests.
    pub errors: u64,
    /// The first error recorded.
    pub first_error: Option<String>,
    /// Anomalies that readers found.
    pub flaws: Anomalies,
}

impl ClientStats {
    pub(crate) fn record_error(&mut self, what: &str) {
        self.errors += 1;
        self.first_error.get_or_insert_with(|| what.to_owned());
    }

    pub(crate) fn add(&mut self, other: &ClientStats) {
        self.writes.add(&other.writes);
        self.reads.add(&other.reads);
        self.acknowledged += other.acknowledged;
        self.errors += other.errors;
        if self.first_error.is_none() {
            self.first_error.clone_from(&other.first_error);
        }
        self.flaws.add(&other.flaws);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a request that took `ms` milliseconds, from stage `began` to stage `ended`.
    fn record(latencies: &mut Latencies, began: u64, ended: u64, ms: u64) {
        let at = |stage, ms| Moment { stage, at: Duration::from_millis(ms) };
        latencies.record(at(began, 0), at(ended, ms));
    }

    #[test]
    fn the_pause_of_a_move_is_the_longest_request_of_any_client_that_overlaps_it() {
        let mut one = Latencies::default();
        let mut other = Latencies::default();
        record(&mut one, 0, 0, 900);
        record(&mut one, 1, 1, 1);
        record(&mut one, 2, 3, 20);
        record(&mut one, 3, 3, 30);
        record(&mut one, 4, 4, 800);
        record(&mut other, 3, 4, 10);
        record(&mut other, 7, 7, 5);
        one.add(&other);
        assert_eq!([0, 1, 2, 3].map(|n| one.pause_us(n)), [Some(30_000), None, Some(5_000), None]);
        assert_eq!(one.pauses_us(), [5_000, 30_000]);
        assert_eq!((one.baseline.len(), one.moving.len()), (1, 4));
    }

    #[test]
    fn a_request_that_spans_two_moves_is_a_pause_of_both_and_counts_once() {
        let mut latencies = Latencies::default();
        record(&mut latencies, 3, 5, 40);
        assert_eq!(latencies.pauses_us(), [40_000, 40_000]);
        assert_eq!(latencies.moving.len(), 1);
    }

    #[test]
    fn max_latency_is_available_for_any_time_window() {
        let stage = Stage::default();
        let mut one = Latencies::default();
        let mut other = Latencies::default();
        let at = |ms| Moment { stage: 3, at: Duration::from_millis(ms) };
        one.record(at(5), at(35));
        one.record(at(51), at(52));
        other.record(at(100), at(190));
        one.add(&other);
        let instant = |ms| stage.created + Duration::from_millis(ms);
        let table = [
            (vec![], None),
            (vec![(0, 300)], Some(90_000)),
            (vec![(0, 60)], Some(30_000)),
            (vec![(40, 60)], Some(1_000)),
            (vec![(40, 60), (30, 31)], Some(30_000)),
            (vec![(60, 90)], None),
            (vec![(250, 300)], None),
        ];
        for (times, longest) in table {
            let times: Vec<_> = times.iter().map(|(from, to)| (instant(*from), instant(*to))).collect();
            assert_eq!(one.longest_within_us(&stage, &times), longest, "{times:?}");
        }
    }

    #[test]
    fn quantiles_use_the_nearest_rank() {
        let sorted: Vec<u64> = (1..=50).collect();
        assert_eq!([0.0, 0.5, 0.98, 0.99, 1.0].map(|share| quantile(&sorted, share)), [1, 25, 49, 50, 50].map(Some));
        assert_eq!((quantile(&[7], 0.5), quantile(&[], 0.5)), (Some(7), None));
    }
}
