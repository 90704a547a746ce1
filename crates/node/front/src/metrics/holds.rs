use drover_catalog::Catalog;
use prometheus::{IntGauge, IntGaugeVec};

use super::{Families, gauge_value};

/// What holds back garbage collection, the last backups and a standby's lag. Zero or absent except on the leader of the default group.
pub struct HoldMetrics {
    count: IntGauge,
    oldest_age: IntGauge,
    adoptions: IntGauge,
    stalled_adoptions: IntGauge,
    last_backup: IntGaugeVec,
    backup_period: IntGaugeVec,
    standby_lag: IntGauge,
    standby_lag_limit: IntGauge,
    standby_failing: IntGauge,
}

impl HoldMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            count: families.gauge("drover_gc_holds", "Holds that keep old versions from garbage collection"),
            oldest_age: families.gauge("drover_gc_oldest_hold_age_seconds", "Age of the oldest held snapshot"),
            adoptions: families.gauge("drover_adoptions_running", "Adoptions that hold back garbage collection"),
            stalled_adoptions: families.gauge("drover_adoptions_stalled", "Running adoptions that make no progress"),
            standby_lag: families
                .gauge("drover_standby_lag_seconds", "Age of the last backup that a standby has applied"),
            standby_lag_limit: families.gauge(
                "drover_standby_lag_limit_seconds",
                "The lag above which a standby's backups or follower have probably stopped",
            ),
            standby_failing: families
                .gauge("drover_standby_failing", "1 if a standby's follower has stopped or keeps failing"),
            last_backup: families.gauges(
                "drover_backup_last_success_timestamp_seconds",
                "Time of the snapshot of the last complete backup",
                &["repository"],
            ),
            backup_period: families.gauges(
                "drover_backup_period_seconds",
                "Time between scheduled backups",
                &["repository"],
            ),
        }
    }

    pub fn observe(&self, catalog: &Catalog) {
        self.last_backup.reset();
        self.backup_period.reset();
        for last in catalog.last_backups() {
            let label = [&last.repository];
            self.last_backup.with_label_values(&label).set(gauge_value(last.at.physical().unix_ms() / 1_000));
            if last.period_ms > 0 {
                self.backup_period.with_label_values(&label).set(gauge_value(last.period_ms / 1_000));
            }
        }
        let standby = catalog.standby();
        self.standby_lag.set(gauge_value(standby.map_or(0, |standby| standby.lag_ms(catalog.clock()) / 1_000)));
        self.standby_lag_limit.set(gauge_value(standby.map_or(0, |standby| standby.lag_limit_ms() / 1_000)));
        self.standby_failing.set(standby.is_some_and(|standby| !standby.failure.is_empty()).into());
        let ages_ms =
            catalog.holds().map(|hold| catalog.clock().unix_ms().saturating_sub(hold.at.physical().unix_ms()));
        self.oldest_age.set(gauge_value(ages_ms.max().unwrap_or(0) / 1_000));
        self.count.set(gauge_value(catalog.holds().count() as u64));
        self.adoptions.set(gauge_value(catalog.keyspaces().filter(|record| record.holds_gc).count() as u64));
        let stalled = catalog.keyspaces().filter(|record| record.is_stalled(catalog.clock()));
        self.stalled_adoptions.set(gauge_value(stalled.count() as u64));
    }

    pub fn forget(&self) {
        self.observe(&Catalog::default());
    }
}
