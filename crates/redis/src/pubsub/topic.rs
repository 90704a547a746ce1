//! What a client subscribes to.

use bytes::Bytes;
use drover_keys::Interval;

use crate::rows::{head_key, with_prefix};
use crate::{Error, Result, glob};

/// Matching costs up to the product of a channel's and a pattern's length.
const MAX_NAME_BYTES: usize = 1024;
/// The memory of a subscription besides its name.
const SUBSCRIPTION_BYTES: usize = 512;
/// Every message is matched against every pattern, so a pattern's bytes count this many times.
const PATTERN_WEIGHT: usize = 64;
/// The bytes after a `*` may be matched at every position of a channel.
const BACKTRACKING_WEIGHT: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Channel,
    Pattern,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub mode: Mode,
    pub name: Bytes,
}

impl Topic {
    /// Copies the name, which would otherwise keep its whole request in memory.
    pub fn new(mode: Mode, name: &[u8]) -> Result<Self> {
        if name.len() > MAX_NAME_BYTES {
            return Err(Error::fatal(format!(
                "a channel or pattern has at most {MAX_NAME_BYTES} bytes; nothing was changed; use a shorter name"
            )));
        }
        Ok(Self { mode, name: Bytes::copy_from_slice(name) })
    }

    /// The rows whose grants apply: those of the keys with the same names as the channels.
    pub fn rows(&self) -> Interval {
        match self.mode {
            Mode::Channel => Interval::point(head_key(&self.name)),
            Mode::Pattern => with_prefix(&glob::literal_prefix(&self.name)),
        }
    }

    /// What a subscription counts against the limits.
    pub fn weight(&self) -> usize {
        if self.mode == Mode::Channel {
            return SUBSCRIPTION_BYTES + self.name.len();
        }
        let after_star = self.name.iter().skip_while(|byte| **byte != b'*').skip(1).count();
        SUBSCRIPTION_BYTES + self.name.len() * PATTERN_WEIGHT + after_star * BACKTRACKING_WEIGHT
    }
}
