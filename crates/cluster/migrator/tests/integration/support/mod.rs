//! Test fixture: one node with a migrator, the default group, two groups that own keys and one that owns none, on the
//! real log and state machine. Chunks pass through the node's own service, where a test can delay or hold them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::job::{JobEvent, JobOptions, SplitJob};
use drover_catalog::{
    Bootstrap, BootstrapNode, CatalogCommandKind, CatalogSettings, MOVES_RANGES, RegisterNode, RequestId, Route,
    RouteMap, RouteState, StartJob, features,
};
use drover_coordinator::op::catalog::Command;
use drover_coordinator::{
    Answer, Coordinator, CoordinatorOptions, Dispatcher, GroupDirectory, Replica, RouteCache, op,
};
use drover_fsm::codec::table::decode_id;
use drover_fsm::moving::{ChunkRows, ExportRows, MoveStep};
use drover_fsm::{
    FsmStateMachine, Grant, decode_export, decode_import_request, encode_exported, encode_import_response,
};
use drover_migrator::{Cluster, ClusterParts, Migrator, MigratorOptions};
use drover_mvcc::{StoreEnv, StoreEnvOptions};
use drover_raftgroup::{AnyNetwork, Group, GroupOptions, GroupParts, TimestampSource};
use drover_raftlog::{LogOptions, NodeLog};
use drover_rafttypes::Node;
use drover_transport::{NodeService, PeerIdentities, PeerOptions, PeerPool, RaftEndpoint};
use drover_types::{
    CatalogVersion, ClusterId, End, Error, GroupId, Interval, JobId, KeyspaceStep, NodeId, PhysicalMs, Reason,
    ReplicaId, RouteId, ShardId, StoreId, Timestamp, WriteKind,
};
use drover_wire::proto::v1;
use drover_wire::{GroupCall, GroupOp, Request, WriteOptions, decode_group_request, encode_group_response};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

pub const ME: NodeId = NodeId(1);
/// Owns the keys below "m".
pub const LEFT: GroupId = GroupId(2);
/// Owns the keys from "m" on.
pub const RIGHT: GroupId = GroupId(3);
/// Owns nothing.
pub const SPARE: GroupId = GroupId(4);
const GROUPS: [GroupId; 4] = [GroupId::DEFAULT, LEFT, RIGHT, SPARE];
/// Timeout for every wait.
const TIMEOUT: Duration = Duration::from_secs(120);

pub fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

pub fn range(start: &'static str, end: &'static str) -> Interval {
    Interval::new(start, if end.is_empty() { End::Unbounded } else { End::Key(end.into()) }).unwrap()
}

/// Issues consecutive timestamps.
struct Clock(AtomicU64);

impl TimestampSource for Clock {
    fn timestamps(&self, count: u32, _deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        let first = Timestamp::from_raw(self.0.fetch_add(u64::from(count), Ordering::SeqCst));
        std::future::ready(Ok(first)).boxed()
    }
}

/// The local node service that the migrator calls.
pub struct LocalService {
    directory: Arc<GroupDirectory>,
    dir: PathBuf,
    /// Extra latency of each import.
    pub import_latency: Duration,
    /// Which chunks are currently held.
    pub held: watch::Sender<Held>,
    /// Number of chunks received.
    pub received: AtomicUsize,
    /// Number of chunks that the target rejected.
    pub refused: AtomicUsize,
    /// The tracker position at which each export of tracked writes began.
    pub exported_from: watch::Sender<Vec<u64>>,
    /// The keyspace steps received.
    pub steps: watch::Sender<Vec<GroupCall>>,
}

/// Which chunks the service holds or rejects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    Nothing,
    /// The chunk that closes the import.
    Last,
    All,
    /// The first chunk received.
    First,
    /// Backfills and chunks of tracked writes are rejected, as if the disk had filled up.
    Refused,
    /// Backfills and table files are acknowledged but write nothing.
    Lost,
}

#[tonic::async_trait]
impl NodeService for LocalService {
    fn raft(&self, _: GroupId, _: ReplicaId) -> Option<Arc<dyn RaftEndpoint>> {
        None
    }

    async fn group_call(&self, request: v1::GroupRequest) -> v1::GroupResponse {
        let mut call = decode_group_request(request).unwrap();
        self.steps.send_modify(|steps| steps.push(call.clone()));
        if let GroupOp::Keyspace { step: KeyspaceStep::Backfill(changes), .. } = &mut call.op {
            match *self.held.borrow() {
                Held::Refused => {
                    return encode_group_response(Err(Error::definite(Reason::DiskFull, "the disk is full")));
                }
                Held::Lost => changes.clear(),
                _ => {}
            }
        }
        encode_group_response(self.directory.execute(call, None, soon()).await)
    }

    async fn issue(&self, _: v1::TimestampRequest) -> Result<drover_types::Issued, Error> {
        unreachable!("timestamp requests go through the coordinator")
    }

    fn export(
        &self,
        request: v1::ExportRangeVersionsRequest,
    ) -> BoxStream<'static, Result<v1::ExportRangeVersionsResponse, Error>> {
        let request = decode_export(request).unwrap();
        if let ExportRows::Tracked { from, .. } = request.rows {
            self.exported_from.send_modify(|starts| starts.push(from));
        }
        let group = self.directory.serving(request.group).unwrap();
        group.export_chunks(request).map_ok(|exported| encode_exported(&exported)).boxed()
    }

    async fn import(&self, request: v1::ImportRangeVersionsRequest) -> Result<v1::ImportRangeVersionsResponse, Error> {
        let first = self.received.fetch_add(1, Ordering::SeqCst) == 0;
        let group = self.directory.serving(GroupId(request.group_id))?;
        let command = decode_import_request(request)?;
        let (last, listed) = match &command.step {
            MoveStep::ImportChunk(chunk) => (chunk.close.is_some(), matches!(chunk.rows, ChunkRows::Tracked { .. })),
            _ => (false, false),
        };
        let passes = |held: &Held| match held {
            Held::Nothing | Held::Refused | Held::Lost => true,
            Held::Last => !last,
            Held::First => !first,
            Held::All => false,
        };
        let held = *self.held.subscribe().wait_for(passes).await.unwrap();
        if held == Held::Refused && listed {
            return Err(Error::definite(Reason::DiskFull, "the disk is full"));
        }
        if !self.import_latency.is_zero() {
            tokio::time::sleep(self.import_latency).await;
        }
        let import = group.import_chunk(command, soon()).await;
        self.refused.fetch_add(import.is_err().into(), Ordering::SeqCst);
        Ok(encode_import_response(&import?))
    }

    async fn write_table(&self, request: v1::WriteTableRequest) -> Result<v1::WriteTableResponse, Error> {
        let group = self.directory.serving(GroupId(request.group_id))?;
        let id = decode_id(request.file).unwrap();
        if *self.held.borrow() == Held::Lost {
            return Ok(v1::WriteTableResponse { received_bytes: id.bytes });
        }
        Ok(v1::WriteTableResponse { received_bytes: group.write_table_part(id, request.offset, request.data).await? })
    }

    async fn read_table(&self, _: v1::ReadTableRequest) -> Result<v1::ReadTableResponse, Error> {
        unreachable!("no table is fetched")
    }

    fn room_for_snapshot(&self, _: u64) -> Result<(), Error> {
        Ok(())
    }

    fn snapshot_staging_dir(&self, group: GroupId) -> PathBuf {
        self.dir.join(format!("snapshots-{group}"))
    }
}

pub struct Fixture {
    pub coordinator: Arc<Coordinator>,
    pub groups: BTreeMap<GroupId, Arc<Group>>,
    pub directory: Arc<GroupDirectory>,
    pub here: Arc<LocalService>,
    /// Who sends the catalog commands.
    pub actor: &'static str,
    uses_tables: bool,
    clock: Arc<Clock>,
    cluster: Arc<Cluster>,
    _stop: DropGuard,
    _log: NodeLog,
    _dir: tempfile::TempDir,
}

fn side(id: GroupId) -> Interval {
    if id == LEFT { range("", "m") } else { range("m", "") }
}

fn routes() -> Vec<Route> {
    let route = |id: GroupId| Route {
        id: RouteId(id.0),
        interval: side(id),
        group: id,
        shard: ShardId(id.0),
        state: RouteState::Active,
    };
    [LEFT, RIGHT].map(route).into()
}

async fn open(dir: &Path, id: GroupId, log: &NodeLog, clock: &Arc<Clock>, peers: &Arc<PeerPool>) -> Arc<Group> {
    let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
    let (state_machine, fsm) = FsmStateMachine::open(env, &dir.join(id.to_string()), id).unwrap();
    let parts = GroupParts {
        group: id,
        node: ME,
        log: log.group(id),
        state_machine,
        fsm,
        network: AnyNetwork::new(peers.raft_network(id)),
        timestamps: Arc::clone(clock) as Arc<dyn TimestampSource>,
        clock_lead: drover_raftgroup::clock_lead(),
        options: GroupOptions { housekeeping_interval: Duration::from_secs(3_600), ..GroupOptions::default() },
    };
    let sharing = Arc::new(drover_raftgroup::Sharing::new(&parts.options));
    let group = Group::open(parts, sharing).await.unwrap();
    group.run().await;
    group.initialize_voters(BTreeMap::from([(ME.0, Node::new("127.0.0.1:1", ReplicaId(1)))])).await.unwrap();
    group
}

impl Fixture {
    /// Starts a node that delays each import by `import_latency`.
    pub async fn new(import_latency: Duration) -> Self {
        Self::with(true, import_latency).await
    }

    /// Like [`Fixture::new`], but copies every chunk through the log.
    pub async fn without_tables(import_latency: Duration) -> Self {
        Self::with(false, import_latency).await
    }

    async fn with(uses_tables: bool, import_latency: Duration) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = NodeLog::open(&dir.path().join("log"), LogOptions::default()).unwrap();
        let peer_options = PeerOptions::new(ClusterId([1; 16]), ME, StoreId([1; 16]));
        let peers =
            PeerPool::new(peer_options, PeerIdentities::open(dir.path().join("peers")).unwrap(), Default::default());
        let now = Timestamp::new(PhysicalMs::new(1_000_000).unwrap(), 1).raw();
        let clock = Arc::new(Clock(AtomicU64::new(now)));
        let stop = CancellationToken::new();
        let directory = Arc::new(GroupDirectory::default());
        let mut groups = BTreeMap::new();
        for id in GROUPS {
            let group = open(dir.path(), id, &log, &clock, &peers).await;
            let of_group = routes().into_iter().filter(|route| route.group == id);
            let grants = of_group.map(|route| Grant {
                interval: route.interval,
                route: route.id,
                shard: route.shard,
                acquired_version: CatalogVersion::FIRST,
            });
            let grants = Vec::from_iter(grants);
            let grants: drover_raftgroup::GrantSource =
                Arc::new(move || futures::future::ok(Some(grants.clone())).boxed());
            let floor: drover_raftgroup::FloorSource = Arc::new(|wanted, _| futures::future::ok(wanted).boxed());
            tokio::spawn(Arc::clone(&group).perform_duties(grants, floor, stop.clone()));
            let mut applied = group.fsm().applied_log_id();
            while !group.fsm().state().bootstrapped || !group.is_leader() {
                let _ = tokio::time::timeout(Duration::from_millis(20), applied.changed()).await;
            }
            directory.set(id, Replica::Running(Arc::clone(&group)));
            directory.set_members(id, vec![ME]);
            groups.insert(id, group);
        }
        let cache = RouteCache::new(RouteMap::new(CatalogVersion::FIRST, routes()).unwrap());
        tokio::spawn(follow(Arc::clone(&groups[&GroupId::DEFAULT]), Arc::clone(&cache), stop.clone()));
        let dispatcher = Arc::new(Dispatcher::new(ME, Arc::clone(&directory), Arc::clone(&peers), cache));
        let timestamps = Arc::clone(&clock);
        let coordinator = Arc::new(Coordinator::new(dispatcher, timestamps, CoordinatorOptions::default()));
        let here = Arc::new(LocalService {
            directory: Arc::clone(&directory),
            dir: dir.path().to_owned(),
            import_latency,
            held: watch::Sender::new(Held::Nothing),
            received: AtomicUsize::new(0),
            refused: AtomicUsize::new(0),
            exported_from: watch::Sender::default(),
            steps: watch::Sender::default(),
        });
        let cluster = Cluster::new(ClusterParts {
            node: ME,
            coordinator: Arc::clone(&coordinator),
            peers,
            here: Arc::clone(&here) as Arc<dyn NodeService>,
        });
        let _stop = stop.drop_guard();
        let _log = log;
        let _dir = dir;
        let fixture = Self {
            coordinator,
            groups,
            directory,
            here,
            actor: "test",
            uses_tables,
            clock,
            cluster,
            _stop,
            _log,
            _dir,
        };
        fixture.found().await;
        fixture
    }

    /// Creates the catalog, and registers this node.
    async fn found(&self) {
        let address = BootstrapNode { address: "a:1".to_owned(), admin_address: "a:2".to_owned() };
        let bootstrap = Bootstrap {
            settings: CatalogSettings::default(),
            routes: routes(),
            groups: GROUPS.map(|id| (id, BTreeSet::from([ME]))).into(),
            nodes: BTreeMap::from([(ME, address)]),
        };
        self.catalog(CatalogCommandKind::Bootstrap(Box::new(bootstrap))).await;
        self.register(&[MOVES_RANGES]).await;
    }

    /// Registers this node with `capabilities`.
    pub async fn register(&self, capabilities: &[&str]) {
        let register = RegisterNode {
            node: Some(ME),
            store: StoreId([1; 16]),
            address: "a:1".to_owned(),
            admin_address: "a:2".to_owned(),
            version: features::BASELINE,
            capabilities: capabilities.iter().map(|name| (*name).to_owned()).collect(),
        };
        self.catalog(CatalogCommandKind::RegisterNode(register)).await;
    }

    /// Drives jobs until the guard is dropped.
    pub fn drive(&self, options: MigratorOptions) -> DropGuard {
        let stop = CancellationToken::new();
        let options = MigratorOptions { uses_tables: self.uses_tables, ..options };
        let migrator = Migrator::new(Arc::clone(&self.cluster), options);
        tokio::spawn(migrator.run(Arc::clone(self.default_group()), stop.clone()));
        stop.drop_guard()
    }

    /// Advances the oracle by `time`, in whole milliseconds.
    pub fn pass(&self, time: Duration) {
        let ms = PhysicalMs::new(time.as_millis().try_into().unwrap()).unwrap();
        self.clock.0.fetch_add(Timestamp::new(ms, 0).raw(), Ordering::SeqCst);
    }

    pub fn default_group(&self) -> &Arc<Group> {
        &self.groups[&GroupId::DEFAULT]
    }

    pub async fn catalog<R>(&self, command: impl Into<Command<R>>) -> R {
        let request = RequestId(rand::random());
        self.coordinator.change_catalog(request, self.actor.to_owned(), command, soon()).await.unwrap()
    }

    /// Starts a job that moves `interval` to `target`.
    pub async fn start(&self, interval: Interval, target: GroupId, options: JobOptions) -> JobId {
        let catalog = Arc::clone(&self.default_group().fsm().catalog().borrow());
        let (expected_version, route) = {
            let map = catalog.routes().unwrap();
            (map.version(), map.route_of(interval.start()).id)
        };
        let start = StartJob { expected_version, route, interval, target, options };
        self.catalog(op::catalog::job(CatalogCommandKind::StartJob(start))).await.id
    }

    /// Sends an operator's event to a job.
    pub async fn send_event(&self, job: JobId, event: JobEvent) {
        self.catalog(CatalogCommandKind::JobEvent { job, epoch: None, event }).await;
    }

    /// Waits until the job satisfies the predicate.
    pub async fn job(&self, id: JobId, predicate: impl Fn(&SplitJob) -> bool) -> SplitJob {
        let mut catalog = self.default_group().fsm().catalog();
        let wanted = catalog.wait_for(|catalog| catalog.job(id).is_some_and(|job| predicate(job)));
        let found = tokio::time::timeout_at(soon().into(), wanted).await.map(|known| Arc::clone(&known.unwrap()));
        match found {
            Ok(catalog) => SplitJob::clone(catalog.job(id).unwrap()),
            Err(_) => panic!("{:?}", self.default_group().fsm().catalog().borrow().job(id)),
        }
    }

    /// Waits until the group's state satisfies the predicate.
    pub async fn state(&self, group: GroupId, predicate: impl Fn(&drover_fsm::GroupState) -> bool) {
        let group = &self.groups[&group];
        let mut applied = group.fsm().applied_log_id();
        while !predicate(&group.fsm().state()) {
            let changed = tokio::time::timeout_at(soon().into(), applied.changed());
            changed.await.unwrap_or_else(|_| panic!("{:?}", group.fsm().state().moves)).unwrap();
        }
    }

    /// The wait reason that the job's driver last reported.
    pub fn waits_for(&self, job: JobId) -> String {
        self.directory.jobs().get(&[job]).pop().map(|known| known.waits_for).unwrap_or_default()
    }

    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        let kind = WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: None };
        let request = Request::Write { kind, options: WriteOptions::default() };
        match self
            .coordinator
            .execute(drover_coordinator::keyspace::Sender::Native, request, None, soon(), &|_| Ok(()))
            .await?
        {
            Answer::Written { .. } => Ok(()),
            other => panic!("{other:?}"),
        }
    }
}

/// Feeds catalog changes to the route cache.
async fn follow(group: Arc<Group>, routes: Arc<RouteCache>, stop: CancellationToken) {
    let mut catalog = group.fsm().catalog();
    loop {
        routes.follow(&catalog.borrow_and_update());
        tokio::select! {
            () = stop.cancelled() => return,
            changed = catalog.changed() => if changed.is_err() { return },
        }
    }
}
