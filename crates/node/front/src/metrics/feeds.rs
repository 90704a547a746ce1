use drover_catalog::Catalog;
use prometheus::{IntGauge, IntGaugeVec};

use super::{Families, gauge_value};

/// The feeds, as the catalog last recorded them. Absent except on the leader of the default group.
pub struct FeedMetrics {
    lag: IntGaugeVec,
    broken: IntGaugeVec,
    /// This node's setting, which every node exports.
    pub lag_limit: IntGauge,
}

impl FeedMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let labels = ["owner", "feed"];
        Self {
            lag: families.gauges("drover_feed_lag_seconds", "Age of the history that a feed keeps", &labels),
            broken: families.gauges("drover_feed_broken", "1 if a feed cannot continue", &labels),
            lag_limit: families.gauge("drover_feed_lag_limit_seconds", "The lag above which a feed breaks"),
        }
    }

    pub fn observe(&self, catalog: &Catalog) {
        self.forget();
        for feed in catalog.feeds() {
            let labels = [&feed.name.owner, &feed.name.name];
            self.broken.with_label_values(&labels).set(feed.broken.is_some().into());
            if feed.broken.is_none() {
                let lag_ms = catalog.clock().unix_ms().saturating_sub(feed.at.physical().unix_ms());
                self.lag.with_label_values(&labels).set(gauge_value(lag_ms / 1_000));
            }
        }
    }

    pub fn forget(&self) {
        self.lag.reset();
        self.broken.reset();
    }
}
