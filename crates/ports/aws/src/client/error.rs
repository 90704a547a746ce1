//! Failures, by what they prove about the request.

use hyper::StatusCode;
use serde_json::Value;

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// No connection could be used, so nothing was sent.
    #[error("cannot connect: {0}")]
    Unreachable(String),
    /// The certificates, the token or the address are unusable, so nothing was sent.
    #[error("{0}")]
    Misconfigured(String),
    /// The node answered that the request failed.
    #[error("{kind}: {message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The error's type without its namespace, such as `ValidationException`.
        kind: String,
        /// The node's explanation.
        message: String,
        /// The whole response, with fields such as `CancellationReasons`.
        body: Box<Value>,
    },
    /// The request may have happened or may still happen.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl Error {
    pub(crate) fn from_response(status: StatusCode, body: &[u8]) -> Self {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let message = body["message"].as_str().or(body["Message"].as_str()).unwrap_or_default().to_owned();
        match body["__type"].as_str().and_then(|name| name.rsplit('#').next()) {
            // A proxy may answer like this after it has forwarded the request.
            None => Self::Unknown(format!("the response is HTTP {status} without an AWS error type")),
            Some("OutcomeUnknownException") => Self::Unknown(message),
            Some(kind) => Self::Refused { status: status.as_u16(), kind: kind.to_owned(), message, body: body.into() },
        }
    }

    /// The type of a refusal, without its namespace.
    pub fn kind(&self) -> Option<&str> {
        if let Self::Refused { kind, .. } = self { Some(kind) } else { None }
    }

    /// The JSON of a refusal, and otherwise null.
    pub fn body(&self) -> &Value {
        if let Self::Refused { body, .. } = self { body } else { &Value::Null }
    }

    /// Whether the request may have had an effect.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    /// Whether the request definitely failed, and may succeed later.
    pub fn is_retryable(&self) -> bool {
        const KINDS: [&str; 4] = [
            "ThrottlingException",
            "RequestThrottled",
            "ProvisionedThroughputExceededException",
            "TransactionConflictException",
        ];
        match self {
            Self::Unreachable(_) => true,
            Self::Refused { status, kind, .. } => *status >= 500 || KINDS.contains(&kind.as_str()),
            Self::Misconfigured(_) | Self::Unknown(_) => false,
        }
    }
}
