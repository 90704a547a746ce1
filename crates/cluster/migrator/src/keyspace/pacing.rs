//! Chunk sizes and delays of the keyspace driver. Does no I/O.

use std::time::Duration;

use drover_catalog::job::JobOptions;
use drover_catalog::keyspace::{KeyspaceRecord, KeyspaceState};

use crate::MigratorOptions;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// A chunk shares the primary's log with client writes, which wait while it is applied.
const MAX_CHUNK_BYTES: usize = 256 << 10;
/// A move cannot throttle a backfill, so the copy rests this many times as long as it works while its primary moves.
const REST_WHILE_MOVING: u32 = 9;

/// The delay after an attempt that `took` some time to fail, and follows `failures` others.
pub(super) fn backoff(failures: u32, took: Duration, record: Option<&KeyspaceRecord>) -> Duration {
    let backoff = MIN_BACKOFF.saturating_mul(2u32.saturating_pow(failures)).min(MAX_BACKOFF);
    match record.map(|record| (record.keyspace.state, record.options.max_pause_ms)) {
        // Clients are waiting.
        Some((KeyspaceState::Paused, _)) => MIN_BACKOFF,
        // Clients get more time between two pauses than the last one took. The limit may have been raised since.
        Some((KeyspaceState::Switching, max_pause_ms)) => {
            backoff + took.min(Duration::from_millis(max_pause_ms.into()))
        }
        _ => backoff,
    }
}

/// At most a quarter of a second's worth of bytes.
pub(super) fn chunk_bytes(options: &MigratorOptions, limits: JobOptions) -> u64 {
    let most = options.chunk_bytes.clamp(1, MAX_CHUNK_BYTES) as u64;
    if limits.max_bytes_per_second == 0 { most } else { most.min(limits.max_bytes_per_second.div_ceil(4)) }
}

/// The delay after copying `bytes` took `worked`.
pub(super) fn rest(
    options: &MigratorOptions,
    limits: JobOptions,
    bytes: u64,
    worked: Duration,
    is_moving: bool,
) -> Duration {
    let for_rate = Duration::from_millis(limits.copy_ms(bytes).unwrap_or(0)).saturating_sub(worked);
    let for_move = if is_moving { worked * REST_WHILE_MOVING } else { Duration::ZERO };
    // A slow chunk has mostly waited, for example for an election.
    options.pacing_delay(worked, limits.max_bytes_per_second).max(for_move).min(Duration::from_secs(1)).max(for_rate)
}

#[cfg(test)]
mod tests {
    use drover_catalog::keyspace::Keyspace;

    use super::*;

    #[test]
    fn a_copy_keeps_its_rate_and_duty_cycle_and_yields_to_a_move() {
        let options = MigratorOptions::default();
        for (rate, is_moving, chunk, rest_ms) in [
            (0, false, 256 << 10, 0),
            (0, true, 256 << 10, 90),
            (1 << 30, false, 256 << 10, 10),
            (4_000, false, 1_000, 240),
            (1, true, 1, 990),
        ] {
            let limits = JobOptions { max_bytes_per_second: rate, ..JobOptions::default() };
            assert_eq!(chunk_bytes(&options, limits), chunk);
            assert_eq!(rest(&options, limits, chunk, Duration::from_millis(10), is_moving).as_millis(), rest_ms);
        }
    }

    #[test]
    fn the_backoff_is_short_within_a_pause_and_long_between_two() {
        let ms = |failures, state| {
            backoff(failures, Duration::MAX, Some(&KeyspaceRecord::new(Keyspace::new(1, "a".to_owned(), None, state))))
                .as_millis()
        };
        assert_eq!([0, 2, u32::MAX].map(|failures| ms(failures, KeyspaceState::Copying)), [100, 400, 5_000]);
        assert_eq!([ms(9, KeyspaceState::Paused), ms(0, KeyspaceState::Switching)], [100, 1_100]);
    }

    #[test]
    fn raising_the_maximum_pause_does_not_delay_the_next_attempt() {
        let mut record = KeyspaceRecord::new(Keyspace::new(1, "a".to_owned(), None, KeyspaceState::Switching));
        record.options.max_pause_ms = 60_000;
        assert_eq!(backoff(0, Duration::from_millis(20), Some(&record)).as_millis(), 120);
    }
}
