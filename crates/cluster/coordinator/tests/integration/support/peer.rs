//! A mock peer for dispatcher tests.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use drover_transport::{
    InternalServer, LeaseTerms, NodeService, PeerIdentities, PeerOptions, PeerPool, RaftEndpoint, Tuning,
    server_builder,
};
use drover_types::{ClusterId, Error, GroupId, NodeId, Reason, ReplicaId, StoreId};
use drover_wire::proto::v1;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;

/// Handles group requests.
pub type Handler = Arc<dyn Fn(v1::GroupRequest) -> BoxFuture<'static, v1::GroupResponse> + Send + Sync>;

struct MockPeer(Handler);

#[tonic::async_trait]
impl NodeService for MockPeer {
    fn raft(&self, _group: GroupId, _replica: ReplicaId) -> Option<Arc<dyn RaftEndpoint>> {
        None
    }

    async fn group_call(&self, request: v1::GroupRequest) -> v1::GroupResponse {
        (self.0)(request).await
    }

    async fn issue(&self, _: v1::TimestampRequest) -> Result<drover_types::Issued, Error> {
        Err(Error::definite(Reason::NotLeader, "no oracle here"))
    }

    fn export(
        &self,
        _request: v1::ExportRangeVersionsRequest,
    ) -> BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Error>> {
        unreachable!("nothing moves")
    }

    async fn import(&self, _request: v1::ImportRangeVersionsRequest) -> Result<v1::ImportRangeVersionsResponse, Error> {
        unreachable!("nothing moves")
    }

    async fn write_table(&self, _: v1::WriteTableRequest) -> Result<v1::WriteTableResponse, Error> {
        unreachable!("no table is sent")
    }

    async fn read_table(&self, _: v1::ReadTableRequest) -> Result<v1::ReadTableResponse, Error> {
        unreachable!("no table is fetched")
    }

    fn room_for_snapshot(&self, _: u64) -> Result<(), Error> {
        Ok(())
    }

    fn snapshot_staging_dir(&self, group: GroupId) -> PathBuf {
        panic!("no snapshot of group {group} is sent")
    }
}

/// Creates the peer pool of `node`, which stores peer identities in `dir`.
pub fn pool(dir: &Path, node: NodeId) -> Arc<PeerPool> {
    let options = PeerOptions {
        lease: LeaseTerms { promise_ms: 600, trust_ms: 500 },
        tuning: Tuning { reconnect_min_ms: 10, reconnect_max_ms: 100, ..Tuning::default() },
        ..PeerOptions::new(ClusterId([1; 16]), node, StoreId([node.0 as u8; 16]))
    };
    PeerPool::new(options, PeerIdentities::open(dir.join(format!("peers-{node}"))).unwrap(), Default::default())
}

/// Starts a mock `node` and returns its address and server task.
pub async fn start_peer(dir: &Path, node: NodeId, handler: Handler) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let internal = InternalServer::new(pool(dir, node), Arc::new(MockPeer(handler)));
    let server = tokio::spawn(async move {
        let incoming = TcpListenerStream::new(listener);
        server_builder(&Tuning::default()).add_service(internal).serve_with_incoming(incoming).await.unwrap();
    });
    (address, server)
}
