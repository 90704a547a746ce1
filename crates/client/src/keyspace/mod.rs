//! Keyspaces: named, isolated sets of keys.
//!
//! A request carries its keyspace's id, and the nodes translate its keys. The client computes route keys only to pick
//! a leader, so a stale location costs a hop and never changes a result.

mod admin;
mod locations;
mod quota;
mod served;

use std::sync::Arc;

pub use admin::{AdoptOptions, KeyspaceOptions};
use bytes::Bytes;
use drover_types::{Error, Reason};
pub(crate) use locations::Locations;
pub use served::{AttachOptions, ServedOptions};

use crate::drive::PendingCall;
use crate::request::set_keyspace;
use crate::{Client, Keyspace, KeyspaceState};

/// The name of the keyspace that a new client uses.
pub const DEFAULT_KEYSPACE: &str = "default";

impl Client {
    /// Returns a client whose reads, writes and transactions use the keyspace `name`. Both clients share their
    /// connections. If the keyspace is dropped, the client's requests fail, even after the name is used again.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an invalid name, `FAILED_PRECONDITION` for an unknown one.
    /// Definite.
    pub async fn keyspace(&self, name: &str) -> Result<Client, Error> {
        if name == DEFAULT_KEYSPACE {
            return Ok(self.with_keyspace(None));
        }
        let mut this = self.pinned();
        let keyspace = this.keyspace_status(name, false).await?;
        if keyspace.state() == KeyspaceState::Dropping {
            let message = format!("keyspace {name} is being dropped; nothing was changed");
            return Err(Error::definite(Reason::FailedPrecondition, message));
        }
        if this.inner.topology.load().locations.get(keyspace.id).is_none_or(|known| known.state != keyspace.state) {
            this.inner.refresh.notify_one();
        }
        this.inner.keyspace_ids.lock().insert(name.to_owned(), keyspace.id);
        // A failover that has already happened did not look up this name.
        this.inner.check_current()?;
        this.is_pinned = self.is_pinned;
        Ok(this.with_keyspace(Some(keyspace)))
    }

    pub(crate) fn with_keyspace(&self, keyspace: Option<Keyspace>) -> Client {
        let mut client = self.clone();
        client.keyspace = keyspace.map(Arc::new);
        client
    }

    /// The name of this client's keyspace.
    pub fn keyspace_name(&self) -> &str {
        self.keyspace.as_ref().map_or(DEFAULT_KEYSPACE, |keyspace| &keyspace.name)
    }

    /// The id of this client's keyspace, which is zero for `default`. It may change with a failover.
    pub fn keyspace_id(&self) -> u32 {
        self.current().keyspace.as_ref().map_or(0, |keyspace| keyspace.id)
    }

    /// The names and locations of the named keyspaces that this user may see, as of the cached routes.
    pub fn cached_keyspaces(&self) -> Vec<Keyspace> {
        self.current().inner.topology.load().locations.all().to_vec()
    }

    /// The key by which to pick a leader. If an alias has been adopted since it was resolved, the topology forwards it.
    pub(crate) fn route_key(&self, key: &Bytes) -> Bytes {
        let Some(keyspace) = &self.keyspace else { return key.clone() };
        // The prefix itself is no key of the keyspace.
        let key: &[u8] = if key.is_empty() { &[0] } else { key };
        [&locations::stored_prefix(keyspace)[..], key].concat().into()
    }

    /// Addresses a call to this client's keyspace.
    pub(crate) fn in_keyspace(&self, mut pending: PendingCall) -> PendingCall {
        if let Some(keyspace) = &self.keyspace {
            set_keyspace(&mut pending.call, keyspace.id);
            pending.key = self.route_key(&pending.key);
        }
        pending
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drover_wire::proto::v1::session_call::Call;

    use super::*;
    use crate::node::{Caller, Node};
    use crate::topology::Topology;
    use crate::{NodeId, Route};

    /// The test never yields, so the client connects to nothing.
    #[tokio::test]
    async fn calls_go_to_the_leader_of_the_keyspace_also_through_an_adopted_prefix() {
        let keyspace = |state: KeyspaceState| Keyspace {
            id: 1,
            prefix: "p/".into(),
            route_prefix: "~".into(),
            state: state.into(),
            ..Default::default()
        };
        let node = |id| Node::new("127.0.0.1:0", Some(NodeId(id)), Duration::ZERO, &Caller::default()).unwrap();
        let route =
            |start: &'static str, leader| Route { start: start.into(), group_id: leader, leader, ..Default::default() };
        let topology = Topology::new(
            (1..=3).map(node).collect(),
            &[route("", 1), route("~", 2), route("~m", 3)],
            Locations::new(vec![keyspace(KeyspaceState::Complete)]),
        );
        let default = Client::with_topology(Client::builder(), topology, Caller::default());
        let leader = |client: &Client, key: &'static str| {
            let pending = client.in_keyspace(PendingCall::read(Call::Get(Default::default()), key.into()));
            client.inner.topology.load().pick(&pending.key, None).unwrap().id().unwrap().0
        };
        assert_eq!(["z", "p/a", "p/z"].map(|key| leader(&default, key)), [1, 2, 3]);
        for resolved_as in [KeyspaceState::Alias, KeyspaceState::Complete] {
            let named = default.with_keyspace(Some(keyspace(resolved_as)));
            assert_eq!(["", "a", "z"].map(|key| leader(&named, key)), [2, 2, 3]);
        }
    }
}
