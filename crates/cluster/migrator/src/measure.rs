//! A driver's measurements of rates, commit latency and pauses. Does no I/O.

use std::time::Duration;

use drover_catalog::job::{CopyTime, JobPause};
use tokio::time::Instant;

use crate::locks::Locks;
use crate::projection::cooldown;

/// Weight of the newest sample in a moving average.
const NEWEST: f64 = 0.3;

/// An exponentially weighted moving average.
#[derive(Debug, Clone, Copy, Default)]
struct Average(Option<f64>);

impl Average {
    fn add(&mut self, measured: f64) {
        self.0 = Some(self.0.map_or(measured, |known| known + (measured - known) * NEWEST));
    }
}

/// One driver's measurements of its job.
#[derive(Debug, Clone, Default)]
pub struct Measurements {
    rate: Average,
    written: Average,
    commit_s: Average,
    target_commit_s: Average,
    quickest_commit: Option<Duration>,
    /// The bytes of existing rows that this driver has backfilled, and the time taken.
    backfilled: (u64, Duration),
    /// The rate limit under which it copied them.
    backfill_limit: u64,
    /// The current pause, while the range is fenced.
    held: Option<Held>,
    /// When the job stalled, if it is stalled.
    stalled_since: Option<Instant>,
    /// The budget that the finished copy has missed, in milliseconds, and when it first did.
    missed: Option<(u32, Instant)>,
    /// The age of the range's locks.
    pub(crate) locks: Locks,
    /// Durations of the last pause.
    pub last_pauses: Option<Pauses>,
    /// When the last pause ended.
    released_at: Option<Instant>,
    /// Number of consecutive fences that were lifted.
    lifted: u32,
    /// Pauses not yet written to the job's catalog record.
    unrecorded: Vec<JobPause>,
}

/// Start times of the current write and read pauses.
#[derive(Debug, Clone, Copy)]
struct Held {
    /// The fence's number within the job, if this driver observed it from the start.
    fence: Option<u32>,
    writes: Instant,
    reads: Option<Instant>,
}

/// How long a fence paused requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pauses {
    /// The write pause.
    pub write: Duration,
    /// The read pause; zero if reads were not fenced.
    pub read: Duration,
}

impl Measurements {
    /// Records that copying a chunk of `bytes`, out of `capacity`, took `took` without pacing delays. Commit latency
    /// dominates a chunk that is less than half full, so such a chunk gives only a lower bound on the rate.
    pub fn copied(&mut self, bytes: u64, capacity: u64, took: Duration) {
        if bytes == 0 || took.is_zero() {
            return;
        }
        let rate = bytes as f64 / took.as_secs_f64();
        if bytes >= capacity / 2 || self.rate.0.is_some_and(|known| rate > known) {
            self.rate.add(rate);
        }
    }

    /// Records a backfilled chunk. `took` includes all waits, also those for the rate `limit`.
    ///
    /// A new limit restarts the total. A dry run knows only a job's last limit, and would otherwise take the speed of a
    /// throttled copy for the cluster's.
    pub fn backfilled(&mut self, bytes: u64, took: Duration, limit: u64) {
        if bytes > 0 && std::mem::replace(&mut self.backfill_limit, limit) != limit {
            self.backfilled = Default::default();
        }
        let (known, known_took) = self.backfilled;
        self.backfilled = (known + bytes, known_took + took);
    }

    /// The size and duration of this driver's part of the backfill, or `None` if it copied nothing.
    pub fn copy_time(&self) -> Option<CopyTime> {
        let (bytes, took) = self.backfilled;
        (bytes > 0).then(|| CopyTime { bytes, ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX) })
    }

    /// Records a sample of the range's write rate.
    pub fn written(&mut self, bytes_per_second: u64) {
        self.written.add(bytes_per_second as f64);
    }

    /// Records the latency of a source or catalog commit.
    pub fn committed(&mut self, took: Duration) {
        self.commit_s.add(took.as_secs_f64());
        self.quickest_commit = Some(self.quickest_commit.map_or(took, |known| known.min(took)));
    }

    /// Records the latency of a target commit.
    pub fn target_committed(&mut self, took: Duration) {
        self.target_commit_s.add(took.as_secs_f64());
    }

    /// The copy rate in bytes per second; zero before the first sample.
    pub fn bytes_per_second(&self) -> u64 {
        self.rate.0.map_or(0, |rate| rate as u64)
    }

    /// The range's write rate in bytes per second; zero before the first sample.
    pub fn written_per_second(&self) -> u64 {
        self.written.0.map_or(0, |rate| rate as u64)
    }

    /// Average latency of source and catalog commits; zero before the first sample.
    pub fn commit(&self) -> Duration {
        self.commit_s.0.map_or(Duration::ZERO, Duration::from_secs_f64)
    }

    /// The lowest latency of a source or catalog commit so far.
    pub fn quickest_commit(&self) -> Option<Duration> {
        self.quickest_commit
    }

    /// Average latency of target commits; [`Self::commit`] before the first sample.
    pub fn target_commit(&self) -> Duration {
        self.target_commit_s.0.map_or(self.commit(), Duration::from_secs_f64)
    }

    /// Starts timing the write pause just before `fence` is proposed. A repeated proposal keeps the start time.
    pub fn fence_proposed(&mut self, fence: u32, now: Instant) {
        if self.held.is_none_or(|held| held.fence != Some(fence)) {
            self.held = Some(Held { fence: Some(fence), writes: now, reads: None });
        }
    }

    /// Starts timing the read pause just before the read fence is proposed.
    pub fn read_fence_proposed(&mut self, now: Instant) {
        if let Some(held) = &mut self.held {
            held.reads = held.reads.or(Some(now));
        }
    }

    /// Ends the pause, because the target serves the range or the fence was lifted.
    pub fn released(&mut self, now: Instant) {
        let Some(Held { fence, writes, reads }) = self.held.take() else { return };
        let pauses = Pauses { write: now - writes, read: reads.map_or(Duration::ZERO, |at| now - at) };
        self.last_pauses = Some(pauses);
        self.released_at = Some(now);
        self.lifted += 1;
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let write_us = us(pauses.write);
        let read_us = us(pauses.read);
        self.unrecorded.extend(fence.map(|fence| JobPause { fence, write_us, read_us, by_catalog: false }));
    }

    /// Records whether writes and reads are observed to be paused. An inherited fence is timed from `now` minus its
    /// known age `before`, and its pause is not written to the job's record.
    pub fn seen(&mut self, writes: bool, reads: bool, before: Duration, now: Instant) {
        match (&mut self.held, writes) {
            (Some(_), false) => self.released(now),
            (None, false) => {}
            (None, true) => {
                let since = now.checked_sub(before).unwrap_or(now);
                self.held = Some(Held { fence: None, writes: since, reads: reads.then_some(now) });
            }
            (Some(held), true) if reads && held.reads.is_none() => {
                // Another driver fenced the reads.
                held.fence = None;
                held.reads = Some(now);
            }
            (Some(_), true) => {}
        }
    }

    /// The remaining cooldown after a lifted fence, or `None` if the range may be fenced again.
    pub fn cooldown_left(&self, now: Instant) -> Option<Duration> {
        let (at, pauses) = self.released_at.zip(self.last_pauses)?;
        Some(cooldown(pauses.write, self.lifted).saturating_sub(now - at)).filter(|left| !left.is_zero())
    }

    /// The number of consecutive lifted fences that this driver has observed.
    pub fn lifted(&self) -> u32 {
        self.lifted
    }

    /// Resets the count and the cooldown, so that an operator's retry starts afresh.
    pub fn forget_lifted(&mut self) {
        self.lifted = 0;
        self.released_at = None;
    }

    /// The next pause to write to the job's record.
    pub fn unrecorded(&self) -> Option<JobPause> {
        self.unrecorded.first().copied()
    }

    /// Drops the next unrecorded pause, after the catalog has accepted or rejected it.
    pub fn recorded(&mut self) {
        self.unrecorded.remove(0);
    }

    /// Whether requests are paused.
    pub fn holds(&self) -> bool {
        self.held.is_some()
    }

    /// How long writes have been paused.
    pub fn fenced_for(&self, now: Instant) -> Duration {
        self.held.map_or(Duration::ZERO, |held| now - held.writes)
    }

    /// Records that the copy is finished, but its projected pause exceeds `budget_ms`. Another budget starts afresh.
    pub fn miss(&mut self, budget_ms: u32, now: Instant) {
        self.missed = self.missed.filter(|(known, _)| *known == budget_ms).or(Some((budget_ms, now)));
    }

    pub fn forget_miss(&mut self) {
        self.missed = None;
    }

    /// The time since the first miss. A projection that fits briefly, without leading to a fence, does not reset it.
    pub fn missed_for(&self, now: Instant) -> Duration {
        self.missed.map_or(Duration::ZERO, |(_, at)| now - at)
    }

    /// Records whether the job is stalled, and returns how long it has been.
    pub fn track_stall(&mut self, is_stalled: bool, now: Instant) -> Duration {
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or(now));
        self.stalled_since.map_or(Duration::ZERO, |at| now - at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_samples_and_ignore_empty_ones() {
        let mut measures = Measurements::default();
        assert_eq!((measures.bytes_per_second(), measures.commit()), (0, Duration::ZERO));
        measures.copied(0, 0, Duration::from_secs(1));
        measures.copied(5, 5, Duration::ZERO);
        assert_eq!(measures.bytes_per_second(), 0);
        measures.copied(1_000, 2_000, Duration::from_secs(1));
        assert_eq!(measures.bytes_per_second(), 1_000);
        measures.copied(2_000, 2_000, Duration::from_secs(1));
        assert_eq!(measures.bytes_per_second(), 1_300);
        measures.committed(Duration::from_millis(10));
        assert_eq!(measures.commit(), Duration::from_millis(10));
    }

    #[test]
    fn small_chunks_do_not_lower_the_copy_rate() {
        let ms = Duration::from_millis;
        let mut measures = Measurements::default();
        measures.copied(500, 256 << 10, ms(50));
        assert_eq!(measures.bytes_per_second(), 0, "a small chunk measures only commit latency");
        measures.copied(100_000, 200_000, ms(100));
        measures.copied(500, 200_000, ms(50));
        measures.copied(99_999, 200_000, ms(1_000));
        assert_eq!(measures.bytes_per_second(), 1_000_000);
        measures.copied(99_999, 200_000, ms(10));
        assert!(measures.bytes_per_second() > 1_000_000, "it is at least that fast");
    }

    #[test]
    fn the_copy_time_is_the_total_of_the_chunks_under_the_last_rate_limit() {
        let mut measures = Measurements::default();
        measures.backfilled(0, Duration::from_millis(3), 0);
        assert_eq!(measures.copy_time(), None, "nothing was there to be copied");
        measures.backfilled(1_000, Duration::from_micros(20_500), 0);
        measures.backfilled(500, Duration::from_micros(9_600), 0);
        assert_eq!(measures.copy_time(), Some(CopyTime { bytes: 1_500, ms: 33 }));
        measures.backfilled(700, Duration::from_millis(2), 1 << 20);
        assert_eq!(measures.copy_time(), Some(CopyTime { bytes: 700, ms: 2 }));
    }

    #[test]
    fn pauses_are_counted_from_the_proposal_of_the_fence_to_its_end() {
        let mut measures = Measurements::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        measures.seen(false, false, Duration::ZERO, at(0));
        assert_eq!((measures.fenced_for(at(5)), measures.last_pauses), (Duration::ZERO, None));
        measures.fence_proposed(3, at(10));
        measures.fence_proposed(3, at(15));
        measures.seen(true, false, Duration::ZERO, at(20));
        assert_eq!(measures.fenced_for(at(25)), Duration::from_millis(15));
        measures.read_fence_proposed(at(30));
        measures.seen(true, true, Duration::ZERO, at(40));
        measures.released(at(45));
        let pauses = Pauses { write: Duration::from_millis(35), read: Duration::from_millis(15) };
        assert_eq!((measures.fenced_for(at(50)), measures.last_pauses), (Duration::ZERO, Some(pauses)));
        measures.released(at(50));
        measures.seen(false, false, Duration::ZERO, at(51));
        assert_eq!(
            measures.unrecorded(),
            Some(JobPause { fence: 3, write_us: 35_000, read_us: 15_000, by_catalog: false })
        );
        measures.recorded();
        assert_eq!(measures.unrecorded(), None);
        // The driver observes that the next fence was lifted.
        measures.fence_proposed(4, at(60));
        measures.seen(false, false, Duration::ZERO, at(61));
        assert_eq!(measures.last_pauses, Some(Pauses { write: Duration::from_millis(1), read: Duration::ZERO }));
        assert_eq!(measures.unrecorded(), Some(JobPause { fence: 4, write_us: 1_000, read_us: 0, by_catalog: false }));
    }

    #[test]
    fn a_lifted_fence_starts_a_cooldown() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut measures = Measurements::default();
        assert_eq!((measures.cooldown_left(at(0)), measures.lifted()), (None, 0));
        measures.fence_proposed(1, at(0));
        measures.released(at(1_000));
        assert_eq!(measures.cooldown_left(at(1_400)), Some(Duration::from_millis(600)));
        assert_eq!(measures.cooldown_left(at(2_000)), None);
        measures.fence_proposed(2, at(2_000));
        measures.released(at(3_000));
        assert_eq!((measures.cooldown_left(at(3_000)), measures.lifted()), (Some(Duration::from_secs(2)), 2));
        measures.forget_lifted();
        assert_eq!((measures.cooldown_left(at(3_000)), measures.lifted()), (None, 0));
    }

    #[test]
    fn an_inherited_fence_includes_its_known_age() {
        let start = Instant::now() + Duration::from_secs(60);
        let mut measures = Measurements::default();
        measures.seen(true, false, Duration::from_millis(700), start);
        assert_eq!(measures.fenced_for(start + Duration::from_millis(50)), Duration::from_millis(750));
    }

    #[test]
    fn target_commit_latency_defaults_to_source_commit_latency() {
        let mut measures = Measurements::default();
        let ms = Duration::from_millis;
        measures.committed(ms(4));
        assert_eq!(measures.target_commit(), ms(4));
        measures.target_committed(ms(90));
        assert_eq!((measures.commit(), measures.target_commit()), (ms(4), ms(90)));
    }

    #[test]
    fn an_inherited_fence_is_not_recorded() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut taken_over = Measurements::default();
        taken_over.seen(true, true, Duration::ZERO, at(10));
        taken_over.read_fence_proposed(at(15));
        taken_over.released(at(20));
        let pauses = Pauses { write: Duration::from_millis(10), read: Duration::from_millis(10) };
        assert_eq!((taken_over.last_pauses, taken_over.unrecorded()), (Some(pauses), None));
        // Another driver fenced the reads at an unknown time.
        let mut half = Measurements::default();
        half.fence_proposed(1, at(10));
        half.seen(true, true, Duration::ZERO, at(15));
        half.released(at(20));
        assert_eq!(half.unrecorded(), None);
    }
}
