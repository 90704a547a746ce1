use std::fmt::Display;

use super::Detail;
use crate::{Certainty, LockInfo, NodeId, Reason, escape};

/// The error of a request: what happened, whether anything changed, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", self.name())]
#[non_exhaustive]
pub struct Error {
    /// The stable reason code.
    pub reason: Reason,
    /// What happened, whether anything changed, and what to do. Change it with [`Error::reworded`].
    pub message: String,
    /// Whether the operation may have taken effect.
    pub certainty: Certainty,
    /// The suggested retry delay, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// The group's last known leader.
    pub leader_hint: Option<NodeId>,
    /// The blocking lock. Sent only between nodes.
    pub lock: Option<Box<LockInfo>>,
    /// Boxed, because every `Result` and future on the request path is at least as large as this type.
    pub(crate) detail: Option<Box<Detail>>,
}

impl Error {
    /// Creates an error for an operation that had no effect and never will.
    pub fn definite(reason: Reason, message: impl Into<String>) -> Self {
        let message = message.into();
        let certainty = Certainty::Definite;
        Self { reason, message, certainty, retry_after_ms: None, leader_hint: None, lock: None, detail: None }
    }

    /// Creates an error for an operation that may have applied or may still apply.
    pub fn unknown(reason: Reason, message: impl Into<String>) -> Self {
        Self::definite(reason, message).with_certainty(Certainty::Unknown)
    }

    /// Creates a definite error whose message names a route key between two texts.
    pub fn naming_key(reason: Reason, before: &str, key: &[u8], after: &str) -> Self {
        let key = escape(key);
        Self::definite(reason, [before, &key, after].concat())
            .with_detail(Detail::Key(before.len()..before.len() + key.len()))
    }

    /// Creates the definite error for missing or invalid credentials.
    pub fn unauthenticated(why: impl Display) -> Self {
        Self::definite(Reason::FailedPrecondition, format!("not authenticated: {why}"))
            .with_detail(Detail::Unauthenticated)
    }

    /// Like [`Error::unauthenticated`], for a request that the caller's roles do not allow.
    pub fn permission_denied(why: impl Display) -> Self {
        Self::definite(Reason::FailedPrecondition, format!("not allowed: {why}")).with_detail(Detail::PermissionDenied)
    }

    /// Sets or removes the detail.
    #[must_use]
    pub fn with_detail(self, detail: impl Into<Option<Detail>>) -> Self {
        Self { detail: detail.into().map(Box::new), ..self }
    }

    /// Sets the reason.
    #[must_use]
    pub fn with_reason(self, reason: Reason) -> Self {
        Self { reason, ..self }
    }

    /// Sets whether the operation may have taken effect.
    #[must_use]
    pub fn with_certainty(self, certainty: Certainty) -> Self {
        Self { certainty, ..self }
    }

    /// Sets the blocking lock.
    #[must_use]
    pub fn with_lock(self, lock: Option<Box<LockInfo>>) -> Self {
        Self { lock, ..self }
    }

    /// Sets the suggested retry delay.
    #[must_use]
    pub fn retry_after_ms(self, ms: u64) -> Self {
        Self { retry_after_ms: Some(ms), ..self }
    }

    /// Sets the leader hint.
    #[must_use]
    pub fn leader_hint(self, leader_hint: Option<NodeId>) -> Self {
        Self { leader_hint, ..self }
    }

    /// Derives a new message from the old one, and keeps the detail.
    #[must_use]
    pub fn reworded(self, reword: impl FnOnce(&str) -> String) -> Self {
        let message = reword(&self.message);
        let detail = self.detail_within(&message);
        Self { message, ..self }.with_detail(detail)
    }

    /// Takes over the detail of `cause`, whose message this error quotes.
    #[must_use]
    pub fn caused_by(self, cause: &Error) -> Self {
        let detail = cause.detail_within(&self.message);
        self.with_detail(detail)
    }

    /// The detail for another message. A key has a position there only if that message quotes this one.
    fn detail_within(&self, message: &str) -> Option<Detail> {
        match self.detail()? {
            Detail::Key(key) => message.find(&self.message).map(|at| Detail::Key(at + key.start..at + key.end)),
            other => Some(other.clone()),
        }
    }

    /// Makes the error definite, for a read-only operation. A read has no effect even if its response is lost.
    #[must_use]
    pub fn for_read(self) -> Self {
        let reason = if self.reason == Reason::TimeoutIndefinite { Reason::Timeout } else { self.reason };
        Self { reason, certainty: Certainty::Definite, ..self }
    }

    /// The detail, if there is one.
    pub fn detail(&self) -> Option<&Detail> {
        self.detail.as_deref()
    }

    /// Names the cause where a reason has several, as `OVER_QUOTA` does for `DISK_FULL`.
    pub fn detail_name(&self) -> Option<&'static str> {
        self.detail()?.name()
    }

    /// Whether the error has this detail.
    pub fn is(&self, detail: Detail) -> bool {
        self.detail() == Some(&detail)
    }

    /// Whether the operation may have taken effect.
    pub fn is_unknown(&self) -> bool {
        self.certainty == Certainty::Unknown
    }

    /// Whether the condition is temporary, so that an unchanged retry may succeed.
    pub fn is_transient(&self) -> bool {
        self.reason.is_transient()
    }

    /// Whether the credentials were missing, unknown, expired or revoked.
    pub fn is_unauthenticated(&self) -> bool {
        self.reason == Reason::FailedPrecondition && self.is(Detail::Unauthenticated)
    }

    /// Whether the caller's roles do not allow the request.
    pub fn is_permission_denied(&self) -> bool {
        self.reason == Reason::FailedPrecondition && self.is(Detail::PermissionDenied)
    }

    /// Whether authentication or authorization failed.
    pub fn is_denial(&self) -> bool {
        self.is_unauthenticated() || self.is_permission_denied()
    }

    /// The error's stable name: `UNAUTHENTICATED`, `PERMISSION_DENIED`, or else that of its reason.
    pub fn name(&self) -> &'static str {
        match (self.reason, self.detail()) {
            (Reason::FailedPrecondition, Some(Detail::Unauthenticated)) => "UNAUTHENTICATED",
            (Reason::FailedPrecondition, Some(Detail::PermissionDenied)) => "PERMISSION_DENIED",
            _ => self.reason.as_str(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keys_position_follows_its_message() {
        let error = Error::naming_key(Reason::Locked, "on ", b"on", "!");
        assert!(error.is(Detail::Key(3..5)));
        assert!(error.clone().reworded(|message| format!("on: {message}")).is(Detail::Key(7..9)));
        assert!(Error::definite(Reason::Timeout, error.to_string()).caused_by(&error).is(Detail::Key(11..13)));
        assert_eq!(error.reworded(|_| "no key is named".to_owned()).detail(), None);
    }

    #[test]
    fn a_denial_does_not_depend_on_its_wording() {
        assert!(Error::permission_denied("x").reworded(|_| "no".to_owned()).is_permission_denied());
        assert!(!Error::definite(Reason::FailedPrecondition, "not allowed: x").is_denial());
    }
}
