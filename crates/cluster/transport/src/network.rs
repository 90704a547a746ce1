use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use drover_catalog::Version;
use drover_rafttypes::{Acknowledgements, Node, SnapshotDir, TypeConfig, Vote, VoteCount};
use drover_types::{GroupId, NodeId, Reason, ReplicaId};
use drover_wire::proto::v1;
use futures::Stream;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::time::Instant;

use crate::codec::{self, AppendSpan, MessageError};
use crate::pending::LinkBody;
use crate::pool::PeerPool;
use crate::service::Snapshot;
use crate::version::VersionFloor;
use crate::{CallError, append_stream, snapshot};

/// Verifies a file of a snapshot.
pub(crate) type SnapshotCheck = Arc<dyn Fn(PathBuf) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Creates the clients through which a group's Raft reaches the other replicas.
#[derive(Clone)]
pub struct GroupNetworkFactory {
    pool: Arc<PeerPool>,
    group: GroupId,
    floor: VersionFloor,
    check: Option<SnapshotCheck>,
    acknowledgements: Arc<Acknowledgements>,
    unresponsive: snapshot::Unresponsive,
}

/// The client for one replica of one group.
pub struct GroupNetwork {
    shared: GroupNetworkFactory,
    node: NodeId,
    /// The target replica on that node.
    replica: ReplicaId,
    what: Purpose,
    listing: snapshot::Listing,
}

/// The kind of traffic that a client carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Entries,
    /// Sends appends one at a time over the control link, bypassing the bulk link's queue.
    Heartbeats,
    /// Backs off longer while the node is down, because each attempt costs the group a flush and a checkpoint.
    Snapshots,
}

impl GroupNetworkFactory {
    pub(crate) fn new(pool: Arc<PeerPool>, group: GroupId) -> Self {
        Self {
            pool,
            group,
            floor: VersionFloor::default(),
            check: None,
            acknowledgements: Arc::default(),
            unresponsive: Arc::default(),
        }
    }

    /// Sends no entry or snapshot to a peer whose handshake states a release below `floor()`.
    #[must_use]
    pub fn with_version_floor(self, floor: impl Fn() -> Version + Send + Sync + 'static) -> Self {
        Self { floor: VersionFloor(Arc::new(floor)), ..self }
    }

    /// Sends a snapshot only if `check` accepts each of its files.
    #[must_use]
    pub fn with_snapshot_check(
        self,
        check: impl Fn(PathBuf) -> BoxFuture<'static, Result<(), String>> + Send + Sync + 'static,
    ) -> Self {
        Self { check: Some(Arc::new(check)), ..self }
    }

    /// The heartbeats that this network's peers have accepted.
    pub fn acknowledgements(&self) -> Arc<Acknowledgements> {
        Arc::clone(&self.acknowledgements)
    }

    fn client(&self, target: u64, node: &Node, what: Purpose) -> GroupNetwork {
        let target = NodeId(target);
        self.pool.peer_or_start(target, &node.addr);
        let listing = snapshot::Listing::new(self.check.clone());
        GroupNetwork { shared: self.clone(), node: target, replica: node.replica, what, listing }
    }
}

impl RaftNetworkFactory<TypeConfig> for GroupNetworkFactory {
    type Network = GroupNetwork;

    async fn new_client(&mut self, target: u64, node: &Node) -> GroupNetwork {
        self.client(target, node, Purpose::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> GroupNetwork {
        self.client(target, node, Purpose::Heartbeats)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Node) -> GroupNetwork {
        self.client(target, node, Purpose::Snapshots)
    }
}

impl GroupNetwork {
    async fn call(
        &self,
        body: v1::raft_request::Body,
        what: RPCTypes,
        option: &RPCOption,
    ) -> Result<(v1::raft_response::Body, Option<VoteCount>), RPCError<TypeConfig>> {
        let limit = option.hard_ttl();
        let deadline = Instant::now() + limit;
        let group_id = self.shared.group.0;
        let replica_id = self.replica.0;
        let request = LinkBody::RaftRequest(v1::RaftRequest { group_id, replica_id, body: Some(body) });
        let call = async {
            self.shared.pool.peer(self.node)?.connection(deadline).await?.control.call(request, deadline).await
        };
        match call.await {
            Ok(LinkBody::RaftResponse(v1::RaftResponse { body: Some(body), count })) => match body {
                v1::raft_response::Body::Error(error) => Err(unreachable(&MessageError::Remote(error))),
                body => Ok((body, count)),
            },
            Ok(_) => Err(wrong_body()),
            Err(error) => Err(self.failed(error, what, limit)),
        }
    }

    fn failed(&self, error: CallError, action: RPCTypes, timeout: Duration) -> RPCError<TypeConfig> {
        match error.reason {
            Reason::Timeout | Reason::TimeoutIndefinite => {
                let id = self.shared.pool.options().node_id.0;
                RPCError::Timeout(Timeout { action, id, target: self.node.0, timeout })
            }
            _ => unreachable(&error),
        }
    }

    async fn request_vote(
        &self,
        body: v1::raft_request::Body,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.call(body, RPCTypes::Vote, option).await?.0 {
            v1::raft_response::Body::Vote(response) => {
                codec::decode_vote_response(&response).map_err(|e| unreachable(&e))
            }
            _ => Err(wrong_body()),
        }
    }
}

fn unreachable<E: std::error::Error + 'static>(error: &E) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

fn wrong_body() -> RPCError<TypeConfig> {
    unreachable(&MessageError::Inconsistent("the peer's response does not match the request"))
}

impl RaftNetworkV2<TypeConfig> for GroupNetwork {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let span = AppendSpan::of(&request);
        let body = v1::raft_request::Body::Append(codec::encode_append(&request));
        let response = self.call(body, RPCTypes::AppendEntries, &option).await;
        if response.is_ok() {
            self.shared.unresponsive.lock().remove(&self.node);
        } else {
            self.shared.unresponsive.lock().insert(self.node);
        }
        match response? {
            (v1::raft_response::Body::Append(response), count) => {
                let result = codec::decode_append_response(&response, span).map_err(|e| unreachable(&e))?;
                if let (Ok(_), Some(count)) = (&result, count) {
                    self.shared.acknowledgements.record(self.node, request.vote.leader_id.term, count);
                }
                Ok(result.map_err(Into::into))
            }
            _ => Err(wrong_body()),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.what == Purpose::Heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let GroupNetworkFactory { pool, group, floor, .. } = &self.shared;
        let peer = pool.peer(self.node);
        let tuning = pool.options().tuning.clone();
        let responses: BoxStream<'s, _> =
            append_stream::stream_append(peer, *group, self.replica, floor.clone(), tuning, input);
        Box::pin(std::future::ready(Ok(responses)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(v1::raft_request::Body::Vote(codec::encode_vote_request(&request)), &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(v1::raft_request::Body::PreVote(codec::encode_vote_request(&request)), &option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = v1::raft_request::Body::Transfer(codec::encode_transfer(&request));
        match self.call(body, RPCTypes::TransferLeader, &option).await?.0 {
            v1::raft_response::Body::Transfer(response) => {
                codec::decode_transfer_response(&response, &request).map_err(|e| unreachable(&e))
            }
            _ => Err(wrong_body()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let GroupNetworkFactory { pool, group, floor, unresponsive, .. } = &self.shared;
        let voters = snapshot.meta.last_membership.membership().voter_ids().map(NodeId).collect();
        let degraded = snapshot::Degraded { voters, recipient: self.node, unresponsive: Arc::clone(unresponsive) };
        let to = snapshot::Recipient { node: self.node, group: *group, replica: self.replica, degraded };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(pool, to, floor, &mut self.listing, vote, snapshot) => {
                sent.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let longest = if self.what == Purpose::Snapshots { 9 } else { 4 };
        Some(Backoff::new((0..).map(move |n: u32| Duration::from_millis(25 << n.min(longest)))))
    }
}
