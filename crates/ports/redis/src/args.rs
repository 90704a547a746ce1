//! Reads a command's arguments, with Redis's rules for numbers.

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;

use crate::{Error, Result};

/// The arguments that are not yet read. Reading past the end is a syntax error.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Args<'a>(pub &'a [Bytes]);

impl<'a> Args<'a> {
    pub fn next(&mut self) -> Result<&'a Bytes> {
        self.0.split_off_first().ok_or(Error::SYNTAX)
    }

    pub fn take(&mut self, count: usize) -> Result<&'a [Bytes]> {
        self.0.split_off(..count).ok_or(Error::SYNTAX)
    }

    pub fn rest(self) -> &'a [Bytes] {
        self.0
    }

    /// Refuses further arguments.
    pub fn end(self) -> Result<()> {
        if self.is_empty() { Ok(()) } else { Err(Error::SYNTAX) }
    }

    /// Reads the next argument if it is `word`, in any case.
    pub fn flag(&mut self, word: &str) -> bool {
        self.first().is_some_and(|next| next.eq_ignore_ascii_case(word.as_bytes())) && self.next().is_ok()
    }

    /// Reads an option or subcommand, in lower case and short enough to quote in an error.
    pub fn word(&mut self) -> Option<String> {
        self.next().ok().map(|word| quoted(word).to_ascii_lowercase())
    }

    pub fn integer(&mut self) -> Result<i64> {
        parse_integer(self.next()?).ok_or(Error::NOT_INTEGER)
    }

    /// Reads an integer of at least `min`, or fails with `message`.
    pub fn at_least(&mut self, min: usize, message: &str) -> Result<usize> {
        let count = parse_integer(self.next()?).and_then(|count| usize::try_from(count).ok());
        count.filter(|count| *count >= min).ok_or_else(|| Error::new(message))
    }

    pub fn float(&mut self) -> Result<f64> {
        parse_float(self.next()?).ok_or(Error::NOT_FLOAT)
    }

    /// Reads a blocking command's timeout in seconds. Zero means none.
    pub fn timeout(&mut self) -> Result<Option<Duration>> {
        let seconds = parse_float(self.next()?).ok_or(Error::fixed("ERR timeout is not a float or out of range"))?;
        match (seconds * 1000.0).ceil() as i64 {
            ..0 => Err(Error::new("timeout is negative")),
            0 => Ok(None),
            i64::MAX => Err(Error::new("timeout is out of range")),
            ms => Ok(Some(Duration::from_millis(ms.unsigned_abs()))),
        }
    }
}

impl Deref for Args<'_> {
    type Target = [Bytes];

    fn deref(&self) -> &[Bytes] {
        self.0
    }
}

/// The start of an argument, for an error message.
pub(crate) fn quoted(argument: &[u8]) -> String {
    String::from_utf8_lossy(&argument[..argument.len().min(128)]).into_owned()
}

/// Accepts only the form in which Redis prints integers.
pub(crate) fn parse_integer(text: &[u8]) -> Option<i64> {
    match text {
        [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] => str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

/// Accepts decimal numbers and infinity. Refuses NaN, and numbers that would round to zero or infinity.
pub(crate) fn parse_float(text: &[u8]) -> Option<f64> {
    let value: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let mut mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_out_of_range = (value == 0.0 || value.is_infinite()) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!value.is_nan() && !is_out_of_range).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_as_strict_as_in_redis() {
        for text in ["", "+1", "01", "-0", " 1", "1 ", "1.0", "9223372036854775808"] {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse_integer(b"-9223372036854775808"), Some(i64::MIN));
        for text in ["", "nan", " 1", "1e999", "1e-999"] {
            assert_eq!(parse_float(text.as_bytes()), None, "{text}");
        }
        for (text, value) in [("+INF", f64::INFINITY), ("0e5", 0.0), ("-.5", -0.5)] {
            assert_eq!(parse_float(text.as_bytes()), Some(value));
        }
    }
}
