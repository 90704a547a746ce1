//! etcd's authentication, backed by Drover's users. The password is a Drover token, and `Authenticate` returns that
//! same token as the auth token.

use drover_front::{Connection, Credentials, Operation, Session};
use drover_kit::socket::ConnectionInfo;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;

use crate::port::Node;
use crate::{Call, Error, Result, pb};

/// Identifies the caller by its token, or else by its certificate.
pub(crate) async fn session(connection: &Connection, info: &ConnectionInfo, headers: &HeaderMap) -> Result<Session> {
    identify(info, headers, |credentials| connection.log_in(credentials)).await
}

/// Authenticates the caller against the node's last known list of users, so it works without a quorum.
pub(crate) async fn admit_by_last_known(
    connection: &Connection,
    info: &ConnectionInfo,
    headers: &HeaderMap,
) -> Result<()> {
    identify(info, headers, |credentials| connection.authorize_scrape(credentials, Operation::AUTHENTICATED)).await
}

async fn identify<'a, T, F: Future<Output = Result<T, drover_types::Error>>>(
    info: &'a ConnectionInfo,
    headers: &'a HeaderMap,
    verify: impl FnOnce(Credentials<'a>) -> F,
) -> Result<T> {
    // Libraries send an empty token after `authentication is not enabled`.
    let token = headers.get("token").or_else(|| headers.get(AUTHORIZATION)).filter(|token| !token.is_empty());
    let credentials = match token.map(|token| token.as_bytes()) {
        Some(header) if header.contains(&b' ') => info.credentials().with_authorization(Some(header)),
        Some(token) => info.credentials().with_token(token),
        None => info.credentials(),
    };
    verify(credentials).await.map_err(|error| match (token, &info.subject) {
        (Some(_), _) => error.into(),
        (None, Some(_)) => reword(error, Error::PERMISSION_DENIED),
        (None, None) => reword(error, Error::NO_USER),
    })
}

/// Handles `Authenticate`. It ignores the token in the call's metadata, because a client that is authenticating again
/// may still send its old one.
pub(crate) async fn authenticate(
    node: &Node,
    connection: &Connection,
    info: &ConnectionInfo,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse> {
    let token = request.password.trim_ascii();
    // After this error, clients continue without credentials.
    if !node.enforces && !drover_front::token::is_intended(token.as_bytes()) {
        return Err(Error::AUTH_NOT_ENABLED);
    }
    let session = connection.log_in(info.credentials().with_token(token.as_bytes())).await;
    let session = session.map_err(|error| reword(error, Error::AUTH_FAILED))?;
    if session.caller().name() != Some(&request.name) {
        connection.record_failed_login(info.remote, session.caller().name(), "the token is another user's");
        return Err(Error::AUTH_FAILED);
    }
    let call = Call::new(node.stores.current(None).await?, &session, None);
    Ok(pb::AuthenticateResponse { header: call.header().await?, token: token.to_owned() })
}

pub(crate) async fn status(node: &Node, call: &Call, _: pb::AuthStatusRequest) -> Result<pb::AuthStatusResponse> {
    // `auth_revision` is constant: unlike etcd's tokens, Drover's stay valid when users or roles change.
    Ok(pb::AuthStatusResponse { header: call.header().await?, enabled: node.enforces, auth_revision: 1 })
}

/// Replaces an `invalid auth token` error with `wording`. Clients react to the former by authenticating again, which
/// would not help here.
fn reword(cause: drover_types::Error, wording: Error) -> Error {
    match Error::from(cause) {
        error if error == Error::INVALID_TOKEN => Error { cause: error.cause, ..wording },
        error => error,
    }
}
