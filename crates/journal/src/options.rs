use std::time::Duration;

use crate::compaction::Policy;
use crate::{Error, Result};

/// How a [`Journal`](crate::Journal) behaves. Processes that share a namespace may use different options.
#[derive(Debug, Clone)]
#[must_use]
pub struct Options {
    pub(crate) read_only: bool,
    pub(crate) sync_interval: Duration,
    pub(crate) timeout: Duration,
    pub(crate) write_attempts: u32,
    compaction_segments: usize,
    compaction_age: Option<Duration>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            sync_interval: Duration::from_secs(15),
            timeout: Duration::from_secs(60),
            write_attempts: 4,
            compaction_segments: 256,
            compaction_age: None,
        }
    }
}

impl Options {
    /// Sends only LIST and GET requests: the journal never writes, seeds, compacts or deletes.
    pub fn read_only(self, read_only: bool) -> Self {
        Self { read_only, ..self }
    }

    /// The time between ticks, which bounds staleness while the store is reachable. Default: 15 s.
    pub fn sync_interval(self, sync_interval: Duration) -> Self {
        Self { sync_interval, ..self }
    }

    /// The time allowed without progress in a tick or a compaction, and for one attempt to write a segment.
    /// Default: 60 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// How often a segment is sent before its outcome is unknown. The store's client may retry too. Default: 4.
    pub fn write_attempts(self, write_attempts: u32) -> Self {
        Self { write_attempts, ..self }
    }

    /// How many old segments make compaction due. Default: 256.
    pub fn compaction_segments(self, compaction_segments: usize) -> Self {
        Self { compaction_segments, ..self }
    }

    /// How much older than the newest segment a segment must be to be folded. Any value is safe, but a slower PUT may
    /// be ordered after newer writes. Default: 30 s or two sync intervals, whichever is longer.
    pub fn compaction_age(self, age: Duration) -> Self {
        Self { compaction_age: Some(age), ..self }
    }

    pub(crate) fn policy(&self) -> Policy {
        let default_age = self.sync_interval.saturating_mul(2).max(Duration::from_secs(30));
        Policy { segments: self.compaction_segments, age: self.compaction_age.unwrap_or(default_age) }
    }

    pub(crate) fn validate(&self) -> Result<()> {
        let zero = [
            ("sync_interval", self.sync_interval.is_zero()),
            ("timeout", self.timeout.is_zero()),
            ("write_attempts", self.write_attempts == 0),
            ("compaction_segments", self.compaction_segments == 0),
        ];
        match zero.into_iter().find(|(_, is_zero)| *is_zero) {
            Some((option, _)) => Err(Error::Invalid(format!("the option {option} must be greater than zero"))),
            None => Ok(()),
        }
    }
}
