//! The *lease clock*, on which TTLs are counted. Its protobuf encoding is the value of the clock row.
//!
//! Cluster time, the physical part of commit timestamps, is unsuitable for TTLs: it can jump or stand still, and it
//! runs during an outage, when no client can renew. So the reaper (the node that expires leases) keeps this clock, and
//! advances it at each heartbeat. A *reading* is a time on this clock, in milliseconds.
//!
//! A renewal records only its commit timestamp. To convert that, the row lists *periods* in which the lease clock and
//! cluster time ran at the same pace. From them a new reaper computes an upper bound on the reading at each renewal,
//! and continues each TTL where its predecessor stopped.
//!
//! The fields 3 and 4 belong to the `legacy` form.

use drover_types::{Timestamp, Versioned};
use prost::Message;

use super::legacy;
use super::pace::{HEARTBEAT_MS, MAX_COUNTED_MS};
use super::renewal::Renewal;

/// The most that a lease gains when its TTL restarts after a long outage.
const GRACE_MS: u64 = 60_000;
/// How far the clock may drift from cluster time, in either direction, within one period.
const DRIFT_MS: i64 = 100;
/// At this number of periods, at least half are dropped or joined.
const MAX_PERIODS: usize = 32;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Clock {
    /// The random id of the reaper.
    #[prost(uint64, tag = "1")]
    pub reaper: u64,
    /// The reading at the last heartbeat.
    #[prost(uint64, tag = "2")]
    pub now_ms: u64,
    /// Oldest first. The last one ends at that heartbeat.
    #[prost(message, repeated, tag = "5")]
    pub periods: Vec<Period>,
    /// Whether a lease is overdue because of a full disk.
    #[prost(bool, tag = "6")]
    pub waits_for_space: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Period {
    /// The commit timestamp of its last heartbeat.
    #[prost(uint64, tag = "1")]
    pub end_ts: u64,
    /// The reading at that heartbeat.
    #[prost(uint64, tag = "2")]
    pub end_ms: u64,
    /// Converts cluster time in this period to the lease clock: a renewal's reading is at most its cluster time plus
    /// this offset.
    #[prost(sint64, tag = "3")]
    pub offset_ms: i64,
    /// The reading at which this period's renewals had their TTLs restarted: the end of the first long outage after
    /// them.
    #[prost(uint64, optional, tag = "4")]
    pub restart_ms: Option<u64>,
}

impl Clock {
    /// Decodes the clock row. If it is malformed or comes from another cluster (its heartbeat is not before its own
    /// commit), this returns a new clock, which restarts all TTLs.
    pub fn of(row: &Versioned) -> Self {
        let clock = legacy::decode(&row.value).or_else(|| Self::decode(&row.value[..]).ok());
        clock.filter(|clock| clock.heartbeat_ts() < Some(row.commit_ts)).unwrap_or_default()
    }

    /// The clock from which a new reaper continues.
    pub fn take_over(row: &Versioned) -> Self {
        let mut clock = Self::of(row);
        if legacy::decode(&row.value).is_some() {
            clock.restart();
        }
        clock
    }

    /// The cluster time from the last heartbeat until `now`, or zero if there was none.
    pub fn silence_ms(&self, now: Timestamp) -> u64 {
        self.heartbeat_ts().map_or(0, |last| unix_ms(now).saturating_sub(unix_ms(last)))
    }

    /// Advances the clock by `by_ms` for the heartbeat that committed at `at`. `renewals` are the latest renewals of
    /// all open leases, whose periods must be kept.
    pub fn advance(&mut self, at: Timestamp, by_ms: u64, renewals: impl Iterator<Item = Renewal>) {
        self.now_ms = self.now_ms.saturating_add(by_ms);
        // Take the worst case for a renewal between two heartbeats: the earlier one's cluster time, and the later one's
        // reading.
        let offset_ms = self.now_ms.wrapping_sub(self.heartbeat_ts().map_or(0, unix_ms)).cast_signed();
        let fits = |last: &mut Period| {
            last.restart_ms.is_none() && (0..=2 * DRIFT_MS).contains(&last.offset_ms.saturating_sub(offset_ms))
        };
        let offset_ms = self.periods.pop_if(fits).map_or(offset_ms.saturating_add(DRIFT_MS), |last| last.offset_ms);
        if self.periods.len() >= MAX_PERIODS {
            self.shrink(renewals);
        }
        self.periods.push(Period { end_ts: at.raw(), end_ms: self.now_ms, offset_ms, restart_ms: None });
    }

    /// Restarts the TTLs, but each only once per renewal, so that a lease expires however many outages there are.
    pub fn restart(&mut self) {
        for period in &mut self.periods {
            period.restart_ms.get_or_insert(self.now_ms);
        }
    }

    /// The reading by which a lease has certainly had its full TTL. `None` if no heartbeat has followed the renewal
    /// yet.
    pub fn deadline_ms(&self, renewal: Renewal) -> Option<u64> {
        let period = self.periods.get(self.period_of(renewal))?;
        let renewed_ms = unix_ms(renewal.at).saturating_add_signed(period.offset_ms).min(period.end_ms);
        let deadline_ms = renewed_ms.saturating_add(renewal.ttl_ms);
        Some(period.restart_ms.map_or(deadline_ms, |restart_ms| {
            let extended_ms = deadline_ms.saturating_sub(restart_ms).saturating_add(GRACE_MS);
            restart_ms.saturating_add(extended_ms.min(renewal.ttl_ms))
        }))
    }

    /// Estimates what is left of a TTL at the cluster time `now`.
    pub fn remaining_ms(&self, renewal: Renewal, now: Timestamp) -> u64 {
        let Some(deadline_ms) = self.deadline_ms(renewal) else { return renewal.remaining_ms(now) };
        let at_most_ms =
            deadline_ms.saturating_sub(self.now_ms).saturating_sub(self.silence_ms(now).min(MAX_COUNTED_MS));
        // Cluster time is more exact, as long as it agrees with the clock.
        renewal.remaining_ms(now).clamp(at_most_ms.saturating_sub(2 * HEARTBEAT_MS), at_most_ms)
    }

    fn heartbeat_ts(&self) -> Option<Timestamp> {
        self.periods.last().map(|last| Timestamp::from_raw(last.end_ts))
    }

    fn period_of(&self, renewal: Renewal) -> usize {
        self.periods.partition_point(|period| period.end_ts < renewal.at.raw())
    }

    /// Drops the periods that contain no renewal. If too many remain, merges the neighbours whose merging delays
    /// expiries least.
    fn shrink(&mut self, renewals: impl Iterator<Item = Renewal>) {
        let mut needed = vec![None; self.periods.len() + 1];
        for index in renewals.map(|renewal| self.period_of(renewal)) {
            needed[index] = self.periods.get(index).copied();
        }
        self.periods = needed.into_iter().flatten().collect();
        while self.periods.len() > MAX_PERIODS / 2 {
            let delay_ms = |index: &usize| self.periods[*index].delay_if_joined_ms(self.periods[index + 1]);
            let index = (0..self.periods.len() - 1).min_by_key(delay_ms).expect("there are several periods");
            let older = self.periods.remove(index);
            self.periods[index].offset_ms = self.periods[index].offset_ms.max(older.offset_ms);
        }
    }
}

impl Period {
    fn delay_if_joined_ms(self, next: Self) -> u64 {
        let drift_ms = self.offset_ms.abs_diff(next.offset_ms).min(self.end_ms.abs_diff(next.end_ms));
        // Merging a restarted period with one that is not would lose the restart, so make that pair the most expensive.
        // There is at most one such pair.
        let [own_ms, next_ms] = [self, next].map(|period| period.restart_ms.unwrap_or(u64::MAX));
        drift_ms.max(own_ms.abs_diff(next_ms))
    }
}

fn unix_ms(at: Timestamp) -> u64 {
    at.physical().unix_ms()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &'static str, ts: u64) -> Clock {
        Clock::of(&Versioned { value: value.into(), commit_ts: Timestamp::from_raw(ts), expire_at: None })
    }

    #[test]
    fn the_row_has_its_golden_bytes_and_a_foreign_one_resets_the_clock() {
        let periods = vec![Period { end_ts: 6, end_ms: 1, offset_ms: -2, restart_ms: Some(2) }];
        let clock = Clock { reaper: 7, now_ms: 2, periods, waits_for_space: true };
        let golden = "\x08\x07\x10\x02\x2a\x08\x08\x06\x10\x01\x18\x03\x20\x02\x30\x01";
        assert_eq!(clock.encode_to_vec(), golden.as_bytes());
        assert_eq!([read(golden, 7), read(golden, 6), read("\0", 7)], [clock, Clock::default(), Clock::default()]);
    }

    #[test]
    fn the_periods_are_bounded_and_no_deadline_gets_earlier() {
        let mut clock = Clock::default();
        let mut leases = Vec::new();
        for step in 1..200 {
            let ts = step << 26;
            leases.push((Renewal { at: Timestamp::from_raw(ts), ttl_ms: 86_400_000 }, None));
            clock.advance(Timestamp::from_raw(ts + 1), step * 7 % 15 * 100, leases.iter().map(|lease| lease.0));
            if step % 23 == 0 {
                clock.restart();
            }
            assert!(clock.periods.len() <= MAX_PERIODS);
            for (renewal, deadline) in &mut leases {
                assert!(deadline.replace(clock.deadline_ms(*renewal).unwrap()) <= *deadline);
            }
        }
    }
}
