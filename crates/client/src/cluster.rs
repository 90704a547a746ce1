use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::proto::v1::{
    CollectDiagnosticsRequest, CompareDigestsRequest, GetNodeStatusRequest, GetStatusRequest, GetStatusResponse,
    GroupTopology, NodeDiagnostics, NodeStatus, ReplicaDigest, TransferLeaderRequest, WatchTopologyRequest,
};
use drover_wire::status_to_error;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use crate::Client;
use crate::connection::Epoch;
use crate::diagnosis::{MajorityReport, is_from_node, is_unavailable};
use crate::drive::server_timeout_ms;
use crate::membership::request_id;
use crate::node::Node;
use crate::retry::sticky;
use crate::session::describe;

/// Minimum timeout for one node when others remain to be tried. A healthy node needs a second to report the cluster
/// status if one of its peers hangs.
pub(crate) const MIN_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a read goes to the last node if it keeps losing its connection. A channel fails its open requests before it
/// closes, so the second attempt may still use the broken connection, and only the third reconnects.
const MAX_LOST_READS: u32 = 3;

/// A group's leadership after a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The leader.
    pub leader: NodeId,
    /// The leader's term.
    pub term: u64,
}

/// The state digests of a group's replicas at one log index.
#[derive(Debug, Clone, PartialEq)]
pub struct DigestComparison {
    /// The log index.
    pub index: u64,
    /// One digest per voter.
    pub digests: Vec<ReplicaDigest>,
    /// Whether every voter responded and all digests are equal.
    pub equal: bool,
}

impl Client {
    /// Returns the cluster status as seen by the first node that responds.
    ///
    /// # Errors
    /// Always definite.
    pub async fn status(&self) -> Result<GetStatusResponse, Error> {
        self.read_any_node(|node, _| async move { node.cluster().get_status(GetStatusRequest::default()).await }).await
    }

    /// Asks the node at `address` for its own status, which works even if its peers cannot reach it.
    ///
    /// # Errors
    /// Always definite.
    pub async fn node_status(&self, address: &str) -> Result<NodeStatus, Error> {
        let node = Node::new(address, None, self.deadline(), &self.current().inner.caller)?;
        let mut cluster = node.cluster();
        let response = tokio::time::timeout_at(self.due(), cluster.get_node_status(GetNodeStatusRequest::default()))
            .await
            .map_err(|_| timeout_error(&node, self.deadline()).for_read())?
            .map_err(|status| node_error(&node, &status).for_read())?;
        response.into_inner().node.ok_or_else(|| Error::definite(Reason::Internal, "the response contains no node"))
    }

    /// Returns each node's settings, metrics and recent warnings, or why they are missing. Needs no majority. One node
    /// asks the others, and the client then tries those that it could not reach.
    ///
    /// # Errors
    /// If no node responds. Always definite.
    pub async fn diagnostics(&self) -> Result<Vec<NodeDiagnostics>, Error> {
        let all = self.read_any_node(|node, timeout_ms| async move {
            node.diagnostics().collect(CollectDiagnosticsRequest { only_local: false, timeout_ms }).await
        });
        let completed = all.await?.nodes.into_iter().map(|report| async move {
            if report.error.is_empty() { report } else { self.ask_directly(&report).await.unwrap_or(report) }
        });
        Ok(futures::future::join_all(completed).await)
    }

    async fn ask_directly(&self, silent: &NodeDiagnostics) -> Option<NodeDiagnostics> {
        let node = Node::new(&silent.grpc_address, None, MIN_NODE_TIMEOUT, &self.current().inner.caller).ok()?;
        let request = CollectDiagnosticsRequest { only_local: true, timeout_ms: 0 };
        let response = tokio::time::timeout(MIN_NODE_TIMEOUT, node.diagnostics().collect(request)).await.ok()?.ok()?;
        response.into_inner().nodes.pop().filter(|found| found.node_id == silent.node_id)
    }

    /// Returns the running groups and their replicas from one node's cache. Unlike [`Client::groups`], this works while
    /// the catalog is unavailable, and may be out of date.
    ///
    /// # Errors
    /// Always definite.
    pub async fn cached_groups(&self) -> Result<Vec<GroupTopology>, Error> {
        self.read_any_node(|node, _| async move {
            let mut updates = node.cluster().watch_topology(WatchTopologyRequest::default()).await?.into_inner();
            let first = updates.message().await?.ok_or_else(|| Status::unavailable("the node is stopping"))?;
            Ok(Response::new(first.groups))
        })
        .await
    }

    /// Transfers a group's leadership and waits until the target is the leader.
    ///
    /// # Errors
    /// `UNKNOWN_GROUP`, `UNKNOWN_NODE`, or `FAILED_PRECONDITION` if the node is not a voter. Unknown if the transfer
    /// may still happen; retrying is safe.
    pub async fn transfer_leader(&self, group: GroupId, to: NodeId) -> Result<Leadership, Error> {
        let response = self
            .call_any_node(|node, timeout_ms| async move {
                let request = TransferLeaderRequest { group_id: group.0, to_node: to.0, timeout_ms };
                node.cluster().transfer_leader(request).await
            })
            .await?;
        self.current().inner.refresh.notify_one();
        Ok(Leadership { leader: NodeId(response.leader), term: response.term })
    }

    /// Has every replica of a group compute a state digest at the same log index, and compares the digests.
    ///
    /// # Errors
    /// A failed call changes nothing, except that it may append one entry to the group's log.
    pub async fn compare_digests(&self, group: GroupId) -> Result<DigestComparison, Error> {
        let response = self
            .call_any_node(|node, timeout_ms| async move {
                node.cluster().compare_digests(CompareDigestsRequest { group_id: group.0, timeout_ms }).await
            })
            .await?;
        Ok(DigestComparison { index: response.index, digests: response.digests, equal: response.equal })
    }

    /// Sends a request that may change the cluster to each node in turn, until one succeeds or returns an error that is
    /// not specific to that node. Every attempt sends the same request with the same request id.
    ///
    /// # Errors
    /// Definite only if every attempt was definite: a node whose response was lost may still forward the request.
    pub(crate) async fn call_any_node<T, F>(&self, call: impl Fn(Arc<Node>, u32) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.try_nodes(false, sticky, is_node_specific, call).await
    }

    /// Like [`Client::call_any_node`], for a change that the audit log attributes to `actor`. Each attempt gets the
    /// node, the same new request id, the actor and its timeout in milliseconds.
    pub(crate) async fn change_as<T, F>(
        &self,
        actor: &str,
        call: impl Fn(Arc<Node>, Bytes, String, u32) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let request_id = request_id();
        self.call_any_node(|node, timeout_ms| call(node, request_id.clone(), actor.to_owned(), timeout_ms)).await
    }

    /// Like [`Client::call_any_node`], for read-only requests. Every node but the last gets half the remaining time,
    /// and at least [`MIN_NODE_TIMEOUT`], so that one hung node cannot use up the deadline.
    ///
    /// # Errors
    /// Always definite.
    pub(crate) async fn read_any_node<T, F>(&self, call: impl Fn(Arc<Node>, u32) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // A read is safe to retry on the next node even if the response was lost.
        let is_retryable =
            |error: &Error| is_node_specific(error) || error.is_unknown() || error.reason == Reason::Timeout;
        self.try_nodes(true, |_, error| error.for_read(), is_retryable, call).await
    }

    /// Tries each node in turn. `split_deadline` divides the time among the nodes, `combine` merges an error with the
    /// previous one, and `is_retryable` decides whether to try the next node. An address gets a second attempt if
    /// the token was renewed or if it now leads to another node. The last one also gets a read again after losing it.
    async fn try_nodes<T, F>(
        &self,
        split_deadline: bool,
        combine: impl Fn(&Error, Error) -> Error,
        is_retryable: impl Fn(&Error) -> bool,
        call: impl Fn(Arc<Node>, u32) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let this = self.current();
        let due = self.due();
        let mut last = Error::definite(Reason::Unavailable, "no node is known; nothing was sent or changed");
        let mut majority = MajorityReport::default();
        let mut queue: VecDeque<_> = this.nodes_in_order().into_iter().map(|node| (node, 1)).collect();
        while let Some((node, attempt)) = queue.pop_front() {
            let is_first = attempt == 1;
            let remaining = due.saturating_duration_since(Instant::now());
            if remaining.is_zero() || this.inner.check_current().is_err() {
                break;
            }
            let remaining = if split_deadline && !queue.is_empty() {
                remaining.min(MIN_NODE_TIMEOUT.max(remaining / 2))
            } else {
                remaining
            };
            let epoch = node.epoch();
            let request = call(Arc::clone(&node), server_timeout_ms(remaining));
            let response = tokio::select! {
                biased;
                response = tokio::time::timeout(remaining, request) => response,
                () = redial_while_slow(&node, epoch, due), if split_deadline && is_first => {
                    last = combine(&last, timeout_error(&node, MIN_NODE_TIMEOUT));
                    queue.push_front((node, attempt + 1));
                    continue;
                }
            };
            let is_lost = matches!(&response, Ok(Err(status)) if !is_from_node(status) && !was_not_sent(status));
            let error = match response {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                // A node that is down must not hide that the others are full.
                Ok(Err(status)) if last.reason == Reason::DiskFull && was_not_sent(&status) => continue,
                Ok(Err(status)) => node_error(&node, &status),
                Err(_) => timeout_error(&node, remaining),
            };
            majority.observe(&error);
            let retryable = is_retryable(&error);
            let renewed = this.inner.caller.has_newer_token(&error, epoch);
            if retryable || is_unavailable(error.reason) {
                node.back_off();
                node.start_redial(epoch);
            }
            if error.reason == Reason::WrongCluster {
                this.inner.refresh.notify_one();
            }
            last = combine(&last, error);
            let may_repeat = retryable && queue.is_empty();
            let resends_read = may_repeat && split_deadline && is_lost && attempt < MAX_LOST_READS;
            if resends_read || (is_first && (renewed || (may_repeat && node.redial(epoch, due).await))) {
                queue.push_front((node, attempt + 1));
            } else if !retryable {
                break;
            }
        }
        if let Err(replaced) = this.inner.check_current() {
            last = combine(&last, replaced);
        }
        Err(majority.explain(last))
    }

    pub(crate) fn nodes_in_order(&self) -> Vec<Arc<Node>> {
        let topology = self.inner.topology.load();
        let mut nodes = topology.nodes().to_vec();
        nodes.sort_by_key(|node| node.is_in_backoff());
        nodes
    }
}

/// Completes once the address of a slow node leads to another one.
async fn redial_while_slow(node: &Arc<Node>, sent: Epoch, due: Instant) {
    loop {
        tokio::time::sleep(MIN_NODE_TIMEOUT).await;
        if node.redial(sent, due).await {
            return;
        }
    }
}

/// Whether another node may respond differently. `WRONG_CLUSTER` means another cluster's node took over the address.
fn is_node_specific(error: &Error) -> bool {
    error.is_transient() || matches!(error.reason, Reason::WrongCluster | Reason::DiskFull)
}

pub(crate) fn node_error(node: &Node, status: &Status) -> Error {
    address_error(node.address(), status)
}

pub(crate) fn address_error(at: &str, status: &Status) -> Error {
    let why = describe(status);
    if was_not_sent(status) {
        let message = format!("{at} cannot be reached ({why}); nothing was sent to it");
        return Error::definite(Reason::Unavailable, message);
    }
    if status.code() == Code::Unimplemented {
        let message = match status.message().starts_with("etcdserver: ") {
            true => {
                format!("{at} is a node's etcd port; nothing was changed; use its gRPC port, which is 7400 by default")
            }
            false => {
                format!("{at} does not know this request; nothing was changed; upgrade it to this client's release")
            }
        };
        return Error::definite(Reason::FailedPrecondition, message);
    }
    let error = status_to_error(status);
    if error.is_denial() { error } else { error.reworded(|_| format!("{at}: {why}")) }
}

/// Whether connecting failed, which proves that the request was never sent.
pub(crate) fn was_not_sent(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes.any(|cause| cause.is::<tonic::ConnectError>())
}

pub(crate) fn timeout_error(node: &Node, limit: Duration) -> Error {
    let message = format!("{} did not respond within {} ms", node.address(), limit.as_millis());
    Error::unknown(Reason::TimeoutIndefinite, message)
}

#[cfg(test)]
mod tests {
    use drover_types::Certainty;

    use super::*;

    #[test]
    fn a_cluster_read_without_a_response_is_definite() {
        let lost = status_to_error(&Status::unavailable("connection reset"));
        let late = Error::unknown(Reason::TimeoutIndefinite, "late");
        for (error, reason) in [(lost, Reason::Unavailable), (late, Reason::Timeout)] {
            assert!(error.is_unknown());
            let error = error.for_read();
            assert_eq!((error.reason, error.certainty), (reason, Certainty::Definite));
        }
    }
}
