//! Tests of replica selection: the cached leader is used while it is valid, and slow exports are hedged.

use std::path::PathBuf;
use std::sync::Mutex;

use drover_catalog::{Route, RouteMap, RouteState};
use drover_coordinator::{CoordinatorOptions, Dispatcher, RouteCache};
use drover_fsm::moving::{Chunk, ChunkRows, ExportRows, MoveStep};
use drover_fsm::{encode_exported, encode_import_response, encode_move_facts};
use drover_mvcc::{ExportBudget, RowChecksum};
use drover_raftgroup::TimestampSource;
use drover_transport::{
    InternalServer, LeaseTerms, NodeService, PeerIdentities, PeerOptions, RaftEndpoint, Tuning, server_builder,
};
use drover_types::{CatalogVersion, ClusterId, Error, JobEpoch, ReplicaId, RouteId, ShardId, StoreId};
use drover_wire::proto::v1;
use drover_wire::{GroupReply, decode_group_request, encode_group_response};
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;

const ME: NodeId = NodeId(1);
const PEERS: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];
const GROUP: GroupId = GroupId(7);
const JOB: JobId = JobId(5);

/// State shared by the mock nodes of one group.
#[derive(Default)]
struct Nodes {
    leader: Mutex<NodeId>,
    /// Whether followers return a leader hint.
    known: bool,
    asked: Mutex<Vec<u64>>,
    /// The nodes that received a chunk to forward.
    passes_on: Mutex<Vec<u64>>,
    /// Signals that a node other than the first received an export request.
    hedged: Notify,
}

/// One mock node.
struct Peer {
    node: NodeId,
    nodes: Arc<Nodes>,
}

impl Peer {
    fn answer<T>(&self, answer: T) -> Result<T, Error> {
        self.nodes.asked.lock().unwrap().push(self.node.0);
        let leader = *self.nodes.leader.lock().unwrap();
        if leader == self.node {
            return Ok(answer);
        }
        let error = Error::definite(Reason::NotLeader, "this replica does not lead the group; nothing happened");
        Err(error.leader_hint(self.nodes.known.then_some(leader)))
    }
}

#[tonic::async_trait]
impl NodeService for Peer {
    fn raft(&self, _: GroupId, _: ReplicaId) -> Option<Arc<dyn RaftEndpoint>> {
        None
    }

    async fn group_call(&self, request: v1::GroupRequest) -> v1::GroupResponse {
        let call = decode_group_request(request).unwrap();
        assert!(matches!(call.op, GroupOp::ObserveMove { job: JOB }), "{:?}", call.op);
        encode_group_response(self.answer(GroupReply::MoveFacts(encode_move_facts(&MoveFacts::default()))))
    }

    async fn issue(&self, _: v1::TimestampRequest) -> Result<drover_types::Issued, Error> {
        unreachable!("these tests need no timestamps")
    }

    /// The first node returns rows only after the request is hedged. The others never respond.
    fn export(
        &self,
        _: v1::ExportRangeVersionsRequest,
    ) -> BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Error>> {
        self.nodes.asked.lock().unwrap().push(self.node.0);
        if self.node != PEERS[0] {
            self.nodes.hedged.notify_one();
            return stream::pending().boxed();
        }
        let nodes = Arc::clone(&self.nodes);
        let rows = ChunkRows::Tracked { from: 0, to: 0, rows: Vec::new() };
        let chunk = Chunk { armed_at: self.node.0, rows, close: None };
        let exported = encode_exported(&Exported { chunk, done: true, change: RowChecksum::default(), listed: 0 });
        let once_hedged = async move {
            nodes.hedged.notified().await;
            Ok(exported)
        };
        stream::once(once_hedged).boxed()
    }

    async fn import(&self, request: v1::ImportRangeVersionsRequest) -> Result<v1::ImportRangeVersionsResponse, Error> {
        let import =
            encode_import_response(&ImportJob::begun(JOB, JobEpoch(1), Interval::all(), ShardId(9), GroupId(2)));
        if request.pass_on {
            self.nodes.passes_on.lock().unwrap().push(self.node.0);
            return Ok(import);
        }
        self.answer(import)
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

struct NoClock;

impl TimestampSource for NoClock {
    fn timestamps(&self, _: u32, _: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        unreachable!("these tests need no timestamps")
    }
}

struct Fixture {
    cluster: Arc<Cluster>,
    nodes: Arc<Nodes>,
    _stop: DropGuard,
    _dir: tempfile::TempDir,
}

impl Fixture {
    async fn new(known: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pool = |node: NodeId| {
            let options = PeerOptions {
                lease: LeaseTerms { promise_ms: 600, trust_ms: 500 },
                ..PeerOptions::new(ClusterId([1; 16]), node, StoreId([node.0 as u8; 16]))
            };
            let identities = PeerIdentities::open(dir.path().join(format!("peers-{node}"))).unwrap();
            PeerPool::new(options, identities, Default::default())
        };
        let nodes = Arc::new(Nodes { leader: Mutex::new(PEERS[0]), known, ..Nodes::default() });
        let peer = |node| Arc::new(Peer { node, nodes: Arc::clone(&nodes) });
        let peers = pool(ME);
        let stop = CancellationToken::new();
        for node in PEERS {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            peers.set_address(node, &listener.local_addr().unwrap().to_string());
            let server = server_builder(&Tuning::default()).add_service(InternalServer::new(pool(node), peer(node)));
            let stopped = stop.clone().cancelled_owned();
            tokio::spawn(server.serve_with_incoming_shutdown(TcpListenerStream::new(listener), stopped));
        }
        let until = Instant::now() + Duration::from_secs(30);
        // A disconnected node would be tried last, or through another node.
        while !PEERS.iter().all(|node| peers.is_connected(*node)) {
            assert!(Instant::now() < until, "the nodes are not connected");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let directory = Arc::new(GroupDirectory::default());
        directory.set_members(GROUP, PEERS.into());
        let group = GROUP;
        let shard = ShardId(1);
        let state = RouteState::Active;
        let route = Route { id: RouteId(1), interval: Interval::all(), group, shard, state };
        let routes = RouteCache::new(RouteMap::new(CatalogVersion::FIRST, vec![route]).unwrap());
        let dispatcher = Arc::new(Dispatcher::new(ME, directory, Arc::clone(&peers), routes));
        let coordinator = Arc::new(Coordinator::new(dispatcher, Arc::new(NoClock), CoordinatorOptions::default()));
        let cluster = Cluster::new(ClusterParts { node: ME, coordinator, peers, here: peer(ME) });
        Self { cluster, nodes, _stop: stop.drop_guard(), _dir: dir }
    }

    /// Sends an import or an observation, and returns the nodes tried, in order, up to the leader.
    async fn asked(&self, imports: bool) -> Vec<u64> {
        let deadline = Instant::now() + Duration::from_secs(30);
        if imports {
            let rows = ChunkRows::Tracked { from: 0, to: 0, rows: Vec::new() };
            let step = MoveStep::ImportChunk(Chunk { armed_at: 1, rows, close: None });
            let command = MoveCommand { job: JOB, epoch: JobEpoch(1), step };
            self.cluster.import(GROUP, &command, deadline).await.unwrap();
        } else {
            self.cluster.observe(GROUP, JOB, deadline).await.unwrap();
        }
        std::mem::take(&mut self.nodes.asked.lock().unwrap())
    }

    fn lead(&self, node: u64) {
        *self.nodes.leader.lock().unwrap() = NodeId(node);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hinted_leader_is_tried_first_until_leadership_changes() {
    for imports in [false, true] {
        let fixture = Fixture::new(true).await;
        fixture.lead(4);
        assert_eq!(fixture.asked(imports).await, [2, 4], "imports: {imports}");
        assert_eq!(fixture.asked(imports).await, [4], "imports: {imports}");
        // Imports and observations share the leader cache.
        assert_eq!(fixture.asked(!imports).await, [4], "imports: {imports}");
        fixture.lead(3);
        assert_eq!(fixture.asked(imports).await, [4, 3], "imports: {imports}");
        assert_eq!(fixture.asked(imports).await, [3], "imports: {imports}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_found_without_a_hint_replaces_the_cached_leader() {
    for imports in [false, true] {
        let fixture = Fixture::new(false).await;
        fixture.lead(3);
        assert_eq!(fixture.asked(imports).await.last(), Some(&3), "imports: {imports}");
        assert_eq!(fixture.asked(imports).await, [3], "imports: {imports}");
        fixture.lead(4);
        let asked = fixture.asked(imports).await;
        assert_eq!((asked.first(), asked.last()), (Some(&3), Some(&4)), "imports: {imports}");
        assert_eq!(fixture.asked(imports).await, [4], "imports: {imports}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_for_an_unreachable_leader_is_forwarded_by_another_node() {
    let fixture = Fixture::new(true).await;
    assert_eq!(fixture.asked(true).await, [2]);
    fixture.cluster.parts.peers.remove(PEERS[0]);
    assert_eq!(fixture.asked(true).await, [0; 0], "the leader was called without a connection");
    let passes_on = std::mem::take(&mut *fixture.nodes.passes_on.lock().unwrap());
    assert!(matches!(passes_on[..], [3 | 4]), "{passes_on:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_export_is_hedged_and_the_first_response_wins() {
    let fixture = Fixture::new(true).await;
    let rows = ExportRows::Tracked { from: 0, sealed_at: None, marks: Arc::default() };
    let budget = ExportBudget { bytes: 1, scanned_bytes: 1 };
    let request = ExportRequest { group: GROUP, job: JOB, armed_at: 1, rows, budget };
    let (node, chunks) = fixture.cluster.export(&request, Prefer::Followers, &Lag::new()).await.unwrap();
    assert_eq!(node, PEERS[0]);
    let from: Vec<u64> = chunks.map(|exported| exported.unwrap().chunk.armed_at).collect().await;
    assert_eq!(from, [2]);
    assert_eq!(*fixture.nodes.asked.lock().unwrap(), [2, 3]);
}

/// The order in which node `me` tries nodes 1 to 3, if it cannot reach the `lost` ones. `lagging` is in order of detection.
fn order(prefer: Prefer, me: u64, leader: Option<u64>, lost: &[u64], lagging: &[u64]) -> Vec<u64> {
    let began = Instant::now();
    let lag = lagging.iter().zip(0..).map(|(node, n)| (NodeId(*node), began + Duration::from_secs(n))).collect();
    let nodes = [1, 2, 3].map(NodeId).into();
    let reachable = |node: NodeId| !lost.contains(&node.0);
    in_order(nodes, prefer, NodeId(me), leader.map(NodeId), reachable, &lag).iter().map(|node| node.0).collect()
}

#[test]
fn nodes_are_ordered_by_reachability_preference_and_locality() {
    // Leader, unreachable nodes, order when preferring followers, order when preferring the leader. The local node is
    // 3.
    type Case = (Option<u64>, &'static [u64], &'static [u64], &'static [u64]);
    let table: [Case; 7] = [
        (None, &[], &[3, 1, 2], &[3, 1, 2]),
        (Some(1), &[], &[3, 2, 1], &[1, 3, 2]),
        (Some(3), &[], &[1, 2, 3], &[3, 1, 2]),
        (Some(1), &[2], &[3, 1, 2], &[1, 3, 2]),
        (Some(2), &[2], &[3, 1, 2], &[3, 1, 2]),
        (Some(3), &[1], &[2, 3, 1], &[3, 2, 1]),
        (Some(3), &[1, 2], &[3, 1, 2], &[3, 1, 2]),
    ];
    for (leader, lost, followers, leaders) in table {
        assert_eq!(order(Prefer::Followers, 3, leader, lost, &[]), followers, "{leader:?} {lost:?}");
        assert_eq!(order(Prefer::Leader, 3, leader, lost, &[]), leaders, "{leader:?} {lost:?}");
    }
}

#[test]
fn every_driver_asks_the_same_follower_for_a_checksum() {
    for me in 1..=3 {
        assert_eq!(order(Prefer::SameFollower, me, Some(1), &[], &[]), [2, 3, 1]);
    }
}

#[test]
fn a_lagging_replica_is_tried_last() {
    // Unreachable nodes, lagging nodes in order of detection, expected order. The local node is 3 and node 1 leads.
    let table: [(&[u64], &[u64], &[u64]); 6] = [
        (&[], &[3], &[1, 2, 3]),
        (&[1], &[], &[3, 2, 1]),
        (&[1], &[3], &[2, 1, 3]),
        (&[1], &[2, 3], &[1, 2, 3]),
        (&[1], &[3, 2], &[1, 3, 2]),
        (&[1], &[3, 2, 1], &[3, 2, 1]),
    ];
    for (lost, lagging, expect) in table {
        assert_eq!(order(Prefer::Leader, 3, Some(1), lost, lagging), expect, "{lost:?} {lagging:?}");
    }
}
