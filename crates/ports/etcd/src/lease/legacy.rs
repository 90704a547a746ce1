//! Reads the clock row that release 0.4 wrote. The first heartbeat replaces it.
//!
//! Instead of periods it lists *gaps*: outages or jumps of cluster time, each of which restarted the TTLs of earlier
//! renewals. After the last gap, the lease clock and cluster time agree only roughly, so a reaper that takes over such
//! a row also restarts the TTLs of later renewals.

use drover_types::Timestamp;
use prost::Message;

use super::clock::{Clock, Period};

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

#[cfg(test)]
mod tests {
    use drover_types::Versioned;

    use super::*;
    use crate::lease::renewal::Renewal;

    #[test]
    fn the_row_has_its_golden_bytes() {
        let golden = b"\x08\x07\x10\x02\x18\x80\x80\x0c\x22\x0a\x08\x80\x80\x04\x10\x80\x80\x08\x18\x01";
        let periods = vec![
            Period { end_ts: 2 << 16, end_ms: 1, offset_ms: 0, restart_ms: Some(1) },
            Period { end_ts: 3 << 16, end_ms: 2, offset_ms: -1, restart_ms: None },
        ];
        assert_eq!(decode(golden), Some(Clock { reaper: 7, now_ms: 2, periods, waits_for_space: false }));
    }

    #[test]
    fn a_takeover_adds_a_minute_to_a_long_ttl_once_even_after_a_jump() {
        let at = |ms: u64| Timestamp::from_raw((1_000_000_000 + ms) << 16);
        let renewal = Renewal { at: at(0), ttl_ms: 600_000 };
        // Cluster time jumped by an hour, 225 s after the renewal.
        let jump = Gap { start_ts: at(225_000).raw(), end_ts: at(3_825_000).raw(), end_ms: 225_000 };
        for (gaps, heartbeat_ms) in [(vec![], 250_000), (vec![jump], 3_850_000)] {
            let row = Row { reaper: 7, now_ms: 250_000, heartbeat_ts: at(heartbeat_ms).raw(), gaps };
            let row = Versioned { value: row.encode_to_vec().into(), commit_ts: Timestamp::MAX, expire_at: None };
            assert_eq!(Clock::take_over(&row).deadline_ms(renewal), Some(660_000));
        }
    }
}
