//! Types and methods of earlier releases, kept so that programs written against them still work.

mod session;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::access::Access;
use drover_catalog::keyspace::Keyspaces;
use drover_catalog::{CatalogCommandKind, CatalogReply, RequestId, Version};
use drover_coordinator::Coordinator;
use drover_coordinator::keyspace::Sender;
use drover_hlc::Timestamp;
use drover_keys::{KeyspaceId, NodeId};
use drover_kv::{Error, released_methods};
use drover_wire::{Released, WireError};

use crate::describe::{Description, describe};
use crate::{
    Attachment, Authority, Caller, Connection, Credentials, Front, Identity, Ingress, Memory, Operation, Permissions,
    ServedKeyspace, Session,
};

pub use drover_coordinator::Answer;
pub use drover_wire::Request;
pub use session::{Reply, WatchUpdate, WatchUpdates};

#[doc(hidden)]
impl Authority {
    released_methods! {
        async fn authenticate(self: &Arc<Self>, credentials: Credentials<'_>) -> Caller = identify;
    }
}

#[doc(hidden)]
impl Caller {
    released_methods! {
        async fn require(self: &Self, operation: Operation) -> () = authorize_operation;
        sync fn permissions(self: &Self) -> Arc<Permissions> = current_permissions;
        async fn listing_permissions(self: &Self) -> Arc<Permissions> = refreshed_permissions;
        async fn identity(self: &Self) -> Identity = who_am_i;
    }

    pub async fn revoked(&self, operation: Operation) -> Error {
        self.until_revoked(operation).await.into()
    }
}

#[doc(hidden)]
impl Connection {
    released_methods! {
        async fn authenticate(self: &Self, credentials: Credentials<'_>) -> Session = log_in;
        async fn authenticate_for(self: &Self, credentials: Credentials<'_>, operation: Option<Operation>)
            -> Session = log_in_for;
        async fn admit_scrape(self: &Self, credentials: Credentials<'_>, operation: Operation) -> () = authorize_scrape;
    }
}

#[doc(hidden)]
impl Attachment {
    released_methods! {
        boxed fn hold_history(self: &Self, from: Timestamp) -> () = keep_history;
    }
}

#[doc(hidden)]
impl ServedKeyspace {
    released_methods! {
        async fn attachment(self: &Self, timeout: Option<Duration>) -> Attachment = get_or_create;
        async fn existing(self: &Self, timeout: Option<Duration>) -> Option<Attachment> = get;
        async fn refresh(self: &Self, timeout: Option<Duration>) -> () = reload;
    }
}

#[doc(hidden)]
impl Front {
    released_methods! {
        async fn change_catalog(self: &Self, id: RequestId, actor: String, kind: CatalogCommandKind, deadline: Instant)
            -> CatalogReply = run_catalog;
    }

    pub async fn run(&self, request: Result<Request, WireError>, timeout: Option<Duration>) -> Result<Answer, Error> {
        let mut request = request?.into_node();
        let deadline = self.deadline_of(&request, timeout);
        let Description { name, disk, .. } = describe(&mut request)?;
        let timer = self.metrics().requests.start(name);
        let result = self.attempt(Sender::Native, (request, None), disk, deadline, &|_| Ok(()), ()).await;
        timer.finish(result.as_ref().map(|_| ()).map_err(|error| error.reason));
        Ok(Answer::from_node(result?)?)
    }

    /// The session of a gRPC service that the program mounts on its own server: all rights, and no memory limit.
    pub fn embedded_session(self: &Arc<Self>) -> Session {
        let ingress = Ingress::new(Arc::default(), Authority::new(false), usize::MAX / 2);
        assert!(ingress.front.set(Arc::clone(self)).is_ok(), "the ingress is new");
        Session::new(Caller::anonymous(), Memory::new(ingress, None))
    }

    pub fn may_settle(&self) -> Result<(), Error> {
        self.check_serving()
    }

    pub fn leader_hint(&self, key: &Bytes) -> Option<NodeId> {
        self.leader_hint_in(KeyspaceId::DEFAULT, key)
    }
}

pub async fn read(coordinator: &Coordinator, limit: u32, deadline: Instant) -> Result<(Access, Keyspaces), Error> {
    Ok(crate::source::read_access(coordinator, limit, deadline).await?)
}

pub async fn cluster_version(coordinator: &Coordinator, deadline: Instant) -> Result<Option<Version>, Error> {
    Ok(crate::source::read_version(coordinator, deadline).await?)
}
