use prometheus::{IntCounterVec, IntGauge};

use super::Families;

/// The authorization point.
#[non_exhaustive]
pub struct AuthMetrics {
    /// Denied requests, by `reason`.
    pub denials: IntCounterVec,
    /// The time since the catalog's leader confirmed the node's policy. Zero if the node does not enforce.
    pub policy_age_seconds: IntGauge,
}

impl AuthMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            denials: families.counters("drover_auth_denials_total", "Denied requests", &["reason"]),
            policy_age_seconds: families
                .gauge("drover_auth_policy_age_seconds", "Time since the users and roles were last confirmed"),
        }
    }
}
