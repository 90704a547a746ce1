//! The migrator's client for the groups and the catalog: move steps, exports and imports.
//!
//! Observations and steps go through the coordinator to a group's leader. An export may come from any replica of the
//! source, and is hedged to the next replica if its first chunk is slow. An import goes to the target's leader.
//!
//! Steps are idempotent and may be resent. An import with an unknown outcome is not: the caller observes how far the
//! copy has come, and continues from there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{BaseChecksum, JobEvent, SplitJob};
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_coordinator::op::{self, Op};
use drover_coordinator::{Coordinator, GroupDirectory, Repeat};
use drover_fsm::moving::{ExportRequest, Exported, ImportJob, Link, MoveFacts};
use drover_fsm::{
    MoveCommand, MoveCrash, decode_exported, decode_import_response, decode_move_facts, encode_export,
    encode_import_request, encode_move_command,
};
use drover_guards::Moment;
use drover_raftgroup::reached;
use drover_transport::{NodeService, PeerPool};
use drover_types::{Error, GroupId, Interval, JobId, NodeId, Reason, Timestamp};
use drover_wire::GroupOp;
use drover_wire::proto::v1::{ImportRangeVersionsRequest, ImportRangeVersionsResponse};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt, StreamExt};

/// Timeout for a replica's first chunk.
const FIRST_CHUNK_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a hedged request to the next replica (Dean and Barroso, *The Tail at Scale*, 2013).
const HEDGE: Duration = Duration::from_millis(500);
/// Interval for checking that the importing node is still the leader.
const LEADER_POLL: Duration = Duration::from_millis(50);
/// Backoff before trying the next node as leader.
const PAUSE: Duration = Duration::from_millis(5);

/// The dependencies of a [`Cluster`].
pub struct ClusterParts {
    /// This node.
    pub node: NodeId,
    /// Reaches the leaders of groups, and resolves the locks of transactions.
    pub coordinator: Arc<Coordinator>,
    /// Connections to the other nodes.
    pub peers: Arc<PeerPool>,
    /// This node's peer service, called directly for local replicas.
    pub here: Arc<dyn NodeService>,
}

/// Which replicas to try first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prefer {
    /// Followers, which carry less load.
    Followers,
    /// Followers, in an order that does not depend on the node that asks.
    SameFollower,
    /// The leader, which has the newest data.
    Leader,
}

/// The nodes whose replicas lagged behind the leader, with the time each lag was detected.
pub(crate) type Lag = BTreeMap<NodeId, Instant>;

/// The chunks of an export.
pub(crate) type Chunks = BoxStream<'static, Result<Exported, Error>>;

/// A job driver's access to the groups and the catalog.
pub struct Cluster {
    pub(crate) parts: ClusterParts,
}

impl Cluster {
    /// Creates the client.
    pub fn new(parts: ClusterParts) -> Arc<Self> {
        Arc::new(Self { parts })
    }

    /// The directory of local replicas and group members.
    pub(crate) fn directory(&self) -> &Arc<GroupDirectory> {
        self.parts.coordinator.dispatcher().directory()
    }

    /// Reads a group's current replicated state for `job`.
    pub(crate) async fn observe(&self, group: GroupId, job: JobId, deadline: Instant) -> Result<MoveFacts, Error> {
        let facts = self.call(group, op::group::observe_move(job), Repeat::Read, deadline).await?;
        decode_move_facts(facts)
    }

    /// Proposes a move step that carries no rows. The step is idempotent.
    pub(crate) async fn step(&self, group: GroupId, command: &MoveCommand, deadline: Instant) -> Result<(), Error> {
        let crash = MoveCrash::of(&command.step);
        reached(crash.point(Moment::Unsent)).await;
        self.call(group, op::group::move_step(encode_move_command(command)), Repeat::Recognised, deadline).await?;
        reached(crash.point(Moment::Answered)).await;
        Ok(())
    }

    /// Makes a group drop its markers for jobs with ids less than `below`.
    pub(crate) async fn forget(&self, group: GroupId, below: JobId, deadline: Instant) -> Result<(), Error> {
        self.call(group, op::group::forget_jobs(below), Repeat::Recognised, deadline).await.map(drop)
    }

    /// Estimates the size of a range's rows in a group's store, in bytes.
    pub(crate) async fn size(&self, group: GroupId, interval: &Interval, deadline: Instant) -> Result<u64, Error> {
        let facts = self.call(group, op::group::describe(vec![interval.clone()]), Repeat::Read, deadline).await?;
        Ok(facts.iter().map(|facts| facts.row_bytes.max(facts.approximate_bytes)).sum())
    }

    /// Records a job event in the catalog.
    pub(crate) async fn event(&self, job: &SplitJob, event: JobEvent, deadline: Instant) -> Result<(), Error> {
        let crash = MoveCrash::of_event(&event);
        reached(crash.point(Moment::Unsent)).await;
        let kind = CatalogCommandKind::JobEvent { job: job.id, epoch: Some(job.epoch), event };
        self.propose(RequestId(rand::random()), kind, deadline).await?;
        reached(crash.point(Moment::Answered)).await;
        Ok(())
    }

    /// Changes the catalog, with this node as the actor.
    pub(crate) async fn propose(
        &self,
        request: RequestId,
        kind: CatalogCommandKind,
        deadline: Instant,
    ) -> Result<(), Error> {
        let actor = format!("node {}", self.parts.node);
        self.parts.coordinator.change_catalog(request, actor, kind, deadline).boxed().await
    }

    /// Fetches a timestamp above all previously issued ones.
    pub(crate) async fn fresh_timestamp(&self, deadline: Instant) -> Result<Timestamp, Error> {
        self.parts.coordinator.next_timestamp(deadline).await
    }

    /// Resolves the locks in a range whose transactions have ended or expired, and returns the number left.
    pub(crate) async fn resolve_locks(&self, interval: &Interval, deadline: Instant) -> Result<usize, Error> {
        self.parts.coordinator.resolve_locks_in(interval, deadline).boxed().await
    }

    /// Fetches the moving range's checksum from the first source replica that can compute it. A later driver asks the
    /// same replica, whose scan has continued meanwhile.
    pub(crate) async fn checksum(
        &self,
        group: GroupId,
        job: JobId,
        armed_at: u64,
        deadline: Instant,
    ) -> Result<BaseChecksum, Error> {
        let mut last = no_replica(group);
        for node in self.reachable_first(group, Prefer::SameFollower, &Lag::new()) {
            let op = op::group::sum_range(job, armed_at);
            match self.parts.coordinator.dispatcher().send_to(node, group, op, deadline).boxed().await {
                Ok(checksum) => return Ok(checksum),
                Err(failure) => last = failure.into_error(),
            }
        }
        Err(last)
    }

    /// Makes the target's replica on `node` link the range's files from that node's replica of the source.
    pub(crate) async fn stage_link(
        &self,
        node: NodeId,
        job: &SplitJob,
        link: &Link,
        deadline: Instant,
    ) -> Result<(), Error> {
        if node != self.parts.node && !self.parts.peers.is_connected(node) {
            return Err(Error::definite(Reason::Unavailable, format!("node {node} is not connected")));
        }
        let op = op::group::stage_link(job.id, job.source, link.reserved, link.mark.index);
        let staged = self.parts.coordinator.dispatcher().send_to(node, job.target, op, deadline).boxed().await;
        staged.map(drop).map_err(|failure| failure.into_error())
    }

    /// Streams the moving range in chunks, and returns the exporting node with the stream. If a replica is slow, hedges
    /// to the next one and uses the first to deliver. Replicas in `lag` are tried last.
    pub(crate) async fn export(
        &self,
        request: &ExportRequest,
        prefer: Prefer,
        lag: &Lag,
    ) -> Result<(NodeId, Chunks), Error> {
        let mut others = self.reachable_first(request.group, prefer, lag).into_iter();
        let mut tried = FuturesUnordered::new();
        let mut last = no_replica(request.group);
        loop {
            if let Some(node) = others.next() {
                tried.push(self.open_export(node, request).boxed());
            }
            tokio::select! {
                biased;
                opened = tried.next() => match opened {
                    Some(Ok(read)) => return Ok(read),
                    Some(Err(error)) => last = error,
                    None => return Err(last),
                },
                () = tokio::time::sleep(HEDGE), if others.len() > 0 => {}
            }
        }
    }

    /// Opens an export on one replica and waits for its first chunk.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn open_export(&self, node: NodeId, request: &ExportRequest) -> Result<(NodeId, Chunks), Error> {
        let message = encode_export(request);
        let deadline = Instant::now() + FIRST_CHUNK_TIMEOUT;
        let opening = async {
            let mut chunks = match node == self.parts.node {
                true => self.parts.here.export(message),
                false => self.parts.peers.export_chunks(node, message, deadline.into()).await?,
            };
            let first = chunks.next().await.ok_or_else(|| {
                Error::definite(Reason::Internal, format!("node {node} exported no chunk of group {}", request.group))
            })??;
            let chunks = stream::iter([Ok(first)]).chain(chunks);
            Ok((node, chunks.map(|exported| decode_exported(exported?)).boxed()))
        };
        tokio::time::timeout_at(deadline.into(), opening).await.unwrap_or_else(|_| {
            Err(Error::definite(Reason::Timeout, format!("export of group {} timed out on node {node}", request.group)))
        })
    }

    /// Imports a chunk on the group's leader. The target accepts each chunk only once, so an unknown outcome is not
    /// retried: the caller must observe the copy's progress instead.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: checks the deadline between attempts")]
    pub(crate) async fn import(
        &self,
        group: GroupId,
        command: &MoveCommand,
        deadline: Instant,
    ) -> Result<ImportJob, Error> {
        let crash = MoveCrash::of(&command.step);
        reached(crash.point(Moment::Unsent)).await;
        let request = encode_import_request(group, command);
        let replicas = self.replicas(group, Prefer::Leader);
        let mut tried = 0;
        let mut hint = None;
        loop {
            let Some(node) = hint.take().or_else(|| replicas.get(tried % replicas.len().max(1)).copied()) else {
                return Err(no_replica(group));
            };
            let hop = self.next_hop(node, &replicas, tried);
            tried += 1;
            let request = ImportRangeVersionsRequest { pass_on: hop != node, ..request.clone() };
            let answer = tokio::select! {
                answer = self.import_on(hop, request, deadline) => answer,
                () = self.replaced(group, node) => {
                    let message = format!("the leader of group {group} changed before node {node} responded");
                    return Err(Error::unknown(Reason::TimeoutIndefinite, message));
                }
            };
            match answer {
                Ok(import) => {
                    if hop == node {
                        self.parts.coordinator.dispatcher().answered_as_leader(group, node);
                    }
                    reached(crash.point(Moment::Answered)).await;
                    return decode_import_response(import);
                }
                Err(error) if error.is_transient() && !error.is_unknown() && Instant::now() < deadline => {
                    hint = error.leader_hint.filter(|leader| *leader != node && tried < 2 * replicas.len());
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn import_on(
        &self,
        node: NodeId,
        request: ImportRangeVersionsRequest,
        deadline: Instant,
    ) -> Result<ImportRangeVersionsResponse, Error> {
        if node != self.parts.node {
            return self.parts.peers.import_chunk(node, request, deadline.into()).await;
        }
        let timeout_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        let timeout_ms = u32::try_from(timeout_ms).unwrap_or(u32::MAX);
        self.parts.here.import(ImportRangeVersionsRequest { timeout_ms, ..request }).await
    }

    /// The node to send to in order to reach `node`. Without a direct connection, rotates through the connected
    /// replicas, which forward the request.
    fn next_hop(&self, node: NodeId, replicas: &[NodeId], turn: usize) -> NodeId {
        let me = self.parts.node;
        let peers = &self.parts.peers;
        if node == me || peers.is_connected(node) {
            return node;
        }
        let others = replicas.iter().filter(|other| **other != me && peers.is_connected(**other));
        others.clone().nth(turn % others.count().max(1)).copied().unwrap_or(node)
    }

    /// Returns when a node other than `node` becomes the group's leader. An unreachable former leader never responds,
    /// and fenced writers may be waiting for the import.
    async fn replaced(&self, group: GroupId, node: NodeId) {
        let believed = || self.parts.coordinator.dispatcher().believed_leader(group);
        // Ignore the initially believed leader: it may be stale if a hint led to `node`.
        let before = believed();
        loop {
            tokio::time::sleep(LEADER_POLL).await;
            if believed().is_some_and(|leader| leader != node && Some(leader) != before) {
                return;
            }
        }
    }

    pub(crate) async fn call<R>(
        &self,
        group: GroupId,
        op: Op<GroupOp, R>,
        repeat: Repeat,
        deadline: Instant,
    ) -> Result<R, Error> {
        self.parts.coordinator.dispatcher().send(group, op, repeat, deadline).await
    }

    /// The group's member nodes, in the order to try them.
    fn replicas(&self, group: GroupId, prefer: Prefer) -> Vec<NodeId> {
        let dispatcher = self.parts.coordinator.dispatcher();
        let members = dispatcher.directory().members(group).to_vec();
        in_order(members, prefer, self.parts.node, dispatcher.believed_leader(group), |_| true, &Lag::new())
    }

    /// Like [`Cluster::replicas`], but puts disconnected and departing nodes later, and the nodes in `lag` last.
    fn reachable_first(&self, group: GroupId, prefer: Prefer, lag: &Lag) -> Vec<NodeId> {
        let dispatcher = self.parts.coordinator.dispatcher();
        let members = dispatcher.directory().members(group).to_vec();
        let me = self.parts.node;
        let peers = &self.parts.peers;
        let reachable = |node| node == me || peers.is_connected(node) && !peers.is_leaving(node);
        in_order(members, prefer, me, dispatcher.believed_leader(group), reachable, lag)
    }
}

/// Sorts nodes into the order to try them. Lagging nodes come last, the earliest detected first. The others are ordered
/// by reachability, then by `prefer`, then with the local node first because it needs no network hop.
fn in_order(
    mut nodes: Vec<NodeId>,
    prefer: Prefer,
    me: NodeId,
    leader: Option<NodeId>,
    reachable: impl Fn(NodeId) -> bool,
    lag: &Lag,
) -> Vec<NodeId> {
    nodes.sort_by_key(|node| {
        let leads = Some(*node) == leader;
        let last = match prefer {
            Prefer::Followers | Prefer::SameFollower => leads,
            Prefer::Leader => !leads,
        };
        (lag.get(node), !reachable(*node), last, prefer != Prefer::SameFollower && *node != me)
    });
    nodes
}

fn no_replica(group: GroupId) -> Error {
    Error::definite(Reason::UnknownGroup, format!("no node is known to hold group {group}; nothing happened"))
}

#[cfg(test)]
mod tests;
