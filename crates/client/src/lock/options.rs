use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Reason};

/// Options for [`Client::lock_with`](crate::Client::lock_with).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockOptions {
    pub(super) ttl: Duration,
    pub(super) wait: Duration,
    pub(super) value: Bytes,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(15), wait: Duration::MAX, value: Bytes::new() }
    }
}

impl LockOptions {
    /// The allowed TTLs.
    pub const TTLS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(86_400);

    /// Sets how long the lock outlives a holder that has died. A holder survives an outage shorter than a third of it.
    /// Default: 15 s.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Limits the wait for other holders. Zero tries once. A lock that was just released may be left to its waiters
    /// for 100 ms, even past this limit. Default: no limit.
    #[must_use]
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Sets the value that observers see. Every renewal writes it again. Default: empty.
    #[must_use]
    pub fn value(self, value: impl Into<Bytes>) -> Self {
        Self { value: value.into(), ..self }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        if Self::TTLS.contains(&self.ttl) {
            return Ok(());
        }
        let message = format!("the lock's TTL is {:?}; nothing was sent or changed; use 1 second to 1 day", self.ttl);
        Err(Error::definite(Reason::InvalidArgument, message))
    }
}
