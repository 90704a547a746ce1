//! `drover.v1.Auth`: manages users, roles, tokens and access keys.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::access::{Access, AccessCommand, Token, TokenHash, TokenId, expiry};
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_front::access_key::{self, CredentialKind};
use drover_front::token::{self, Bearer};
use drover_front::{Authority, Caller, Front, Identity, op, source};
use drover_types::{Error, PhysicalMs, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::auth_server::Auth;
use drover_wire::{WireError, decode_role_change, decode_user_change, encode_grant};
use tonic::Request;

use super::call::{self, Reply, respond};
use super::command::{actor, deadline, request_id};

pub(crate) struct AuthService(pub(crate) Arc<Front>, pub(crate) Arc<Authority>);

impl AuthService {
    async fn change(
        &self,
        caller: Caller,
        command: Result<AccessCommand, Error>,
        id: &Bytes,
        timeout_ms: u32,
    ) -> Result<v1::AccessChanged, Error> {
        self.propose(caller, command?, request_id(id)?, deadline(timeout_ms)).await
    }

    async fn propose(
        &self,
        caller: Caller,
        command: AccessCommand,
        id: RequestId,
        deadline: Instant,
    ) -> Result<v1::AccessChanged, Error> {
        let actor = actor(caller.name().unwrap_or_default().to_owned());
        let command = op::catalog::change(CatalogCommandKind::Access(command));
        Ok(v1::AccessChanged { changed: self.0.run_catalog(id, actor, command, deadline).await? })
    }

    async fn list(&self, deadline: Instant) -> Result<v1::ListAccessResponse, Error> {
        let (access, _) = source::read_access(self.0.coordinator(), u32::MAX, deadline).await?;
        Ok(users_and_roles(access))
    }

    /// Reads once, so that the user of every token is listed.
    async fn export(&self, deadline: Instant) -> Result<v1::ListAccessResponse, Error> {
        let access = self.unexpired(deadline).await?;
        let export =
            |token: &Token| v1::ExportedToken { info: Some(token_info(token)), hash: token.hash.0.to_vec().into() };
        let tokens = access.tokens.values().map(export).collect();
        Ok(v1::ListAccessResponse { tokens, ..users_and_roles(access) })
    }

    async fn issue(
        &self,
        caller: Caller,
        request: &v1::CreateTokenRequest,
        Bearer { id, user, hash, .. }: Bearer,
    ) -> Result<v1::TokenInfo, Error> {
        let deadline = deadline(request.timeout_ms);
        let created = self.0.coordinator().next_timestamp(deadline).await?.physical();
        let token =
            Token { id, user, hash, created, expires: expiry(created, ttl(request.ttl_ms, request.never_expires)?) };
        let info = token_info(&token);
        self.propose(caller, AccessCommand::CreateToken(token), RequestId(rand::random()), deadline).await?;
        Ok(info)
    }

    async fn tokens(
        &self,
        wanted: fn(CredentialKind) -> bool,
        deadline: Instant,
    ) -> Result<v1::ListTokensResponse, Error> {
        let all = self.unexpired(deadline).await?.tokens;
        let mut tokens: Vec<_> =
            all.values().filter(|token| wanted(CredentialKind::of(&token.hash))).map(token_info).collect();
        tokens.sort_by_key(|token| token.created_unix_ms);
        Ok(v1::ListTokensResponse { tokens })
    }

    async fn unexpired(&self, deadline: Instant) -> Result<Access, Error> {
        let now = self.0.coordinator().next_timestamp(deadline).await?.physical();
        let (mut access, _) = source::read_access(self.0.coordinator(), u32::MAX, deadline).await?;
        access.tokens.retain(|_, token| token.expires > now);
        Ok(access)
    }
}

fn users_and_roles(Access { users, roles, .. }: Access) -> v1::ListAccessResponse {
    let users = users.into_iter().map(|(name, roles)| v1::UserInfo { name, roles: Vec::from_iter(roles) });
    let roles = roles
        .into_iter()
        .map(|(name, grants)| v1::RoleInfo { name, grants: grants.iter().map(encode_grant).collect() });
    v1::ListAccessResponse { users: users.collect(), roles: roles.collect(), tokens: Vec::new() }
}

fn token_info(token: &Token) -> v1::TokenInfo {
    v1::TokenInfo {
        id: access_key::public_id(token.id, &token.hash),
        user: token.user.clone(),
        created_unix_ms: token.created.unix_ms(),
        expires_unix_ms: token.expires.unix_ms(),
    }
}

/// The error leaves `id` out, because it may be a whole token.
fn token_id(id: &str) -> Result<TokenId, Error> {
    let message = "a token's id is the 16 hexadecimal digits after \"drover_\", and an access key's starts with \
                   DRVK; nothing was changed";
    let digits = id.strip_prefix(access_key::PREFIX).unwrap_or(id);
    TokenId::parse(digits).ok_or_else(|| Error::definite(Reason::InvalidArgument, message))
}

/// Rewords a refusal of the catalog, which knows an access key only as a token.
fn naming(id: &str, error: Error) -> Error {
    let Some(digits) = id.strip_prefix(access_key::PREFIX) else { return error };
    let message = error.message.replace(&format!("token {digits}"), &format!("access key {id}"));
    error.reworded(|_| message.replace("drover token", "drover access-key"))
}

fn ttl(ttl_ms: u64, never_expires: bool) -> Result<Option<u64>, WireError> {
    match (ttl_ms, never_expires) {
        (_, false) => Ok(Some(ttl_ms)),
        (0, true) => Ok(None),
        (_, true) => Err(WireError::Contradiction("a token that never expires has no ttl_ms")),
    }
}

pub(super) fn revocation(id: &str) -> Result<AccessCommand, Error> {
    token_id(id).map(AccessCommand::RevokeToken)
}

pub(super) fn extension(request: &v1::ExtendTokenRequest) -> Result<AccessCommand, Error> {
    Ok(AccessCommand::ExtendToken { id: token_id(&request.id)?, ttl_ms: ttl(request.ttl_ms, request.never_expires)? })
}

pub(super) fn import(tokens: Vec<v1::ExportedToken>) -> Result<AccessCommand, Error> {
    let decode = |v1::ExportedToken { info, hash }| {
        let info = info.ok_or(WireError::Missing("tokens.info"))?;
        let hash = hash[..].try_into().map_err(|_| WireError::Contradiction("a token's hash must have 32 bytes"))?;
        // The catalog refuses a time that saturates.
        let [created, expires] =
            [info.created_unix_ms, info.expires_unix_ms].map(|ms| PhysicalMs::default().saturating_add_ms(ms));
        Ok(Token { id: token_id(&info.id)?, user: info.user, hash: TokenHash(hash), created, expires })
    };
    tokens.into_iter().map(decode).collect::<Result<_, Error>>().map(AccessCommand::ImportTokens)
}

pub(crate) fn encode_identity(me: Identity) -> v1::WhoAmIResponse {
    let (token_id, expires_unix_ms) =
        me.token.map(|(id, expires)| (id.to_string(), expires.unix_ms())).unwrap_or_default();
    let grants = me.grants.iter().map(drover_wire::encode_grant).collect();
    v1::WhoAmIResponse { user: me.user, enforced: me.enforced, roles: me.roles, grants, token_id, expires_unix_ms }
}

#[tonic::async_trait]
impl Auth for AuthService {
    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Reply<v1::WhoAmIResponse> {
        respond(call::caller_of(&request)?.who_am_i().await.map(encode_identity))
    }

    async fn list_access(&self, request: Request<v1::ListAccessRequest>) -> Reply<v1::ListAccessResponse> {
        respond(self.list(deadline(request.get_ref().timeout_ms)).await)
    }

    async fn change_user(&self, request: Request<v1::ChangeUserRequest>) -> Reply<v1::AccessChanged> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let command = decode_user_change(&request).map_err(Error::from);
        respond(self.change(caller, command, &request.request_id, request.timeout_ms).await)
    }

    async fn change_role(&self, request: Request<v1::ChangeRoleRequest>) -> Reply<v1::AccessChanged> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let command = decode_role_change(&request).map_err(Error::from);
        respond(self.change(caller, command, &request.request_id, request.timeout_ms).await)
    }

    async fn create_token(&self, request: Request<v1::CreateTokenRequest>) -> Reply<v1::CreateTokenResponse> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let (bearer, token) = token::generate(&request.user);
        let issued = self.issue(caller, &request, bearer).await;
        respond(issued.map(|info| v1::CreateTokenResponse { token, info: Some(info) }))
    }

    async fn create_access_key(&self, request: Request<v1::CreateTokenRequest>) -> Reply<v1::CreateAccessKeyResponse> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let issuing = async {
            let (bearer, secret) = self.1.generate_access_key(&request.user)?;
            Ok(v1::CreateAccessKeyResponse { secret, info: Some(self.issue(caller, &request, bearer).await?) })
        };
        respond(issuing.await)
    }

    async fn list_access_keys(&self, request: Request<v1::ListTokensRequest>) -> Reply<v1::ListTokensResponse> {
        respond(self.tokens(CredentialKind::is_access_key, deadline(request.get_ref().timeout_ms)).await)
    }

    async fn list_tokens(&self, request: Request<v1::ListTokensRequest>) -> Reply<v1::ListTokensResponse> {
        respond(self.tokens(|kind| kind == CredentialKind::Token, deadline(request.get_ref().timeout_ms)).await)
    }

    async fn extend_token(&self, request: Request<v1::ExtendTokenRequest>) -> Reply<v1::AccessChanged> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let changed = self.change(caller, extension(&request), &request.request_id, request.timeout_ms).await;
        respond(changed.map_err(|error| naming(&request.id, error)))
    }

    async fn export_tokens(&self, request: Request<v1::ListAccessRequest>) -> Reply<v1::ListAccessResponse> {
        respond(self.export(deadline(request.get_ref().timeout_ms)).await)
    }

    async fn import_tokens(&self, request: Request<v1::ImportTokensRequest>) -> Reply<v1::AccessChanged> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        respond(self.change(caller, import(request.tokens), &request.request_id, request.timeout_ms).await)
    }

    async fn revoke_token(&self, request: Request<v1::RevokeTokenRequest>) -> Reply<v1::AccessChanged> {
        let caller = call::caller_of(&request)?;
        let request = request.into_inner();
        let changed = self.change(caller, revocation(&request.id), &request.request_id, request.timeout_ms).await;
        respond(changed.map_err(|error| naming(&request.id, error)))
    }
}
