//! Several replicas of one group in one process. Messages pass directly between their Raft nodes if both are running
//! and their link is not cut.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use drover_fsm::Grant;
use drover_raftgroup::{AnyNetwork, ClockLead, Group, GroupOptions, GroupParts, GroupRaft};
use drover_raftlog::gate::FsyncGate;
use drover_raftlog::{LogOptions, NodeLog};
use drover_rafttypes::{Acknowledgements, Node, SnapshotDir, TypeConfig, Vote, VoteCount, VoteCounter};
use drover_types::{
    CatalogVersion, Error, GroupId, Interval, NodeId, Outcome, ReadOp, ReadReply, Reason, ReplicaId, RouteId, ShardId,
    Timestamp, WriteOp,
};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{Script, Source, observed, open_group, open_state, put};

const GROUP: GroupId = GroupId(2);

/// Options with election timeouts long enough to avoid spurious elections during a test.
pub fn long_timeouts() -> GroupOptions {
    GroupOptions { election_min_ms: 1_000, election_max_ms: 2_500, lease_margin_ms: 200, ..GroupOptions::default() }
}

/// The running replicas and the cut links.
#[derive(Default)]
struct Links {
    rafts: Mutex<BTreeMap<u64, GroupRaft>>,
    votes: Mutex<BTreeMap<u64, Arc<VoteCounter>>>,
    /// For each cut link, whether polls still pass.
    cut: Mutex<BTreeMap<(u64, u64), bool>>,
    /// How many snapshots were sent.
    snapshots: AtomicUsize,
    /// Snapshots wait for this lock.
    snapshot_gate: Arc<tokio::sync::Mutex<()>>,
    delivered: AtomicU64,
    delay: Mutex<Duration>,
}

impl Links {
    fn reach(&self, from: u64, to: u64) -> Result<GroupRaft, Unreachable<TypeConfig>> {
        let cut = self.cut.lock().contains_key(&(from.min(to), from.max(to)));
        let raft = self.rafts.lock().get(&to).cloned().filter(|_| !cut);
        raft.ok_or_else(|| Unreachable::from_string("the link is cut"))
    }

    fn vote_count(&self, node: u64) -> Option<VoteCount> {
        self.votes.lock().get(&node).map(|votes| votes.read())
    }

    /// A poll over a cut link neither returns nor fails.
    fn poll(self: &Arc<Self>, from: u64, to: u64) -> oneshot::Receiver<VoteCount> {
        let links = Arc::clone(self);
        let (mut answer, count) = oneshot::channel();
        tokio::spawn(async move {
            if links.cut.lock().get(&(from.min(to), from.max(to))) == Some(&false) {
                return answer.closed().await;
            }
            links.delivered.fetch_add(1, Ordering::SeqCst);
            let count = links.vote_count(to);
            let delay = *links.delay.lock();
            tokio::time::sleep(delay).await;
            if let Some(count) = count {
                let _ = answer.send(count);
            }
        });
        count
    }
}

#[derive(Clone)]
struct Factory {
    from: u64,
    links: Arc<Links>,
    acknowledgements: Arc<Acknowledgements>,
}

struct Link {
    from: u64,
    to: u64,
    links: Arc<Links>,
    acknowledgements: Arc<Acknowledgements>,
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _node: &Node) -> Link {
        Link {
            from: self.from,
            to,
            links: Arc::clone(&self.links),
            acknowledgements: Arc::clone(&self.acknowledgements),
        }
    }
}

impl Link {
    /// Delivers a message and returns the response. The response is lost if the link is cut in between.
    async fn call<T, E: std::error::Error + 'static>(
        &self,
        option: &RPCOption,
        deliver: impl AsyncFnOnce(GroupRaft) -> Result<T, E>,
    ) -> Result<T, Unreachable<TypeConfig>> {
        let raft = self.links.reach(self.from, self.to)?;
        self.links.delivered.fetch_add(1, Ordering::SeqCst);
        let response = tokio::time::timeout(option.soft_ttl(), deliver(raft)).await;
        let delay = *self.links.delay.lock();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        self.links.reach(self.from, self.to)?;
        response.map_err(|error| Unreachable::new(&error))?.map_err(|error| Unreachable::new(&error))
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let term = request.vote.leader_id.term;
        let count = self.links.vote_count(self.to);
        let result = self.call(&option, async |raft| raft.append_entries(request).await).await?;
        if let (Ok(_), Some(count)) = (&result, count) {
            self.acknowledgements.record(NodeId(self.to), term, count);
        }
        Ok(result)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.call(&option, async |raft| raft.vote(request).await).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.call(&option, async |raft| raft.pre_vote(request).await).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotDir>,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let raft = self.links.reach(self.from, self.to)?;
        self.links.snapshots.fetch_add(1, Ordering::Relaxed);
        drop(self.links.snapshot_gate.lock().await);
        let copy = snapshot.snapshot.path().with_extension(format!("for-{}", self.to));
        copy_files(snapshot.snapshot.path(), &copy).map_err(|error| Unreachable::new(&error))?;
        let copy = SnapshotOf::<TypeConfig, SnapshotDir> { meta: snapshot.meta, snapshot: SnapshotDir::new(copy) };
        Ok(raft.install_full_snapshot(vote, copy).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.call(&option, async |raft| raft.handle_transfer_leader(request).await).await?)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(10))))
    }
}

struct Replica {
    group: Arc<Group>,
    log: NodeLog,
    acknowledgements: Arc<Acknowledgements>,
    disk: Arc<FsyncGate>,
    duties: JoinHandle<()>,
    stop: CancellationToken,
}

pub struct Cluster {
    pub script: Arc<Script>,
    /// The options of replicas that start from now on.
    pub options: GroupOptions,
    links: Arc<Links>,
    replicas: BTreeMap<u64, Replica>,
    /// Total simulated suspension time, in milliseconds.
    suspended_ms: Arc<AtomicU64>,
    dir: tempfile::TempDir,
}

impl Cluster {
    /// Founds a group of `size` replicas, and waits until all have applied the first leader's entries.
    pub async fn found(size: u64, options: GroupOptions) -> Self {
        let options = GroupOptions { housekeeping_interval: Duration::from_secs(3_600), ..options };
        let script = Script::new();
        let links = Arc::default();
        let replicas = BTreeMap::new();
        let suspended_ms = Arc::default();
        let mut cluster = Self { script, dir: tempfile::tempdir().unwrap(), options, links, replicas, suspended_ms };
        for id in 1..=size {
            cluster.start(id).await;
        }
        let voters = (1..=size).map(|id| (id, Node::new(format!("127.0.0.1:{id}"), ReplicaId(id)))).collect();
        cluster.group(1).initialize_voters(voters).await.unwrap();
        let leader = cluster.written_by_leader(&(1..=size).collect::<Vec<_>>(), "founded", "").await;
        cluster.caught_up(leader).await;
        cluster
    }

    /// Starts a replica and waits until it participates in the group.
    pub async fn start(&mut self, id: u64) {
        let dir = self.dir.path().join(id.to_string());
        let (log, disk) = drover_raftlog::gate::open(&create_dir(&dir).join("log"), LogOptions::default()).unwrap();
        let (state_machine, fsm) = open_state(&dir, GROUP).await;
        let links = Arc::clone(&self.links);
        let acknowledgements = Arc::<Acknowledgements>::default();
        let factory = Factory { from: id, links: Arc::clone(&links), acknowledgements: Arc::clone(&acknowledgements) };
        self.links.votes.lock().insert(id, log.votes());
        let group = open_group(GroupParts {
            group: GROUP,
            node: NodeId(id),
            log: log.group(GROUP),
            state_machine,
            fsm,
            network: AnyNetwork::new(factory)
                .with_vote_counts(Arc::clone(&acknowledgements), move |to| links.poll(id, to.0)),
            timestamps: Arc::new(Source(Arc::clone(&self.script))),
            clock_lead: self.clock_lead(),
            options: self.options.clone(),
        })
        .await
        .unwrap();
        group.run().await;
        self.links.rafts.lock().insert(id, group.raft().clone());
        let grant = Grant {
            interval: Interval::all(),
            route: RouteId(1),
            shard: ShardId(1),
            acquired_version: CatalogVersion::FIRST,
        };
        let stop = CancellationToken::new();
        let duties = tokio::spawn(Arc::clone(&group).perform_duties(
            super::granted(vec![grant]),
            super::no_floor(),
            stop.clone(),
        ));
        self.replicas.insert(id, Replica { group, log, acknowledgements, disk, duties, stop });
    }

    fn clock_lead(&self) -> ClockLead {
        let suspended_ms = Arc::clone(&self.suspended_ms);
        Arc::new(move || Duration::from_millis(suspended_ms.load(Ordering::SeqCst)))
    }

    /// Simulates a machine suspension by increasing the clock lead by `time`.
    #[allow(dead_code, reason = "only some of the tests that share this file use it")]
    pub fn suspend(&self, time: Duration) {
        self.suspended_ms.fetch_add(u64::try_from(time.as_millis()).unwrap(), Ordering::SeqCst);
    }

    /// Stops a replica and keeps its files.
    pub async fn stop(&mut self, id: u64) {
        self.links.rafts.lock().remove(&id);
        self.links.votes.lock().remove(&id);
        let Replica { group, log, duties, stop, .. } = self.replicas.remove(&id).unwrap();
        stop.cancel();
        duties.await.unwrap();
        group.shutdown().await;
        drop(group);
        log.close().unwrap();
    }

    pub async fn close(mut self) {
        for id in self.replicas.keys().copied().collect::<Vec<_>>() {
            self.stop(id).await;
        }
    }

    pub fn cut(&self, a: u64, b: u64) {
        self.links.cut.lock().insert((a.min(b), a.max(b)), false);
    }

    /// Cuts a link for Raft's messages, but not for polls of vote counts.
    pub fn cut_raft(&self, a: u64, b: u64) {
        self.links.cut.lock().insert((a.min(b), a.max(b)), true);
    }

    pub fn votes(&self, id: u64) -> Arc<VoteCounter> {
        self.replicas[&id].log.votes()
    }

    /// Whether the current vote count of `follower` confirms `leader`.
    pub fn confirms(&self, leader: u64, follower: u64) -> bool {
        let term = self.group(leader).require_leader().unwrap().term;
        self.replicas[&leader].acknowledgements.follower(term, self.votes(follower).read()).is_some()
    }

    /// Delays every later response.
    pub fn delay(&self, delay: Duration) {
        *self.links.delay.lock() = delay;
    }

    /// How many messages have been delivered.
    pub fn delivered(&self) -> u64 {
        self.links.delivered.load(Ordering::SeqCst)
    }

    pub fn heal(&self) {
        self.links.cut.lock().clear();
    }

    /// How many snapshots were sent.
    #[allow(dead_code, reason = "only some of the tests that share this file use it")]
    pub fn snapshots(&self) -> usize {
        self.links.snapshots.load(Ordering::Relaxed)
    }

    /// Keeps snapshots in transit until the result is dropped.
    pub async fn hold_snapshots(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.links.snapshot_gate).lock_owned().await
    }

    /// The gate that can block the fsyncs of a replica's log.
    pub fn disk(&self, id: u64) -> &Arc<FsyncGate> {
        &self.replicas[&id].disk
    }

    pub fn group(&self, id: u64) -> &Arc<Group> {
        &self.replicas[&id].group
    }

    /// Returns the leader, followed by two followers.
    pub fn roles(&self) -> [u64; 3] {
        let leader = self.replicas.keys().copied().find(|id| self.group(*id).is_leader()).unwrap();
        let mut others = self.replicas.keys().copied().filter(|id| *id != leader);
        [leader, others.next().unwrap(), others.next().unwrap()]
    }

    /// Waits until one of `ids` leads and has written `key`, and returns it.
    pub async fn written_by_leader(&self, ids: &[u64], key: &str, value: &str) -> u64 {
        loop {
            let leads = ids.iter().copied().find(|id| self.group(*id).is_leader());
            match leads {
                None => tokio::time::sleep(Duration::from_millis(10)).await,
                Some(leader) => match self.put(leader, key, value).await {
                    Ok(_) => return leader,
                    // Another election may have followed, and a new group owns no range yet.
                    Err(error) if matches!(error.reason, Reason::NotLeader | Reason::RouteMoved) => {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                    Err(error) => panic!("{error}"),
                },
            }
        }
    }

    /// Makes `candidate` campaign as soon as its own lease promise allows, until one of `ids` leads and has written
    /// `key`. Returns that leader.
    pub async fn elected(&self, candidate: u64, ids: &[u64], key: &str, value: &str) -> u64 {
        tokio::select! {
            leader = self.written_by_leader(ids, key, value) => leader,
            () = self.campaign(candidate, ids) => unreachable!("`campaign` never returns"),
        }
    }

    /// Like [`Cluster::elected`], but waits until `candidate` itself leads, and writes nothing.
    pub async fn leads(&self, candidate: u64) {
        let only = [candidate];
        tokio::select! {
            _ = self.group(candidate).led() => {}
            () = self.campaign(candidate, &only) => unreachable!("`campaign` never returns"),
        }
    }

    /// Makes `candidate` campaign whenever none of `ids` leads.
    async fn campaign(&self, candidate: u64, ids: &[u64]) {
        loop {
            if !ids.iter().any(|id| self.group(*id).is_leader()) {
                self.group(candidate).raft().trigger().elect(true).await.unwrap();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until every replica has reached the applied index of `leader`.
    pub async fn caught_up(&self, leader: u64) {
        let reached = *self.group(leader).fsm().applied_log_id().borrow();
        for replica in self.replicas.values() {
            replica.group.fsm().applied_log_id().wait_for(|applied| *applied >= reached).await.unwrap();
        }
    }

    pub async fn put(&self, id: u64, key: &str, value: &str) -> Result<Timestamp, Error> {
        let op = WriteOp { kind: put(key, value), observed_version: observed(), idempotency: None };
        match self.group(id).serve_write(op, super::soon()).await? {
            Outcome::Written { commit_ts } => Ok(commit_ts),
            other => panic!("a put returned {other:?}"),
        }
    }

    /// Reads the latest value of a key from a replica, within `timeout`.
    pub async fn get(&self, id: u64, key: &str, timeout: Duration) -> Result<Option<String>, Error> {
        let op = ReadOp::Get { key: key.to_owned().into(), read_ts: None };
        match self.group(id).serve_read(op, observed(), None, Instant::now() + timeout).await? {
            ReadReply::Get { version, .. } => Ok(version.map(|v| String::from_utf8(v.value.to_vec()).unwrap())),
            other => panic!("a get returned {other:?}"),
        }
    }
}

/// Copies a checkpoint, which has no subdirectories.
fn copy_files(from: &std::path::Path, to: &std::path::Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        std::fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

fn create_dir(dir: &std::path::Path) -> &std::path::Path {
    std::fs::create_dir_all(dir).unwrap();
    dir
}
