//! What a driver measures of its job. Pure.

use std::time::Duration;

use drover_catalog::job::{CopyTime, JobPause};
use tokio::time::Instant;

use crate::locks::Locks;
use crate::projection::open_after;

/// Weight of the newest of a series of measurements.
const NEWEST: f64 = 0.3;

/// A figure that follows what is measured.
#[derive(Debug, Clone, Copy, Default)]
struct Average(Option<f64>);

impl Average {
    fn add(&mut self, measured: f64) {
        self.0 = Some(self.0.map_or(measured, |known| known + (measured - known) * NEWEST));
    }
}

/// What a driver measures.
#[derive(Debug, Clone, Default)]
pub struct Measures {
    rate: Average,
    written: Average,
    commit_s: Average,
    target_commit_s: Average,
    quickest_commit: Option<Duration>,
    /// Bytes of the rows that the range held, as far as they were copied here, and how long that took.
    backfilled: (u64, Duration),
    /// While requests are held back.
    held: Option<Held>,
    /// Since when only the writers are in the way of the fence.
    catching_up: Option<Instant>,
    /// Those in the range.
    pub(crate) locks: Locks,
    /// How long requests were held back when they last were.
    pub last_pauses: Option<Pauses>,
    /// When that ended.
    released_at: Option<Instant>,
    /// Fences that were lifted, one after the other.
    lifted: u32,
    /// What the record of the job does not say yet.
    unrecorded: Vec<JobPause>,
}

/// That requests are held back.
#[derive(Debug, Clone, Copy)]
struct Held {
    /// Which fence of the job does that, if this driver has seen it from its beginning.
    fence: Option<u32>,
    writes: Instant,
    reads: Option<Instant>,
}

/// How long requests were held back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pauses {
    /// Writes.
    pub write: Duration,
    /// Reads; zero if they were not.
    pub read: Duration,
}

impl Measures {
    /// A portion of so many bytes, of `room` that it might have had, was copied in that time, without what pacing cost. What took a
    /// portion that is not half full is the commit: it shows that copying is at least that fast, not how fast it is.
    pub fn copied(&mut self, bytes: u64, room: u64, took: Duration) {
        if bytes == 0 || took.is_zero() {
            return;
        }
        let rate = bytes as f64 / took.as_secs_f64();
        if bytes >= room / 2 || self.rate.0.is_some_and(|known| rate > known) {
            self.rate.add(rate);
        }
    }

    /// A portion of the rows that the range held was copied, and has taken so long with everything that it waited for.
    pub fn backfilled(&mut self, bytes: u64, took: Duration) {
        let (known, known_took) = self.backfilled;
        self.backfilled = (known + bytes, known_took + took);
    }

    /// What it took to copy the rows that the range held, as far as this driver did; `None` if it copied nothing.
    pub fn copy_time(&self) -> Option<CopyTime> {
        let (bytes, took) = self.backfilled;
        (bytes > 0).then(|| CopyTime { bytes, ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX) })
    }

    /// The range was written to at this rate, in bytes a second.
    pub fn written(&mut self, bytes_per_second: u64) {
        self.written.add(bytes_per_second as f64);
    }

    /// A commit of the source or of the catalog has taken that long.
    pub fn committed(&mut self, took: Duration) {
        self.commit_s.add(took.as_secs_f64());
        self.quickest_commit = Some(self.quickest_commit.map_or(took, |known| known.min(took)));
    }

    /// A commit of the target has.
    pub fn target_committed(&mut self, took: Duration) {
        self.target_commit_s.add(took.as_secs_f64());
    }

    /// Bytes a second; zero if nothing was copied yet.
    pub fn bytes_per_second(&self) -> u64 {
        self.rate.0.map_or(0, |rate| rate as u64)
    }

    /// Bytes a second that are written into the range; zero if nobody has looked yet.
    pub fn written_per_second(&self) -> u64 {
        self.written.0.map_or(0, |rate| rate as u64)
    }

    /// How long a commit of the source or of the catalog takes; zero if there was none.
    pub fn commit(&self) -> Duration {
        self.commit_s.0.map_or(Duration::ZERO, Duration::from_secs_f64)
    }

    /// How long the quickest of them took; `None` if there was none.
    pub fn quickest_commit(&self) -> Option<Duration> {
        self.quickest_commit
    }

    /// How long one of the target takes; as long as the others if there was none.
    pub fn target_commit(&self) -> Duration {
        self.target_commit_s.0.map_or(self.commit(), Duration::from_secs_f64)
    }

    /// The fence of this number is about to be proposed. Proposed again, it is the same one.
    pub fn fence_proposed(&mut self, fence: u32, now: Instant) {
        if self.held.is_none_or(|held| held.fence != Some(fence)) {
            self.held = Some(Held { fence: Some(fence), writes: now, reads: None });
        }
    }

    /// The fence of reads is about to be proposed.
    pub fn read_fence_proposed(&mut self, now: Instant) {
        if let Some(held) = &mut self.held {
            held.reads = held.reads.or(Some(now));
        }
    }

    /// The target serves, or the fence is lifted.
    pub fn released(&mut self, now: Instant) {
        let Some(Held { fence, writes, reads }) = self.held.take() else { return };
        let pauses = Pauses { write: now - writes, read: reads.map_or(Duration::ZERO, |at| now - at) };
        (self.last_pauses, self.released_at) = (Some(pauses), Some(now));
        self.lifted += 1;
        let us = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let (write_us, read_us) = (us(pauses.write), us(pauses.read));
        self.unrecorded.extend(fence.map(|fence| JobPause { fence, write_us, read_us, by_catalog: false }));
    }

    /// Takes note of whether writes and reads are seen to be held back. Of a fence that was not seen from its beginning it is
    /// counted from then on, and `before` that it is known to have stood; it is not recorded.
    pub fn seen(&mut self, writes: bool, reads: bool, before: Duration, now: Instant) {
        match (&mut self.held, writes) {
            (Some(_), false) => self.released(now),
            (None, false) => {}
            (None, true) => {
                let since = now.checked_sub(before).unwrap_or(now);
                self.held = Some(Held { fence: None, writes: since, reads: reads.then_some(now) });
            }
            (Some(held), true) if reads && held.reads.is_none() => {
                // Somebody else did that.
                (held.fence, held.reads) = (None, Some(now));
            }
            (Some(_), true) => {}
        }
    }

    /// For how long writes are not held back again, as they were in vain; `None`: they may be.
    pub fn stays_open(&self, now: Instant) -> Option<Duration> {
        let (at, pauses) = self.released_at.zip(self.last_pauses)?;
        Some(open_after(pauses.write, self.lifted).saturating_sub(now - at)).filter(|left| !left.is_zero())
    }

    /// How many fences were lifted one after the other, as this driver has seen it.
    pub fn lifted(&self) -> u32 {
        self.lifted
    }

    /// People have looked after the job.
    pub fn forget_lifted(&mut self) {
        (self.lifted, self.released_at) = (0, None);
    }

    /// What is to be put into the record of the job next.
    pub fn unrecorded(&self) -> Option<JobPause> {
        self.unrecorded.first().copied()
    }

    /// That was done, or cannot be done.
    pub fn recorded(&mut self) {
        self.unrecorded.remove(0);
    }

    /// Whether requests are held back.
    pub fn holds(&self) -> bool {
        self.held.is_some()
    }

    /// How long writes have been held back.
    pub fn fenced_for(&self, now: Instant) -> Duration {
        self.held.map_or(Duration::ZERO, |held| now - held.writes)
    }

    /// Takes note of whether only the writers are in the way; for how long they have been.
    pub fn catching_up(&mut self, is: bool, now: Instant) -> Duration {
        self.catching_up = is.then(|| self.catching_up.unwrap_or(now));
        self.catching_up.map_or(Duration::ZERO, |at| now - at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_what_is_measured_and_nothing_comes_of_nothing() {
        let mut measures = Measures::default();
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
    fn portions_with_little_in_them_do_not_make_a_copy_look_slow() {
        let ms = Duration::from_millis;
        let mut measures = Measures::default();
        measures.copied(500, 256 << 10, ms(50));
        assert_eq!(measures.bytes_per_second(), 0, "that tells how long a commit takes");
        measures.copied(100_000, 200_000, ms(100));
        measures.copied(500, 200_000, ms(50));
        measures.copied(99_999, 200_000, ms(1_000));
        assert_eq!(measures.bytes_per_second(), 1_000_000);
        measures.copied(99_999, 200_000, ms(10));
        assert!(measures.bytes_per_second() > 1_000_000, "it is at least that fast");
    }

    #[test]
    fn the_time_of_a_copy_is_that_of_all_its_portions() {
        let mut measures = Measures::default();
        measures.backfilled(0, Duration::from_millis(3));
        assert_eq!(measures.copy_time(), None, "nothing was there to be copied");
        measures.backfilled(1_000, Duration::from_micros(20_500));
        measures.backfilled(500, Duration::from_micros(9_600));
        assert_eq!(measures.copy_time(), Some(CopyTime { bytes: 1_500, ms: 33 }));
    }

    #[test]
    fn pauses_are_counted_from_the_proposal_of_the_fence_to_its_end() {
        let mut measures = Measures::default();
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
        // One that was lifted, as somebody sees.
        measures.fence_proposed(4, at(60));
        measures.seen(false, false, Duration::ZERO, at(61));
        assert_eq!(measures.last_pauses, Some(Pauses { write: Duration::from_millis(1), read: Duration::ZERO }));
        assert_eq!(measures.unrecorded(), Some(JobPause { fence: 4, write_us: 1_000, read_us: 0, by_catalog: false }));
    }

    #[test]
    fn what_was_closed_in_vain_stays_open_for_a_while() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut measures = Measures::default();
        assert_eq!((measures.stays_open(at(0)), measures.lifted()), (None, 0));
        measures.fence_proposed(1, at(0));
        measures.released(at(1_000));
        assert_eq!(measures.stays_open(at(1_400)), Some(Duration::from_millis(600)));
        assert_eq!(measures.stays_open(at(2_000)), None);
        measures.fence_proposed(2, at(2_000));
        measures.released(at(3_000));
        assert_eq!((measures.stays_open(at(3_000)), measures.lifted()), (Some(Duration::from_secs(2)), 2));
        measures.forget_lifted();
        assert_eq!((measures.stays_open(at(3_000)), measures.lifted()), (None, 0));
    }

    #[test]
    fn a_fence_that_somebody_else_has_set_has_stood_since_then() {
        let start = Instant::now() + Duration::from_secs(60);
        let mut measures = Measures::default();
        measures.seen(true, false, Duration::from_millis(700), start);
        assert_eq!(measures.fenced_for(start + Duration::from_millis(50)), Duration::from_millis(750));
    }

    #[test]
    fn the_target_commits_as_fast_as_the_others_until_it_is_known_better() {
        let (mut measures, ms) = (Measures::default(), Duration::from_millis);
        measures.committed(ms(4));
        assert_eq!(measures.target_commit(), ms(4));
        measures.target_committed(ms(90));
        assert_eq!((measures.commit(), measures.target_commit()), (ms(4), ms(90)));
    }

    #[test]
    fn a_fence_that_was_not_seen_from_its_beginning_is_not_recorded() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut taken_over = Measures::default();
        taken_over.seen(true, true, Duration::ZERO, at(10));
        taken_over.read_fence_proposed(at(15));
        taken_over.released(at(20));
        let pauses = Pauses { write: Duration::from_millis(10), read: Duration::from_millis(10) };
        assert_eq!((taken_over.last_pauses, taken_over.unrecorded()), (Some(pauses), None));
        // Reads were held back by somebody else, who knows since when.
        let mut half = Measures::default();
        half.fence_proposed(1, at(10));
        half.seen(true, true, Duration::ZERO, at(15));
        half.released(at(20));
        assert_eq!(half.unrecorded(), None);
    }
}
