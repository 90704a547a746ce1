use prometheus::{IntCounterVec, IntGaugeVec};

use super::Families;

/// The planner's work, reported by the leader of the default group.
#[non_exhaustive]
pub struct PlannerMetrics {
    /// Actions, by `rule` and `result`.
    pub actions: IntCounterVec,
    /// What the last round could not do, by `rule`.
    pub blocked: IntGaugeVec,
}

impl PlannerMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            actions: families.counters("drover_planner_actions_total", "Actions of the planner", &["rule", "result"]),
            blocked: families.gauges("drover_planner_blocked", "Needed actions that have to wait", &["rule"]),
        }
    }
}
