//! etcd's errors, and how Drover's map to them. Clients match the text, so it is fixed.

use std::borrow::Cow;
use std::fmt;

use drover_etcdtypes::row::Malformed;
use drover_front::trace::{self, RequestResult};
use drover_types::Reason;
use tonic::Code;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The status of a failed call. Equality ignores the cause.
#[derive(Debug, Clone)]
pub(crate) struct Error {
    pub code: Code,
    pub message: Cow<'static, str>,
    /// Drover's own error, which goes in a trailer.
    pub cause: Option<Box<drover_types::Error>>,
}

macro_rules! errors {
    ($($name:ident: $code:ident, $text:literal;)*) => {
        impl Error {$(
            pub const $name: Self =
                Self { code: Code::$code, message: Cow::Borrowed(concat!("etcdserver: ", $text)), cause: None };
        )*}
    };
}

errors! {
    EMPTY_KEY: InvalidArgument, "key is not provided";
    KEY_NOT_FOUND: InvalidArgument, "key not found";
    VALUE_PROVIDED: InvalidArgument, "value is provided";
    LEASE_PROVIDED: InvalidArgument, "lease is provided";
    TOO_MANY_OPS: InvalidArgument, "too many operations in txn request";
    DUPLICATE_KEY: InvalidArgument, "duplicate key given in txn request";
    INVALID_SORT: InvalidArgument, "invalid sort option";
    TOO_LARGE: InvalidArgument, "request is too large";
    COMPACTED: OutOfRange, "mvcc: required revision has been compacted";
    FUTURE_REVISION: OutOfRange, "mvcc: required revision is a future revision";
    LEASE_NOT_FOUND: NotFound, "requested lease not found";
    LEASE_EXISTS: FailedPrecondition, "lease already exists";
    LEASE_TTL_TOO_LARGE: OutOfRange, "too large lease TTL";
    TIMED_OUT: Unavailable, "request timed out";
    NO_LEADER: Unavailable, "no leader";
    STOPPED: Unavailable, "server stopped";
    TOO_MANY_REQUESTS: ResourceExhausted, "too many requests";
    NO_SPACE: ResourceExhausted, "mvcc: database space exceeded";
    PERMISSION_DENIED: PermissionDenied, "permission denied";
    NO_USER: InvalidArgument, "user name is empty";
    NO_ROLE: InvalidArgument, "role name is empty";
    NO_PERMISSION: InvalidArgument, "permission not given";
    USER_EXISTS: FailedPrecondition, "user name already exists";
    USER_NOT_FOUND: FailedPrecondition, "user name not found";
    ROLE_EXISTS: FailedPrecondition, "role name already exists";
    ROLE_NOT_FOUND: FailedPrecondition, "role name not found";
    ROLE_NOT_GRANTED: FailedPrecondition, "role is not granted to the user";
    PERMISSION_NOT_GRANTED: FailedPrecondition, "permission is not granted to the role";
    AUTH_FAILED: InvalidArgument, "authentication failed, invalid user ID or password";
    AUTH_NOT_ENABLED: FailedPrecondition, "authentication is not enabled";
    INVALID_TOKEN: Unauthenticated, "invalid auth token";
}

impl Error {
    /// An error with exactly this message.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into(), cause: None }
    }

    /// Turns a failure that followed a commit into an unknown outcome, so that the client does not assume that nothing
    /// was written.
    pub fn after_commit(self) -> Self {
        let message = format!("the request was applied, but a later step failed: {self}");
        drover_types::Error::unknown(Reason::TimeoutIndefinite, message).into()
    }

    /// Reports `no leader` and `too many requests` as a timeout. The Go client abandons its watches on those two
    /// errors, but resumes them after a timeout.
    pub fn resumable(self) -> Self {
        if self.is_transient() { Self { cause: self.cause, ..Self::TIMED_OUT } } else { self }
    }

    /// Whether the cause is an outage or overload, which may pass.
    pub fn is_transient(&self) -> bool {
        [Self::TIMED_OUT, Self::NO_LEADER, Self::TOO_MANY_REQUESTS].contains(self)
    }

    /// The reason of the underlying Drover error, if that error guarantees that nothing was written.
    pub fn refusal(&self) -> Option<Reason> {
        self.cause.as_ref().filter(|cause| !cause.is_unknown()).map(|cause| cause.reason)
    }

    /// Classifies the error as the client's or the server's, for metrics.
    pub fn result(&self) -> RequestResult {
        match (&self.cause, self.code) {
            (Some(cause), _) => trace::port_result(cause),
            (None, Code::Unavailable | Code::Internal | Code::DataLoss) => RequestResult::ServerError,
            _ if [Self::TOO_MANY_REQUESTS, Self::NO_SPACE].contains(self) => RequestResult::ServerError,
            _ => RequestResult::ClientError,
        }
    }

    /// The error for a response that does not belong to its request.
    pub fn unexpected() -> Self {
        drover_types::Error::unknown(Reason::Internal, "a response has the wrong type").into()
    }
}

impl From<drover_types::Error> for Error {
    fn from(cause: drover_types::Error) -> Self {
        let verbatim = |code| Self::new(code, format!("etcdserver: {}", cause.message));
        let error = match cause.reason {
            _ if cause.is_unknown() => Self::TIMED_OUT,
            _ if cause.is_unauthenticated() => Self::INVALID_TOKEN,
            _ if cause.is_permission_denied() => Self::PERMISSION_DENIED,
            Reason::KeyEmpty => Self::EMPTY_KEY,
            Reason::KeyTooLarge | Reason::ValueTooLarge | Reason::BatchTooLarge => Self::TOO_LARGE,
            Reason::SnapshotTooOld => Self::COMPACTED,
            Reason::TimestampInFuture => Self::FUTURE_REVISION,
            Reason::NotLeader | Reason::Unavailable | Reason::ReplicaStopped => Self::NO_LEADER,
            Reason::ShuttingDown => Self::STOPPED,
            Reason::Overloaded => Self::TOO_MANY_REQUESTS,
            Reason::DiskFull => Self::NO_SPACE,
            // Conflicts and fences are retried until the deadline.
            reason if reason == Reason::Timeout || drover_txn::is_conflict(reason) || cause.is_transient() => {
                Self::TIMED_OUT
            }
            Reason::InvalidArgument => verbatim(Code::InvalidArgument),
            Reason::FailedPrecondition => verbatim(Code::FailedPrecondition),
            _ => verbatim(Code::Internal),
        };
        Self { cause: Some(Box::new(cause)), ..error }
    }
}

impl From<Malformed> for Error {
    fn from(error: Malformed) -> Self {
        let advice = "nothing was changed; run `drover keyspace detach KEYSPACE`, delete the rows that were written \
                      natively, and run `drover keyspace attach KEYSPACE`";
        Self::new(Code::DataLoss, format!("etcdserver: {error}; {advice}"))
    }
}

impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.code == other.code && self.message == other.message
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Some(cause) => cause.fmt(f),
            None => f.write_str(&self.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_go_client_resumes_its_watches_after_an_outage_but_not_after_a_denial() {
        for reason in [Reason::NotLeader, Reason::Unavailable, Reason::ReplicaStopped, Reason::Overloaded] {
            let error = Error::from(drover_types::Error::definite(reason, "refused")).resumable();
            assert_eq!(error, Error::TIMED_OUT);
            assert_eq!(error.refusal(), Some(reason));
        }
        assert_eq!(Error::PERMISSION_DENIED.resumable(), Error::PERMISSION_DENIED);
    }

    #[test]
    fn an_unknown_outcome_is_a_timeout_whatever_its_reason() {
        for reason in Reason::ALL {
            assert_eq!(Error::from(drover_types::Error::unknown(*reason, "lost")), Error::TIMED_OUT);
            assert_eq!(Error::from(drover_types::Error::definite(*reason, "refused")).after_commit(), Error::TIMED_OUT);
        }
    }
}
