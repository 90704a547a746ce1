//! Commands that change users, roles and tokens, and the checks that need no state.

use std::collections::BTreeSet;

use super::{
    BUILT_IN_ROLES, Grant, MAX_GRANTS_PER_ROLE, MAX_IMPORTED_TOKENS, MAX_NAME_BYTES, MAX_PREFIX_BYTES,
    MAX_ROLES_PER_USER, NEVER_UNIX_MS, NODE, ROOT, Token, TokenId,
};
use crate::{PLANNER_ACTOR, keyspace};

const MIN_TOKEN_TTL_MS: u64 = 1_000;
const MAX_TOKEN_TTL_MS: u64 = 366 * 24 * 3_600_000;

/// A change to a named set: a user's roles, or a role's grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit<T> {
    /// Creates the set, which must not exist.
    Create(BTreeSet<T>),
    /// Creates or replaces the set.
    Put(BTreeSet<T>),
    /// Adds items.
    Add(BTreeSet<T>),
    /// Removes items, which must all be there, so that a mistyped revocation does not pass for a success.
    Remove(BTreeSet<T>),
    /// Deletes the set.
    Delete,
}

impl<T> Edit<T> {
    /// The name in fingerprints, which must not change.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Edit::Create(_) => "create",
            Edit::Put(_) => "put",
            Edit::Add(_) => "add",
            Edit::Remove(_) => "remove",
            Edit::Delete => "delete",
        }
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = &T> {
        let items = match self {
            Edit::Create(items) | Edit::Put(items) | Edit::Add(items) | Edit::Remove(items) => Some(items),
            Edit::Delete => None,
        };
        items.into_iter().flatten()
    }

    fn check_count(&self, what: &str, limit: usize) -> Result<(), String> {
        match self.items().count() {
            0 if matches!(self, Edit::Add(_) | Edit::Remove(_)) => Err(format!("no {what} were specified")),
            count if count > limit => Err(format!("{count} {what} were specified, and the limit is {limit}")),
            _ => Ok(()),
        }
    }
}

/// A change to the users, roles or tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessCommand {
    /// Changes the user of this name. Deleting it also deletes its tokens.
    User(String, Edit<String>),
    /// Changes the custom role of this name.
    Role(String, Edit<Grant>),
    /// Records a token, and drops expired ones.
    CreateToken(Token),
    /// Deletes a token.
    RevokeToken(TokenId),
    /// Makes an unexpired token last for at least `ttl_ms` from now, or else for ever.
    ExtendToken { id: TokenId, ttl_ms: Option<u64> },
    /// Records the tokens of a backup, except those that exist or have expired.
    ImportTokens(Vec<Token>),
}

impl AccessCommand {
    pub(crate) fn check(&self) -> Result<(), String> {
        match self {
            AccessCommand::User(name, edit) => {
                check_user_name(name)?;
                edit.check_count("roles", MAX_ROLES_PER_USER)?;
                edit.items().try_for_each(|role| check_name("role", role))
            }
            AccessCommand::Role(name, _) if BUILT_IN_ROLES.contains(&name.as_str()) => {
                Err(format!("role {name} is built in and cannot be changed"))
            }
            AccessCommand::Role(name, edit) => {
                check_name("role", name)?;
                edit.check_count("grants", MAX_GRANTS_PER_ROLE)?;
                edit.items().try_for_each(|grant| match grant.prefix() {
                    Some(prefix) if prefix.len() > MAX_PREFIX_BYTES => {
                        Err(format!("a prefix has {} bytes, and the limit is {MAX_PREFIX_BYTES}", prefix.len()))
                    }
                    Some(_) | None => grant.keyspace().map_or(Ok(()), keyspace::check_name),
                })
            }
            AccessCommand::CreateToken(token) => {
                check_user_name(&token.user)?;
                match token.expires.unix_ms() {
                    NEVER_UNIX_MS => Ok(()),
                    expires => check_ttl(expires.saturating_sub(token.created.unix_ms())),
                }
            }
            AccessCommand::RevokeToken(_) => Ok(()),
            AccessCommand::ExtendToken { ttl_ms, .. } => ttl_ms.map_or(Ok(()), check_ttl),
            AccessCommand::ImportTokens(tokens) if tokens.len() > MAX_IMPORTED_TOKENS => {
                Err(format!("{} tokens were specified, and the limit is {MAX_IMPORTED_TOKENS}", tokens.len()))
            }
            AccessCommand::ImportTokens(tokens) => tokens.iter().try_for_each(|token| {
                match token.created < token.expires && token.expires.unix_ms() <= NEVER_UNIX_MS {
                    true => check_user_name(&token.user),
                    false => Err(format!("token {} must expire after its creation, and by the year 2200", token.id)),
                }
            }),
        }
    }
}

fn check_ttl(ttl_ms: u64) -> Result<(), String> {
    match ttl_ms {
        MIN_TOKEN_TTL_MS..=MAX_TOKEN_TTL_MS => Ok(()),
        _ => Err("a token must last from one second to 366 days".to_owned()),
    }
}

/// Checks that the catalog could hold a user of this name.
///
/// # Errors
/// Why it could not.
pub fn check_user_name(name: &str) -> Result<(), String> {
    match name {
        ROOT => Err("root is built in and has only its certificate: create another user with role admin".to_owned()),
        NODE | PLANNER_ACTOR => Err(format!("the user name {name} is reserved")),
        _ => check_name("user", name),
    }
}

/// The error leaves the name out, because it may be a token that was pasted in the wrong place.
pub(crate) fn check_name(what: &str, name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.@-".contains(c);
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    match starts_well && name.len() <= MAX_NAME_BYTES && name.chars().all(is_allowed) {
        true => Ok(()),
        false => Err(format!(
            "a {what} name has 1 to {MAX_NAME_BYTES} ASCII letters, digits or any of _.@-, and starts with a letter or \
             digit"
        )),
    }
}
