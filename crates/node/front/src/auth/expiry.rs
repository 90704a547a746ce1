//! Announces the end of the tokens in use: in the log, in the metrics and in the node's status.

use drover_catalog::access::Token;
use drover_types::PhysicalMs;
use drover_wire::proto::v1::ExpiringToken;
use tokio::time::Instant;

use super::access_key::{PREFIX, public_id};
use super::authority::Authority;
use super::policy::Principal;
use super::usage::Holder;
use crate::metrics::{Metrics, gauge_value};

const MAX_IN_STATUS: usize = 20;

impl Authority {
    /// Notes the use of a token, even an expired one. Its id alone, which is no secret, raises no warning.
    pub(super) fn note_use(&self, principal: &Principal) -> Option<Holder> {
        let Principal::Token(bearer) = principal else { return None };
        let policy = self.policy.borrow();
        let policy = policy.as_ref()?;
        let token = policy.token(bearer)?;
        let now = policy.cluster_time(Instant::now());
        Some(self.usage.lock().present(token, now))
    }

    /// The first tokens that this node's clients use, and that expire soon or have expired.
    pub fn expiring_tokens(&self) -> Vec<ExpiringToken> {
        let Some(policy) = &*self.policy.borrow() else { return Vec::new() };
        let now = policy.cluster_time(Instant::now());
        let mut due: Vec<_> = self.usage.lock().watched(&policy.access.tokens, now).filter(|(_, due)| *due).collect();
        due.sort_by_key(|(token, _)| token.expires);
        due.iter().take(MAX_IN_STATUS).map(|(token, _)| describe(token, now)).collect()
    }

    pub(super) fn sample_expiry(&self, metrics: &Metrics) {
        metrics.auth.token_expiry.reset();
        let Some(policy) = &*self.policy.borrow() else { return };
        let now = policy.cluster_time(Instant::now());
        let watched: Vec<_> = self.usage.lock().watched(&policy.access.tokens, now).collect();
        for (token, _) in watched {
            let id = public_id(token.id, &token.hash);
            let gauge = metrics.auth.token_expiry.with_label_values(&[&token.user, &id]);
            gauge.set(gauge_value(token.expires.unix_ms() / 1_000));
        }
    }

    pub(super) fn review_usage(&self) {
        let Some(policy) = &*self.policy.borrow() else { return };
        let now = policy.cluster_time(Instant::now());
        let to_log = self.usage.lock().advance(&policy.access.tokens, now);
        for ExpiringToken { id, user, remaining_ms } in to_log.into_iter().map(|token| describe(token, now)) {
            let what = match remaining_ms {
                1.. if id.starts_with(PREFIX) => "expires soon; run `drover access-key extend ID`",
                1.. => "expires soon; run `drover token extend ID`",
                _ => "has expired; give its clients a new one",
            };
            let remaining_s = remaining_ms / 1_000;
            tracing::warn!(token = %id, %user, remaining_s, "a token in use {what}");
        }
    }
}

fn describe(token: &Token, now: PhysicalMs) -> ExpiringToken {
    let remaining_ms = token.expires.unix_ms().cast_signed() - now.unix_ms().cast_signed();
    ExpiringToken { id: public_id(token.id, &token.hash), user: token.user.clone(), remaining_ms }
}
