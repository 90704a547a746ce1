//! Keys and values as text, on the command line, in JSON and on the screen.

use bytes::Bytes;
pub use drover_records::parse_hex;
use drover_types::{End, Interval, PhysicalMs, Timestamp, escape, unescape};
use serde_json::{Map, Value};

use super::{UsageError, wildcard};

/// How bytes are written as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notation {
    /// Printable ASCII is literal. Other bytes use escapes such as `\xNN`.
    Escaped,
    /// Pairs of hexadecimal digits.
    Hex,
}

impl Notation {
    /// Parses an argument.
    pub fn parse(self, text: &str) -> Result<Bytes, UsageError> {
        match self {
            Notation::Escaped => unescape(text).map(Bytes::from).map_err(|why| UsageError(format!("{text:?}: {why}"))),
            Notation::Hex => parse_hex(text).map_err(|why| UsageError(format!("{text:?}: {why}"))),
        }
    }

    /// Parses a key, which must not be empty.
    pub fn parse_key(self, text: &str) -> Result<Bytes, UsageError> {
        let key = self.parse(text)?;
        match key.is_empty() {
            true => Err(UsageError("the key is empty; keys have at least 1 byte".to_owned())),
            false => Ok(key),
        }
    }

    /// Parses a prefix, and warns if it looks like a pattern.
    pub fn parse_prefix(self, text: &str) -> Result<Bytes, UsageError> {
        self.parse(text).inspect(|_| wildcard::check_prefix(text))
    }

    /// Formats bytes; the inverse of [`parse`](Self::parse).
    pub fn format(self, raw: &[u8]) -> String {
        match self {
            Notation::Escaped => escape(raw),
            Notation::Hex => hex::encode(raw),
        }
    }

    /// Like [`format`](Self::format), but cuts what is too long for a message.
    pub fn abbreviate(self, raw: &[u8]) -> String {
        const MAX_BYTES: usize = 200;
        match raw.len() {
            ..=MAX_BYTES => self.format(raw),
            size => format!("{}... ({size} bytes)", self.format(&raw[..MAX_BYTES])),
        }
    }

    /// Adds `name: text` to a JSON object if the bytes are text, else `name_hex: digits`. Lossless either way.
    pub fn add_json(self, object: &mut Map<String, Value>, name: &str, raw: &[u8]) {
        match std::str::from_utf8(raw) {
            Ok(text) if self == Notation::Escaped => object.insert(name.to_owned(), text.into()),
            _ => object.insert(format!("{name}_hex"), hex::encode(raw).into()),
        };
    }

    /// A JSON object with a key, and with its value if there is one.
    pub fn entry_json(self, key: &[u8], value: Option<&Bytes>) -> Map<String, Value> {
        let mut object = Map::new();
        self.add_json(&mut object, "key", key);
        if let Some(value) = value {
            self.add_json(&mut object, "value", value);
        }
        object
    }

    /// A JSON object with the start of a range, and with its end if there is one.
    pub fn range_json(self, range: &Interval) -> Map<String, Value> {
        let mut object = Map::new();
        self.add_json(&mut object, "start", range.start());
        if let Some(end) = range.end().as_key() {
            self.add_json(&mut object, "end", end);
        }
        object
    }
}

/// The key range of a command.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct RangeArgs {
    /// Start of the range, inclusive
    #[arg(long, value_name = "KEY")]
    pub start: Option<String>,
    /// End of the range, exclusive [default: unbounded]
    #[arg(long, value_name = "KEY")]
    pub end: Option<String>,
    /// All keys with this prefix
    #[arg(long, value_name = "KEY", conflicts_with_all = ["start", "end"])]
    pub prefix: Option<String>,
}

impl RangeArgs {
    /// Whether no bound is given.
    pub fn is_unbounded(&self) -> bool {
        self.start.is_none() && self.end.is_none() && self.prefix.is_none()
    }

    /// Parses the bounds into an interval.
    pub fn interval(&self, notation: Notation) -> Result<Interval, UsageError> {
        if let Some(prefix) = &self.prefix {
            return Ok(Interval::prefix(notation.parse_prefix(prefix)?));
        }
        let start = self.start.as_deref().map(|key| notation.parse(key)).transpose()?.unwrap_or_default();
        let end = self.end.as_deref().map(|key| notation.parse(key)).transpose()?.map_or(End::Unbounded, End::Key);
        Interval::new(start, end).map_err(|error| UsageError(error.to_string()))
    }
}

/// Parses a positive integer with the unit `ms`, `s`, `m`, `h` or `d`. The default unit is seconds.
pub fn parse_duration(text: &str) -> Result<std::time::Duration, String> {
    let split = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let number: u64 = number.parse().map_err(|_| format!("{text:?} is not a duration: use 500ms, 10s, 2m or 1h"))?;
    let unit_ms: u64 = match unit {
        "ms" => 1,
        "" | "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(format!("{unit:?} is not a unit of time: use ms, s, m, h or d")),
    };
    match number.checked_mul(unit_ms) {
        Some(ms @ 1..) => Ok(std::time::Duration::from_millis(ms)),
        Some(0) => Err("a duration must be greater than zero".to_owned()),
        None => Err(format!("{text:?} is too long")),
    }
}

/// Requires a unit: `--keep-for 7` must not delete all but seven seconds of backups.
pub fn parse_period(text: &str) -> Result<std::time::Duration, String> {
    if !text.trim_end().ends_with(['s', 'm', 'h', 'd']) {
        return Err("end it with a unit: s, m (minutes), h or d, as in 15s or 30d".to_owned());
    }
    parse_duration(text)
}

/// Parses bytes per second, such as `50MiB` or `50 MiB/s`.
pub fn parse_rate(text: &str) -> Result<bytesize::ByteSize, String> {
    text.strip_suffix("/s").unwrap_or(text).parse().map_err(|_| "expected bytes per second, such as 50MiB".to_owned())
}

/// A number that parses as an earlier timestamp was meant as something else.
pub const YEAR_2001_MS: u64 = 1_000_000_000_000;

/// Parses the argument of `--at`: a timestamp, or an RFC 3339 time, which stands for the start of its millisecond.
pub fn parse_time(text: &str) -> Result<Timestamp, String> {
    let Ok(time) = chrono::DateTime::parse_from_rfc3339(text) else {
        let advice = |why| format!("{why}, or an RFC 3339 time with its zone, such as 2026-12-28T14:29:59Z");
        return text.parse::<Timestamp>().map_err(advice);
    };
    let unix_ms = u64::try_from(time.timestamp_millis()).map_err(|_| format!("{text:?} is before 1970"))?;
    PhysicalMs::new(unix_ms).map(|physical| Timestamp::new(physical, 0)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_prefix_range_covers_exactly_the_matching_keys() {
        let range = |prefix: &str| {
            let args = RangeArgs { prefix: Some(prefix.to_owned()), ..RangeArgs::default() };
            args.interval(Notation::Escaped).unwrap()
        };
        assert!(range("a").contains(b"a") && range("a").contains(b"a\xff\xff") && !range("a").contains(b"b"));
        assert_eq!(range("a\\xff").end(), &End::Key("b".into()));
        assert_eq!(range("\\xff\\xff").end(), &End::Unbounded);
        assert_eq!(range(""), Interval::all());
    }

    #[test]
    fn an_empty_end_is_rejected_and_an_absent_end_is_unbounded() {
        let args = RangeArgs { end: Some(String::new()), ..RangeArgs::default() };
        assert!(args.interval(Notation::Escaped).is_err());
        assert_eq!(RangeArgs::default().interval(Notation::Escaped).unwrap(), Interval::all());
    }

    #[test]
    fn durations_have_a_unit_or_are_seconds() {
        for (text, ms) in
            [("250ms", 250), ("3", 3_000), ("3s", 3_000), ("2m", 120_000), ("1h", 3_600_000), ("2d", 172_800_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for bad in ["", "s", "0", "-1s", "1.5s", "3 s", "1w", "99999999999999999h"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_time_is_a_timestamp_or_rfc_3339() {
        for text in ["1500.0", "98304000", "1970-01-01T00:00:01.5009Z", "1970-01-01 02:00:01.5+02:00"] {
            assert_eq!(parse_time(text).unwrap().to_string(), "1500.0", "{text}");
        }
        for bad in ["", "now", "2026-12-28", "2026-12-28T14:29:59", "2026-02-30T00:00:00Z", "1969-12-31T23:59:59Z"] {
            assert!(parse_time(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn every_at_option_accepts_rfc_3339() {
        let mut pending = vec![crate::command()];
        let mut found = 0;
        while let Some(command) = pending.pop() {
            for at in command.get_arguments().filter(|arg| arg.get_long() == Some("at")) {
                let alone =
                    clap::Command::new("x").arg(clap::Arg::new("at").value_parser(at.get_value_parser().clone()));
                assert!(alone.try_get_matches_from(["x", "2026-12-28T14:29:59Z"]).is_ok(), "{}", command.get_name());
                found += 1;
            }
            pending.extend(command.get_subcommands().cloned());
        }
        assert!(found >= 8, "{found}");
    }

    #[test]
    fn bad_hexadecimal_is_refused() {
        for bad in ["0", "0g", "é0", "0x00"] {
            assert!(Notation::Hex.parse(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn bytes_round_trip_in_both_notations(raw: Vec<u8>) {
            for notation in [Notation::Escaped, Notation::Hex] {
                prop_assert_eq!(notation.parse(&notation.format(&raw)).unwrap(), &raw);
            }
        }

        #[test]
        fn arbitrary_text_never_panics(text: String) {
            for notation in [Notation::Escaped, Notation::Hex] {
                let _ = notation.parse(&text);
            }
            let _ = (parse_duration(&text), parse_time(&text));
        }
    }
}
