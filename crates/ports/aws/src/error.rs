//! Why a request failed, and how the client learns of it.
//!
//! SDKs retry the statuses 500, 502, 503 and 504 and a list of types, whatever the operation. Only a request that had no
//! effect may get one of those, or one that is [safe to repeat](crate::repeat).

use std::fmt;

use drover_front::trace::{self, RequestResult};
use drover_types::{Detail, Reason};
use serde::Serialize;

use crate::Dialect;

/// The result of a request, or of a step in one.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Messages are truncated to this length, because they may quote the client's input.
const MAX_MESSAGE_BYTES: usize = 2048;

/// An error of either service.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{}", self.message())]
pub struct Error(pub(crate) Box<Details>);

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Details {
    kind: Kind,
    message: String,
    status: Option<u16>,
    query_code: Option<&'static str>,
    members: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq)]
enum Kind {
    Named(&'static str),
    Invalid,
    Missing,
    Unsupported,
    Cluster(drover_types::Error),
}

impl Error {
    fn of(kind: Kind, mut message: String) -> Self {
        if message.len() > MAX_MESSAGE_BYTES {
            message = format!("{}...", &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)]);
        }
        Self(Box::new(Details { kind, message, status: None, query_code: None, members: Vec::new() }))
    }

    /// An error of an AWS type, such as `ResourceNotFoundException`, with status 400.
    pub fn new(name: &'static str, message: impl Into<String>) -> Self {
        Self::of(Kind::Named(name), message.into())
    }

    /// DynamoDB's `ValidationException`, or SQS's `InvalidParameterValue`.
    pub fn validation(message: impl Into<String>) -> Self {
        Self::of(Kind::Invalid, message.into())
    }

    /// DynamoDB's `ValidationException`, or SQS's `MissingParameter`.
    pub fn missing(parameter: &str) -> Self {
        Self::of(Kind::Missing, format!("The request must contain the parameter {parameter}."))
    }

    /// The body is not JSON, or a value has the wrong JSON type.
    pub fn serialization(message: impl Into<String>) -> Self {
        Self::new("SerializationException", message)
    }

    /// Refuses a feature of AWS, with DynamoDB's `ValidationException` or SQS's `UnsupportedOperation`.
    pub fn unsupported(feature: impl fmt::Display) -> Self {
        Self::of(Kind::Unsupported, format!("Drover does not support {feature}; nothing was changed"))
    }

    /// Adds a member to the response, such as `CancellationReasons`.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: &impl Serialize) -> Self {
        self.0.members.extend(format!("\"{name}\":").bytes());
        serde_json::to_writer(&mut self.0.members, value).expect("all maps have string keys");
        self.0.members.push(b',');
        self
    }

    /// Sets the HTTP status.
    #[must_use]
    pub fn with_status(mut self, status: u16) -> Self {
        self.0.status = Some(status);
        self
    }

    /// Sets the code that the error had in SQS's XML protocol, if that differs from its type. SDKs still report it.
    #[must_use]
    pub fn with_query_code(mut self, code: &'static str) -> Self {
        self.0.query_code = Some(code);
        self
    }

    /// Rewords a permission error to name a `resource`, such as `table orders`, instead of a range of rows. Any other
    /// error is returned unchanged.
    #[must_use]
    pub fn naming(self, resource: impl fmt::Display) -> Self {
        if !self.cause().is_some_and(drover_types::Error::is_permission_denied) {
            return self;
        }
        Self::from(drover_types::Error::permission_denied(format!(
            "this user's grants do not allow this operation on {resource}; nothing was changed; `drover user whoami` \
             shows the user's roles and grants"
        )))
    }

    /// The Drover error that this was converted from.
    pub fn cause(&self) -> Option<&drover_types::Error> {
        match &self.0.kind {
            Kind::Cluster(error) => Some(error),
            _ => None,
        }
    }

    /// The text for the user.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// The members added by [`Error::with`], as JSON text with a comma after each. Parsed JSON would take far more
    /// memory.
    pub fn members(&self) -> &[u8] {
        &self.0.members
    }

    /// The AWS type, without its namespace.
    pub fn name(&self, dialect: Dialect) -> &'static str {
        match (&self.0.kind, dialect) {
            (Kind::Named(name), _) => name,
            (Kind::Cluster(error), _) => classify(error, dialect).1,
            (Kind::Missing, Dialect::Sqs) => "MissingParameter",
            (Kind::Unsupported, Dialect::Sqs) => "UnsupportedOperation",
            (Kind::Invalid | Kind::Missing | Kind::Unsupported, _) => invalid(dialect),
        }
    }

    /// The code in SQS's XML protocol.
    pub fn query_code(&self) -> &'static str {
        self.0.query_code.unwrap_or_else(|| match self.0.kind {
            Kind::Unsupported => "AWS.SimpleQueueService.UnsupportedOperation",
            _ => self.name(Dialect::Sqs),
        })
    }

    /// Classifies the error as the client's or the server's, for metrics.
    pub(crate) fn result(&self) -> RequestResult {
        match (self.cause(), self.0.status) {
            (Some(cause), _) if cause.is(Detail::DamagedRows) => RequestResult::ServerError,
            (Some(cause), _) => trace::port_result(cause),
            (None, Some(500..)) => RequestResult::ServerError,
            (None, _) => RequestResult::ClientError,
        }
    }

    /// The HTTP status.
    pub fn status(&self, dialect: Dialect) -> u16 {
        self.0.status.unwrap_or_else(|| self.cause().map_or(400, |error| classify(error, dialect).0))
    }
}

fn invalid(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::DynamoDb => "ValidationException",
        Dialect::Sqs => "InvalidParameterValue",
    }
}

/// The status and the type of a Drover error.
fn classify(error: &drover_types::Error, dialect: Dialect) -> (u16, &'static str) {
    const UNAVAILABLE: (u16, &str) = (503, "ServiceUnavailable");
    let either = |dynamodb, sqs| if dialect == Dialect::Sqs { sqs } else { dynamodb };
    match error.reason {
        _ if error.is_unknown() => (400, "OutcomeUnknownException"),
        _ if error.is_permission_denied() => either((400, "AccessDeniedException"), (403, "AccessDenied")),
        _ if error.is_unauthenticated() => either((400, "UnrecognizedClientException"), (403, "InvalidClientTokenId")),
        // Celery receives without an SDK's retries. A 400 ends its worker, while `kombu` handles a 503.
        Reason::Overloaded => either((400, "ThrottlingException"), (503, "ThrottlingException")),
        _ if error.is_transient() => UNAVAILABLE,
        Reason::Timeout
        | Reason::TxnConflict
        | Reason::TxnAborted
        | Reason::TxnTooOld
        | Reason::SnapshotTooOld
        | Reason::IdempotencyExpired
        | Reason::IdempotencySettled => UNAVAILABLE,
        Reason::KeyTooLarge | Reason::ValueTooLarge | Reason::BatchTooLarge | Reason::InvalidArgument => {
            (400, invalid(dialect))
        }
        Reason::DiskFull => (400, "DiskFullException"),
        Reason::FailedPrecondition => (400, "FailedPreconditionException"),
        _ => either((500, "InternalServerError"), (500, "InternalFailure")),
    }
}

impl From<drover_types::Error> for Error {
    fn from(error: drover_types::Error) -> Self {
        let message = match error.is_unknown() {
            // Replace Drover's message, which advises a retry with the same transaction id. An AWS client cannot do
            // that.
            true => format!("the request may have taken effect ({}); repeat it only if it is idempotent", error.reason),
            false => error.message.clone(),
        };
        Self::of(Kind::Cluster(error), message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_retried(error: drover_types::Error) -> [bool; 2] {
        let error = Error::from(error);
        [Dialect::DynamoDb, Dialect::Sqs].map(|of| error.status(of) >= 500 || error.name(of) == "ThrottlingException")
    }

    #[test]
    fn sdks_retry_temporary_failures_but_no_unknown_outcome_or_denial() {
        for &reason in Reason::ALL {
            assert_eq!(is_retried(drover_types::Error::unknown(reason, "")), [false; 2], "{reason}");
            let definite = drover_types::Error::definite(reason, "");
            assert!(!definite.is_transient() || is_retried(definite) == [true; 2], "{reason}");
        }
        assert_eq!(is_retried(drover_types::Error::permission_denied("")), [false; 2]);
    }

    #[test]
    fn celery_polls_again_after_every_temporary_failure_of_sqs() {
        for &reason in Reason::ALL {
            let error = drover_types::Error::definite(reason, "");
            assert!(!error.is_transient() || Error::from(error).status(Dialect::Sqs) == 503, "{reason}");
        }
    }

    #[test]
    fn a_long_message_is_cut_between_characters() {
        assert_eq!(Error::validation("€".repeat(9999)).message(), format!("{}...", "€".repeat(682)));
    }
}
