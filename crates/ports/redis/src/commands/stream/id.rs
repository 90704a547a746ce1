//! The ids of entries.

use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;

use crate::commands::collection::distinct;
use crate::rows::{Span, damaged};
use crate::{Error, Reply, Result};

const INVALID: Error = Error::fixed("ERR Invalid stream ID specified as stream command argument");

/// Milliseconds in the upper half, and a sequence number in the lower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(u128);

impl Id {
    pub const MIN: Self = Self(0);
    pub const MAX: Self = Self(u128::MAX);

    pub fn new(ms: u64, sequence: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(sequence))
    }

    pub fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub fn sequence(self) -> u64 {
        self.0 as u64
    }

    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    pub fn parse(text: &[u8]) -> Result<Self> {
        Self::parse_or(text, 0)
    }

    pub fn parse_distinct(texts: &[Bytes]) -> Result<Vec<Self>> {
        Ok(distinct(&texts.iter().map(|text| Self::parse(text)).collect::<Result<Vec<_>>>()?))
    }

    /// Uses `sequence` if the text has none.
    fn parse_or(text: &[u8], sequence: u64) -> Result<Self> {
        match text.iter().position(|byte| *byte == b'-') {
            Some(dash) => Ok(Self::new(number(&text[..dash])?, number(&text[dash + 1..])?)),
            None => Ok(Self::new(number(text)?, sequence)),
        }
    }

    /// Parses a bound of `XRANGE`, and returns the outermost id that it includes.
    pub fn parse_bound(text: &[u8], is_end: bool) -> Result<Self> {
        let (sequence, inward, side) = if is_end { (u64::MAX, -1, "end") } else { (0, 1, "start") };
        match text {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            [b'(', excluded @ ..] => {
                let included = Self::parse_or(excluded, sequence)?.0.checked_add_signed(inward);
                included.map(Self).ok_or_else(|| Error::new(format_args!("invalid {side} ID for the interval")))
            }
            _ => Self::parse_or(text, sequence),
        }
    }

    pub fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    pub fn encode_all(ids: &[Self]) -> Vec<Bytes> {
        ids.iter().map(|id| id.encode()).collect()
    }

    pub fn decode(element: &[u8]) -> Result<Self> {
        element.try_into().map(|bytes| Self(u128::from_be_bytes(bytes))).map_err(|_| damaged())
    }

    /// All later ids.
    pub fn after(self) -> Span {
        Span::new(Excluded(self.encode()), Unbounded)
    }

    pub fn through(self, last: Self) -> Span {
        Span { start: self.encode(), end: last.next().map(Self::encode) }
    }
}

impl From<Id> for Reply {
    fn from(id: Id) -> Self {
        Reply::bulk(format!("{}-{}", id.ms(), id.sequence()))
    }
}

/// The id that `XADD` asks for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum NewId {
    Any,
    InMillisecond(u64),
    Exactly(Id),
}

impl NewId {
    pub fn parse(text: &[u8]) -> Result<Self> {
        match text {
            b"*" => Ok(Self::Any),
            [ms @ .., b'-', b'*'] => number(ms).map(Self::InMillisecond),
            _ => Id::parse(text).map(Self::Exactly),
        }
    }

    pub fn choose(self, last: Id, now_ms: u64) -> Result<Id> {
        let exhausted = Error::fixed("ERR The stream has exhausted the last possible ID, unable to add more items");
        let lowest = last.next().ok_or(exhausted)?;
        match self {
            Self::Any => Ok(lowest.max(Id::new(now_ms, 0))),
            Self::InMillisecond(ms) if ms >= lowest.ms() => Ok(lowest.max(Id::new(ms, 0))),
            Self::Exactly(id) if id >= lowest => Ok(id),
            _ => Err(Error::new("The ID specified in XADD is equal or smaller than the target stream top item")),
        }
    }
}

fn number(text: &[u8]) -> Result<u64> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(INVALID)
}
