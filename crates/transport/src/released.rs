//! Types, methods and names of earlier releases, kept so that programs written against them still work.

use std::path::PathBuf;
use std::sync::Arc;

use drover_hlc::{Issued, Timestamp};
use drover_keys::{GroupId, NodeId, ReplicaId};
use drover_kv::node::Error as NodeError;
use drover_kv::{Error, Reason, released_methods};
use drover_wire::proto::v1::{
    ExportRangeVersionsRequest as Export, ExportRangeVersionsResponse as Exported, GroupRequest, GroupResponse,
    ImportRangeVersionsRequest as Import, ImportRangeVersionsResponse as Imported, ReadTableRequest, ReadTableResponse,
    TimestampRequest, WriteTableRequest, WriteTableResponse, internal_server,
};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;

use crate::{CallError, Held, InternalServer, PeerPool, RaftEndpoint, node};

/// [`node::NodeService`] explains the methods.
#[tonic::async_trait]
pub trait NodeService: Send + Sync + 'static {
    fn raft(&self, group: GroupId, replica: ReplicaId) -> Option<Arc<dyn RaftEndpoint>>;
    async fn group_call(&self, request: GroupRequest) -> GroupResponse;
    async fn timestamps(&self, count: u32, pass_on: bool) -> Result<Timestamp, Error>;
    fn export(&self, request: Export) -> BoxStream<'static, Result<Exported, Error>>;
    async fn import(&self, request: Import) -> Result<Imported, Error>;
    fn snapshot_staging_dir(&self, group: GroupId) -> PathBuf;

    async fn held_group_call(&self, request: GroupRequest) -> (GroupResponse, Option<Held>) {
        (self.group_call(request).await, None)
    }

    async fn issue(&self, count: u32, pass_on: bool) -> Result<Issued, Error> {
        self.timestamps(count, pass_on).await.map(Issued::consecutive)
    }

    async fn write_table(&self, _request: WriteTableRequest) -> Result<WriteTableResponse, Error> {
        Err(no_tables())
    }

    async fn read_table(&self, _request: ReadTableRequest) -> Result<ReadTableResponse, Error> {
        Err(no_tables())
    }

    fn room_for_snapshot(&self, _bytes: u64) -> Result<(), Error> {
        Ok(())
    }
}

fn no_tables() -> Error {
    Error::definite(Reason::FailedPrecondition, "this node keeps no table files; nothing was changed")
}

#[tonic::async_trait]
impl node::NodeService for Arc<dyn NodeService> {
    fn raft(&self, group: GroupId, replica: ReplicaId) -> Option<Arc<dyn RaftEndpoint>> {
        (**self).raft(group, replica)
    }

    async fn group_call(&self, request: GroupRequest) -> GroupResponse {
        (**self).group_call(request).await
    }

    async fn held_group_call(&self, request: GroupRequest) -> (GroupResponse, Option<Held>) {
        (**self).held_group_call(request).await
    }

    async fn issue(&self, request: TimestampRequest) -> Result<Issued, NodeError> {
        Ok((**self).issue(request.count, request.pass_on).await?)
    }

    fn export(&self, request: Export) -> BoxStream<'static, Result<Exported, NodeError>> {
        (**self).export(request).err_into().boxed()
    }

    async fn import(&self, request: Import) -> Result<Imported, NodeError> {
        Ok((**self).import(request).await?)
    }

    async fn write_table(&self, request: WriteTableRequest) -> Result<WriteTableResponse, NodeError> {
        Ok((**self).write_table(request).await?)
    }

    async fn read_table(&self, request: ReadTableRequest) -> Result<ReadTableResponse, NodeError> {
        Ok((**self).read_table(request).await?)
    }

    fn room_for_snapshot(&self, bytes: u64) -> Result<(), NodeError> {
        Ok((**self).room_for_snapshot(bytes)?)
    }

    fn snapshot_staging_dir(&self, group: GroupId) -> PathBuf {
        (**self).snapshot_staging_dir(group)
    }
}

#[doc(hidden)]
impl InternalServer {
    pub fn new(pool: Arc<PeerPool>, service: Arc<dyn NodeService>) -> internal_server::InternalServer<Self> {
        Self::serving(pool, Arc::new(service))
    }
}

#[doc(hidden)]
impl PeerPool {
    released_methods! {
        async fn import_range_versions(self: &Self, node: NodeId, request: Import, deadline: Instant)
            -> Imported = import_chunk;
        async fn write_table(self: &Self, node: NodeId, request: WriteTableRequest, deadline: Instant)
            -> WriteTableResponse = write_table_part;
        async fn read_table(self: &Self, node: NodeId, request: ReadTableRequest, deadline: Instant)
            -> ReadTableResponse = read_table_part;
    }

    pub async fn export_range_versions(
        &self,
        node: NodeId,
        request: Export,
        deadline: Instant,
    ) -> Result<BoxStream<'static, Result<Exported, Error>>, Error> {
        Ok(self.export_chunks(node, request, deadline).await?.err_into().boxed())
    }

    pub async fn timestamps(&self, to: NodeId, count: u32, pass_on: bool, until: Instant) -> Result<Timestamp, Error> {
        self.issue(to, count, pass_on, until).await.map(|issued| issued.first)
    }

    pub async fn issue(&self, node: NodeId, count: u32, pass_on: bool, deadline: Instant) -> Result<Issued, Error> {
        Ok(self.ask_oracle(node, TimestampRequest { count, pass_on, ..Default::default() }, deadline).await?)
    }

    pub fn also_at(&self, node: NodeId, address: &str) {
        self.add_fallback_address(node, address);
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        NodeError::from(error).into()
    }
}
