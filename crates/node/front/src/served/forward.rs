//! Takes a protocol's request and its callers to the same attachment on another node.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, GroupId, NodeId};
use futures::future::BoxFuture;
use prost::Message;
use tokio::time::Instant;

use super::Attachment;
use crate::Session;
use crate::auth::Delegation;
use crate::budget::Charge;
use crate::trace::{self, Phase};

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(message, required, tag = "1")]
    delegation: Delegation,
    #[prost(bytes = "bytes", tag = "2")]
    request: Bytes,
}

impl Attachment {
    /// This node.
    pub fn node(&self) -> NodeId {
        self.front().coordinator().dispatcher().node()
    }

    /// The group that owns `key` according to this node's route map, which may be stale.
    pub fn group_of(&self, key: &Bytes) -> Option<GroupId> {
        self.front().coordinator().group_in(self.id(), key)
    }

    /// The node that probably leads the group of `key`, if it is another one and this node still serves.
    pub fn remote_leader(&self, key: &Bytes) -> Option<NodeId> {
        let leader = self.front().leader_hint_in(self.id(), key).filter(|leader| *leader != self.node())?;
        (self.front().check_serving().is_ok() && self.check().is_ok()).then_some(leader)
    }

    /// Delivers `request` at most once to [`Attachment::accept_forwarded`] on `node`. Returns `None` if it certainly was
    /// not delivered: the node is down, lacks the port or declines the callers.
    /// Dropping the future cancels the handler's.
    ///
    /// # Errors
    /// The handler's error, or that no response arrived. The request may have run, whatever the error says.
    pub fn forward<'a>(
        &'a self,
        node: NodeId,
        users: &[&Session],
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Option<Bytes>, Error>> {
        let delegation = self.memory().ingress().authority().delegate(users.iter().map(|user| user.caller()));
        let question = Envelope { delegation, request }.encode_to_vec().into();
        let deadline = Instant::now() + timeout;
        Box::pin(async move {
            let _span = trace::span(Phase::Forwarded);
            self.front().coordinator().dispatcher().peers().ask_port_once(node, &self.port(), question, deadline).await
        })
    }

    /// Gives other nodes' requests to `handler`, with a bound session for each of their users, until the future is dropped.
    pub async fn accept_forwarded(
        &self,
        handler: impl Fn(Vec<Session>, Bytes) -> BoxFuture<'static, Result<Bytes, Error>> + Send + Sync + 'static,
    ) {
        let attachment = self.clone();
        let _open = OpenPort(self);
        self.front().coordinator().dispatcher().peers().serve_port(&self.port(), move |_, question| {
            let admitted = attachment.admit(question).map(|(users, request, charge)| (handler(users, request), charge));
            Box::pin(async move {
                let Some((response, _charge)) = admitted else { return Ok(None) };
                Ok(Some(response.await?))
            })
        });
        pending().await
    }

    /// Counts forwarded commands in the metrics.
    pub fn count_forwarded(&self, outcome: &str, commands: usize) {
        self.front().metrics().protocols.count_forwarded(&self.served().protocol, outcome, commands);
    }

    fn admit(&self, question: Bytes) -> Option<(Vec<Session>, Bytes, Charge)> {
        self.front().check_serving().ok()?;
        let charge = self.memory().ingress().budget().peer_requests.try_charge(question.len())?;
        let Envelope { delegation, request } = Envelope::decode(question).ok()?;
        let callers = self.memory().ingress().authority().accept(delegation)?;
        let users = callers.into_iter().map(|caller| self.bind(&Session::new(caller, self.memory().clone())));
        Some((users.collect(), request, charge))
    }

    fn port(&self) -> String {
        format!("keyspace/{}/{}", self.id().0, self.served().epoch)
    }
}

/// The handler keeps the node alive, so it must not outlast the port.
struct OpenPort<'a>(&'a Attachment);

impl Drop for OpenPort<'_> {
    fn drop(&mut self) {
        self.0.front().coordinator().dispatcher().peers().close_port(&self.0.port());
    }
}
