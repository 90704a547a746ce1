//! A type-erased Raft network. It lets openraft be compiled once, in this crate, instead of in every crate that
//! supplies a network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_rafttypes::{Acknowledgements, Node, SnapshotDir, TypeConfig, Vote, VoteCount};
use drover_types::NodeId;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::catch_up::Sending;
use crate::contact::Contact;
use crate::link::AnyLink;
use crate::proof::VoteCounts;

pub(crate) type RpcFuture<'a, T> = BoxFuture<'a, Result<T, RPCError<TypeConfig>>>;
pub(crate) type AppendResponses<'a> = BoxStream<'a, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;
pub(crate) type LeaseCheck = Box<dyn Fn(Duration) -> bool + Send + Sync>;

/// A dyn-compatible [`RaftNetworkFactory`].
trait Network: Send + Sync {
    fn client<'a>(&'a mut self, purpose: Purpose, target: u64, node: &'a Node) -> BoxFuture<'a, Box<dyn Link>>;
}

/// The kind of traffic that a client carries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Entries,
    Heartbeats,
    Snapshots,
}

/// A dyn-compatible [`RaftNetworkV2`].
pub(crate) trait Link: Send + Sync {
    fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcFuture<'_, AppendResult<TypeConfig>>;
    fn stream_append(
        &mut self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
        option: RPCOption,
    ) -> RpcFuture<'_, AppendResponses<'_>>;
    fn vote(&mut self, request: VoteRequest<TypeConfig>, option: RPCOption) -> RpcFuture<'_, VoteResponse<TypeConfig>>;
    fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcFuture<'_, VoteResponse<TypeConfig>>;
    fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotDir>,
        cancel: BoxFuture<'static, ReplicationClosed>,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>>>;
    fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcFuture<'_, TransferLeaderResponse<TypeConfig>>;
    fn backoff(&self) -> Option<Backoff>;
}

impl<N> Network for N
where
    N: RaftNetworkFactory<TypeConfig>,
    N::Network: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotDir>,
{
    fn client<'a>(&'a mut self, purpose: Purpose, target: u64, node: &'a Node) -> BoxFuture<'a, Box<dyn Link>> {
        Box::pin(async move {
            Box::new(match purpose {
                Purpose::Entries => self.new_client(target, node).await,
                Purpose::Heartbeats => self.new_heartbeat_client(target, node).await,
                Purpose::Snapshots => self.new_snapshot_client(target, node).await,
            }) as Box<dyn Link>
        })
    }
}

impl<L: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotDir>> Link for L {
    fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcFuture<'_, AppendResult<TypeConfig>> {
        Box::pin(RaftNetworkV2::append_entries(self, request, option))
    }

    fn stream_append(
        &mut self,
        input: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
        option: RPCOption,
    ) -> RpcFuture<'_, AppendResponses<'_>> {
        RaftNetworkV2::stream_append(self, input, option)
    }

    fn vote(&mut self, request: VoteRequest<TypeConfig>, option: RPCOption) -> RpcFuture<'_, VoteResponse<TypeConfig>> {
        Box::pin(RaftNetworkV2::vote(self, request, option))
    }

    fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcFuture<'_, VoteResponse<TypeConfig>> {
        Box::pin(RaftNetworkV2::pre_vote(self, request, option))
    }

    fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotDir>,
        cancel: BoxFuture<'static, ReplicationClosed>,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>>> {
        Box::pin(RaftNetworkV2::full_snapshot(self, vote, snapshot, cancel, option))
    }

    fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcFuture<'_, TransferLeaderResponse<TypeConfig>> {
        Box::pin(RaftNetworkV2::transfer_leader(self, request, option))
    }

    fn backoff(&self) -> Option<Backoff> {
        RaftNetworkV2::backoff(self)
    }
}

/// A type-erased network.
pub struct AnyNetwork {
    network: Box<dyn Network>,
    pub(crate) sending: Sending,
    pub(crate) streams: Streams,
    pub(crate) contact: Arc<Contact>,
    pub(crate) lease_check: Option<LeaseCheck>,
    pub(crate) vote_counts: Option<VoteCounts>,
}

/// The replication streams to the other replicas.
#[derive(Clone, Default)]
pub(crate) struct Streams(Arc<Mutex<BTreeMap<u64, Arc<Notify>>>>);

impl Streams {
    /// Ends the stream to `target`. Raft keeps log entries while a stream needs them, and decides again what to send
    /// once the stream has ended.
    pub fn end(&self, target: u64) {
        self.to(target).notify_waiters();
    }

    fn to(&self, target: u64) -> Arc<Notify> {
        Arc::clone(self.0.lock().entry(target).or_default())
    }
}

impl AnyNetwork {
    /// Erases the type of `network`.
    pub fn new<N>(network: N) -> Self
    where
        N: RaftNetworkFactory<TypeConfig>,
        N::Network: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotDir>,
    {
        Self {
            network: Box::new(network),
            sending: Sending::default(),
            streams: Streams::default(),
            contact: Arc::default(),
            lease_check: None,
            vote_counts: None,
        }
    }

    /// Makes a leader use its lease only if `check` confirms that the other voters promise more than that time.
    /// Without a check, the network must refuse voters that do not.
    #[must_use]
    pub fn with_lease_check(self, check: LeaseCheck) -> Self {
        Self { lease_check: Some(check), ..self }
    }

    /// Lets a leader prove its leadership by vote counts. The network must record `acknowledgements`, and `poll` must
    /// yield a count that the node reads after the call.
    #[must_use]
    pub fn with_vote_counts(
        self,
        acknowledgements: Arc<Acknowledgements>,
        poll: impl Fn(NodeId) -> oneshot::Receiver<VoteCount> + Send + Sync + 'static,
    ) -> Self {
        Self { vote_counts: Some(VoteCounts { acknowledgements, poll: Box::new(poll) }), ..self }
    }

    async fn link(&mut self, purpose: Purpose, target: u64, node: &Node) -> AnyLink {
        AnyLink {
            link: self.network.client(purpose, target, node).await,
            target,
            for_heartbeats: purpose == Purpose::Heartbeats,
            contact: Arc::clone(&self.contact),
            sending: self.sending.clone(),
            restarts: 0,
            failed_snapshots: None,
            left_behind: self.streams.to(target),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for AnyNetwork {
    type Network = AnyLink;

    async fn new_client(&mut self, target: u64, node: &Node) -> AnyLink {
        self.link(Purpose::Entries, target, node).await
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> AnyLink {
        self.link(Purpose::Heartbeats, target, node).await
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Node) -> AnyLink {
        self.link(Purpose::Snapshots, target, node).await
    }
}
