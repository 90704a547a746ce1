//! Which tokens a node's clients use, and which of those near their end.
//!
//! A token is *in use* while a caller holds it, and for a while after a client last presented it, accepted or not. It is
//! *due* in the last week or the last quarter of its life, whichever is shorter, and after its end. A token that lasts a
//! day or less is meant to end, so it is due only if clients keep presenting it afterwards.
//!
//! The rules read only a token's id, user and times. The record is in memory, and has one entry per token at most.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_catalog::access::{Token, TokenId};
use drover_types::PhysicalMs;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const NOTICE_MS: u64 = 7 * DAY_MS;
/// Bounds on how long an idle token stays in use. The upper one spans the runs of a daily job.
const MIN_IDLE_MS: u64 = 300_000;
const MAX_IDLE_MS: u64 = 25 * HOUR_MS;
/// How long a client may take to replace a short-lived token after the first refusal.
const REPLACE_MS: u64 = 5_000;

type Tokens = BTreeMap<TokenId, Token>;

/// Keeps a token in use until it is dropped or the token expires.
pub(super) type Holder = Arc<()>;

#[derive(Default)]
pub(super) struct Usage(BTreeMap<TokenId, Use>);

#[derive(Default)]
struct Use {
    holders: Holder,
    last: PhysicalMs,
    first_refusal: Option<PhysicalMs>,
    next_log: PhysicalMs,
}

impl Usage {
    /// Notes that a client has proven that it has `token`.
    pub(super) fn present(&mut self, token: &Token, now: PhysicalMs) -> Holder {
        let used = self.0.entry(token.id).or_default();
        used.last = now;
        used.first_refusal = used.first_refusal.or(Some(now)).filter(|_| now >= token.expires);
        Arc::clone(&used.holders)
    }

    /// Forgets revoked and idle tokens, and returns those to log: each that is due, hourly and when it expires.
    pub(super) fn advance<'a>(&mut self, tokens: &'a Tokens, now: PhysicalMs) -> Vec<&'a Token> {
        let mut to_log = Vec::new();
        self.0.retain(|id, used| {
            let Some(token) = tokens.get(id) else { return false };
            let is_valid = now < token.expires;
            if is_valid && Arc::strong_count(&used.holders) > 1 {
                used.last = now;
            }
            if now > used.last.saturating_add_ms((lifetime_ms(token) / 24).clamp(MIN_IDLE_MS, MAX_IDLE_MS)) {
                return false;
            }
            if now >= used.next_log && used.is_due(token, now) {
                let next = now.saturating_add_ms(HOUR_MS);
                used.next_log = if is_valid { next.min(token.expires) } else { next };
                to_log.push(token);
            }
            true
        });
        to_log
    }

    /// The tokens in use, and whether each is due. One that gets less than a week's notice is left out until then, so
    /// an alert on the last week of these tokens fires exactly for those that are due.
    pub(super) fn watched<'a>(&self, tokens: &'a Tokens, now: PhysicalMs) -> impl Iterator<Item = (&'a Token, bool)> {
        let all = self.0.iter().filter_map(move |(id, used)| tokens.get(id).map(|one| (one, used.is_due(one, now))));
        all.filter(|(token, is_due)| *is_due || notice_ms(token) == NOTICE_MS)
    }
}

impl Use {
    fn is_due(&self, token: &Token, now: PhysicalMs) -> bool {
        match lifetime_ms(token) > DAY_MS {
            true => now.saturating_add_ms(notice_ms(token)) >= token.expires,
            false => self.first_refusal.is_some_and(|first| self.last >= first.saturating_add_ms(REPLACE_MS)),
        }
    }
}

fn lifetime_ms(token: &Token) -> u64 {
    token.expires.unix_ms().saturating_sub(token.created.unix_ms())
}

fn notice_ms(token: &Token) -> u64 {
    NOTICE_MS.min(lifetime_ms(token) / 4)
}

#[cfg(test)]
mod tests {
    use drover_catalog::access::TokenHash;

    use super::*;

    fn hour(n: u64) -> PhysicalMs {
        PhysicalMs::new(n * HOUR_MS).unwrap()
    }

    fn lasting(hours: u64) -> Token {
        Token { id: TokenId(1), user: "ada".into(), hash: TokenHash([0; 32]), created: hour(0), expires: hour(hours) }
    }

    fn state(usage: &mut Usage, token: &Token, now: PhysicalMs) -> &'static str {
        let tokens = [(token.id, token.clone())].into();
        let is_logged = !usage.advance(&tokens, now).is_empty();
        match usage.watched(&tokens, now).next() {
            Some((_, true)) if is_logged => "logged",
            Some((_, true)) => "due",
            Some((_, false)) => "watched",
            None => "quiet",
        }
    }

    #[test]
    fn an_idle_connection_gets_a_week_or_a_quarter_of_notice() {
        for (hours, due, before) in [(720, 552, "watched"), (48, 36, "quiet")] {
            let mut usage = Usage::default();
            let token = lasting(hours);
            let _connection = usage.present(&token, hour(0));
            let states = [due - 1, due, due, hours - 1, hours, hours + 25].map(|n| state(&mut usage, &token, hour(n)));
            assert_eq!(states, [before, "logged", "due", "logged", "logged", "quiet"]);
        }
    }

    #[test]
    fn a_warning_spans_a_daily_job_and_ends_with_disuse_extension_or_revocation() {
        let mut usage = Usage::default();
        let token = lasting(720);
        usage.present(&token, hour(600));
        assert_eq!([624, 626].map(|n| state(&mut usage, &token, hour(n))), ["logged", "quiet"]);
        let _connection = usage.present(&token, hour(700));
        assert_eq!(state(&mut usage, &lasting(1_440), hour(700)), "watched");
        usage.advance(&Tokens::new(), hour(700));
        assert!(usage.0.is_empty());
    }

    #[test]
    fn a_short_lived_token_is_reported_only_while_clients_keep_presenting_it_after_its_end() {
        let mut usage = Usage::default();
        let token = lasting(24);
        let _connection = usage.present(&token, hour(0));
        assert_eq!(state(&mut usage, &token, hour(23)), "quiet");
        let states = [0, REPLACE_MS - 1, REPLACE_MS].map(|ms| {
            let now = hour(24).saturating_add_ms(ms);
            usage.present(&token, now);
            state(&mut usage, &token, now)
        });
        assert_eq!(states, ["quiet", "quiet", "logged"]);
        assert_eq!(state(&mut usage, &token, hour(26)), "quiet");
    }
}
