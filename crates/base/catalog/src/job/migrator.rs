//! Migrator settings and the pacing derived from them. They lie below both the migrator and the configuration.

use std::time::Duration;

/// Settings of a migrator.
#[derive(Debug, Clone)]
pub struct MigratorOptions {
    /// Maximum row bytes in one chunk, and therefore in one entry of the target's log.
    pub chunk_bytes: usize,
    /// Whether a large range may travel in table files. Without them, every chunk is an entry of the target's log.
    pub uses_tables: bool,
    /// A range with fewer row bytes is copied, even if its files could be linked. At the default, that takes about a
    /// second. Such a range also lies mostly in files that it shares with others, which the target would soon rewrite.
    pub min_link_bytes: u64,
    /// Number of chunks that one copy sends concurrently; at least one.
    pub streams: usize,
    /// Maximum row bytes that a source replica scans for one chunk.
    pub scanned_bytes: usize,
    /// Duty cycle of a copy, in percent. It does not apply to a job without a rate limit.
    pub share_percent: u32,
    /// Maximum number of ranges copied concurrently. Further jobs wait.
    pub jobs_at_once: usize,
    /// Lower bound for throttling writers that outrun a copy, in bytes per second. Zero disables throttling.
    pub slowest_writers: u64,
    /// Locks held this long must be resolved before writes are fenced.
    pub old_lock: Duration,
    /// How long a failed job keeps its copy for a retry.
    pub failed_copy_kept: Duration,
    /// How long a copy may fall behind the writers, or make no progress, before the job fails.
    pub catch_up: Duration,
}

impl Default for MigratorOptions {
    fn default() -> Self {
        Self {
            chunk_bytes: 1 << 20,
            uses_tables: true,
            min_link_bytes: 32 << 20,
            streams: 1,
            scanned_bytes: 8 << 20,
            share_percent: 50,
            jobs_at_once: 4,
            slowest_writers: 64 << 10,
            old_lock: Duration::from_secs(1),
            failed_copy_kept: Duration::from_secs(3_600),
            catch_up: Duration::from_secs(600),
        }
    }
}

impl MigratorOptions {
    /// The duty cycle in percent for a rate limit of `max` bytes per second (zero: unlimited).
    pub fn share(&self, max: u64) -> u32 {
        if max == 0 { 100 } else { self.share_percent.clamp(1, 100) }
    }

    /// The number of chunks to send concurrently: at most one second's worth at `max` bytes per second (zero:
    /// unlimited).
    pub fn streams_for(&self, chunk_bytes: usize, max: u64) -> usize {
        let max = usize::try_from(max).ok().filter(|max| *max > 0).unwrap_or(usize::MAX);
        self.streams.min(max / chunk_bytes.max(1)).max(1)
    }

    /// The pacing delay after working for `worked`, with a rate limit of `max` bytes per second (zero: unlimited).
    pub fn pacing_delay(&self, worked: Duration, max: u64) -> Duration {
        let share = self.share(max);
        worked * (100 - share) / share
    }

    /// The effective copy rate after applying the duty cycle and the limit `max` (zero: unlimited), in bytes per
    /// second.
    pub fn paced_rate(&self, bytes_per_second: u64, max: u64) -> u64 {
        let paced = bytes_per_second / 100 * u64::from(self.share(max));
        if max == 0 { paced } else { paced.min(max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_holds_at_most_one_second_of_the_rate_limit() {
        let options = MigratorOptions { streams: 4, ..MigratorOptions::default() };
        assert_eq!([0, 50, 100, 250, 400, 9_000].map(|max| options.streams_for(100, max)), [4, 1, 1, 2, 4, 4]);
    }

    #[test]
    fn pacing_follows_the_duty_cycle() {
        // Duty cycle in percent, work time, expected delay; raw rate, rate limit, expected effective rate.
        let table = [
            (100, 40, 0, 1_000, 2_000, 1_000),
            (50, 40, 40, 1_000, 2_000, 500),
            (50, 40, 40, 1_000, 300, 300),
            (25, 40, 120, 1_000, 300, 250),
            (1, 1, 99, 1_000, 2_000, 10),
            (0, 1, 99, 1_000, 2_000, 10),
            (25, 40, 0, 1_000, 0, 1_000),
        ];
        for (share_percent, worked, delay, rate, max, paced) in table {
            let options = MigratorOptions { share_percent, ..MigratorOptions::default() };
            let ms = Duration::from_millis;
            assert_eq!(
                (options.pacing_delay(ms(worked), max), options.paced_rate(rate, max)),
                (ms(delay), paced),
                "{share_percent}"
            );
        }
    }
}
