//! Estimates the duration of a range copy from earlier copies. Does no I/O.

use drover_catalog::job::{CopyTime, JobOptions};
use drover_types::PhysicalMs;

/// Commit latency dominates smaller copies, so they do not predict large ones.
const MIN_BYTES: u64 = 1 << 20;
/// Shorter copies are timed too coarsely to be useful.
const MIN_MS: u64 = 100;

/// Estimates the milliseconds needed to copy `bytes` at the rate of the latest representative copy, capped by
/// `options`. `earlier` has each copy with its job's last change time and options. `None` if no copy is representative.
pub(super) fn likely_copy_ms(
    bytes: u64,
    options: &JobOptions,
    earlier: impl Iterator<Item = (PhysicalMs, JobOptions, CopyTime)>,
) -> Option<u64> {
    let representative = earlier.filter(|(_, own, copied)| {
        copied.bytes >= MIN_BYTES && copied.ms >= MIN_MS && !was_throttled(copied, own, options)
    });
    let (.., last) = representative.max_by_key(|(changed, ..)| *changed)?;
    let ms = u128::from(bytes) * u128::from(last.ms) / u128::from(last.bytes);
    let ms = u64::try_from(ms).unwrap_or(u64::MAX);
    Some(ms.max(options.copy_ms(bytes).unwrap_or(0)))
}

/// Whether a copy came within half of its `own` rate limit, and `options` allow more. It may then have been able to go faster.
fn was_throttled(copied: &CopyTime, own: &JobOptions, options: &JobOptions) -> bool {
    let allows_more = !(1..=own.max_bytes_per_second).contains(&options.max_bytes_per_second);
    allows_more && own.copy_ms(copied.bytes).is_some_and(|least_ms| least_ms >= copied.ms / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn limited(mib_per_second: u64) -> JobOptions {
        JobOptions { max_bytes_per_second: mib_per_second * MIB, ..JobOptions::default() }
    }

    #[test]
    fn a_throttled_copy_predicts_no_copy_with_a_higher_limit() {
        // The limits in MiB/s of a copy that ran at 10 MiB/s and of the next one, and the expected ms for 100 MiB.
        for (own, rate, expect) in
            [(10, 50, None), (12, 0, None), (12, 12, Some(10_000)), (10, 5, Some(20_000)), (50, 0, Some(10_000))]
        {
            let earlier = (PhysicalMs::new(5).unwrap(), limited(own), CopyTime { bytes: 10 * MIB, ms: 1_000 });
            assert_eq!(likely_copy_ms(100 * MIB, &limited(rate), [earlier].into_iter()), expect, "{own}, {rate}");
        }
    }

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
            let options = limited(rate);
            let copies = earlier
                .iter()
                .map(|&(changed, bytes, ms)| (PhysicalMs::new(changed).unwrap(), limited(0), CopyTime { bytes, ms }));
            assert_eq!(likely_copy_ms(size * MIB, &options, copies), expect, "{earlier:?}, {rate}, {size}");
        }
    }
}
