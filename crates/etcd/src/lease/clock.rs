//! The clock on which TTLs are counted. Its protobuf encoding is the value of the clock row.
//!
//! The clock advances by the reaper's monotonic time between heartbeats. A *gap* is a period that it cannot vouch for: an
//! outage, a change of reaper, or a jump of cluster time. The first gap after a renewal restarts the TTL, and later ones
//! only pause it, so a lease expires however many there are.

use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use drover_kv::Versioned;
use prost::Message;

use super::renewal::Renewal;

/// The time between heartbeats.
pub(super) const HEARTBEAT_MS: u64 = 250;
/// A longer time between heartbeats is an outage. The shortest lease has more left when its client renews it.
const OUTAGE_MS: u64 = 1_000;
/// The most that a restart adds to what was left of a TTL.
const GRACE_MS: u64 = 60_000;
/// Cluster time has jumped if it has gained or lost this much since the last gap.
const JUMP_MS: u64 = 10_000;
const MAX_GAPS: usize = 32;

// What was left of a TTL is measured in cluster time, and the grace must cover that error.
const _: () = assert!(2 * JUMP_MS < GRACE_MS && 2 * HEARTBEAT_MS < OUTAGE_MS);

#[derive(Clone, PartialEq, Message)]
pub(super) struct Clock {
    /// The random id of the reaper.
    #[prost(uint64, tag = "1")]
    pub reaper: u64,
    /// The reading at the last heartbeat.
    #[prost(uint64, tag = "2")]
    pub now_ms: u64,
    /// The commit timestamp of that heartbeat.
    #[prost(uint64, tag = "3")]
    heartbeat_ts: u64,
    /// Oldest first.
    #[prost(message, repeated, tag = "4")]
    gaps: Vec<Gap>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Gap {
    /// The heartbeat before the gap.
    #[prost(uint64, tag = "1")]
    start_ts: u64,
    /// The heartbeat after the gap.
    #[prost(uint64, tag = "2")]
    end_ts: u64,
    /// The reading at that heartbeat.
    #[prost(uint64, tag = "3")]
    end_ms: u64,
}

impl Clock {
    /// Decodes the row. One that no reaper of this cluster can have written yields a new clock, which restarts all TTLs.
    pub fn of(row: &Versioned) -> Self {
        Self::decode(&row.value[..]).ok().filter(|clock| clock.heartbeat_ts < row.commit_ts.raw()).unwrap_or_default()
    }

    /// Records the heartbeat at `at`, and returns whether it ends a gap. `elapsed_ms` is the time since this reaper's previous
    /// heartbeat, and `renewals` are those of all open leases.
    pub fn advance(&mut self, at: Timestamp, elapsed_ms: Option<u64>, renewals: impl Iterator<Item = Renewal>) -> bool {
        let available_ms = elapsed_ms.filter(|ms| *ms <= OUTAGE_MS || !guards::on(Guard::OutageSparesLeases));
        // A late heartbeat counts a little, so that leases also expire in a cluster that is always slow.
        self.now_ms = self.now_ms.saturating_add(available_ms.or(elapsed_ms.map(|_| HEARTBEAT_MS)).unwrap_or(0));
        let start_ts = std::mem::replace(&mut self.heartbeat_ts, at.raw());
        let is_gap = available_ms.is_none() || self.has_jumped();
        if is_gap {
            self.forget_gaps(renewals);
            self.gaps.push(Gap { start_ts, end_ts: at.raw(), end_ms: self.now_ms });
        }
        is_gap
    }

    /// The reading at which a lease expires, if a gap has followed its renewal.
    pub fn deadline_ms(&self, renewal: Renewal) -> Option<u64> {
        let gap = self.gaps[self.gap_after(renewal)?];
        let extended_ms = renewal.remaining_ms(Timestamp::from_raw(gap.start_ts)).saturating_add(GRACE_MS);
        Some(gap.end_ms.saturating_add(extended_ms.min(renewal.ttl_ms)))
    }

    /// Estimates what is left of a TTL at the cluster time `now`.
    pub fn remaining_ms(&self, renewal: Renewal, now: Timestamp) -> u64 {
        let now_ms = self.now_ms.saturating_add(ms_between(self.heartbeat_ts, now.raw()).min(OUTAGE_MS));
        self.deadline_ms(renewal).map_or(renewal.remaining_ms(now), |deadline_ms| deadline_ms.saturating_sub(now_ms))
    }

    fn gap_after(&self, renewal: Renewal) -> Option<usize> {
        self.gaps.iter().position(|gap| renewal.at.raw() <= gap.end_ts)
    }

    fn has_jumped(&self) -> bool {
        self.gaps.last().is_none_or(|gap| {
            ms_between(gap.end_ts, self.heartbeat_ts).abs_diff(self.now_ms.saturating_sub(gap.end_ms)) > JUMP_MS
        })
    }

    /// Drops the gaps that no deadline depends on. If too many remain, joins the closest two, which only delays expiries.
    fn forget_gaps(&mut self, renewals: impl Iterator<Item = Renewal>) {
        let mut needed = vec![None; self.gaps.len()];
        for index in renewals.filter_map(|renewal| self.gap_after(renewal)) {
            needed[index] = Some(self.gaps[index]);
        }
        self.gaps = needed.into_iter().flatten().collect();
        if self.gaps.len() >= MAX_GAPS {
            let distance_ms = |index: &usize| self.gaps[index + 1].end_ms.abs_diff(self.gaps[*index].end_ms);
            let index = (0..self.gaps.len() - 1).min_by_key(distance_ms).expect("there are several gaps");
            self.gaps[index].start_ts = self.gaps.remove(index).start_ts;
        }
    }
}

fn ms_between(start_ts: u64, end_ts: u64) -> u64 {
    let [start, end] = [start_ts, end_ts].map(|ts| Timestamp::from_raw(ts).physical().unix_ms());
    end.saturating_sub(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_row_has_its_golden_bytes_and_a_foreign_one_resets_the_clock() {
        let gaps = vec![Gap { start_ts: 4, end_ts: 5, end_ms: 1 }];
        let clock = Clock { reaper: 7, now_ms: 2, heartbeat_ts: 6, gaps };
        let golden = "\x08\x07\x10\x02\x18\x06\x22\x06\x08\x04\x10\x05\x18\x01";
        let read = |value: &'static str, ts| {
            Clock::of(&Versioned { value: value.into(), commit_ts: Timestamp::from_raw(ts), expire_at: None })
        };
        assert_eq!(clock.encode_to_vec(), golden.as_bytes());
        assert_eq!([read(golden, 7), read(golden, 6), read("\0", 7)], [clock, Clock::default(), Clock::default()]);
    }

    #[test]
    fn the_gaps_are_bounded_and_no_deadline_gets_earlier() {
        let (mut clock, mut leases) = (Clock::default(), Vec::new());
        for ts in (1..200).map(|n| n << 32) {
            let renewal = Renewal { at: Timestamp::from_raw(ts), ttl_ms: 86_400_000 };
            leases.push((renewal, None));
            clock.advance(Timestamp::from_raw(ts + 1), Some(2_000), leases.iter().map(|lease| lease.0));
            assert!(clock.gaps.len() <= MAX_GAPS);
            for (renewal, deadline) in &mut leases {
                assert!(deadline.replace(clock.deadline_ms(*renewal).unwrap()) <= *deadline);
            }
        }
    }
}
