//! Methods from releases 0.2 and 0.3, for programs that embed a node and already own its coordinator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::keyspace::Sender;
use drover_keys::{KeyspaceId, NodeId};
use drover_kv::Error;
use drover_wire::WireError;

use crate::describe::{Description, describe};
use crate::{Answer, Authority, Caller, Front, Ingress, Memory, Request, Session};

#[doc(hidden)]
impl Front {
    pub async fn run(&self, request: Result<Request, WireError>, timeout: Option<Duration>) -> Result<Answer, Error> {
        let mut request = request?;
        let deadline = self.deadline_of(&request, timeout);
        let Description { name, disk, .. } = describe(&mut request)?;
        let timer = self.metrics().requests.start(name);
        let result = self.attempt(Sender::Native, (request, None), disk, deadline, &|_| Ok(()), ()).await;
        timer.finish(result.as_ref().map(|_| ()).map_err(|error| error.reason));
        result
    }

    /// The session of a gRPC service that the program mounts on its own server: all rights, and no memory limit.
    pub fn embedded_session(self: &Arc<Self>) -> Session {
        let ingress = Ingress::new(Arc::default(), Authority::new(false), usize::MAX / 2);
        assert!(ingress.front.set(Arc::clone(self)).is_ok(), "the ingress is new");
        Session::new(Caller::anonymous(), Memory::new(ingress))
    }

    pub fn may_settle(&self) -> Result<(), Error> {
        self.check_serving()
    }

    pub fn leader_hint(&self, key: &Bytes) -> Option<NodeId> {
        self.leader_hint_in(KeyspaceId::DEFAULT, key)
    }
}
