//! Absolute expiry in a transaction's puts.
//!
//! [`Update`] and the types that contain it are released and cannot grow. Inside a node, an absolute expiry therefore
//! occupies a band of `ttl_ms` far above the longest TTL that any release accepts: the bits `10`, then the timestamp.
//! Requests, logs and locks have a field of their own for it, and a client's TTL in the band is refused.

use bytes::Bytes;
use drover_hlc::Timestamp;

use crate::Update;

const BAND: u64 = 0b10 << 62;
const TIMESTAMPS: std::ops::Range<u64> = 1..1 << 62;

impl Update {
    /// A node's form of a put that expires at `expire_at`. Returns `None` for zero, and from the year 4199 on.
    #[doc(hidden)]
    pub fn until(value: Bytes, expire_at: Timestamp) -> Option<Self> {
        TIMESTAMPS.contains(&expire_at.raw()).then(|| Update::Put { value, ttl_ms: Some(BAND | expire_at.raw()) })
    }

    /// The inverse of [`Update::until`].
    #[doc(hidden)]
    pub fn as_until(&self) -> Option<(&Bytes, Timestamp)> {
        let Update::Put { value, ttl_ms: Some(ttl_ms) } = self else { return None };
        let raw = ttl_ms ^ BAND;
        TIMESTAMPS.contains(&raw).then(|| (value, Timestamp::from_raw(raw)))
    }
}
