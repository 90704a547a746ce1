//! What an update does to its key. Does no I/O.

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Reason, Versioned};

/// The result of the callback of [`Client::update`](crate::Client::update).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Edit {
    /// Writes a value that expires when the current one would have.
    Put(Bytes),
    /// Writes a value that expires this long after the commit, or never.
    PutTtl(Bytes, Option<Duration>),
    /// Deletes the key.
    Delete,
    /// Writes nothing.
    Keep,
}

impl Edit {
    /// Returns the edit that adds `by` to a counter, and the sum. `ttl` applies only if the counter is absent.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the value is not a decimal `i64`, or the sum overflows.
    pub fn increment(current: Option<&Versioned>, by: i64, ttl: Option<Duration>) -> Result<(Self, i64), Error> {
        let Some(current) = current else { return Ok((Self::PutTtl(by.to_string().into(), ttl), by)) };
        let refuse = |why: &str| Error::definite(Reason::FailedPrecondition, format!("{why}; nothing was changed"));
        let count = str::from_utf8(&current.value).ok().and_then(|text| text.parse::<i64>().ok());
        let count = count.ok_or_else(|| refuse("the value is not a decimal 64-bit integer without whitespace"))?;
        let sum = count.checked_add(by).ok_or_else(|| refuse(&format!("adding {by} to {count} overflows 64 bits")))?;
        Ok((Self::Put(sum.to_string().into()), sum))
    }

    /// Returns the edit that replaces the TTL of a key, if it has a value.
    pub fn touch(current: Option<&Versioned>, ttl: Option<Duration>) -> Self {
        current.map_or(Self::Keep, |current| Self::PutTtl(current.value.clone(), ttl))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_a_decimal_integer_that_never_wraps() {
        let ttl = Some(Duration::from_secs(1));
        let add = |value: &'static str, by| {
            let current = Versioned { value: value.into(), commit_ts: Default::default(), expire_at: None };
            Edit::increment(Some(&current), by, ttl)
        };
        assert_eq!(Edit::increment(None, -2, ttl), Ok((Edit::PutTtl("-2".into(), ttl), -2)));
        assert_eq!(add("+007", -9), Ok((Edit::Put("-2".into()), -2)));
        for value in ["", " 1", "1\n", "1.0", "1e3", "0x1", "9223372036854775808"] {
            assert!(add(value, 1).unwrap_err().message.contains("not a decimal"), "{value:?}");
        }
        for (value, by) in [("1", i64::MAX), ("-1", i64::MIN)] {
            assert!(add(value, by).unwrap_err().message.contains("overflows"));
        }
    }
}
