//! Creates, extends, imports and revokes tokens.

use std::collections::BTreeMap;

use drover_types::PhysicalMs;

use super::access::{Outcome, delete, put, unknown};
use super::{AuditNote, Evaluator};
use crate::access::{AccessKey, AccessRow, MAX_TOKENS, NEVER_UNIX_MS, Token, TokenId, expiry};
use crate::{CatalogChange, legacy};

/// How long an expired token is kept if there is space, so that nodes can report the clients that still present it.
const KEEP_EXPIRED_MS: u64 = 24 * 3_600_000;

impl Evaluator<'_> {
    pub(super) fn create_token(&self, token: &Token) -> Outcome {
        self.check_user(token)?;
        if self.token(token.id).is_ok() {
            return Err(format!("token {} already exists: try again", token.id));
        }
        Ok((self.add_tokens(&[token], token.created)?, validity_note("create-token", token, token.created)))
    }

    pub(super) fn extend_token(&self, id: TokenId, ttl_ms: Option<u64>) -> Outcome {
        let old = self.token(id)?;
        if old.expires <= self.now {
            return Err(format!("token {id} has expired: run `drover token create {}`", old.user));
        }
        let new = Token { expires: expiry(self.now, ttl_ms), ..old.clone() };
        let note = validity_note("extend-token", &new, self.now);
        Ok((Vec::from_iter((new.expires > old.expires).then(|| put(AccessRow::Token(new)))), note))
    }

    pub(super) fn import_tokens(&self, tokens: &[Token]) -> Outcome {
        let new = tokens.iter().filter(|token| token.expires > self.now && self.token(token.id).is_err());
        let new: Vec<_> = new.map(|token| (token.id, token)).collect::<BTreeMap<_, _>>().into_values().collect();
        new.iter().try_for_each(|token| self.check_user(token))?;
        let rows = if new.is_empty() { Vec::new() } else { self.add_tokens(&new, self.now)? };
        let details = new.iter().map(|token| token.id.to_string()).collect::<Vec<_>>().join(", ");
        Ok((rows, AuditNote { action: "import-tokens", subject: "tokens".to_owned(), details }))
    }

    pub(super) fn revoke_token(&self, id: TokenId) -> Outcome {
        let subject = format!("token {id}");
        let details = format!("of user {}", self.token(id)?.user);
        Ok((vec![delete(AccessKey::Token(id))], AuditNote { action: "revoke-token", subject, details }))
    }

    fn token(&self, id: TokenId) -> Result<&Token, String> {
        self.contents.access.tokens.get(&id).ok_or_else(|| unknown("token", id))
    }

    fn check_user(&self, Token { user, .. }: &Token) -> Result<(), String> {
        self.contents.access.users.get(user).map(drop).ok_or_else(|| unknown("user", user))
    }

    /// The rows that drop expired tokens and add `new`.
    fn add_tokens(&self, new: &[&Token], now: PhysicalMs) -> Result<Vec<CatalogChange>, String> {
        let old = &self.contents.access.tokens;
        let total = old.len() + new.len();
        let keeps_expired = total <= MAX_TOKENS && self.contents.at_least(legacy::QUOTAS);
        let cutoff = if keeps_expired { now.saturating_sub_ms(KEEP_EXPIRED_MS) } else { now };
        let expired = old.values().filter(|token| token.expires <= cutoff);
        let mut rows: Vec<_> = expired.map(|token| delete(AccessKey::Token(token.id))).collect();
        if total - rows.len() > MAX_TOKENS {
            return Err(format!("there are {MAX_TOKENS} tokens, which is the limit: revoke one first"));
        }
        rows.extend(new.iter().map(|&token| put(AccessRow::Token(token.clone()))));
        Ok(rows)
    }
}

fn validity_note(action: &'static str, token: &Token, from: PhysicalMs) -> AuditNote {
    let details = match token.expires.unix_ms() {
        NEVER_UNIX_MS => format!("for user {}, valid until revoked", token.user),
        expires => format!("for user {}, valid for {} s", token.user, (expires - from.unix_ms()) / 1_000),
    };
    AuditNote { action, subject: format!("token {}", token.id), details }
}
