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
    types: Types,
    message: String,
    cause: Option<drover_types::Error>,
    query_code: Option<&'static str>,
    members: Vec<u8>,
}

/// The HTTP status and the AWS type of an error, in DynamoDB and in SQS.
type Types = [(u16, &'static str); 2];

const VALIDATION: (u16, &str) = (400, "ValidationException");
const INVALID: Types = [VALIDATION, (400, "InvalidParameterValue")];

impl Error {
    fn of(types: Types, mut message: String) -> Self {
        if message.len() > MAX_MESSAGE_BYTES {
            message = format!("{}...", &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)]);
        }
        Self(Box::new(Details { types, message, cause: None, query_code: None, members: Vec::new() }))
    }

    /// An error of an AWS type, such as `ResourceNotFoundException`, with status 400.
    pub fn new(name: &'static str, message: impl Into<String>) -> Self {
        Self::of([(400, name); 2], message.into())
    }

    /// DynamoDB's `ValidationException`, or SQS's `InvalidParameterValue`.
    pub fn validation(message: impl Into<String>) -> Self {
        Self::of(INVALID, message.into())
    }

    /// DynamoDB's `ValidationException`, or SQS's `MissingParameter`.
    pub fn missing(parameter: &str) -> Self {
        let message = format!("The request must contain the parameter {parameter}.");
        Self::of([VALIDATION, (400, "MissingParameter")], message)
    }

    /// The body is not JSON, or a value has the wrong JSON type.
    pub fn serialization(message: impl Into<String>) -> Self {
        Self::new("SerializationException", message)
    }

    /// Refuses a feature of AWS, with DynamoDB's `ValidationException` or SQS's `UnsupportedOperation`.
    pub fn unsupported(feature: impl fmt::Display) -> Self {
        let message = format!("Drover does not support {feature}; nothing was changed");
        Self::of([VALIDATION, (400, "UnsupportedOperation")], message)
            .with_query_code("AWS.SimpleQueueService.UnsupportedOperation")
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
        self.0.types = self.0.types.map(|(_, name)| (status, name));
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
        self.0.cause.as_ref()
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
        self.0.types[dialect as usize].1
    }

    /// The code in SQS's XML protocol.
    pub fn query_code(&self) -> &'static str {
        self.0.query_code.unwrap_or(self.name(Dialect::Sqs))
    }

    /// Classifies the error as the client's or the server's, for metrics.
    pub(crate) fn result(&self) -> RequestResult {
        match self.cause() {
            Some(cause) if cause.is(Detail::DamagedRows) => RequestResult::ServerError,
            Some(cause) => trace::port_result(cause),
            None if self.0.types.iter().any(|(status, _)| *status >= 500) => RequestResult::ServerError,
            None => RequestResult::ClientError,
        }
    }

    /// The HTTP status.
    pub fn status(&self, dialect: Dialect) -> u16 {
        self.0.types[dialect as usize].0
    }
}

/// Whether a request that definitely failed with `error` may succeed if the client sends it again.
pub fn is_temporary(error: &drover_types::Error) -> bool {
    use Reason::*;
    error.is_transient()
        || matches!(error.reason, Timeout | TxnConflict | TxnAborted | TxnTooOld | SnapshotTooOld)
        || matches!(error.reason, IdempotencyExpired | IdempotencySettled)
}

fn classify(error: &drover_types::Error) -> Types {
    match error.reason {
        _ if error.is_unknown() => [(400, "OutcomeUnknownException"); 2],
        _ if error.is_permission_denied() => [(400, "AccessDeniedException"), (403, "AccessDenied")],
        _ if error.is_unauthenticated() => [(400, "UnrecognizedClientException"), (403, "InvalidClientTokenId")],
        // Celery receives without an SDK's retries. A 400 ends its worker, while `kombu` handles a 503.
        Reason::Overloaded => [(400, "ThrottlingException"), (503, "ThrottlingException")],
        _ if is_temporary(error) => [(503, "ServiceUnavailable"); 2],
        Reason::KeyTooLarge | Reason::ValueTooLarge | Reason::BatchTooLarge | Reason::InvalidArgument => INVALID,
        Reason::DiskFull => [(400, "DiskFullException"); 2],
        Reason::FailedPrecondition => [(400, "FailedPreconditionException"); 2],
        _ => [(500, "InternalServerError"), (500, "InternalFailure")],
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
        let mut converted = Self::of(classify(&error), message);
        converted.0.cause = Some(error);
        converted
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
