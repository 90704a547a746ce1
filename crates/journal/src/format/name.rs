//! Segment names, `MILLIS-WRITER-SEQ`, and positions in each writer's sequence.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A random id, as 32 hex digits. It changes at every open and after every unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display)]
#[serde(into = "String", try_from = "String")]
#[display("{_0:032x}")]
pub(crate) struct WriterId(pub u128);

impl From<WriterId> for String {
    fn from(id: WriterId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for WriterId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u128::from_str_radix(&text, 16).ok().map(Self).filter(|id| id.to_string() == text).ok_or("invalid writer id")
    }
}

/// The fields have fixed widths, so names and their text sort alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display)]
#[serde(into = "String", try_from = "String")]
#[display("{millis:020}-{writer}-{seq:020}")]
pub(crate) struct SegmentName {
    pub millis: u64,
    pub writer: WriterId,
    /// Counts from 1.
    pub seq: u64,
}

impl SegmentName {
    /// The writer's next name. It sorts after this one even if the clock has gone back.
    pub fn next(self, now_ms: u64) -> Self {
        Self { millis: self.millis.max(now_ms), writer: self.writer, seq: self.seq + 1 }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (millis, rest) = text.split_once('-')?;
        let (writer, seq) = rest.split_once('-')?;
        let writer = WriterId(u128::from_str_radix(writer, 16).ok()?);
        let name = Self { millis: millis.parse().ok()?, writer, seq: seq.parse().ok()? };
        (name.seq > 0 && name.to_string() == text).then_some(name)
    }
}

impl From<SegmentName> for String {
    fn from(name: SegmentName) -> Self {
        name.to_string()
    }
}

impl TryFrom<String> for SegmentName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("invalid segment name")
    }
}

/// A set of segments: for each writer, all up to a sequence number.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Progress(BTreeMap<WriterId, u64>);

impl Progress {
    pub fn last(&self, writer: WriterId) -> u64 {
        self.0.get(&writer).copied().unwrap_or(0)
    }

    pub fn covers(&self, name: SegmentName) -> bool {
        name.seq <= self.last(name.writer)
    }

    pub fn include(&mut self, name: SegmentName) {
        self.0.insert(name.writer, name.seq.max(self.last(name.writer)));
    }

    /// Returns the writer and sequence number of the first segment in `expected` that this lacks.
    pub fn first_missing(&self, expected: &Self) -> Option<(WriterId, u64)> {
        let (&writer, _) = expected.0.iter().find(|&(&writer, &seq)| self.last(writer) < seq)?;
        Some((writer, self.last(writer) + 1))
    }
}
