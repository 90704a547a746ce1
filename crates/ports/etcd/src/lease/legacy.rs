//! The clock row of release 0.4, which reapers write until the cluster version is 0.5.
//!
//! Instead of periods it lists *gaps*: outages or jumps of cluster time, each of which restarted the TTLs of earlier
//! renewals. After the last gap, the lease clock and cluster time agree only roughly, so a reaper that takes over such
//! a row also restarts the TTLs of later renewals.

use drover_catalog::Version;
use drover_types::Timestamp;
use prost::Message;

use super::clock::{Clock, Period};

pub(super) const PERIODS_SINCE: Version = Version::new(0, 5);
/// A drift between cluster time and the lease clock that exceeds this is recorded as a gap.
const JUMP_MS: u64 = 10_000;

#[derive(Message)]
struct Row {
    #[prost(uint64, tag = "1")]
    reaper: u64,
    #[prost(uint64, tag = "2")]
    now_ms: u64,
    #[prost(uint64, tag = "3")]
    heartbeat_ts: u64,
    #[prost(message, repeated, tag = "4")]
    gaps: Vec<Gap>,
}

#[derive(Message)]
struct Gap {
    /// The cluster time up to which the TTLs had been counted when the gap began.
    #[prost(uint64, tag = "1")]
    start_ts: u64,
    /// The gap applies to renewals up to this commit timestamp.
    #[prost(uint64, tag = "2")]
    end_ts: u64,
    /// The reading of the lease clock at which their TTLs restarted.
    #[prost(uint64, tag = "3")]
    end_ms: u64,
}

/// Returns `None` for a row in any other form.
pub(super) fn decode(value: &[u8]) -> Option<Clock> {
    let Row { reaper, now_ms, heartbeat_ts, gaps } = Row::decode(value).ok().filter(|row| row.heartbeat_ts > 0)?;
    let period = |Gap { start_ts, end_ts, end_ms }| {
        let offset_ms = end_ms.wrapping_sub(Timestamp::from_raw(start_ts).physical().unix_ms()).cast_signed();
        Period { end_ts, end_ms, offset_ms, restart_ms: Some(end_ms) }
    };
    let last =
        Period { restart_ms: None, ..period(Gap { start_ts: heartbeat_ts, end_ts: heartbeat_ts, end_ms: now_ms }) };
    Some(Clock {
        reaper,
        now_ms,
        periods: gaps.into_iter().map(period).chain([last]).collect(),
        waits_for_space: false,
    })
}

pub(super) fn encode(clock: &Clock) -> Vec<u8> {
    let heartbeat_ts = clock.periods.last().map_or(0, |last| last.end_ts);
    let offset_ms = clock.now_ms.wrapping_sub(Timestamp::from_raw(heartbeat_ts).physical().unix_ms()).cast_signed();
    let ends_in_gap = |period: &Period| period.restart_ms.is_some() || period.offset_ms.abs_diff(offset_ms) > JUMP_MS;
    let count = clock.periods.iter().rposition(ends_in_gap).map_or(0, |last| last + 1);
    let gap = |period: &Period| {
        let end_ms = period.restart_ms.unwrap_or(period.end_ms);
        let start = Timestamp::ZERO.physical().saturating_add_ms(end_ms.saturating_sub_signed(period.offset_ms));
        Gap { start_ts: Timestamp::new(start, 0).raw(), end_ts: period.end_ts, end_ms }
    };
    let gaps = clock.periods[..count].iter().map(gap).collect();
    Row { reaper: clock.reaper, now_ms: clock.now_ms, heartbeat_ts, gaps }.encode_to_vec()
}

#[cfg(test)]
mod tests {
    use drover_types::Versioned;

    use super::*;
    use crate::lease::renewal::Renewal;

    #[test]
    fn the_row_has_its_golden_bytes() {
        let golden = b"\x08\x07\x10\x02\x18\x80\x80\x0c\x22\x0a\x08\x80\x80\x04\x10\x80\x80\x08\x18\x01";
        assert_eq!(encode(&decode(golden).unwrap()), golden);
    }

    #[test]
    fn takeovers_add_a_minute_to_a_long_ttl_once_even_after_a_jump() {
        let at = |ms: u64| Timestamp::from_raw((1_000_000_000 + ms) << 16);
        let (mut clock, renewal) = (Clock::default(), Renewal { at: at(100), ttl_ms: 600_000 });
        for beat in 0..2_000 {
            clock.advance(at(beat * 250 + if beat < 900 { 0 } else { 3_600_000 }), 250, [renewal].into_iter());
            if beat >= 1_000 && beat % 100 == 0 {
                let row = Versioned { value: encode(&clock).into(), commit_ts: Timestamp::MAX, expire_at: None };
                clock = Clock::take_over(&row);
                assert_eq!(clock.deadline_ms(renewal).unwrap() / 1_000, 660);
            }
        }
    }
}
