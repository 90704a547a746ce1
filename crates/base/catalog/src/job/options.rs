//! Parses job options from name-value pairs.

use super::{JobAdjustment, JobOptions};

const MAX_PAUSE_MS: &str = "max_pause_ms";
const MAX_BYTES_PER_SECOND: &str = "max_bytes_per_second";

impl JobAdjustment {
    /// Parses name-value pairs. [`JobOptions::check`] validates the ranges.
    ///
    /// # Errors
    /// If a name is unknown or a value is not a whole number.
    pub fn named<'a>(named: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, String> {
        let mut adjustment = Self::default();
        for (name, value) in named {
            let number = value.parse::<u64>().ok().filter(|_| value.bytes().all(|byte| byte.is_ascii_digit()));
            let number = number.ok_or_else(|| format!("option {name} is {value:?}; it must be a whole number"));
            match name {
                // Saturate on overflow. The range check rejects the value anyway.
                MAX_PAUSE_MS => adjustment.max_pause_ms = Some(u32::try_from(number?).unwrap_or(u32::MAX)),
                MAX_BYTES_PER_SECOND => adjustment.max_bytes_per_second = Some(number?),
                _ => {
                    let valid = format!("{MAX_PAUSE_MS} and {MAX_BYTES_PER_SECOND}");
                    return Err(format!("there is no option {name:?}; valid options are {valid}"));
                }
            }
        }
        Ok(adjustment)
    }
}

impl JobOptions {
    /// Returns these options with the adjustment applied.
    pub fn adjusted(self, to: &JobAdjustment) -> Self {
        Self {
            max_pause_ms: to.max_pause_ms.unwrap_or(self.max_pause_ms),
            max_bytes_per_second: to.max_bytes_per_second.unwrap_or(self.max_bytes_per_second),
        }
    }

    /// The time to copy `bytes` at the rate limit, in milliseconds. `None` if the rate is unlimited.
    pub fn copy_ms(&self, bytes: u64) -> Option<u64> {
        let ms = (u128::from(bytes) * 1_000).checked_div(u128::from(self.max_bytes_per_second))?;
        Some(u64::try_from(ms).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_parse_by_name_and_errors_list_valid_names() {
        let default = JobOptions::default();
        let slow = JobOptions { max_bytes_per_second: 70_000, ..default };
        type Case = (&'static [(&'static str, &'static str)], Result<JobOptions, &'static str>);
        let table: [Case; 9] = [
            (&[], Ok(default)),
            (&[("max_pause_ms", "250")], Ok(JobOptions { max_pause_ms: 250, ..default })),
            (&[("max_bytes_per_second", "70000")], Ok(slow)),
            (&[("max_pause_ms", "250"), ("max_bytes_per_second", "0")], {
                Ok(JobOptions { max_pause_ms: 250, max_bytes_per_second: 0 })
            }),
            (&[("max_pause_ms", "99999999999")], Ok(JobOptions { max_pause_ms: u32::MAX, ..default })),
            (
                &[("max_pause", "1")],
                Err("there is no option \"max_pause\"; valid options are max_pause_ms and max_bytes_per_second"),
            ),
            (&[("", "1")], Err("there is no option \"\"; valid options are max_pause_ms and max_bytes_per_second")),
            (&[("max_pause_ms", "soon")], Err("option max_pause_ms is \"soon\"; it must be a whole number")),
            (
                &[("max_bytes_per_second", "+1")],
                Err("option max_bytes_per_second is \"+1\"; it must be a whole number"),
            ),
        ];
        for (named, expect) in table {
            let got = JobAdjustment::named(named.iter().copied()).map(|to| default.adjusted(&to));
            assert_eq!(got, expect.map_err(str::to_owned), "{named:?}");
        }
        let wider = JobAdjustment::named([("max_pause_ms", "250")]).map(|to| slow.adjusted(&to));
        assert_eq!(wider, Ok(JobOptions { max_pause_ms: 250, ..slow }), "omitted options are unchanged");
    }

    #[test]
    fn copy_time_follows_from_the_rate_limit() {
        let rate = |max_bytes_per_second| JobOptions { max_bytes_per_second, ..JobOptions::default() };
        let table = [
            (rate(0), 5, None),
            (rate(100), 0, Some(0)),
            (rate(100), 250, Some(2_500)),
            (rate(1), u64::MAX, Some(u64::MAX)),
        ];
        for (options, bytes, expect) in table {
            assert_eq!(options.copy_ms(bytes), expect, "{options:?} {bytes}");
        }
    }
}
