//! The sender of a request, after authentication.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_catalog::access::{ADMIN, Grant, TokenId};
use drover_types::{Detail, Error, KeyspaceId, PhysicalMs, Reason};
use tokio::time::Instant;

use super::authority::Authority;
use super::footprint::Footprint;
use super::operation::{Operation, Privilege};
use super::ownership::Owner;
use super::permissions::{Permissions, UNLIMITED};
use super::policy::{Principal, decide, unproven};
use super::usage::Holder;
use crate::served::Binding;

/// How long a request that the policy does not allow waits for a newer one.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a listing waits for a newer policy before it uses the one at hand.
const LISTING_TIMEOUT: Duration = Duration::from_millis(250);
/// The time between checks of an open stream.
const STREAM_INTERVAL: Duration = Duration::from_secs(1);

/// The credentials of a request, which every check evaluates against the node's latest policy.
#[derive(Clone)]
pub struct Caller {
    known: Option<Arc<Known>>,
    binding: Option<Binding>,
}

/// A caller's name and rights.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    /// Empty without credentials.
    pub user: String,
    /// Whether the node checks the caller's rights. If not, the fields below are empty.
    pub enforced: bool,
    /// The user's roles.
    pub roles: Vec<String>,
    /// The grants of those roles.
    pub grants: BTreeSet<Grant>,
    /// The token that the caller sent, and when it expires.
    pub token: Option<(TokenId, PhysicalMs)>,
}

struct Known {
    principal: Principal,
    holder: OnceLock<Option<Holder>>,
    /// `None` for `root` and nodes, if the node does not enforce.
    authority: Option<Arc<Authority>>,
    remote: Option<SocketAddr>,
}

impl Caller {
    pub(super) fn new(principal: Principal, authority: Option<Arc<Authority>>, remote: Option<SocketAddr>) -> Self {
        Self { known: Some(Arc::new(Known { principal, holder: OnceLock::new(), authority, remote })), binding: None }
    }

    /// A caller without credentials, on a node that does not enforce.
    pub(crate) fn anonymous() -> Self {
        Self { known: None, binding: None }
    }

    /// The same caller, confined to a served keyspace.
    pub(crate) fn bound(&self, binding: Binding) -> Self {
        Self { known: self.known.clone(), binding: Some(binding) }
    }

    pub(crate) fn binding(&self) -> Option<&Binding> {
        self.binding.as_ref()
    }

    fn confine<'a>(&self, footprint: Footprint<'a>) -> Result<Footprint<'a>, Error> {
        // Not even an administrator may edit a position, which could make a feed skip.
        if footprint.keyspace() == KeyspaceId::FEEDS {
            let message = format!("the keyspace id {} is reserved; nothing was changed", KeyspaceId::FEEDS);
            return Err(Error::definite(Reason::InvalidArgument, message));
        }
        self.binding().map_or(Ok(footprint), |binding| binding.confine(footprint))
    }

    /// Whether the caller presented a node certificate.
    pub fn is_node(&self) -> bool {
        matches!(self.principal(), Some(Principal::Node))
    }

    /// The name for the audit log. `None` without credentials.
    pub fn name(&self) -> Option<&str> {
        self.principal().map(Principal::name)
    }

    pub(super) fn remote(&self) -> Option<SocketAddr> {
        self.known.as_ref()?.remote
    }

    pub(super) fn principal(&self) -> Option<&Principal> {
        self.known.as_ref().map(|known| &known.principal)
    }

    /// The owner of the caller's idempotency keys and transaction ids.
    pub(crate) fn owner(&self) -> Owner<'_> {
        Owner(self.principal().filter(|principal| !principal.is_built_in()).map(Principal::name))
    }

    /// Whether the caller answers for every user's requests. A protocol asks only about those that it has sent.
    pub(crate) fn speaks_for_all(&self) -> bool {
        self.binding.is_none()
            && self.check(Footprint::Nothing, |permissions| permissions.has(Privilege::Admin)).unwrap_or(false)
    }

    /// Whether a change of the policy can change what the caller may do.
    pub fn is_revocable(&self) -> bool {
        self.governing().is_some()
    }

    fn enforced(&self) -> Option<(&Known, &Authority)> {
        let known = self.known.as_deref()?;
        Some((known, known.authority.as_deref()?))
    }

    fn governing(&self) -> Option<&Authority> {
        self.enforced().filter(|(known, _)| !known.principal.is_built_in()).map(|(_, authority)| authority)
    }

    /// Decides with the policy at hand.
    fn check<T>(&self, footprint: Footprint<'_>, take: impl FnOnce(&Arc<Permissions>) -> T) -> Result<T, Error> {
        let Some((known, authority)) = self.enforced() else { return Ok(take(&UNLIMITED)) };
        decide(&known.principal, footprint, authority.policy.borrow().as_ref(), Instant::now()).map(take)
    }

    /// Checks that the caller may run `operation`.
    ///
    /// # Errors
    /// A denial, or `UNAVAILABLE` without a current policy. Definite.
    pub async fn authorize_operation(&self, operation: Operation) -> Result<(), Error> {
        self.authorize_unread(self.confine(Footprint::Operation(operation))?).await
    }

    /// Like [`Caller::authorize`], for a call whose body is not read yet.
    pub(super) async fn authorize_unread(&self, footprint: Footprint<'_>) -> Result<(), Error> {
        if self.check(footprint, |_| ()).is_ok() {
            return Ok(());
        }
        let waiting = self.governing().map(|authority| authority.unread_calls.try_acquire());
        let _waiting = waiting.transpose().map_err(|_| unproven())?;
        Box::pin(self.confirm(footprint, Instant::now() + CONFIRM_TIMEOUT)).await
    }

    /// Checks that the caller may do `footprint`.
    ///
    /// # Errors
    /// A denial, or `UNAVAILABLE` without a current policy. Definite.
    pub(crate) async fn authorize(&self, footprint: Footprint<'_>, deadline: std::time::Instant) -> Result<(), Error> {
        let footprint = self.confine(footprint)?;
        if self.check(footprint, |_| ()).is_ok() {
            return Ok(());
        }
        Box::pin(self.confirm(footprint, (Instant::now() + CONFIRM_TIMEOUT).min(deadline.into()))).await
    }

    /// Decides again with a newer policy, because the token or grant may be new and clients do not retry a denial.
    async fn confirm(&self, footprint: Footprint<'_>, deadline: Instant) -> Result<(), Error> {
        if let Some(authority) = self.governing()
            && !authority.refresh(deadline).await
        {
            return Err(unproven());
        }
        self.check(footprint, |_| ()).inspect_err(|error| self.record(footprint, error))
    }

    /// Checks with the policy at hand that the caller may still do `footprint`.
    pub(crate) fn recheck(&self, footprint: Footprint<'_>) -> Result<(), Error> {
        let footprint = self.confine(footprint)?;
        self.check(footprint, |_| ()).inspect_err(|error| self.record(footprint, error))
    }

    /// Counts the caller's token as in use for as long as the caller exists, even if its connection is idle.
    pub(super) fn hold_token(&self) {
        if let Some((known, authority)) = self.enforced() {
            known.holder.get_or_init(|| authority.note_use(&known.principal));
        }
    }

    fn record(&self, footprint: Footprint<'_>, error: &Error) {
        if let Some((known, authority)) = self.enforced() {
            authority.note_use(&known.principal);
            authority.denials.record(error, known.remote);
            if error.is_permission_denied() {
                authority.denials.audit(known.principal.name(), footprint, error, known.remote);
            }
        }
    }

    /// Completes when the caller may no longer run `operation`.
    pub async fn until_revoked(&self, operation: Operation) -> Error {
        // Avoid a timer for each idle stream if only the end of the attachment can change the result.
        if !self.is_revocable() {
            let Some(binding) = &self.binding else { return std::future::pending().await };
            if self.confine(Footprint::Operation(operation)).is_ok() {
                binding.attachment.ended().await;
            }
        }
        loop {
            tokio::time::sleep(STREAM_INTERVAL).await;
            if let Err(error) = self.recheck(Footprint::Operation(operation)) {
                return error;
            }
        }
    }

    /// The caller's permissions, for filtering a response.
    pub fn current_permissions(&self) -> Result<Arc<Permissions>, Error> {
        self.check(Footprint::Nothing, Arc::clone)
    }

    /// Like [`Caller::current_permissions`], but first looks briefly for new grants if a listing would be incomplete.
    pub async fn refreshed_permissions(&self) -> Result<Arc<Permissions>, Error> {
        if let Some(authority) = self.governing().filter(|_| !self.sees_all_keys()) {
            authority.refresh(Instant::now() + LISTING_TIMEOUT).await;
        }
        self.current_permissions()
    }

    /// See [`Permissions::sees_all_keys`].
    pub fn sees_all_keys(&self) -> bool {
        self.check(Footprint::Nothing, |permissions| permissions.sees_all_keys()).unwrap_or(false)
    }

    /// See [`Permissions::sees_all_routes`].
    pub fn sees_all_routes(&self) -> bool {
        self.check(Footprint::Nothing, |permissions| permissions.sees_all_routes()).unwrap_or(false)
    }

    /// Replaces a message that may quote a failure of storage, which can name any row. Other errors of a key-value
    /// request name only keys in its footprint.
    pub fn redact(&self, error: Error) -> Error {
        if let Some(&Detail::NoMajority(lost)) = error.detail() {
            return if self.sees_all_routes() { error } else { lost.explain(error) };
        }
        let cause = match error.reason {
            Reason::Unavailable | Reason::NotLeader => "a group or its leader is unavailable",
            Reason::Timeout | Reason::TimeoutIndefinite => "the request did not finish in time",
            Reason::ReplicaStopped => "a replica has stopped",
            Reason::Internal => "a node failed to run the request",
            _ => return error,
        };
        if self.sees_all_keys() {
            return error;
        }
        let effect = if error.is_unknown() {
            "the request may have been applied: settle it"
        } else {
            "nothing was changed: retry"
        };
        error.reworded(|_| format!("{cause}; {effect}; the details need read access to all keys"))
    }

    /// The caller's name, roles and grants.
    ///
    /// # Errors
    /// If the credentials are no longer valid.
    pub async fn who_am_i(&self) -> Result<Identity, Error> {
        let user = self.name().unwrap_or_default();
        let mut me = Identity { user: user.to_owned(), ..Default::default() };
        let Some((known, authority)) = self.enforced() else { return Ok(me) };
        me.enforced = true;
        if known.principal.is_built_in() {
            return Ok(Identity { roles: vec![ADMIN.to_owned()], ..me });
        }
        authority.refresh(Instant::now() + LISTING_TIMEOUT).await;
        let policy = authority.policy.borrow();
        decide(&known.principal, Footprint::Nothing, policy.as_ref(), Instant::now())?;
        let access = &policy.as_ref().ok_or_else(unproven)?.access;
        me.roles = access.users.get(user).into_iter().flatten().cloned().collect();
        me.grants = access.grants_of(user).cloned().collect();
        if let Principal::Token(bearer) = &known.principal {
            me.token = Some((bearer.id, access.tokens[&bearer.id].expires));
        }
        Ok(me)
    }
}
