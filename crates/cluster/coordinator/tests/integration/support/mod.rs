//! Test fixture: one node with two groups on the real log and state machine, a coordinator, and a timestamp source that
//! can run a hook on each request.

mod catalog;
pub mod moving;
pub mod peer;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::{Route, RouteMap, RouteState};
use drover_coordinator::oracle::{OracleNetwork, Spacing};
use drover_coordinator::{Coordinator, CoordinatorOptions, Dispatcher, GroupDirectory, Replica, RouteCache};
use drover_fsm::{FsmStateMachine, Grant};
use drover_mvcc::{StoreEnv, StoreEnvOptions};
use drover_raftgroup::{AnyNetwork, Group, GroupOptions, GroupParts, TimestampSource};
use drover_raftlog::{LogOptions, NodeLog};
use drover_rafttypes::Node;
use drover_transport::{PeerIdentities, PeerOptions, PeerPool};
use drover_types::{
    Attempt, CatalogVersion, ClusterId, End, Error, GroupId, Interval, Issued, KeyspaceId, Mutation, NodeId, Outcome,
    PhysicalMs, ReadOp, ReadReply, ReadSet, ReplicaId, RouteId, ShardId, StoreId, Timestamp, TxnDecide, TxnId,
    TxnPrepare, TxnRef, TxnStatus, TxnUpdate, TxnWrite, WriteKind, WriteOp,
};
use drover_wire::{CommitRequest, Request};
use futures::FutureExt;
use futures::future::BoxFuture;
pub use moving::*;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Owns the keys below "m".
pub const LEFT: GroupId = GroupId(2);
/// Owns the keys from "m" on.
pub const RIGHT: GroupId = GroupId(3);
pub const V1: Option<CatalogVersion> = Some(CatalogVersion::FIRST);
pub const TTL: Duration = Duration::from_secs(10);

pub fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

/// Runs after the coordinator's timestamp is issued and before the coordinator receives it.
pub type Hook = Box<dyn Fn(Timestamp) -> BoxFuture<'static, ()> + Send + Sync>;

/// Issues consecutive timestamps.
pub struct Clock {
    pub next: AtomicU64,
    pub hook: Mutex<Option<Arc<Hook>>>,
    /// Groups get no timestamps while this is set.
    pub held: watch::Sender<bool>,
    pub asked: watch::Sender<usize>,
}

impl Clock {
    pub fn issue(&self, count: u64) -> Timestamp {
        Timestamp::from_raw(self.next.fetch_add(count, Ordering::SeqCst))
    }

    /// Advances the clock by `by` plus one millisecond.
    pub fn advance(&self, by: Duration) {
        let now = Timestamp::from_raw(self.next.load(Ordering::SeqCst));
        let ms = now.physical().unix_ms() + u64::try_from(by.as_millis()).unwrap() + 1;
        self.next.store(Timestamp::new(PhysicalMs::new(ms).unwrap(), 0).raw(), Ordering::SeqCst);
    }
}

pub struct ForGroups(Arc<Clock>);

impl TimestampSource for ForGroups {
    fn timestamps(&self, count: u32, _deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        let clock = Arc::clone(&self.0);
        clock.asked.send_modify(|asked| *asked += 1);
        let mut held = clock.held.subscribe();
        async move {
            held.wait_for(|held| !*held).await.unwrap();
            Ok(clock.issue(u64::from(count)))
        }
        .boxed()
    }
}

pub struct ForCoordinator(Arc<Clock>);

impl TimestampSource for ForCoordinator {
    fn timestamps(&self, count: u32, _deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        let clock = Arc::clone(&self.0);
        async move {
            let issued = clock.issue(u64::from(count));
            let hook = clock.hook.lock().clone();
            if let Some(hook) = hook {
                hook(issued).await;
            }
            Ok(issued)
        }
        .boxed()
    }
}

/// An oracle on another node, as an oracle client sees it.
pub struct OverNetwork(pub Arc<Clock>);

impl OracleNetwork for OverNetwork {
    fn candidates(&self) -> Vec<NodeId> {
        vec![NodeId(1)]
    }

    fn issue(&self, _: NodeId, count: u32, _: Spacing, _: Instant) -> BoxFuture<'_, Result<Issued, Error>> {
        std::future::ready(Ok(Issued::consecutive(self.0.issue(u64::from(count))))).boxed()
    }
}

/// Sends requests as a native client does.
pub trait Native {
    async fn handle(&self, request: Request, deadline: Instant) -> Result<drover_coordinator::Answer, Error>;

    async fn commit(&self, request: CommitRequest, deadline: Instant) -> Result<Timestamp, Error> {
        match self.handle(Request::Commit(request), deadline).await? {
            drover_coordinator::Answer::Committed(commit_ts) => Ok(commit_ts),
            other => panic!("{other:?}"),
        }
    }
}

impl Native for Arc<Coordinator> {
    async fn handle(&self, request: Request, deadline: Instant) -> Result<drover_coordinator::Answer, Error> {
        self.execute(drover_coordinator::keyspace::Sender::Native, request, None, deadline, &|_| Ok(())).await
    }
}

/// Gets timestamps as a node does.
pub struct ThroughClient(pub Arc<drover_coordinator::oracle::OracleClient>);

impl TimestampSource for ThroughClient {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        self.issue(count, deadline).map(|issued| Ok(issued?.first)).boxed()
    }

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        self.0.request(count, Spacing::Multiples, deadline).boxed()
    }
}

pub struct Fixture {
    pub coordinator: Arc<Coordinator>,
    pub clock: Arc<Clock>,
    pub groups: BTreeMap<GroupId, Arc<Group>>,
    peers: Arc<PeerPool>,
    stop: CancellationToken,
    _stop: tokio_util::sync::DropGuard,
    log: NodeLog,
    dir: tempfile::TempDir,
}

pub fn side(id: GroupId) -> Interval {
    match id {
        LEFT => Interval::new("", End::Key("m".into())).unwrap(),
        _ => Interval::new("m", End::Unbounded).unwrap(),
    }
}

pub async fn open(
    dir: &Path,
    id: GroupId,
    log: &NodeLog,
    clock: &Arc<Clock>,
    peers: &Arc<PeerPool>,
    options: GroupOptions,
) -> Arc<Group> {
    let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
    let (state_machine, fsm) = FsmStateMachine::open(env, &dir.join(id.to_string()), id).unwrap();
    let parts = GroupParts {
        group: id,
        node: NodeId(1),
        log: log.group(id),
        state_machine,
        fsm,
        network: AnyNetwork::new(peers.raft_network(id)),
        timestamps: Arc::new(ForGroups(Arc::clone(clock))),
        clock_lead: drover_raftgroup::clock_lead(),
        options: GroupOptions { housekeeping_interval: Duration::from_secs(3_600), ..options },
    };
    let sharing = Arc::new(drover_raftgroup::Sharing::new(&parts.options));
    let group = Group::open(parts, sharing).await.unwrap();
    group.run().await;
    group.initialize_voters(BTreeMap::from([(1, Node::new("127.0.0.1:1", ReplicaId(1)))])).await.unwrap();
    group
}

/// Waits until `group` leads and owns `grants`, then registers it.
async fn start(group: &Arc<Group>, grants: Vec<Grant>, directory: &GroupDirectory, stop: &CancellationToken) {
    let grants = Arc::new(move || futures::future::ok(Some(grants.clone())).boxed());
    let floor = Arc::new(|wanted, _| futures::future::ok(wanted).boxed());
    tokio::spawn(Arc::clone(group).perform_duties(grants, floor, stop.clone()));
    let mut applied = group.fsm().applied_log_id();
    while !group.fsm().state().bootstrapped || !group.is_leader() {
        let _ = tokio::time::timeout(Duration::from_millis(20), applied.changed()).await;
    }
    directory.set(group.id(), Replica::Running(Arc::clone(group)));
    directory.set_members(group.id(), vec![NodeId(1)]);
}

impl Fixture {
    pub async fn new() -> Self {
        let options = CoordinatorOptions { txn_lock_ttl: TTL, ..CoordinatorOptions::default() };
        Self::with(options, GroupOptions::default()).await
    }

    pub async fn with(options: CoordinatorOptions, group_options: GroupOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = NodeLog::open(&dir.path().join("log"), LogOptions::default()).unwrap();
        let peer_options = PeerOptions::new(ClusterId([1; 16]), NodeId(1), StoreId([1; 16]));
        let peers =
            PeerPool::new(peer_options, PeerIdentities::open(dir.path().join("peers")).unwrap(), Default::default());
        let clock = Arc::new(Clock {
            next: AtomicU64::new(Timestamp::new(PhysicalMs::new(1_000_000).unwrap(), 1).raw()),
            hook: Mutex::new(None),
            held: watch::Sender::new(false),
            asked: watch::Sender::new(0),
        });
        let stop = CancellationToken::new();
        let directory = Arc::new(GroupDirectory::default());
        let mut groups = BTreeMap::new();
        let mut routes = Vec::new();
        for id in [LEFT, RIGHT] {
            let group = open(dir.path(), id, &log, &clock, &peers, group_options.clone()).await;
            let route = RouteId(id.0);
            let shard = ShardId(id.0);
            let grant = Grant { interval: side(id), route, shard, acquired_version: CatalogVersion::FIRST };
            start(&group, vec![grant], &directory, &stop).await;
            routes.push(Route { id: route, interval: side(id), group: id, shard, state: RouteState::Active });
            groups.insert(id, group);
        }
        let cache = RouteCache::new(RouteMap::new(CatalogVersion::FIRST, routes).unwrap());
        let dispatcher = Arc::new(Dispatcher::new(NodeId(1), directory, Arc::clone(&peers), cache));
        let source = Arc::new(ForCoordinator(Arc::clone(&clock)));
        let coordinator = Arc::new(Coordinator::new(dispatcher, source, options));
        Self { coordinator, clock, groups, peers, _stop: stop.clone().drop_guard(), stop, log, dir }
    }

    pub fn on_timestamp(&self, hook: impl Fn(Timestamp) -> BoxFuture<'static, ()> + Send + Sync + 'static) {
        *self.clock.hook.lock() = Some(Arc::new(Box::new(hook)));
    }

    pub fn group(&self, key: &str) -> Arc<Group> {
        Arc::clone(&self.groups[if key < "m" { &LEFT } else { &RIGHT }])
    }

    pub async fn put(&self, key: &'static str, value: &'static str) -> Result<Outcome, Error> {
        put(&self.group(key), key, value).await
    }

    /// Reads a key at `at` without resolving locks.
    pub async fn value_at(&self, key: &'static str, at: Timestamp) -> Result<Option<Bytes>, Error> {
        read(&self.group(key), key, at).await
    }

    /// A timestamp that the coordinator knows to have been issued.
    pub async fn now(&self) -> Timestamp {
        self.coordinator.next_timestamp(soon()).await.unwrap()
    }

    pub async fn commit(&self, request: CommitRequest) -> Result<Timestamp, Error> {
        self.coordinator.commit(request, soon()).await
    }

    /// Waits until no lock is left. A commit cleans up its locks after it responds.
    pub async fn unlocked(&self) {
        for group in self.groups.values() {
            let mut applied = group.fsm().applied_log_id();
            while group.fsm().state().locks > 0 {
                tokio::time::timeout_at(soon().into(), applied.changed()).await.expect("a lock is left").unwrap();
            }
        }
    }

    /// Simulates another coordinator that stops after its prepares.
    pub async fn prepare(&self, id: u8, start_ts: Timestamp, keys: &[&'static str]) -> TxnRef {
        let txn = TxnRef { id: TxnId([id; 16]), attempt: Attempt { number: 1, coordinator: 1 } };
        for key in keys {
            let prepare = TxnPrepare {
                txn,
                start_ts,
                primary: keys[0].into(),
                fingerprint: 0,
                ttl_ms: u64::try_from(TTL.as_millis()).unwrap(),
                supersedes: false,
                mutations: vec![set(key, "prepared")],
                blind: Vec::new(),
            };
            let kind = WriteKind::Txn(Box::new(TxnWrite::Prepare(prepare)));
            write(&self.group(key), kind).await.unwrap();
        }
        txn
    }

    /// Reads a key at `at` through the coordinator, which resolves locks.
    pub async fn coordinator_value(&self, key: &'static str, at: Timestamp) -> Option<Bytes> {
        let options = drover_wire::ReadOptions { read_ts: Some(at), timeout_ms: None };
        let get = drover_wire::Request::Get { key: key.into(), options };
        match self.coordinator.handle(get, soon()).await.unwrap() {
            drover_coordinator::Answer::Get { version, .. } => version.map(|version| version.value),
            other => panic!("{other:?}"),
        }
    }

    pub async fn status(&self, id: u8, primary: &'static str) -> TxnStatus {
        self.coordinator.read_txn_status(KeyspaceId::DEFAULT, TxnId([id; 16]), &primary.into(), soon()).await.unwrap()
    }

    /// Counts the coordinator's timestamp requests from now on.
    pub fn counting(&self) -> watch::Receiver<usize> {
        let (count, counted) = watch::channel(0);
        self.on_timestamp(move |_| {
            count.send_modify(|count| *count += 1);
            std::future::ready(()).boxed()
        });
        counted
    }

    /// Commits what another coordinator has prepared in the left group, at `commit_ts`.
    pub async fn decide(&self, txn: TxnRef, start_ts: Timestamp, keys: &[&'static str], commit_ts: Timestamp) {
        let keys = keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        let decide = TxnDecide { txn, start_ts, commit_ts, fingerprint: 0, keys, remote: Vec::new() };
        let kind = WriteKind::Txn(Box::new(TxnWrite::Decide(decide)));
        assert_eq!(write(&self.groups[&LEFT], kind).await, Ok(Outcome::TxnCommitted { commit_ts }));
    }

    /// Waits for a transaction's outcome and returns it.
    pub async fn outcome(&self, id: u8, primary: &'static str) -> TxnStatus {
        let mut applied = self.group(primary).fsm().applied_log_id();
        loop {
            match self.status(id, primary).await {
                TxnStatus::Nothing | TxnStatus::Prepared { .. } => {
                    tokio::time::timeout_at(soon().into(), applied.changed()).await.expect("no outcome").unwrap();
                }
                outcome => return outcome,
            }
        }
    }
}

pub async fn write(group: &Group, kind: WriteKind) -> Result<Outcome, Error> {
    group.serve_write(WriteOp { kind, observed_version: V1, idempotency: None }, soon()).await
}

pub async fn put(group: &Group, key: &'static str, value: &'static str) -> Result<Outcome, Error> {
    write(group, WriteKind::Put { key: key.into(), value: value.into(), ttl_ms: None }).await
}

pub async fn read(group: &Group, key: &'static str, at: Timestamp) -> Result<Option<Bytes>, Error> {
    match group.serve_read(ReadOp::Get { key: key.into(), read_ts: Some(at) }, V1, None, soon()).await? {
        ReadReply::Get { version, .. } => Ok(version.map(|version| version.value)),
        other => panic!("{other:?}"),
    }
}

pub fn set(key: &'static str, value: &'static str) -> Mutation {
    Mutation { key: key.into(), update: TxnUpdate::Put { value: value.into(), ttl_ms: None } }
}

pub fn request(id: u8, start_ts: Timestamp, mutations: Vec<Mutation>, reads: &[&'static str]) -> CommitRequest {
    CommitRequest {
        feed_acks: Vec::new(),
        id: TxnId([id; 16]),
        number: 1,
        start_ts,
        mutations,
        reads: ReadSet {
            keys: reads.iter().map(|key| Bytes::from_static(key.as_bytes())).collect(),
            intervals: vec![],
        },
        timeout_ms: None,
    }
}
