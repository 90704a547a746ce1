//! Settings fixed at bootstrap, because apply must not read node configuration.

/// Catalog settings. They are replicated state, so every replica uses the same values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CatalogSettings {
    /// How long a node stays live after its last heartbeat, in milliseconds.
    pub node_ttl_ms: u64,
    /// How long every live node must have served before the cluster version advances, in milliseconds.
    pub settle_ms: u64,
    /// Maximum length of a split key.
    pub max_key_bytes: u32,
    /// Number of route deltas retained for watchers.
    pub delta_log: u32,
    /// Number of audit events retained.
    pub audit_log: u32,
    /// Number of replies retained for retries.
    pub request_log: u32,
}

impl Default for CatalogSettings {
    fn default() -> Self {
        Self {
            node_ttl_ms: 30_000,
            settle_ms: 10_000,
            max_key_bytes: 4 << 10,
            delta_log: 4_096,
            audit_log: 10_000,
            request_log: 1_024,
        }
    }
}

const DAY_MS: u64 = 24 * 3_600 * 1_000;
const MAX_LOG: u32 = 1_000_000;

impl CatalogSettings {
    /// Checks that every setting is in range.
    pub(crate) fn check(&self) -> Result<(), String> {
        let table = [
            ("node_ttl_ms", self.node_ttl_ms, 1, DAY_MS),
            ("settle_ms", self.settle_ms, 0, DAY_MS),
            ("max_key_bytes", u64::from(self.max_key_bytes), 1, 1 << 20),
            ("delta_log", u64::from(self.delta_log), 1, u64::from(MAX_LOG)),
            ("audit_log", u64::from(self.audit_log), 1, u64::from(MAX_LOG)),
            ("request_log", u64::from(self.request_log), 1, u64::from(MAX_LOG)),
        ];
        match table.into_iter().find(|(_, value, low, high)| !(low..=high).contains(&value)) {
            Some((name, value, low, high)) => Err(format!("{name} is {value}; it must be from {low} to {high}")),
            None => Ok(()),
        }
    }
}
