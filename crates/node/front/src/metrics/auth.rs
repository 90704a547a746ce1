use prometheus::{IntCounterVec, IntGauge, IntGaugeVec};

use super::Families;

/// The authorization point.
pub struct AuthMetrics {
    /// Denied requests, by `reason`.
    pub denials: IntCounterVec,
    /// The time since the catalog's leader confirmed the node's policy. Zero if the node does not enforce.
    pub policy_age_seconds: IntGauge,
    /// When the tokens in use expire, by `user` and `token`.
    pub token_expiry: IntGaugeVec,
}

impl AuthMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        Self {
            denials: families.counters("drover_auth_denials_total", "Denied requests", &["reason"]),
            policy_age_seconds: families
                .gauge("drover_auth_policy_age_seconds", "Time since the users and roles were last confirmed"),
            token_expiry: families.gauges(
                "drover_token_expiry_timestamp_seconds",
                "When a token that is in use expires",
                &["user", "token"],
            ),
        }
    }
}
