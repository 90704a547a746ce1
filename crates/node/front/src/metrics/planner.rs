use prometheus::{IntCounterVec, IntGaugeVec};

use super::Families;

/// The planner's work, reported by the leader of the default group.
pub struct PlannerMetrics {
    /// Actions, by `rule` and `result`.
    pub actions: IntCounterVec,
    /// What the last round could not do, by `rule`.
    pub blocked: IntGaugeVec,
    /// The groups that would lose their majority with a `zone`.
    pub zone_critical_groups: IntGaugeVec,
}

impl PlannerMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            actions: families.counters("drover_planner_actions_total", "Actions of the planner", &["rule", "result"]),
            blocked: families.gauges("drover_planner_blocked", "Needed actions that have to wait", &["rule"]),
            zone_critical_groups: families.gauges(
                "drover_zone_critical_groups",
                "Groups that would lose their majority with the zone",
                &["zone"],
            ),
        }
    }
}
