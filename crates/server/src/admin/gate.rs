//! Applies a route's rule and the time limit to each request.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use drover_front::trace::{Command, NATIVE, RequestResult};
use drover_front::{Connection, Operation};
use drover_types::{Error, Reason};

use super::Api;
use super::attempts::Attempt;
use super::call::{Call, IDEMPOTENCY_KEY, actor_of};
use super::error::{ApiError, Failed};
use super::origin::check_same_origin;
use crate::access::{check_open, credentials, operation_of};
use crate::tls::ConnectionInfo;

/// The RPC whose rule also covers routes that have no RPC of their own. It needs the `monitor` role.
pub(super) const GET_STATUS: &str = "/drover.v1.Cluster/GetStatus";
/// Covers reading the body, and exceeds the services' own timeouts, whose errors say more.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Who may use a route.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rule {
    /// Anyone.
    Probe,
    /// Monitors, from anywhere.
    Metrics,
    /// Anyone who passes the origin checks. The content is the same in every cluster.
    Static,
    /// Callers who pass the origin checks and may call this RPC.
    Rpc(&'static str),
    /// Like `Rpc`, and the audit log records a failure under the second name.
    Audited(&'static str, &'static str),
    /// Users who pass the origin checks; without authentication, only those on this machine. The session checks grants.
    Keys,
}

pub(super) async fn guard(
    State((api, rule)): State<(Arc<Api>, Rule)>,
    Extension(info): Extension<Arc<ConnectionInfo>>,
    Extension(connection): Extension<Arc<Connection>>,
    mut request: Request,
    next: Next,
) -> Response {
    let mut attempt = match rule {
        Rule::Audited(_, action) => Some(api.attempts.begin(action)),
        _ => None,
    };
    connection.name_client(|| Some(request.headers().get(USER_AGENT)?.as_bytes()));
    let mut command = matches!(rule, Rule::Keys).then(|| Command::start(connection.memory(), NATIVE, ""));
    let is_read = request.method().is_safe();
    let handled = async {
        if let Some(call) = admit(&api, rule, &connection, &info, request.headers(), attempt.as_mut()).await? {
            refuse_unmet_conditions(rule, is_read, request.headers())?;
            request.extensions_mut().insert(call);
        }
        Ok::<_, ApiError>(next.run(request).await)
    };
    let result = {
        let work = pin!(tokio::time::timeout(REQUEST_TIMEOUT, handled));
        match &mut command {
            Some(command) => command.run(work).await,
            None => work.await,
        }
    };
    let response = result.unwrap_or_else(|_| Err(timed_out(rule, is_read).into())).into_response();
    if let Some(command) = &mut command {
        command.finish(match response.status().as_u16() {
            ..400 => RequestResult::Ok,
            400..500 => RequestResult::ClientError,
            500.. => RequestResult::ServerError,
        });
    }
    if let Some(attempt) = &mut attempt {
        attempt.failure = response.extensions().get::<Failed>().map(|failed| failed.0);
    }
    response
}

/// Returns the handler's access to the services, if the rule gives it any.
async fn admit(
    api: &Api,
    rule: Rule,
    connection: &Connection,
    info: &ConnectionInfo,
    headers: &HeaderMap,
    attempt: Option<&mut Attempt<'_>>,
) -> Result<Option<Call>, ApiError> {
    match rule {
        Rule::Probe => {}
        Rule::Metrics => connection.authorize_scrape(credentials(info, headers), operation_of(GET_STATUS)?).await?,
        Rule::Static => {
            api.origins.check(info, headers, &api.tls.names()).map_err(forbidden)?;
            // Other sites may link to the console.
            if headers.get("sec-fetch-mode").is_none_or(|mode| mode != "navigate") {
                check_same_origin(info, headers).map_err(forbidden)?;
            }
        }
        Rule::Rpc(method) | Rule::Audited(method, _) => {
            api.origins.check(info, headers, &api.tls.names()).map_err(forbidden)?;
            check_same_origin(info, headers).map_err(forbidden)?;
            let session = connection.log_in(credentials(info, headers)).await?;
            if let Some(attempt) = attempt {
                attempt.actor = Some(actor_of(&session));
            }
            session.caller().authorize_operation(operation_of(method)?).await?;
            check_open(&session, method)?;
            let may_reach_keys = api.origins.check_may_reach_keys(info, headers).is_ok();
            return Ok(Some(Call::new(api.services()?, session, headers, may_reach_keys)));
        }
        Rule::Keys => {
            api.origins.check_may_reach_keys(info, headers).map_err(forbidden)?;
            api.origins.check(info, headers, &api.tls.names()).map_err(forbidden)?;
            check_same_origin(info, headers).map_err(forbidden)?;
            let session = connection.log_in_for(credentials(info, headers), Some(Operation::AUTHENTICATED)).await?;
            return Ok(Some(Call::new(api.services()?, session, headers, true)));
        }
    }
    Ok(None)
}

/// Refuses the headers that would make a request safe, and that no route evaluates. A read that ignores `If-None-Match`
/// only sends more than it has to.
fn refuse_unmet_conditions(rule: Rule, is_read: bool, headers: &HeaderMap) -> Result<(), ApiError> {
    let mut conditions = [IF_MATCH, IF_UNMODIFIED_SINCE].into_iter().chain((!is_read).then_some(IF_NONE_MATCH));
    if let Some(name) = conditions.find(|name| headers.contains_key(name)) {
        return Err(ApiError::invalid(&format!(
            "the header {name} is not supported: a key's condition goes in `expect`"
        )));
    }
    if !is_read && matches!(rule, Rule::Keys) && headers.contains_key(IDEMPOTENCY_KEY) {
        return Err(ApiError::invalid(
            "the write of a key takes no Idempotency-Key: with `expect`, it is safe to repeat",
        ));
    }
    Ok(())
}

fn forbidden(why: &str) -> ApiError {
    ApiError::refused(StatusCode::FORBIDDEN, "ORIGIN_REFUSED", why)
}

fn timed_out(rule: Rule, is_read: bool) -> Error {
    let late = format!("the request did not finish within {} s", REQUEST_TIMEOUT.as_secs());
    match is_read {
        true => Error::definite(Reason::Timeout, late + "; nothing was changed, try again"),
        false if matches!(rule, Rule::Keys) => {
            Error::unknown(Reason::TimeoutIndefinite, late + "; read the key to check")
        }
        false => Error::unknown(Reason::TimeoutIndefinite, late + "; repeat it with the same Idempotency-Key"),
    }
}
