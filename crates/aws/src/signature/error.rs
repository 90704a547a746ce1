//! Why a signed request is refused.

/// A failed authentication. The request had no effect.
#[derive(Debug, Clone, PartialEq)]
pub enum SignatureError {
    /// The caller's fault, with the text for the user.
    Refused(Refusal, String),
    /// The node cannot decide, or has too many clients.
    Cluster(drover_kv::Error),
}

/// The caller's fault, by its name in S3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// No credentials, an unsigned header, or a presigned URL outside its time.
    AccessDenied,
    /// The `Authorization` header cannot be read.
    AuthorizationHeaderMalformed,
    /// The parameters of a presigned URL cannot be read.
    AuthorizationQueryParametersError,
    /// The key is unknown, revoked or expired, or belongs to another cluster key.
    InvalidAccessKeyId,
    /// `x-amz-content-sha256` is invalid, or the request has two signatures.
    InvalidArgument,
    /// `x-amz-content-sha256` is missing.
    InvalidRequest,
    /// The request has a session token.
    InvalidToken,
    /// The signature has another version.
    NotImplemented,
    /// The client's clock is wrong.
    RequestTimeTooSkewed,
    /// The secret is wrong, or the request has been changed.
    SignatureDoesNotMatch,
}

impl Refusal {
    /// S3's HTTP status and error code.
    pub fn status_and_code(self) -> (u16, &'static str) {
        match self {
            Self::AccessDenied => (403, "AccessDenied"),
            Self::AuthorizationHeaderMalformed => (400, "AuthorizationHeaderMalformed"),
            Self::AuthorizationQueryParametersError => (400, "AuthorizationQueryParametersError"),
            Self::InvalidAccessKeyId => (403, "InvalidAccessKeyId"),
            Self::InvalidArgument => (400, "InvalidArgument"),
            Self::InvalidRequest => (400, "InvalidRequest"),
            Self::InvalidToken => (400, "InvalidToken"),
            Self::NotImplemented => (501, "NotImplemented"),
            Self::RequestTimeTooSkewed => (403, "RequestTimeTooSkewed"),
            Self::SignatureDoesNotMatch => (403, "SignatureDoesNotMatch"),
        }
    }

    pub(super) fn because(self, why: &str) -> SignatureError {
        SignatureError::Refused(self, format!("{why}; nothing was changed"))
    }

    /// This refusal if `error` rejects the credentials.
    pub(super) fn of(self, error: drover_kv::Error) -> SignatureError {
        match error.is_unauthenticated() {
            true => SignatureError::Refused(self, error.message),
            false => SignatureError::Cluster(error),
        }
    }
}

impl SignatureError {
    /// The same error in DynamoDB or SQS.
    pub(crate) fn in_dialect(self, dialect: crate::Dialect) -> crate::Error {
        let is_sqs = dialect == crate::Dialect::Sqs;
        match self {
            Self::Cluster(error) => error.into(),
            Self::Refused(Refusal::InvalidAccessKeyId, why) => drover_kv::Error::unauthenticated(why).into(),
            Self::Refused(_, why) if is_sqs => crate::Error::new("SignatureDoesNotMatch", why).with_status(403),
            Self::Refused(_, why) => crate::Error::new("InvalidSignatureException", why),
        }
    }
}
