//! Keyspaces and their adoptions.

use axum::Json;
use axum::http::StatusCode;
use drover_catalog::keyspace::{Expected, KeyspaceCommand, ServedCommand};
use drover_report::json::{Key, Keyspace, Keyspaces, Legacy};
use drover_types::Reason;
use drover_wire::proto::v1;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::fields::{InBody, InPath, InQuery};
use super::moves::{Rate, Whole};
use crate::admin::call::Call;
use crate::admin::error::{ApiError, Reply};
use crate::services::keyspaces::change::Change;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct KeyspacePath {
    #[param(example = "orders")]
    name: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ExpectQuery {
    /// Refuse the change unless the keyspace has this `keyspace_id`. Requires cluster version 0.9.
    expect_id: Option<u32>,
    /// Refuse the change unless the keyspace has this `state`. Requires cluster version 0.9.
    #[param(pattern = "^(alias|switching|copying|complete|dropping)$")]
    expect_state: Option<String>,
}

impl From<ExpectQuery> for Expected {
    fn from(query: ExpectQuery) -> Self {
        Self { id: query.expect_id, state: query.expect_state }
    }
}

/// List the keyspaces with their sizes and adoptions
#[utoipa::path(get, path = "/v1/keyspaces", responses((status = OK, body = Keyspaces)))]
pub async fn list_keyspaces(call: Call) -> Reply<Keyspaces> {
    Ok(Json(call.services.keyspaces.list(call.session.caller(), true, call.deadline(0)).await?.into()))
}

/// Get a keyspace
#[utoipa::path(get, path = "/v1/keyspaces/{name}", params(KeyspacePath), responses((status = OK, body = Keyspace)))]
pub async fn get_keyspace(call: Call, path: InPath<KeyspacePath>) -> Reply<Keyspace> {
    let name = path?.0.name;
    let all = call.services.keyspaces.list(call.session.caller(), true, call.deadline(0)).await?;
    let found = all.keyspaces.into_iter().find(|keyspace| keyspace.name == name);
    Ok(Json(found.ok_or_else(|| unknown(&name))?.into()))
}

pub(super) fn unknown(name: &str) -> ApiError {
    ApiError::refused(StatusCode::NOT_FOUND, "NOT_FOUND", &format!("there is no keyspace {name:?}"))
}

fn stamp(call: &Call, command: KeyspaceCommand) -> Change {
    Change { request_id: call.request_id.clone(), actor: call.actor.clone(), command }
}

/// Changes the keyspace `name`. The service reports an unknown name like any other failed precondition.
async fn change(call: &Call, name: String, command: KeyspaceCommand) -> Reply<Keyspace> {
    let mask = call.mask()?;
    let change = stamp(call, command);
    let result = call.services.keyspaces.change(change, call.deadline(0)).await.map(|changed| mask.apply(changed));
    if result.as_ref().is_err_and(|error| error.reason == Reason::FailedPrecondition && !error.is_denial()) {
        let all = call.services.keyspaces.list(call.session.caller(), false, call.deadline(0)).await?;
        if all.keyspaces.iter().all(|keyspace| keyspace.name != name) {
            return Err(unknown(&name));
        }
    }
    Ok(Json(result?.into()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({ "name": "orders", "prefix": "orders/" })))]
pub struct CreateKeyspace {
    name: String,
    /// The prefix of `default` that holds the keys now.
    prefix: Option<Key>,
    /// Overrides the policy. Requires `prefix`.
    adopt: Option<bool>,
}

/// Create a keyspace
#[utoipa::path(post, path = "/v1/keyspaces", request_body = CreateKeyspace, responses((status = OK, body = Keyspace)))]
pub async fn create_keyspace(call: Call, body: InBody<CreateKeyspace>) -> Reply<Keyspace> {
    let CreateKeyspace { name, prefix, adopt } = body?.0;
    if prefix == Some(Key::default()) {
        return Err(ApiError::invalid("the prefix is empty: leave it out to create an empty keyspace"));
    }
    let prefix = prefix.unwrap_or_default().0;
    let request_id = call.request_id.clone();
    let actor = call.actor.clone();
    let request = v1::CreateKeyspaceRequest { name, prefix, adopt, request_id, actor, timeout_ms: 0 };
    let create = call.services.keyspaces.create_for(call.session.caller(), request, call.deadline(0));
    Ok(Json(call.mask()?.apply(create.await?).into()))
}

/// An absent limit stays as it is.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptKeyspace {
    /// The longest that one attempt to switch may pause requests.
    #[schema(value_type = Option<u32>)]
    max_pause_ms: Option<Whole>,
    max_bytes_per_second: Option<Rate>,
}

/// Start an adoption, or change the limits of a running one
#[utoipa::path(
    post,
    path = "/v1/keyspaces/{name}/adopt",
    params(KeyspacePath, ExpectQuery),
    request_body = Option<AdoptKeyspace>,
    responses((status = OK, body = Keyspace)),
)]
pub async fn adopt_keyspace(
    call: Call,
    path: InPath<KeyspacePath>,
    query: InQuery<ExpectQuery>,
    body: InBody<AdoptKeyspace>,
) -> Reply<Keyspace> {
    let AdoptKeyspace { max_pause_ms, max_bytes_per_second } = body?.0;
    let pause = max_pause_ms.map(|ms| u32::try_from(ms.0).map_err(|_| ApiError::invalid("max_pause_ms is too large")));
    let rate = max_bytes_per_second
        .map(|rate| rate.0.parse().map_err(|_| ApiError::invalid("max_bytes_per_second is too large")));
    let name = path?.0.name;
    let max_pause_ms = pause.transpose()?.map(u64::from);
    let max_bytes_per_second = rate.transpose()?;
    let adopt = KeyspaceCommand::Adopt { name: name.clone(), max_pause_ms, max_bytes_per_second };
    change(&call, name, adopt.expecting(query?.0.into())).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetLegacy {
    legacy: Legacy,
}

/// Forward or refuse requests for an adopted prefix; needs the role `admin`
#[utoipa::path(
    post,
    path = "/v1/keyspaces/{name}/legacy",
    params(KeyspacePath, ExpectQuery),
    request_body = SetLegacy,
    responses((status = OK, body = Keyspace)),
)]
pub async fn set_keyspace_legacy(
    call: Call,
    path: InPath<KeyspacePath>,
    query: InQuery<ExpectQuery>,
    body: InBody<SetLegacy>,
) -> Reply<Keyspace> {
    let name = path?.0.name;
    let refuse = body?.0.legacy == Legacy::Refuse;
    change(&call, name.clone(), KeyspaceCommand::SetLegacy { name, refuse }.expecting(query?.0.into())).await
}

/// Close a served keyspace to its protocol's clients; needs the role `admin`
#[utoipa::path(
    post,
    path = "/v1/keyspaces/{name}/detach",
    params(KeyspacePath, ExpectQuery),
    responses((status = OK, body = Keyspace)),
)]
pub async fn detach_keyspace(call: Call, path: InPath<KeyspacePath>, query: InQuery<ExpectQuery>) -> Reply<Keyspace> {
    let name = path?.0.name;
    let detach = KeyspaceCommand::Served(ServedCommand::Detach { name: name.clone() });
    change(&call, name, detach.expecting(query?.0.into())).await
}

/// Open a served keyspace to its protocol's clients; needs the role `admin`
#[utoipa::path(
    post,
    path = "/v1/keyspaces/{name}/attach",
    params(KeyspacePath),
    responses((status = OK, body = Keyspace)),
)]
pub async fn attach_keyspace(call: Call, path: InPath<KeyspacePath>) -> Reply<Keyspace> {
    let name = path?.0.name;
    let attach = ServedCommand::Attach { name: name.clone(), restart: None, force: false };
    change(&call, name, KeyspaceCommand::Served(attach)).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetHistory {
    /// The longest that versions are kept. Zero turns the option off.
    #[schema(value_type = u64)]
    history_ms: Whole,
}

/// Keep a served keyspace's old versions until its clients compact them; needs the role `admin`
#[utoipa::path(
    post,
    path = "/v1/keyspaces/{name}/history",
    params(KeyspacePath),
    request_body = SetHistory,
    responses((status = OK, body = Keyspace)),
)]
pub async fn set_keyspace_history(call: Call, path: InPath<KeyspacePath>, body: InBody<SetHistory>) -> Reply<Keyspace> {
    let name = path?.0.name;
    let history_ms = body?.0.history_ms.0;
    change(&call, name.clone(), KeyspaceCommand::Served(ServedCommand::SetHistory { name, history_ms })).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetQuota {
    /// The limit on the live keys and values. `null` removes it.
    #[schema(value_type = Option<u64>, required, minimum = 1)]
    #[serde(deserialize_with = "Option::deserialize")]
    bytes: Option<Whole>,
}

/// Set or remove a keyspace's quota
#[utoipa::path(
    post,
    path = "/v1/keyspaces/{name}/quota",
    params(KeyspacePath),
    request_body = SetQuota,
    responses((status = OK, body = Keyspace)),
)]
pub async fn set_keyspace_quota(call: Call, path: InPath<KeyspacePath>, body: InBody<SetQuota>) -> Reply<Keyspace> {
    let name = path?.0.name;
    let bytes = body?.0.bytes.map(|bytes| bytes.0);
    change(&call, name.clone(), KeyspaceCommand::Served(ServedCommand::SetQuota { name, bytes })).await
}

/// Delete a keyspace with its keys, or the name of an alias; needs the role `admin`
#[utoipa::path(
    post,
    path = "/v1/keyspaces/{name}/drop",
    params(KeyspacePath, ExpectQuery),
    responses((status = OK, body = Keyspace)),
)]
pub async fn drop_keyspace(call: Call, path: InPath<KeyspacePath>, query: InQuery<ExpectQuery>) -> Reply<Keyspace> {
    let name = path?.0.name;
    change(&call, name.clone(), KeyspaceCommand::Drop { name }.expecting(query?.0.into())).await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyspacePolicy {
    adopt: bool,
}

/// Choose whether a new keyspace adopts its prefix by default
#[utoipa::path(
    post,
    path = "/v1/keyspace-policy",
    request_body = KeyspacePolicy,
    responses((status = OK, body = Keyspaces)),
)]
pub async fn set_keyspace_policy(call: Call, body: InBody<KeyspacePolicy>) -> Reply<Keyspaces> {
    let change = stamp(&call, KeyspaceCommand::SetPolicy { adopt: body?.0.adopt });
    Ok(Json(call.mask()?.apply(call.services.keyspaces.change_policy(change, call.deadline(0)).await?).into()))
}
