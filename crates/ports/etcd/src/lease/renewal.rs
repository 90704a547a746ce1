//! A decoded renewal row.

use drover_etcdtypes::row::{Lease, Malformed};
use drover_types::{Timestamp, Versioned};

/// The grant or the last keep-alive of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Renewal {
    pub at: Timestamp,
    pub ttl_ms: u64,
}

impl Renewal {
    pub fn decode(row: Versioned) -> Result<Self, Malformed> {
        let ttl_ms = Lease::decode(row.value)?.ttl_seconds.unsigned_abs().saturating_mul(1_000);
        Ok(Self { at: row.commit_ts, ttl_ms })
    }

    /// What is left of the TTL at the cluster time `now`.
    pub fn remaining_ms(self, now: Timestamp) -> u64 {
        self.ttl_ms.saturating_sub(now.physical().unix_ms().saturating_sub(self.at.physical().unix_ms()))
    }
}
