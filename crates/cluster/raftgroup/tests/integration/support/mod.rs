//! Test replicas on the real log and state machine, with a timestamp source that a test can pause. [`Fixture`] runs one
//! replica on the real transport; [`cluster`] runs several in one process, over links that a test can cut.

pub mod cluster;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::RouteMap;
use drover_fsm::{Command, FsmHandle, FsmStateMachine, Grant};
use drover_mvcc::{StoreEnv, StoreEnvOptions, StoreError};
use drover_raftgroup::{AnyNetwork, FloorSource, Group, GroupOptions, GroupParts, OpenError, Sharing, TimestampSource};
use drover_raftlog::gate::FsyncGate;
use drover_raftlog::{LogOptions, NodeLog};
use drover_rafttypes::{Entry, Node, Payload};
use drover_transport::{PeerIdentities, PeerOptions, PeerPool};
use drover_types::{
    CatalogVersion, ClusterId, Error, Error as NodeError, GroupId, Idempotency, Interval, Issued, NodeId, Outcome,
    ReadOp, ReadReply, Reason, ReplicaId, RouteId, ShardId, StoreId, Timestamp, WriteKind, WriteOp,
};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use openraft::storage::{RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Scripted timestamps: `1, 2, 3, …` or values from a list. Requests block from the number `held` on.
pub struct Script {
    pub routes: Mutex<Option<Arc<RouteMap>>>,
    next: Mutex<u64>,
    listed: Mutex<VecDeque<u64>>,
    held: watch::Sender<usize>,
    requests: watch::Sender<usize>,
}

impl Script {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            routes: Mutex::default(),
            next: Mutex::new(1),
            listed: Mutex::default(),
            held: watch::Sender::new(usize::MAX),
            requests: watch::Sender::new(0),
        })
    }

    /// Blocks new requests until [`Script::release`].
    pub fn hold(&self) {
        self.held.send_replace(0);
    }

    /// Answers the requests that have arrived, and blocks later ones.
    pub fn release_waiting(&self) {
        self.held.send_replace(self.requests());
    }

    pub fn release(&self) {
        self.held.send_replace(usize::MAX);
    }

    /// Continues the sequence at `next`.
    pub fn advance_to(&self, next: u64) {
        *self.next.lock() = next;
    }

    /// Returns these timestamps to the next requests, regardless of earlier ones.
    pub fn list(&self, timestamps: impl IntoIterator<Item = u64>) {
        self.listed.lock().extend(timestamps);
    }

    /// Waits until more than `seen` requests have arrived.
    pub async fn wait_for_request(&self, seen: usize) {
        self.requests.subscribe().wait_for(|requests| *requests > seen).await.unwrap();
    }

    pub fn requests(&self) -> usize {
        *self.requests.borrow()
    }
}

pub struct Source(pub Arc<Script>);

impl TimestampSource for Source {
    fn routes(&self) -> Option<Arc<RouteMap>> {
        self.0.routes.lock().clone()
    }

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, NodeError>> {
        self.timestamps(count.max(1), deadline).map_ok(Issued::consecutive).boxed()
    }

    fn timestamps(&self, count: u32, _deadline: Instant) -> BoxFuture<'static, Result<Timestamp, NodeError>> {
        let script = Arc::clone(&self.0);
        let number = self.0.requests();
        script.requests.send_modify(|requests| *requests += 1);
        let mut held = script.held.subscribe();
        async move {
            held.wait_for(|held| number < *held).await.unwrap();
            if let Some(listed) = script.listed.lock().pop_front() {
                return Ok(Timestamp::from_raw(listed));
            }
            let mut next = script.next.lock();
            let first = *next;
            *next += u64::from(count);
            Ok(Timestamp::from_raw(first))
        }
        .boxed()
    }
}

pub struct Fixture {
    pub group: Arc<Group>,
    pub script: Arc<Script>,
    /// The garbage collection floor.
    pub floor: Arc<Mutex<Timestamp>>,
    stop: CancellationToken,
    /// The background task, which still holds the group briefly after it is told to stop.
    duties: tokio::task::JoinHandle<()>,
    log: NodeLog,
    /// The directory, unless the test has its own.
    _dir: Option<tempfile::TempDir>,
}

pub fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

/// Opens the state machine in `dir`, retrying until a stopped replica has released it. openraft's shutdown does not
/// wait for the apply task.
async fn open_state(dir: &Path, group: GroupId) -> (FsmStateMachine, FsmHandle) {
    let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
    let deadline = soon();
    loop {
        let error = match FsmStateMachine::open(env.clone(), &dir.join("state"), group) {
            Ok(opened) => return opened,
            Err(error) => error,
        };
        let is_held = matches!(error.get_ref().and_then(|cause| cause.downcast_ref()), Some(StoreError::InUse { .. }));
        assert!(is_held && Instant::now() < deadline, "{error}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Opens a replica as the only one of its node.
fn open_group(parts: GroupParts) -> BoxFuture<'static, Result<Arc<Group>, OpenError>> {
    let sharing = Arc::new(Sharing::new(&parts.options));
    Group::open(parts, sharing)
}

pub fn observed() -> Option<CatalogVersion> {
    Some(CatalogVersion::FIRST)
}

fn without_housekeeping() -> GroupOptions {
    GroupOptions { housekeeping_interval: Duration::from_secs(3_600), ..GroupOptions::default() }
}

impl Fixture {
    /// As [`Fixture::open`], in a temporary directory.
    pub async fn new() -> Self {
        Self::with(without_housekeeping()).await
    }

    /// Opens the group in `dir`, founds it if it is new, and waits until it leads and owns the whole key space.
    pub async fn open(dir: &Path) -> Self {
        Self::try_open(dir).await.unwrap()
    }

    pub async fn try_open(dir: &Path) -> Result<Self, OpenError> {
        let log = NodeLog::open(&dir.join("log"), LogOptions::default()).unwrap();
        Self::over(dir, log, without_housekeeping()).await
    }

    /// As [`Fixture::open`], with a log whose writes to disk can be held back.
    pub async fn gated(dir: &Path) -> (Self, Arc<FsyncGate>) {
        let (log, gate) = drover_raftlog::gate::open(&dir.join("log"), LogOptions::default()).unwrap();
        (Self::over(dir, log, without_housekeeping()).await.unwrap(), gate)
    }

    /// As [`Fixture::new`], with settings.
    pub async fn with(options: GroupOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = NodeLog::open(&dir.path().join("log"), LogOptions::default()).unwrap();
        let fixture = Self::over(dir.path(), log, options).await.unwrap();
        Self { _dir: Some(dir), ..fixture }
    }

    /// As [`Fixture::with`], over a log that the test has opened.
    pub async fn over(dir: &Path, log: NodeLog, options: GroupOptions) -> Result<Self, OpenError> {
        let id = GroupId(2);
        let (state_machine, fsm) = open_state(dir, id).await;
        let peers = PeerPool::new(
            PeerOptions::new(ClusterId([1; 16]), NodeId(1), StoreId([1; 16])),
            PeerIdentities::open(dir.join("peers")).unwrap(),
            Default::default(),
        );
        let script = Script::new();
        let group = open_group(GroupParts {
            group: id,
            node: NodeId(1),
            log: log.group(id),
            state_machine,
            fsm,
            network: AnyNetwork::new(peers.raft_network(id)),
            timestamps: Arc::new(Source(Arc::clone(&script))),
            clock_lead: drover_raftgroup::clock_lead(),
            options,
        })
        .await?;
        group.run().await;
        if !group.has_raft_state() {
            group.initialize_voters(BTreeMap::from([(1, Node::new("127.0.0.1:1", ReplicaId(1)))])).await.unwrap();
        }
        let stop = CancellationToken::new();
        let grant = Grant {
            interval: Interval::all(),
            route: RouteId(1),
            shard: ShardId(1),
            acquired_version: CatalogVersion::FIRST,
        };
        let floor = Arc::new(Mutex::new(Timestamp::MAX));
        let shared = Arc::clone(&floor);
        let source: FloorSource = Arc::new(move |_, _| std::future::ready(Ok(*shared.lock())).boxed());
        let grants = granted(vec![grant]);
        let duties = tokio::spawn(Arc::clone(&group).perform_duties(grants, source, stop.clone()));
        let mut applied = group.fsm().applied_log_id();
        while !group.fsm().state().bootstrapped || !group.is_leader() {
            // Leadership follows the entries of an election, so some entry is applied after each step.
            let _ = tokio::time::timeout(Duration::from_millis(20), applied.changed()).await;
        }
        Ok(Self { group, script, floor, stop, duties, log, _dir: None })
    }

    pub async fn close(self) {
        self.stop.cancel();
        self.group.shutdown().await;
        self.duties.await.unwrap();
        drop(self.group);
        self.log.close().unwrap();
    }

    /// Returns the logged commands from index `first` on, whether or not they are durable.
    pub async fn logged_from(&self, first: u64) -> Vec<Command> {
        let mut log = self.log.group(GroupId(2));
        let last = log.get_log_state().await.unwrap().last_log_id.map_or(0, |id| id.index);
        let entries = log.get_log_reader().await.try_get_log_entries(first..=last).await.unwrap();
        let command = |entry: Entry| match entry.payload {
            Payload::Normal(bytes) => Some(Command::decode(entry.log_id.index, &bytes).unwrap().1),
            Payload::Blank | Payload::Membership(_) => None,
        };
        entries.into_iter().filter_map(command).collect()
    }

    /// Holds back timestamps, and starts a put that waits for one until the script is released.
    pub async fn pending_put<'a>(&'a self, key: &'a str, value: &'a str) -> BoxFuture<'a, Result<Timestamp, Error>> {
        self.script.hold();
        let requests = self.script.requests();
        let mut write = self.put(key, value).boxed();
        assert!(write.as_mut().now_or_never().is_none());
        self.script.wait_for_request(requests).await;
        write
    }

    pub async fn put(&self, key: &str, value: &str) -> Result<Timestamp, Error> {
        self.write(put(key, value), None).await.map(|outcome| match outcome {
            Outcome::Written { commit_ts } => commit_ts,
            other => panic!("a put returned {other:?}"),
        })
    }

    pub async fn write(&self, kind: WriteKind, key: Option<&'static str>) -> Result<Outcome, Error> {
        let idempotency = key.map(|key| Idempotency { key: key.into(), not_after: Timestamp::from_raw(1 << 40) });
        self.group.serve_write(WriteOp { kind, observed_version: observed(), idempotency }, soon()).await
    }

    pub async fn get(&self, key: &str, at: Option<u64>) -> Result<(Option<String>, Option<Timestamp>), Error> {
        let op = ReadOp::Get { key: key.to_owned().into(), read_ts: at.map(Timestamp::from_raw) };
        match self.group.serve_read(op, observed(), None, soon()).await? {
            ReadReply::Get { version, read_ts } => {
                Ok((version.map(|version| String::from_utf8(version.value.to_vec()).unwrap()), read_ts))
            }
            other => panic!("a get returned {other:?}"),
        }
    }
}

/// Whether `read` stays pending while several reads of the unwritten `key` complete. They use the same path, so a read
/// that waited only for its proof would finish after the first of them.
pub async fn waits<T>(fixture: &Fixture, read: &mut (impl Future<Output = T> + Unpin), key: &str) -> bool {
    for _ in 0..5 {
        if !futures::poll!(&mut *read).is_pending() {
            return false;
        }
        assert_eq!(fixture.get(key, None).await.unwrap(), (None, None), "a read of another key does not wait");
    }
    futures::poll!(read).is_pending()
}

pub fn put(key: &str, value: &str) -> WriteKind {
    WriteKind::Put { key: key.to_owned().into(), value: value.to_owned().into(), ttl_ms: None }
}

pub fn reason(error: &Error) -> (Reason, bool) {
    (error.reason, error.is_unknown())
}

pub fn granted(grants: Vec<drover_fsm::Grant>) -> drover_raftgroup::GrantSource {
    Arc::new(move || Box::pin(std::future::ready(Ok(Some(grants.clone())))))
}

/// Lets the safe point advance as far as the group wants.
pub fn no_floor() -> drover_raftgroup::FloorSource {
    Arc::new(|wanted, _| Box::pin(std::future::ready(Ok(wanted))))
}
