//! Calls to groups, with the types of release 0.5.

use std::time::Instant;

use drover_keys::{GroupId, NodeId};
use drover_kv::{Error, released_methods};
use drover_wire::{GroupCall, GroupDigest, GroupOp, GroupReply, Released, mirror};
use futures::future::BoxFuture;

use crate::retry::Suspicion;
use crate::{Attempts, Dispatcher, GroupDirectory, Repeat, node};

#[derive(Debug)]
pub enum CallError {
    Failed(Error),
    Misrouted(Error),
    Blocked(Error),
    Fenced(Error),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    Answered(Error),
    NotSent(String),
    Lost(String),
}

mirror! { enum CallError => node::CallError { Failed(; error), Misrouted(; error), Blocked(; error), Fenced(; error) } }

mirror! { enum Failure => node::Failure { Answered(; error), NotSent(why), Lost(why) } }

impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        call_error(error.into())
    }
}

fn call_error(error: node::CallError) -> CallError {
    CallError::from_node(error).unwrap_or_else(|why| CallError::Failed(why.into()))
}

impl Failure {
    pub fn suspicion(&self) -> Option<Suspicion> {
        self.clone().into_node().suspicion()
    }

    #[doc(hidden)]
    pub fn doubt(&self) -> Option<Suspicion> {
        self.suspicion()
    }

    pub fn into_error(self) -> Error {
        self.into_node().into_error().into()
    }
}

#[doc(hidden)]
impl Attempts {
    pub fn at_deadline(&self) -> Error {
        self.timed_out().into()
    }
}

#[doc(hidden)]
impl GroupDirectory {
    pub fn serve(&self, call: GroupCall, deadline: Instant) -> BoxFuture<'_, Result<GroupReply, Error>> {
        Box::pin(async move { Ok(GroupReply::from_node(self.execute(call.into_node(), None, deadline).await?)?) })
    }
}

#[doc(hidden)]
impl Dispatcher {
    released_methods! {
        async fn digest(self: &Self, group: GroupId, deadline: Instant) -> GroupDigest = take_digest;
    }

    pub async fn call(
        &self,
        group: GroupId,
        op: GroupOp,
        repeat: Repeat,
        deadline: Instant,
    ) -> Result<GroupReply, Error> {
        Ok(GroupReply::from_node(self.send(group, op.into_node(), repeat, deadline).await?)?)
    }

    pub async fn call_routed(
        &self,
        group: GroupId,
        op: GroupOp,
        repeat: Repeat,
        attempts: &mut Attempts,
        deadline: Instant,
    ) -> Result<GroupReply, CallError> {
        let reply = self.send_routed(group, op.into_node(), repeat, attempts, deadline).await.map_err(call_error)?;
        GroupReply::from_node(reply).map_err(|why| CallError::Failed(why.into()))
    }

    pub async fn call_one(
        &self,
        target: NodeId,
        group: GroupId,
        op: GroupOp,
        deadline: Instant,
    ) -> Result<GroupReply, Failure> {
        let converted = match self.send_to(target, group, op.into_node(), deadline).await {
            Ok(reply) => GroupReply::from_node(reply).map(Ok),
            Err(failure) => Failure::from_node(failure).map(Err),
        };
        converted.unwrap_or_else(|why| Err(Failure::Answered(why.into())))
    }
}
