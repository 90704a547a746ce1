//! The one shape of HTTP errors, and the mapping from Drover's errors to status codes.

use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use drover_types::{Detail, Error, Reason};
use serde::Serialize;
use tonic::Code;
use utoipa::ToSchema;

use super::compat::CompatVersion;

/// A service's message may quote the request, so it is cut to the same length as over gRPC.
const MESSAGE_BYTES: usize = 1_024;

pub type Reply<T> = Result<Json<T>, ApiError>;

/// A failed request.
#[derive(Debug, Serialize, ToSchema)]
pub struct ApiError {
    #[serde(skip)]
    status: StatusCode,
    error: Failure,
    /// Only in a 503 of the compatibility routes. It may be stale.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_known: Option<Box<CompatVersion>>,
}

/// What went wrong.
#[derive(Debug, Serialize, ToSchema)]
struct Failure {
    /// The stable name of the error.
    reason: &'static str,
    /// The cause, where a reason has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<&'static str>,
    message: String,
    /// `definite` if nothing has changed, `unknown` if the request may have taken effect.
    certainty: &'static str,
}

/// The extension that names the error of a response.
#[derive(Clone, Copy)]
pub(super) struct Failed(pub &'static str);

impl ApiError {
    /// A request that never reached a service.
    pub fn refused(status: StatusCode, reason: &'static str, why: &str) -> Self {
        let error =
            Failure { reason, detail: None, message: format!("{why}; nothing was changed"), certainty: "definite" };
        Self { status, error, last_known: None }
    }

    pub fn invalid(why: &str) -> Self {
        Self::refused(StatusCode::BAD_REQUEST, Reason::InvalidArgument.as_str(), why)
    }

    pub fn not_found() -> Self {
        Self::refused(StatusCode::NOT_FOUND, "NOT_FOUND", "there is no such path: see /openapi.json")
    }

    pub fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub fn with_last_known(self, state: Option<CompatVersion>) -> Self {
        Self { last_known: state.filter(|_| self.status == StatusCode::SERVICE_UNAVAILABLE).map(Box::new), ..self }
    }
}

fn status_of(error: &Error) -> StatusCode {
    match drover_wire::code_of(error.reason) {
        _ if error.is_unknown() => StatusCode::SERVICE_UNAVAILABLE,
        _ if error.is_unauthenticated() => StatusCode::UNAUTHORIZED,
        _ if error.is_permission_denied() => StatusCode::FORBIDDEN,
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Aborted | Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        // No leader, a timeout, overload or a full disk.
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let status = status_of(&error);
        let reason = error.name();
        let certainty = if error.is_unknown() { "unknown" } else { "definite" };
        let message = error.message[..error.message.floor_char_boundary(MESSAGE_BYTES)].to_owned();
        let detail = error.detail().and_then(Detail::name);
        Self { status, error: Failure { reason, detail, message, certainty }, last_known: None }
    }
}

/// The parser's own message, which starts with the field. Axum's message starts with a remark on deserializing.
fn cause(rejection: &dyn std::error::Error) -> String {
    rejection.source().unwrap_or(rejection).to_string()
}

impl From<JsonRejection> for ApiError {
    fn from(rejection: JsonRejection) -> Self {
        let status = match rejection.status() {
            StatusCode::UNPROCESSABLE_ENTITY => StatusCode::BAD_REQUEST,
            other => other,
        };
        let why = match &rejection {
            JsonRejection::JsonDataError(error) => cause(error),
            JsonRejection::JsonSyntaxError(error) => format!("the body is not JSON: {}", cause(error)),
            other => other.body_text(),
        };
        Self::invalid(&why).with_status(status)
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        match &rejection {
            QueryRejection::FailedToDeserializeQueryString(error) => Self::invalid(&cause(error)),
            other => Self::invalid(&other.body_text()),
        }
    }
}

impl From<PathRejection> for ApiError {
    fn from(rejection: PathRejection) -> Self {
        Self::invalid(&rejection.body_text())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(&self)).into_response();
        response.extensions_mut().insert(Failed(self.error.reason));
        if self.status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definite_error_has_the_same_class_and_message_as_over_grpc() {
        for reason in Reason::ALL {
            let error = Error::definite(*reason, "€".repeat(MESSAGE_BYTES));
            let grpc = drover_wire::error_to_status(&error);
            let http = ApiError::from(error);
            let status = match format!("{:?}", grpc.code()).as_str() {
                "InvalidArgument" | "OutOfRange" => 400,
                "NotFound" => 404,
                "Aborted" | "FailedPrecondition" => 409,
                "Internal" => 500,
                _ => 503,
            };
            assert_eq!((http.status.as_u16(), &*http.error.message), (status, grpc.message()), "{reason}");
        }
    }

    #[test]
    fn a_detail_tells_a_quota_from_a_full_disk() {
        let full = || Error::definite(Reason::DiskFull, "no space");
        let details = [full(), full().with_detail(Detail::OverQuota)].map(|error| ApiError::from(error).error.detail);
        assert_eq!(details, [None, Some("OVER_QUOTA")]);
    }

    #[test]
    fn an_unknown_outcome_is_always_503_and_says_so() {
        for reason in Reason::ALL {
            let error = ApiError::from(Error::unknown(*reason, "lost"));
            assert_eq!((error.status.as_u16(), error.error.certainty), (503, "unknown"), "{reason}");
        }
    }
}
