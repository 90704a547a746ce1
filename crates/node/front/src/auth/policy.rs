//! A node's copy of the users, roles and tokens, and the decision that it supports.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_catalog::access::{Access, NODE, ROOT, Token};
use drover_catalog::keyspace::Keyspaces;
use drover_types::{Detail, Error, PhysicalMs, Reason};
use tokio::time::Instant;

use super::access_key::{CredentialKind, public_id};
use super::footprint::Footprint;
use super::permissions::{ADMINISTRATOR, Permissions, UNLIMITED};
use super::token::Bearer;

/// How long a policy is used after it was last proven current.
pub(super) const MAX_AGE: Duration = Duration::from_secs(60);

/// The credentials of a request.
#[derive(Debug, Clone)]
pub(super) enum Principal {
    Node,
    Root,
    /// The name in a verified certificate.
    Certificate(String),
    /// A token or a proven access key, which every decision verifies again.
    Token(Bearer),
}

impl Principal {
    pub(super) fn name(&self) -> &str {
        match self {
            Principal::Node => NODE,
            Principal::Root => ROOT,
            Principal::Certificate(user) | Principal::Token(Bearer { user, .. }) => user,
        }
    }

    /// Whether the principal has the same rights under any policy, or none.
    pub(super) fn is_built_in(&self) -> bool {
        matches!(self, Principal::Node | Principal::Root)
    }
}

/// When a policy was known to be current.
#[derive(Debug, Clone, Copy)]
pub(super) struct Proof {
    /// When the read from the catalog's leader *began*.
    pub at: Instant,
    /// The oracle's time during that read.
    pub cluster_time: PhysicalMs,
}

pub(super) struct Policy {
    pub access: Access,
    /// As of the same revision. Their states are not kept current.
    keyspaces: Keyspaces,
    pub proof: Proof,
    /// Computed at each user's first request.
    permissions: BTreeMap<String, OnceLock<Arc<Permissions>>>,
}

impl Policy {
    pub(super) fn new(access: Access, keyspaces: Keyspaces, proof: Proof) -> Self {
        let permissions = access.users.keys().map(|user| (user.clone(), OnceLock::new())).collect();
        Self { access, keyspaces, proof, permissions }
    }

    pub(super) fn is_stale(&self, now: Instant) -> bool {
        now - self.proof.at >= MAX_AGE
    }

    /// Whether this policy lets a user do `footprint`, however old it is. Tokens still expire.
    pub(super) fn allows(&self, principal: &Principal, footprint: Footprint<'_>, now: Instant) -> bool {
        let permissions = match principal {
            Principal::Node | Principal::Root => return false,
            Principal::Certificate(user) => self.user(user),
            Principal::Token(bearer) => self.bearer(bearer, now),
        };
        permissions.is_ok_and(|permissions| footprint.check(permissions).is_ok())
    }

    fn user(&self, name: &str) -> Result<&Arc<Permissions>, Error> {
        let permissions = self.permissions.get(name).ok_or_else(|| {
            Error::unauthenticated(format!(
                "the certificate names the user {name:?}, which does not exist; nothing was changed; ask an \
                 administrator to run `drover user create NAME`"
            ))
        })?;
        Ok(permissions.get_or_init(|| Permissions::of_user(&self.access, &self.keyspaces, name)))
    }

    pub(super) fn cluster_time(&self, now: Instant) -> PhysicalMs {
        let elapsed_ms = u64::try_from((now - self.proof.at).as_millis()).unwrap_or(u64::MAX);
        self.proof.cluster_time.saturating_add_ms(elapsed_ms)
    }

    /// The record of a token, which may have expired. An import could pair a hash with another user than its text names.
    pub(super) fn token(&self, bearer: &Bearer) -> Option<&Token> {
        // The time of this comparison can reveal only the hash, which is no credential.
        self.access.tokens.get(&bearer.id).filter(|token| token.hash == bearer.hash && token.user == bearer.user)
    }

    fn bearer(&self, bearer: &Bearer, now: Instant) -> Result<&Arc<Permissions>, Error> {
        let why = match self.token(bearer) {
            Some(token) if self.cluster_time(now) < token.expires => return self.user(&token.user),
            Some(_) => "has expired",
            None => "is unknown, revoked or expired",
        };
        let advice = "nothing was changed; ask an administrator for a new one";
        let noun = if CredentialKind::of(&bearer.hash).is_access_key() { "access key" } else { "token" };
        Err(Error::unauthenticated(format!("{noun} {} {why}; {advice}", public_id(bearer.id, &bearer.hash))))
    }
}

/// Decides whether `principal` may do `footprint`, and returns its permissions if so.
///
/// # Errors
/// A denial, or [`Reason::Unavailable`] if the decision needs a policy and there is no current one.
pub(super) fn decide<'a>(
    principal: &Principal,
    footprint: Footprint<'_>,
    policy: Option<&'a Policy>,
    now: Instant,
) -> Result<&'a Arc<Permissions>, Error> {
    let current = || policy.filter(|policy| !policy.is_stale(now)).ok_or_else(unproven);
    let permissions = match principal {
        Principal::Node => &*UNLIMITED,
        Principal::Root => &*ADMINISTRATOR,
        Principal::Certificate(user) => current()?.user(user)?,
        Principal::Token(bearer) => current()?.bearer(bearer, now)?,
    };
    footprint.check(permissions).map(|()| permissions).map_err(|what| {
        let advice = "nothing was changed; `drover user whoami` shows the user's roles and grants";
        let place = match (footprint.keyspace().0, policy) {
            (0, _) | (_, None) => String::new(),
            (id, Some(policy)) => match policy.keyspaces.get(id) {
                Some(keyspace) => format!(" in keyspace {}", keyspace.name),
                None => format!(" in keyspace {id}, which does not exist"),
            },
        };
        Error::permission_denied(format!("user {} may not {what}{place}; {advice}", principal.name()))
    })
}

pub(super) fn unproven() -> Error {
    let message = "this node cannot confirm the caller's rights with the catalog, whose majority may be lost; nothing \
                   was changed; retry, use another node, or use root's certificate and run `drover status`";
    Error::definite(Reason::Unavailable, message).with_detail(Detail::RightsUnconfirmed)
}

#[cfg(test)]
mod tests {
    #[test]
    fn unconfirmed_rights_keep_the_phrase_that_the_rust_client_of_0_7_looks_for() {
        assert!(super::unproven().message.contains("majority may be lost"));
    }
}
