//! One period in which a protocol serves a keyspace.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::Version;
use drover_catalog::keyspace::{Served, ServedCommand};
use drover_coordinator::keyspace::Sender;
use drover_types::{Error, KeyspaceId, Limits, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Binding, propose};
use crate::{Caller, Front, Ingress, Memory, Session};

/// A served keyspace from one attach to the next detach. The protocol must discard what it has cached when this ends,
/// because native clients may then change any row.
#[derive(Clone)]
pub struct Attachment(Arc<Shared>);

struct Shared {
    front: Arc<Front>,
    id: KeyspaceId,
    served: Served,
    /// All background work counts as one connection.
    memory: Memory,
}

impl Attachment {
    pub(super) fn new(ingress: &Arc<Ingress>, front: &Arc<Front>, id: u32, served: Served) -> Self {
        let front = Arc::clone(front);
        let memory = Memory::new(Arc::clone(ingress), None);
        Self(Arc::new(Shared { front, id: KeyspaceId(id), served, memory }))
    }

    /// The keyspace, which each request must name.
    pub fn id(&self) -> KeyspaceId {
        self.0.id
    }

    /// The keyspace's parameters when this node first saw the attachment. Only those of its history can have changed.
    pub fn served(&self) -> &Served {
        &self.0.served
    }

    /// Whether this node knows that the keyspace was detached. An attachment never resumes.
    pub fn has_ended(&self) -> bool {
        self.check().is_err()
    }

    /// Completes once [`Attachment::has_ended`].
    pub async fn ended(&self) {
        let mut versions = self.0.front.coordinator().routes().versions();
        while !self.has_ended() {
            versions.changed().await.expect("the front keeps the route cache");
        }
    }

    /// The size limits of requests.
    pub fn limits(&self) -> &Limits {
        self.0.front.coordinator().limits()
    }

    /// Whether the cluster version has reached `version`, so that every node reads the rows of that release.
    ///
    /// # Errors
    /// If the catalog must be read, and is unavailable.
    pub async fn has_version(&self, version: Version) -> Result<bool, Error> {
        self.0.front.has_version(version).await
    }

    /// The timeout of a request that has none.
    pub fn default_timeout(&self) -> Duration {
        self.0.front.allowed(0, None)
    }

    /// Raises the start of the keyspace's history to `from`, if it keeps any. The catalog raises it by age.
    ///
    /// # Errors
    /// If the attachment has ended, or the catalog is unavailable. Retrying is safe.
    pub fn keep_history(&self, from: Timestamp) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            self.check()?;
            let Shared { front, id, served, .. } = &*self.0;
            let routes = front.coordinator().routes().current();
            let current = routes.keyspaces().get(id.0).and_then(|keyspace| keyspace.served.as_ref());
            if current.is_none_or(|current| current.history_ms == 0 && !current.has_own_history) {
                return Ok(());
            }
            let command = ServedCommand::Compacted { id: id.0, before: from };
            propose(front, &served.protocol, command, front.deadline(0, None)).await
        }
        .boxed()
    }

    /// Confines a session to this attachment. It may then write the keyspace as far as its caller's grants allow, and
    /// needs no grant for keys that start with `00 00`.
    pub fn bind(&self, session: &Session) -> Session {
        let binding = Binding { attachment: self.clone(), for_update: false, is_background: false };
        Session::new(session.caller().bound(binding), session.memory().clone())
    }

    /// A bound session for the protocol's own tasks. It may read and write the whole keyspace, and nothing else.
    pub fn background(&self) -> Session {
        let binding = Binding { attachment: self.clone(), for_update: false, is_background: true };
        Session::new(Caller::anonymous().bound(binding), self.0.memory.clone())
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.0.memory
    }

    pub(super) fn front(&self) -> &Front {
        &self.0.front
    }

    pub(crate) fn sender(&self) -> Sender {
        Sender::Protocol { epoch: self.0.served.epoch }
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        self.0.front.coordinator().check_sender(self.sender(), self.0.id)
    }
}
