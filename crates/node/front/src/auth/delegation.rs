//! Takes callers to the node that runs their commands.
//!
//! That node checks each access against its own policy. It accepts the callers only if that policy is at least as new as
//! the sender's, so forwarding never revives a right that the sender knows to be revoked.

use std::sync::Arc;

use drover_catalog::access::{NODE, ROOT, TokenHash, TokenId};
use prost::Message;

use super::policy::Principal;
use super::token::Bearer;
use super::{Authority, Caller};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Delegation {
    /// The revision of the sender's policy. `None` if no policy applies to the callers.
    #[prost(uint64, optional, tag = "1")]
    revision: Option<u64>,
    #[prost(message, repeated, tag = "2")]
    users: Vec<User>,
}

#[derive(Clone, PartialEq, Message)]
struct User {
    /// `None` without credentials.
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(bool, tag = "2")]
    is_built_in: bool,
    #[prost(fixed64, optional, tag = "3")]
    token_id: Option<u64>,
    #[prost(bytes = "vec", tag = "4")]
    token_hash: Vec<u8>,
    /// For the log of denials.
    #[prost(string, optional, tag = "5")]
    remote: Option<String>,
}

impl Authority {
    pub(crate) fn delegate<'a>(&self, callers: impl Iterator<Item = &'a Caller>) -> Delegation {
        let mut is_checked = self.enforces();
        let users = callers.inspect(|caller| is_checked |= caller.is_revocable()).map(User::of).collect();
        Delegation { revision: self.revision().filter(|_| is_checked), users }
    }

    /// Returns `None` unless this node would check the callers as the sender does.
    pub(crate) fn accept(self: &Arc<Self>, delegation: Delegation) -> Option<Vec<Caller>> {
        let is_checked = delegation.revision.is_some();
        let revision = self.revision();
        if let Some(wanted) = self.wanted.get().filter(|_| is_checked && revision.is_none()) {
            wanted.notify_one();
        }
        if (self.enforces() && !is_checked) || revision < delegation.revision {
            return None;
        }
        let caller = |user: User| match user.name {
            Some(_) => user.into_caller(is_checked.then(|| Arc::clone(self))),
            None => (!self.enforces()).then(Caller::anonymous),
        };
        delegation.users.into_iter().map(caller).collect()
    }

    /// `None` on a node that does not enforce, until it has a policy.
    fn revision(&self) -> Option<u64> {
        self.policy.borrow().as_ref().map(|policy| policy.access.revision).or(self.enforces().then_some(0))
    }
}

impl User {
    fn of(caller: &Caller) -> Self {
        let token = if let Some(Principal::Token(bearer)) = caller.principal() { Some(bearer) } else { None };
        Self {
            name: caller.name().map(str::to_owned),
            is_built_in: caller.principal().is_some_and(Principal::is_built_in),
            token_id: token.map(|token| token.id.0),
            token_hash: token.map(|token| token.hash.0.into()).unwrap_or_default(),
            remote: caller.remote().map(|remote| remote.to_string()),
        }
    }

    fn into_caller(self, authority: Option<Arc<Authority>>) -> Option<Caller> {
        let user = self.name?;
        let principal = match (self.token_id.map(TokenId), user.as_str()) {
            (Some(id), _) => Principal::Token(Bearer { id, user, hash: TokenHash(self.token_hash.try_into().ok()?) }),
            (None, NODE) if self.is_built_in => Principal::Node,
            (None, ROOT) if self.is_built_in => Principal::Root,
            (None, _) => Principal::Certificate(user),
        };
        Some(Caller::new(principal, authority, self.remote.and_then(|remote| remote.parse().ok())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_accepted_only_by_a_node_that_is_as_strict_as_their_own() {
        let open = Authority::new(false);
        let strict = Authority::new(true);
        let token = Principal::Token(Bearer { id: TokenId(7), user: "a".into(), hash: TokenHash([9; 32]) });
        let callers = [Principal::Root, token].map(|principal| Caller::new(principal, None, None));
        let sent = strict.delegate(callers.iter());
        let bytes = b"\x08\0\x12\x08\x0a\x04root\x10\x01\x12\x2e\x0a\x01a\x19\x07\0\0\0\0\0\0\0\x22\x20";
        assert_eq!(sent.encode_to_vec(), [&bytes[..], &[9; 32]].concat());
        let accepted = strict.accept(sent.clone()).unwrap();
        assert!(strict.delegate(accepted.iter()) == sent && accepted[1].is_revocable());

        assert!(open.accept(sent.clone()).is_none());
        assert!(strict.accept(open.delegate(callers.iter())).is_none());
        assert!(strict.accept(Delegation { revision: Some(1), ..sent }).is_none());
        assert!(strict.accept(strict.delegate([Caller::anonymous()].iter())).is_none());
    }
}
