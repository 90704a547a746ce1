use std::sync::Arc;
use std::time::Duration;

use drover_keys::{GroupId, NodeId};
use drover_kv::{Error, Reason};
use drover_wire::proto::v1::{
    CompareDigestsRequest, GetStatusRequest, GetStatusResponse, ReplicaDigest, TransferLeaderRequest,
};
use drover_wire::status_to_error;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::Client;
use crate::node::Node;
use crate::retry::sticky;
use crate::session::describe;

/// How long a node has for an answer at least, if there are others that can be asked: the status of the cluster takes one of them a second if
/// another one hangs.
const LEAST: Duration = Duration::from_secs(2);

/// Who leads a group after a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The leader.
    pub leader: NodeId,
    /// Its term.
    pub term: u64,
}

/// What the replicas of a group computed at one log index.
#[derive(Debug, Clone, PartialEq)]
pub struct DigestComparison {
    /// The log index.
    pub index: u64,
    /// One item for each voter.
    pub digests: Vec<ReplicaDigest>,
    /// Whether every voter answered and all digests are equal.
    pub equal: bool,
}

impl Client {
    /// What the cluster looks like from a node that answers.
    ///
    /// # Errors
    /// Definite; nothing is changed.
    pub async fn status(&self) -> Result<GetStatusResponse, Error> {
        self.read_nodes(|node, _| {
            let mut cluster = node.cluster();
            async move { cluster.get_status(GetStatusRequest {}).await }
        })
        .await
    }

    /// Hands the leadership of a group over, and returns when the target leads.
    ///
    /// # Errors
    /// `UNKNOWN_GROUP`, `UNKNOWN_NODE`, `FAILED_PRECONDITION` if the node is no voter. Unknown if the hand-over may still
    /// happen; asking again does no harm.
    pub async fn transfer_leader(&self, group: GroupId, to: NodeId) -> Result<Leadership, Error> {
        let response = self
            .ask_nodes(|node, timeout_ms| {
                let request = TransferLeaderRequest { group_id: group.0, to_node: to.0, timeout_ms };
                let mut cluster = node.cluster();
                async move { cluster.transfer_leader(request).await }
            })
            .await?;
        self.inner.refresh.notify_one();
        Ok(Leadership { leader: NodeId(response.leader), term: response.term })
    }

    /// Lets every replica of a group compute a digest of its state at one log index, and compares them.
    ///
    /// # Errors
    /// Nothing is changed but the group's log, which gets one more entry.
    pub async fn compare_digests(&self, group: GroupId) -> Result<DigestComparison, Error> {
        let response = self
            .ask_nodes(|node, timeout_ms| {
                let request = CompareDigestsRequest { group_id: group.0, timeout_ms };
                let mut cluster = node.cluster();
                async move { cluster.compare_digests(request).await }
            })
            .await?;
        Ok(DigestComparison { index: response.index, digests: response.digests, equal: response.equal })
    }

    /// Asks the nodes one after the other for something that may change the cluster, until one gives an answer that does
    /// not just say it is unavailable. Every attempt asks for the same under the same request id.
    ///
    /// # Errors
    /// Definite only if every attempt was: a node whose answer was lost may still pass the request on.
    pub(crate) async fn ask_nodes<T, F>(&self, call: impl Fn(&Arc<Node>, u32) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.ask(false, sticky, is_this_nodes, call).await
    }

    /// As [`Client::ask_nodes`], for what changes nothing. So a node that hangs gets half of the time that is left, or [`LEAST`].
    ///
    /// # Errors
    /// Definite.
    pub(crate) async fn read_nodes<T, F>(&self, call: impl Fn(&Arc<Node>, u32) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // What changes nothing may be asked of the next node also if the answer was lost.
        let passes = |error: &Error| is_this_nodes(error) || error.is_unknown() || error.reason == Reason::Timeout;
        self.ask(true, |_, error| error.of_a_read(), passes, call).await
    }

    /// `shares` tells whether the nodes share the time, `after` what an error means behind the one before, `passes` whether the next node is
    /// asked behind it.
    async fn ask<T, F>(
        &self,
        shares: bool,
        after: impl Fn(&Error, Error) -> Error,
        passes: impl Fn(&Error) -> bool,
        call: impl Fn(&Arc<Node>, u32) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let due = self.due();
        let mut last = Error::definite(Reason::Unavailable, "no node is known; nothing was sent or changed");
        let nodes = self.nodes_in_order();
        for (node, left) in nodes.iter().zip((1..=nodes.len()).rev()) {
            let remaining = due.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                break;
            }
            let remaining = if shares && left > 1 { remaining.min(LEAST.max(remaining / 2)) } else { remaining };
            let timeout_ms = u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX).max(1);
            let error = match tokio::time::timeout(remaining, call(node, timeout_ms)).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => explain(node, &status),
                Err(_) => {
                    node.rest();
                    too_late(node, remaining)
                }
            };
            let passing = passes(&error);
            last = after(&last, error);
            if !passing {
                return Err(last);
            }
            node.rest();
        }
        Err(last)
    }

    pub(crate) fn nodes_in_order(&self) -> Vec<Arc<Node>> {
        let topology = self.inner.topology.load();
        let mut nodes = topology.nodes().to_vec();
        nodes.sort_by_key(|node| node.is_resting());
        nodes
    }
}

/// Whether another node may say something else. One of another cluster has come to the address of one that there was.
fn is_this_nodes(error: &Error) -> bool {
    error.is_transient() || error.reason == Reason::WrongCluster
}

pub(crate) fn explain(node: &Node, status: &Status) -> Error {
    let (at, why) = (node.address(), describe(status));
    if was_not_sent(status) {
        let message = format!("{at} cannot be reached ({why}); it was sent nothing");
        return Error::definite(Reason::Unavailable, message);
    }
    Error { message: format!("{at}: {why}"), ..status_to_error(status) }
}

/// Whether there was no connection on which the request could have left.
fn was_not_sent(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes.any(|cause| cause.is::<tonic::ConnectError>())
}

fn too_late(node: &Node, limit: Duration) -> Error {
    let message = format!("{} did not answer within {} ms", node.address(), limit.as_millis());
    Error::unknown(Reason::TimeoutIndefinite, message)
}

#[cfg(test)]
mod tests {
    use drover_kv::Certainty;

    use super::*;

    #[test]
    fn a_cluster_read_that_gets_no_answer_is_definite_all_the_same() {
        let lost = status_to_error(&Status::unavailable("connection reset"));
        let late = Error::unknown(Reason::TimeoutIndefinite, "late");
        for (error, reason) in [(lost, Reason::Unavailable), (late, Reason::Timeout)] {
            assert!(error.is_unknown());
            let error = error.of_a_read();
            assert_eq!((error.reason, error.certainty), (reason, Certainty::Definite));
        }
    }
}
