//! A limit on a keyspace's live data (`docs/internals/design/0035-quotas.md`).

/// Consumers may add an eighth of the quota once it is exceeded, and at least this much.
const MIN_MARGIN_BYTES: u64 = 4 << 20;

/// A keyspace's limit, and how its last count compared with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// The limit.
    pub bytes: u64,
    /// The count that first exceeded the limit, for as long as the counts do.
    pub exceeded_with: Option<u64>,
    /// Whether the keyspace has kept growing since, so that some producer must be passing for a consumer.
    pub is_overrun: bool,
}

impl Quota {
    /// Stands for a count that is above the limit before it is complete.
    pub const UNCOUNTED: u64 = u64::MAX;

    /// Creates a quota that is not exceeded.
    pub fn new(bytes: u64) -> Self {
        Self { bytes, exceeded_with: None, is_overrun: false }
    }

    /// Whether new data is refused.
    pub fn is_exceeded(&self) -> bool {
        self.exceeded_with.is_some()
    }

    /// The quota after a count. The margin starts at the first count above the limit, so workers can also start on a
    /// backlog that was far larger when the quota was set.
    #[must_use]
    pub fn after(self, used_bytes: u64) -> Self {
        if used_bytes <= self.bytes {
            return Self::new(self.bytes);
        }
        let first = self.exceeded_with.filter(|first| *first != Self::UNCOUNTED).unwrap_or(used_bytes);
        let is_overrun = used_bytes.saturating_sub(first) > MIN_MARGIN_BYTES.max(self.bytes / 8);
        Self { exceeded_with: Some(first), is_overrun, ..self }
    }
}
