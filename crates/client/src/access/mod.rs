//! Users, roles and tokens. Changes need role `admin`.
//!
//! A user has roles, a custom role has [`Grant`]s, and a token stands for one user. These calls read and edit those
//! records in the catalog. The nodes enforce them; the client checks no rights.
//!
//! Errors of reads are definite. A change whose response was lost has an unknown outcome.

mod keys;
mod types;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Reason};
use drover_wire::proto::v1::{self, AccessEdit};
pub use keys::NewAccessKey;
use prost::Message;
pub use types::{Grant, Identity, ImportedAccess, NewToken, RoleInfo};

use crate::drive::malformed;
use crate::membership::request_id;
use crate::request::millis;
use crate::{Class, Client, KeyspaceState};

/// The most tokens that a node imports in one call.
const IMPORT_BATCH: usize = 256;

impl Client {
    /// Returns this client's user and rights.
    ///
    /// # Errors
    /// Always definite.
    pub async fn who_am_i(&self) -> Result<Identity, Error> {
        let call = self.read_any_node(|node, _| async move { node.auth().who_am_i(v1::WhoAmIRequest {}).await });
        let me = call.await?;
        Ok(Identity {
            user: Some(me.user).filter(|user| !user.is_empty()),
            enforced: me.enforced,
            roles: me.roles,
            grants: Grant::decode_all(me.grants)?,
            token_id: Some(me.token_id).filter(|id| !id.is_empty()),
            expires_unix_ms: Some(me.expires_unix_ms).filter(|ms| *ms != 0),
        })
    }

    /// Lists the users by name. `root` is built in and not listed.
    ///
    /// # Errors
    /// Always definite.
    pub async fn users(&self) -> Result<Vec<v1::UserInfo>, Error> {
        Ok(self.list_access().await?.users)
    }

    /// Creates a user with built-in or custom roles.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the user exists or a role does not. Unknown if a response was lost.
    pub async fn create_user(&self, name: &str, roles: &[&str]) -> Result<(), Error> {
        self.change_user(AccessEdit::Create, &user(name, roles)).await.map(drop)
    }

    /// Gives roles to a user, and returns whether it lacked any.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the user or a role does not exist. Unknown if a response was lost.
    pub async fn grant_roles(&self, name: &str, roles: &[&str]) -> Result<bool, Error> {
        self.change_user(AccessEdit::Add, &user(name, roles)).await
    }

    /// Takes roles from a user.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the user lacks one of them. Unknown if a response was lost.
    pub async fn revoke_roles(&self, name: &str, roles: &[&str]) -> Result<(), Error> {
        self.change_user(AccessEdit::Remove, &user(name, roles)).await.map(drop)
    }

    /// Deletes a user and revokes its tokens.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if there is no such user. Unknown if a response was lost.
    pub async fn delete_user(&self, name: &str) -> Result<(), Error> {
        self.change_user(AccessEdit::Delete, &user(name, &[])).await.map(drop)
    }

    /// Lists the custom roles by name.
    ///
    /// # Errors
    /// Always definite.
    pub async fn roles(&self) -> Result<Vec<RoleInfo>, Error> {
        let roles = self.list_access().await?.roles.into_iter();
        roles.map(|role| Ok(RoleInfo { name: role.name, grants: Grant::decode_all(role.grants)? })).collect()
    }

    /// Creates a custom role.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the role exists. Unknown if a response was lost.
    pub async fn create_role(&self, name: &str, grants: &[Grant]) -> Result<(), Error> {
        self.change_role(AccessEdit::Create, &role(name, grants)).await.map(drop)
    }

    /// Adds grants to a role, and returns whether it lacked any.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if there is no such role. Unknown if a response was lost.
    pub async fn add_grants(&self, name: &str, grants: &[Grant]) -> Result<bool, Error> {
        self.change_role(AccessEdit::Add, &role(name, grants)).await
    }

    /// Removes grants from a role. Each must match one of its grants exactly.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the role lacks one of them. Unknown if a response was lost.
    pub async fn remove_grants(&self, name: &str, grants: &[Grant]) -> Result<(), Error> {
        self.change_role(AccessEdit::Remove, &role(name, grants)).await.map(drop)
    }

    /// Deletes a custom role.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if it does not exist or a user has it. Unknown if a response was lost.
    pub async fn delete_role(&self, name: &str) -> Result<(), Error> {
        self.change_role(AccessEdit::Delete, &role(name, &[])).await.map(drop)
    }

    /// Issues a token that lasts from one second to 366 days. A lost response may leave a token that nobody knows.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if there is no such user. Unknown if a response was lost.
    pub async fn create_token(&self, user: &str, ttl: Duration) -> Result<NewToken, Error> {
        self.issue_token(user, Some(ttl)).await
    }

    /// Like [`Client::create_token`], for a token that lasts until it is revoked. Its expiry reads as the year 2200.
    ///
    /// # Errors
    /// See [`Client::create_token`].
    pub async fn create_permanent_token(&self, user: &str) -> Result<NewToken, Error> {
        self.issue_token(user, None).await
    }

    async fn issue_token(&self, user: &str, ttl: Option<Duration>) -> Result<NewToken, Error> {
        let ttl_ms = ttl.map_or(0, millis);
        let never_expires = ttl.is_none();
        let call = self.call_any_node(|node, timeout_ms| async move {
            let request = v1::CreateTokenRequest { user: user.to_owned(), ttl_ms, never_expires, timeout_ms };
            node.auth().create_token(request).await
        });
        let v1::CreateTokenResponse { token, info } = call.await?;
        let info = info.ok_or_else(|| malformed(Class::NamedWrite, "a token without an id"))?;
        Ok(NewToken { id: info.id, token, expires_unix_ms: info.expires_unix_ms })
    }

    /// Makes a token last for at least `ttl` from now, or else until it is revoked. Returns false if it already did.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the token is unknown or has expired. Unknown if a response
    /// was lost.
    pub async fn extend_token(&self, id: &str, ttl: Option<Duration>) -> Result<bool, Error> {
        let ttl_ms = ttl.map_or(0, millis);
        let never_expires = ttl.is_none();
        let request_id = request_id();
        let call = self.call_any_node(|node, timeout_ms| {
            let request_id = request_id.clone();
            let request = v1::ExtendTokenRequest { id: id.to_owned(), ttl_ms, never_expires, request_id, timeout_ms };
            async move { node.auth().extend_token(request).await }
        });
        Ok(call.await?.changed)
    }

    /// Lists the tokens that have not expired, oldest first.
    ///
    /// # Errors
    /// Always definite.
    pub async fn tokens(&self) -> Result<Vec<v1::TokenInfo>, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.auth().list_tokens(v1::ListTokensRequest { timeout_ms }).await
        });
        Ok(call.await?.tokens)
    }

    /// Revokes the token or access key with this id.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if there is no such token. Unknown if a response was lost.
    pub async fn revoke_token(&self, id: &str) -> Result<(), Error> {
        let request_id = request_id();
        let call = self.call_any_node(|node, timeout_ms| {
            let request_id = request_id.clone();
            let request = v1::RevokeTokenRequest { id: id.to_owned(), request_id, timeout_ms };
            async move { node.auth().revoke_token(request).await }
        });
        call.await.map(drop)
    }

    /// Returns the users and roles as an encoded `drover.v1.ListAccessResponse`, which contains no tokens.
    ///
    /// # Errors
    /// Always definite.
    pub async fn export_access(&self) -> Result<Bytes, Error> {
        Ok(self.list_access().await?.encode_to_vec().into())
    }

    /// Like [`Client::export_access`], with the hashes of the tokens.
    ///
    /// # Errors
    /// Always definite.
    pub async fn export_access_with_tokens(&self) -> Result<Bytes, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.auth().export_tokens(v1::ListAccessRequest { timeout_ms }).await
        });
        Ok(call.await?.encode_to_vec().into())
    }

    /// Creates or replaces the users and roles of [`Client::export_access`], one at a time, and keeps all others.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for other bytes. After any other error some may have been imported; repeating is safe.
    pub async fn import_access(&self, exported: &[u8]) -> Result<ImportedAccess, Error> {
        self.import(exported, false).await
    }

    /// Like [`Client::import_access`], but also adds the tokens that the cluster lacks, even those revoked since.
    ///
    /// # Errors
    /// As for [`Client::import_access`].
    pub async fn import_access_with_tokens(&self, exported: &[u8]) -> Result<ImportedAccess, Error> {
        self.import(exported, true).await
    }

    async fn import(&self, exported: &[u8], with_tokens: bool) -> Result<ImportedAccess, Error> {
        let v1::ListAccessResponse { users, mut roles, tokens } = Message::decode(exported).map_err(|error| {
            let message = format!("the exported users and roles are damaged ({error}); nothing was changed");
            Error::definite(Reason::InvalidArgument, message)
        })?;
        let missing_keyspaces = self.remove_unusable_grants(&mut roles).await?;
        // The caller may lose its role admin, so it comes last.
        let me = self.who_am_i().await?;
        let (own, others): (Vec<_>, Vec<_>) =
            users.iter().partition(|user| me.enforced && Some(&user.name) == me.user.as_ref());
        let partial = |error: Error| {
            error.reworded(|message| format!("{message}; earlier users and roles may have been imported"))
        };
        for role in &roles {
            self.change_role(AccessEdit::Put, role).await.map_err(partial)?;
        }
        for user in others {
            self.change_user(AccessEdit::Put, user).await.map_err(partial)?;
        }
        let expired_tokens = if with_tokens { self.import_tokens(tokens).await.map_err(partial)? } else { Vec::new() };
        for user in own {
            self.change_user(AccessEdit::Put, user).await.map_err(partial)?;
        }
        Ok(ImportedAccess { users: users.len(), roles: roles.len(), missing_keyspaces, expired_tokens })
    }

    /// Returns the tokens that the cluster lacks afterwards.
    async fn import_tokens(&self, tokens: Vec<v1::ExportedToken>) -> Result<Vec<v1::TokenInfo>, Error> {
        for batch in tokens.chunks(IMPORT_BATCH) {
            let request_id = request_id();
            let call = self.call_any_node(|node, timeout_ms| {
                let request_id = request_id.clone();
                let request = v1::ImportTokensRequest { tokens: batch.to_vec(), request_id, timeout_ms };
                async move { node.auth().import_tokens(request).await }
            });
            call.await?;
        }
        let valid = [self.tokens().await?, self.access_keys().await?].concat();
        let valid: BTreeSet<_> = valid.into_iter().map(|token| token.id).collect();
        Ok(tokens.into_iter().filter_map(|token| token.info).filter(|token| !valid.contains(&token.id)).collect())
    }

    /// Removes the grants on keyspaces that do not exist, and returns their names.
    async fn remove_unusable_grants(&self, roles: &mut [v1::RoleInfo]) -> Result<Vec<String>, Error> {
        let existing = self.keyspaces(false).await?.keyspaces;
        let existing = existing.iter().filter(|one| one.state() != KeyspaceState::Dropping).map(|one| &*one.name);
        let usable: BTreeSet<_> = existing.chain(["", Grant::ALL_KEYSPACES]).collect();
        let removed =
            roles.iter_mut().flat_map(|role| role.grants.extract_if(.., |one| !usable.contains(&*one.keyspace)));
        Ok(removed.map(|grant| grant.keyspace).collect::<BTreeSet<_>>().into_iter().collect())
    }

    async fn list_access(&self) -> Result<v1::ListAccessResponse, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.auth().list_access(v1::ListAccessRequest { timeout_ms }).await
        });
        call.await
    }

    async fn change_user(&self, edit: AccessEdit, user: &v1::UserInfo) -> Result<bool, Error> {
        let request_id = request_id();
        let call = self.call_any_node(|node, timeout_ms| {
            let request_id = request_id.clone();
            let request = v1::ChangeUserRequest { edit: edit.into(), user: Some(user.clone()), request_id, timeout_ms };
            async move { node.auth().change_user(request).await }
        });
        Ok(call.await?.changed)
    }

    async fn change_role(&self, edit: AccessEdit, role: &v1::RoleInfo) -> Result<bool, Error> {
        let request_id = request_id();
        let call = self.call_any_node(|node, timeout_ms| {
            let request_id = request_id.clone();
            let request = v1::ChangeRoleRequest { edit: edit.into(), role: Some(role.clone()), request_id, timeout_ms };
            async move { node.auth().change_role(request).await }
        });
        Ok(call.await?.changed)
    }
}

fn user(name: &str, roles: &[&str]) -> v1::UserInfo {
    v1::UserInfo { name: name.to_owned(), roles: roles.iter().map(|role| (*role).to_owned()).collect() }
}

fn role(name: &str, grants: &[Grant]) -> v1::RoleInfo {
    v1::RoleInfo { name: name.to_owned(), grants: grants.iter().map(Grant::encode).collect() }
}
