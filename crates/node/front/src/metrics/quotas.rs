use std::collections::BTreeMap;

use drover_catalog::keyspace::Keyspace;
use prometheus::IntGaugeVec;

use super::{Families, gauge_value};

/// The keyspaces that have a quota. Absent except on the leader of the default group.
pub struct QuotaMetrics {
    limit: IntGaugeVec,
    used: IntGaugeVec,
}

impl QuotaMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let gauges = |name, help| families.gauges(name, help, &["keyspace"]);
        Self {
            limit: gauges("drover_keyspace_quota_bytes", "The limit on a keyspace's live keys and values"),
            used: gauges("drover_keyspace_quota_used_bytes", "The live keys and values of a keyspace with a quota"),
        }
    }

    /// Replaces all series. `usage` is by id.
    pub fn observe<'a>(&self, keyspaces: impl Iterator<Item = &'a Keyspace>, usage: &BTreeMap<u32, u64>) {
        self.limit.reset();
        self.used.reset();
        for Keyspace { id, name, quota, .. } in keyspaces {
            let Some(quota) = quota else { continue };
            self.limit.with_label_values(&[name]).set(gauge_value(quota.bytes));
            if let Some(used) = usage.get(id) {
                self.used.with_label_values(&[name]).set(gauge_value(*used));
            }
        }
    }
}
