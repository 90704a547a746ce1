//! Why a signed request is refused.

/// A failed authentication. The request had no effect.
#[derive(Debug, Clone, PartialEq)]
pub enum SignatureError {
    /// The request's credentials or signature are invalid. Has the message for the user.
    Refused(Refusal, String),
    /// The node cannot check the credentials now, or has too many clients.
    Cluster(drover_types::Error),
}

/// What is wrong with a request's authentication. The variants are S3's error codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// No credentials, an unsigned header, or a presigned URL outside its time.
    AccessDenied,
    /// The `Authorization` header cannot be read.
    AuthorizationHeaderMalformed,
    /// The parameters of a presigned URL cannot be read.
    AuthorizationQueryParametersError,
    /// The access key is unknown, revoked or expired, or was issued under another cluster key.
    InvalidAccessKeyId,
    /// `x-amz-content-sha256` is invalid, or the request has two signatures.
    InvalidArgument,
    /// `x-amz-content-sha256` is missing.
    InvalidRequest,
    /// The request has a session token.
    InvalidToken,
    /// The request uses a signature version other than 4.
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

    /// Converts `error` to this refusal if it rejects the credentials, and otherwise to a cluster error.
    pub(super) fn of(self, error: drover_types::Error) -> SignatureError {
        match error.is_unauthenticated() {
            true => SignatureError::Refused(self, error.message),
            false => SignatureError::Cluster(error),
        }
    }
}

impl SignatureError {
    /// Records a refusal as a failed login. Only its code is kept, because its message may quote the request.
    pub(super) fn audited(self, slot: &drover_front::Connection, info: &drover_kit::socket::ConnectionInfo) -> Self {
        if let Self::Refused(refusal, _) = &self {
            slot.record_failed_login(info.remote, None, refusal.status_and_code().1);
        }
        self
    }

    /// The same error in DynamoDB or SQS.
    pub(crate) fn in_dialect(self, dialect: crate::Dialect) -> crate::Error {
        let is_sqs = dialect == crate::Dialect::Sqs;
        match self {
            Self::Cluster(error) => error.into(),
            Self::Refused(Refusal::InvalidAccessKeyId | Refusal::InvalidToken, why) => {
                // A message from `Refusal::of` already starts with the words that the new error adds.
                drover_types::Error::unauthenticated(why.trim_start_matches("not authenticated: ")).into()
            }
            Self::Refused(_, why) if is_sqs => crate::Error::new("SignatureDoesNotMatch", why).with_status(403),
            Self::Refused(_, why) => crate::Error::new("InvalidSignatureException", why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_key_is_called_not_authenticated_once() {
        let refused = Refusal::InvalidAccessKeyId.of(drover_types::Error::unauthenticated("no such key"));
        let error = refused.in_dialect(crate::Dialect::Sqs);
        assert_eq!(error.message().matches("not authenticated").count(), 1, "{}", error.message());
    }
}
