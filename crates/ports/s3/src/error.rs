//! Why a request failed, and how the client learns of it.
//!
//! SDKs resend a request after the statuses 500 and 503. A resent conditional write could fail because its own first
//! attempt succeeded, so only a request that had no effect may get one of those, or one that is safe to repeat.

use std::fmt::Display;

use drover_aws::signature::SignatureError;
use drover_front::trace::{self, RequestResult};
use drover_kit::socket::ReadError;
use drover_types::Reason;

use crate::store;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Messages are truncated to this length, because they may quote the client's input.
const MAX_MESSAGE_CHARS: usize = 1024;
const UNKNOWN: &str = "OutcomeUnknown";
const UNAVAILABLE: (u16, &str) = (503, "ServiceUnavailable");

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Error {
    pub status: u16,
    pub code: &'static str,
    pub message: String,
    /// The header that caused a 412.
    pub condition: Option<String>,
    /// Whether metrics count the error as the client's or the server's.
    pub result: RequestResult,
}

impl Error {
    pub fn new(status: u16, code: &'static str, message: &str) -> Self {
        let message = message.chars().filter(|one| !one.is_control()).take(MAX_MESSAGE_CHARS).collect();
        let result = if matches!(status, 500 | 503) { RequestResult::ServerError } else { RequestResult::ClientError };
        Self { status, code, message, condition: None, result }
    }

    pub fn refused(status: u16, code: &'static str, why: impl Display) -> Self {
        Self::new(status, code, &format!("{why}; nothing was changed"))
    }

    pub fn bad(code: &'static str, why: impl Display) -> Self {
        Self::refused(400, code, why)
    }

    pub fn argument(why: impl Display) -> Self {
        Self::bad("InvalidArgument", why)
    }

    pub fn request(why: impl Display) -> Self {
        Self::bad("InvalidRequest", why)
    }

    pub fn incomplete(why: impl Display) -> Self {
        Self::bad("IncompleteBody", why)
    }

    pub fn xml(why: impl Display) -> Self {
        Self::bad("MalformedXML", format_args!("the XML is invalid: {why}"))
    }

    /// The 412 error for the header `name`. Keep the spelling "pre-conditions": s3fs chooses its exception by that word
    /// and by the condition.
    pub fn precondition(name: String) -> Self {
        let why = "one of the request's pre-conditions does not hold";
        Self { condition: Some(name), ..Self::refused(412, "PreconditionFailed", why) }
    }

    /// The error to put in the body after the status 200 has been sent. It is always `InternalError`, because some
    /// clients take any other code there for a success. Returns `None` for an unknown outcome, which SDKs must not
    /// retry.
    pub fn late(&self) -> Option<Self> {
        (self.code != UNKNOWN).then(|| Self::new(500, "InternalError", &format!("{}: {}", self.code, self.message)))
    }

    /// Makes SDKs retry an unknown outcome, for a request that may safely take effect twice.
    pub fn repeatable(self) -> Self {
        if self.code == UNKNOWN { Self { status: 500, ..self } } else { self }
    }

    pub fn unsupported(feature: impl Display) -> Self {
        Self::refused(501, "NotImplemented", format_args!("Drover does not support {feature}"))
    }
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Self {
        use store::Error::*;
        let ((status, code), why) = match error {
            Cluster(error) => return error.into(),
            NoSuchBucket => return Self::new(404, "NoSuchBucket", "The specified bucket does not exist"),
            NoSuchKey => return Self::new(404, "NoSuchKey", "The specified key does not exist."),
            InvalidBucketName => {
                ((400, "InvalidBucketName"), "a bucket's name is a DNS name of 3 to 63 characters in lower case")
            }
            InvalidKey => ((400, "KeyTooLongError"), "a key has 1 to 1024 bytes"),
            BucketExists => ((409, "BucketAlreadyOwnedByYou"), "the bucket exists"),
            BucketNotEmpty => ((409, "BucketNotEmpty"), "the bucket is not empty"),
            NoSuchUpload => ((404, "NoSuchUpload"), "the upload does not exist; it may be complete or aborted"),
            PreconditionFailed(name) => return Self::precondition(name.into()),
            ConditionNeedsRead => (
                (403, "AccessDenied"),
                "If-Match or If-None-Match with an ETag also needs the read grant on this key, which this user lacks",
            ),
            InvalidPart => ((400, "InvalidPart"), "a part is absent, or has another ETag or checksum"),
            InvalidPartOrder => ((400, "InvalidPartOrder"), "the parts must be in ascending order"),
            PartTooSmall => ((400, "EntityTooSmall"), "each part but the last needs at least 5 MiB"),
            TooLarge => ((400, "EntityTooLarge"), "the object exceeds the setting s3.max_object_bytes"),
            BadDigest => ((400, "BadDigest"), "the parts do not have the checksum given for the object"),
            WrongSize => ((400, "InvalidRequest"), "the parts do not add up to x-amz-mp-object-size"),
            Abandoned => ((400, "RequestTimeout"), "the body arrived too slowly; send it again"),
            Collected => (UNAVAILABLE, "the object was replaced or deleted during the read; try again"),
            Damaged => ((500, "InternalError"), "a part of the object's data is lost; upload it again, or delete it"),
        };
        Self::refused(status, code, why)
    }
}

impl From<drover_types::Error> for Error {
    fn from(error: drover_types::Error) -> Self {
        let (status, code) = match error.reason {
            _ if error.is_unknown() => (400, UNKNOWN),
            _ if error.is_permission_denied() || error.is_unauthenticated() => (403, "AccessDenied"),
            Reason::Overloaded => (503, "SlowDown"),
            _ if drover_aws::is_temporary(&error) => UNAVAILABLE,
            Reason::KeyTooLarge => (400, "KeyTooLongError"),
            Reason::ValueTooLarge | Reason::BatchTooLarge => (400, "EntityTooLarge"),
            Reason::InvalidArgument => (400, "InvalidArgument"),
            Reason::DiskFull => (400, "DiskFull"),
            Reason::FailedPrecondition => (400, "InvalidRequest"),
            _ => (500, "InternalError"),
        };
        // Replace the messages that mention transaction ids or rows, which mean nothing to an S3 client.
        let message = if error.is_unknown() {
            &format!("the request may have taken effect ({}); repeat it only if it is idempotent", error.reason)
        } else if error.is_permission_denied() {
            "this user's grants do not allow this operation on this bucket or key; nothing was changed; `drover user \
             whoami` shows the user's roles and grants"
        } else {
            &error.message
        };
        Self { result: trace::port_result(&error), ..Self::new(status, code, message) }
    }
}

impl From<SignatureError> for Error {
    fn from(error: SignatureError) -> Self {
        match error {
            SignatureError::Cluster(error) => error.into(),
            SignatureError::Refused(refusal, message) => {
                let (status, code) = refusal.status_and_code();
                Self::new(status, code, &message)
            }
        }
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Oversized { bytes, limit } => Self::bad(
                "MaxMessageLengthExceeded",
                format_args!("the body has {bytes} bytes, and the limit is {limit}"),
            ),
            ReadError::Overloaded(error) => error.into(),
            ReadError::Malformed(cause) => Self::incomplete(cause),
            ReadError::Broken(cause) => Self::incomplete(cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sdks_retry_temporary_failures_but_no_unknown_outcome() {
        for &reason in Reason::ALL {
            let unknown = Error::from(store::Error::Cluster(drover_types::Error::unknown(reason, "")));
            assert_eq!((unknown.status, unknown.code), (400, "OutcomeUnknown"), "{reason}");
            assert!(!unknown.message.contains("nothing") && unknown.late().is_none());
            assert_eq!(unknown.clone().repeatable(), Error { status: 500, ..unknown });
            let definite = drover_types::Error::definite(reason, "");
            assert!(!definite.is_transient() || Error::from(definite).status == 503, "{reason}");
        }
    }
}
