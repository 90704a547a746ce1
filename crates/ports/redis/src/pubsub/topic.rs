//! What a client subscribes to.

use bytes::Bytes;
use drover_types::Interval;

use crate::rows::{meta_key, with_prefix};
use crate::{Error, Result, glob};

/// The longest channel or pattern. Matching costs up to the product of a channel's and a pattern's length.
const MAX_NAME_BYTES: usize = 1024;
/// The memory of a subscription besides its name.
const SUBSCRIPTION_BYTES: usize = 512;
/// Every message is matched against every pattern, so a pattern's bytes count this many times.
const PATTERN_WEIGHT: usize = 64;
/// The weight of each pattern byte after a `*`, which may be matched at every position of a channel.
const BACKTRACKING_WEIGHT: usize = 4096;

pub(super) const SWITCH_CHANNEL: &str = "+switch-master";
/// What libraries subscribe to on a sentinel.
const SENTINEL_CHANNELS: [&str; 4] = [SWITCH_CHANNEL, "+sentinel", "+slave-reconf-done", "+replica-reconf-done"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Channel,
    /// A channel of `SPUBLISH`, which has its own names and matches no pattern.
    Shard,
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
            Mode::Channel | Mode::Shard => Interval::point(meta_key(&self.name)),
            Mode::Pattern => with_prefix(&glob::literal_prefix(&self.name)),
        }
    }

    /// Whether any user may subscribe. The messages of other clients, and notifications, still need a grant.
    pub fn is_public(&self) -> bool {
        let mut channels = SENTINEL_CHANNELS.into_iter().chain([crate::tracking::CHANNEL]);
        self.mode == Mode::Channel && channels.any(|name| self.name == name)
            || self.mode != Mode::Shard && self.name.starts_with(b"__key")
    }

    /// Whether this pattern matches. Only a notification has a channel beyond the limit. To bound the cost, the excess
    /// can match only a final `*`.
    pub fn matches(&self, channel: &[u8]) -> bool {
        let (start, excess) = channel.split_at(channel.len().min(MAX_NAME_BYTES));
        let is_open = self.name.ends_with(b"*") && !self.name.ends_with(b"\\*");
        (excess.is_empty() || is_open) && glob::matches(&self.name, start)
    }

    /// What a subscription counts against the limits.
    pub fn weight(&self) -> usize {
        if self.mode != Mode::Pattern {
            return SUBSCRIPTION_BYTES + self.name.len();
        }
        let after_star = self.name.iter().skip_while(|byte| **byte != b'*').skip(1).count();
        SUBSCRIPTION_BYTES + self.name.len() * PATTERN_WEIGHT + after_star * BACKTRACKING_WEIGHT
    }
}
