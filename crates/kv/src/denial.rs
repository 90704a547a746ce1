//! Errors of authentication and authorization.
//!
//! Released programs match on every [`Reason`] and build [`Error`] field by field, so neither can grow. A denial is
//! therefore a [`Reason::FailedPrecondition`] whose message starts with a fixed phrase. Code that adds context to a
//! denial appends it.

use std::fmt::Display;

use crate::{Error, Reason};

const UNAUTHENTICATED: &str = "not authenticated: ";
const PERMISSION_DENIED: &str = "not allowed: ";

impl Error {
    /// Creates the definite error for missing or invalid credentials.
    pub fn unauthenticated(why: impl Display) -> Self {
        Self::definite(Reason::FailedPrecondition, format!("{UNAUTHENTICATED}{why}"))
    }

    /// Creates the definite error for a request that the caller's roles do not allow.
    pub fn permission_denied(why: impl Display) -> Self {
        Self::definite(Reason::FailedPrecondition, format!("{PERMISSION_DENIED}{why}"))
    }

    /// Whether the credentials were missing, unknown, expired or revoked.
    pub fn is_unauthenticated(&self) -> bool {
        self.reason == Reason::FailedPrecondition && self.message.starts_with(UNAUTHENTICATED)
    }

    /// Whether the caller's roles do not allow the request.
    pub fn is_permission_denied(&self) -> bool {
        self.reason == Reason::FailedPrecondition && self.message.starts_with(PERMISSION_DENIED)
    }

    /// Whether authentication or authorization failed. An earlier attempt may still have applied: see
    /// [`Error::is_unknown`].
    pub fn is_denial(&self) -> bool {
        self.is_unauthenticated() || self.is_permission_denied()
    }

    /// The error's stable name: `UNAUTHENTICATED`, `PERMISSION_DENIED`, or else that of its reason.
    pub fn name(&self) -> &'static str {
        match self.reason {
            _ if self.is_unauthenticated() => "UNAUTHENTICATED",
            _ if self.is_permission_denied() => "PERMISSION_DENIED",
            reason => reason.as_str(),
        }
    }
}
