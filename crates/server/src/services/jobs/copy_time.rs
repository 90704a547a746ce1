//! Estimates the duration of a range copy from earlier copies. Does no I/O.

use drover_catalog::job::{CopyTime, JobOptions};
use drover_hlc::PhysicalMs;

/// Commit latency dominates smaller copies, so they do not predict large ones.
const MIN_BYTES: u64 = 1 << 20;
/// Shorter copies are timed too coarsely to be useful.
const MIN_MS: u64 = 100;

/// Estimates the milliseconds needed to copy `bytes` at the rate of the latest representative copy, capped by
/// `options`. `earlier` pairs each copy with its job's last change time. `None` if no copy is representative.
pub(super) fn likely_copy_ms(
    bytes: u64,
    options: &JobOptions,
    earlier: impl Iterator<Item = (PhysicalMs, CopyTime)>,
) -> Option<u64> {
    let representative = earlier.filter(|(_, copied)| copied.bytes >= MIN_BYTES && copied.ms >= MIN_MS);
    let (_, last) = representative.max_by_key(|(changed, _)| *changed)?;
    let ms = u128::from(bytes) * u128::from(last.ms) / u128::from(last.bytes);
    let ms = u64::try_from(ms).unwrap_or(u64::MAX);
    Some(ms.max(options.copy_ms(bytes).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_estimate_uses_the_last_representative_copy_and_the_rate_limit() {
        // Earlier copies (change time, bytes, ms), rate limit in MiB/s, size in MiB, expected ms.
        type Case = (&'static [(u64, u64, u64)], u64, u64, Option<u64>);
        let table: [Case; 9] = [
            (&[], 50, 100, None),
            (&[(5, 10 * MIB, 1_000)], 50, 100, Some(10_000)),
            (&[(5, 10 * MIB, 1_000)], 0, 100, Some(10_000)),
            (&[(5, 10 * MIB, 1_000)], 5, 100, Some(20_000)),
            (&[(5, 10 * MIB, 1_000)], 50, 0, Some(0)),
            (&[(7, 20 * MIB, 1_000), (8, 10 * MIB, 1_000), (6, 40 * MIB, 1_000)], 0, 100, Some(10_000)),
            // The later copies are too small or too short.
            (&[(5, MIB, 100), (6, MIB - 1, 1_000), (7, 90 * MIB, 99)], 0, 100, Some(10_000)),
            (&[(6, MIB - 1, 1_000), (7, 90 * MIB, 99)], 0, 100, None),
            (&[(5, MIB, u64::MAX)], 0, 100, Some(u64::MAX)),
        ];
        for (earlier, rate, size, expect) in table {
            let options = JobOptions { max_bytes_per_second: rate * MIB, ..JobOptions::default() };
            let copies =
                earlier.iter().map(|&(changed, bytes, ms)| (PhysicalMs::new(changed).unwrap(), CopyTime { bytes, ms }));
            assert_eq!(likely_copy_ms(size * MIB, &options, copies), expect, "{earlier:?}, {rate}, {size}");
        }
    }
}
