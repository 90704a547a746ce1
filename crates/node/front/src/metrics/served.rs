use drover_catalog::Catalog;
use prometheus::IntGaugeVec;

use super::Families;

/// The served keyspaces. Absent except on the leader of the default group.
pub struct ServedMetrics {
    attached: IntGaugeVec,
}

impl ServedMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let help = "Whether a served keyspace accepts its protocol's clients";
        Self { attached: families.gauges("drover_keyspace_attached", help, &["keyspace", "protocol"]) }
    }

    pub fn observe(&self, catalog: &Catalog) {
        self.forget();
        for keyspace in catalog.keyspaces().map(|record| &record.keyspace) {
            let Some(served) = &keyspace.served else { continue };
            let is_attached = served.attached && !keyspace.is_legacy_pending();
            self.attached.with_label_values(&[&keyspace.name, &served.protocol]).set(is_attached.into());
        }
    }

    pub fn forget(&self) {
        self.attached.reset();
    }
}
