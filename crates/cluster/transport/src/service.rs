use std::path::{Path, PathBuf};
use std::sync::Arc;

use drover_rafttypes::{SnapshotDir, TypeConfig, Vote};
use drover_types::{Error, GroupId, Issued, ReplicaId};
use drover_wire::proto::v1;
use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::alias::SnapshotOf;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;

use crate::EndpointError;

/// A snapshot stored as a directory of files.
pub type Snapshot = SnapshotOf<TypeConfig, SnapshotDir>;

/// A guard that is dropped when its message leaves the send queue.
pub type Held = Box<dyn Send + Sync>;

/// The node's handlers for requests from its peers.
#[tonic::async_trait]
pub trait NodeService: Send + Sync + 'static {
    /// Returns a group's Raft, or `None` if this node does not hold that replica. It must not return a different
    /// replica of the same group.
    fn raft(&self, group: GroupId, replica: ReplicaId) -> Option<Arc<dyn RaftEndpoint>>;

    /// Serves an operation that was forwarded to this node.
    async fn group_call(&self, request: v1::GroupRequest) -> v1::GroupResponse;

    /// Like [`NodeService::group_call`], and accounts for the memory of the response while it is queued.
    async fn held_group_call(&self, request: v1::GroupRequest) -> (v1::GroupResponse, Option<Held>) {
        (self.group_call(request).await, None)
    }

    /// Issues timestamps if this node is the oracle. Otherwise, with `pass_on`, forwards the request to the oracle.
    async fn issue(&self, request: v1::TimestampRequest) -> Result<Issued, Error>;

    /// Streams the rows of an outgoing range in chunks.
    fn export(
        &self,
        request: v1::ExportRangeVersionsRequest,
    ) -> BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Error>>;

    /// Imports one chunk of an incoming range.
    async fn import(&self, request: v1::ImportRangeVersionsRequest) -> Result<v1::ImportRangeVersionsResponse, Error>;

    /// Stores part of a table file for an incoming range.
    async fn write_table(&self, request: v1::WriteTableRequest) -> Result<v1::WriteTableResponse, Error>;

    /// Reads part of a table file for a follower.
    async fn read_table(&self, request: v1::ReadTableRequest) -> Result<v1::ReadTableResponse, Error>;

    /// Checks that this node has free space for this many more snapshot bytes.
    ///
    /// # Errors
    /// If it does not. The receiver then removes the partial snapshot.
    fn room_for_snapshot(&self, bytes: u64) -> Result<(), Error>;

    /// Whether every block and row of a snapshot's table file is known to be valid. Blocks. If any table is not, the
    /// installation inspects them all.
    fn is_valid_table(&self, _path: &Path) -> bool {
        false
    }

    /// Returns the directory in which a group's incoming snapshots are assembled. It must be exclusive to the group and
    /// on the same file system as the group's store. The receiver may remove anything in it.
    fn snapshot_staging_dir(&self, group: GroupId) -> PathBuf;
}

/// The Raft of one group, as its peers see it.
#[tonic::async_trait]
pub trait RaftEndpoint: Send + Sync + 'static {
    /// Appends the requests of one replication stream and responds in order. Ends at the first refusal.
    fn stream_append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, EndpointError>>;

    /// Handles a single append or heartbeat.
    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<StreamAppendResult<TypeConfig>, EndpointError>;

    /// Handles a vote request. In a leadership transfer, only the term of the authorizing leader is known.
    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, EndpointError>;

    /// Reports how this replica would vote, without changing its state.
    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, EndpointError>;

    /// Handles a leadership transfer: takes over if this replica is the target, and otherwise yields to the target.
    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, EndpointError>;

    /// Replaces the state with a snapshot.
    async fn install_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, EndpointError>;
}

#[tonic::async_trait]
impl<SM> RaftEndpoint for openraft::Raft<TypeConfig, SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotDir>,
{
    fn stream_append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, EndpointError>> {
        let results = openraft::Raft::stream_append(self, requests);
        results.map(|result| Ok(result.map_err(EndpointError::new)?.map_err(Into::into))).boxed()
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<StreamAppendResult<TypeConfig>, EndpointError> {
        Ok(self.append_entries(request).await.map_err(EndpointError::new)?.map_err(Into::into))
    }

    async fn vote(&self, mut request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, EndpointError> {
        // A term has one leader. If this replica follows a leader of the authorizing term, it is that one.
        let followed = self.server_metrics().borrow_watched().vote;
        let is_followed = |from: Vote| followed.committed && followed.leader_id.term == from.leader_id.term;
        request.leadership_transfer_from =
            request.leadership_transfer_from.is_some_and(is_followed).then_some(followed);
        openraft::Raft::vote(self, request).await.map_err(EndpointError::new)
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, EndpointError> {
        openraft::Raft::pre_vote(self, request).await.map_err(EndpointError::new)
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, EndpointError> {
        self.handle_transfer_leader(request).await.map_err(EndpointError::new)
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, EndpointError> {
        self.install_full_snapshot(vote, snapshot).await.map_err(EndpointError::new)
    }
}
