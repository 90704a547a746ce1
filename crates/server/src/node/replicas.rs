//! Manages the lifecycle of a node's replicas.
//!
//! The `replicas` file records which replicas exist. It starts from the bootstrap configuration and then follows the
//! catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{CatalogCommand, Holding, HostingStep, Topology, hosting_steps};
use drover_coordinator::{Coordinator, GroupDirectory, Replica};
use drover_fsm::{FsmStateMachine, ValidationLimits};
use drover_guards::{Place, crash_point};
use drover_hlc::WallClock;
use drover_keys::{GroupId, NodeId, ReplicaId};
use drover_migrator::{Cluster, ClusterParts, Migrator, MigratorOptions};
use drover_mvcc::{StoreEnv, StoreEnvOptions};
use drover_oracle::{Oracle, OracleClient, OracleOptions};
use drover_raftgroup::{AnyNetwork, ClockLead, Group, GroupOptions, GroupParts, ReplicaPlan, SharedTimestamps};
use drover_raftlog::NodeLog;
use drover_rafttypes::Node;
use drover_seams::blocking;
use drover_transport::{NodeService, PeerPool};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::catalog::CatalogCaches;
use super::endpoint::{GuardedRaft, RpcTracker};
use super::membership::CatalogPlan;
use super::peers::PeerService;
use super::{NodeError, catalog, millis};
use crate::config::{BootstrapGroup, Config};
use crate::datadir::{DataDir, RecordState, ReplicaRecord, ReplicaRecords};
use crate::disk::DiskState;

/// The components that replicas share with the rest of the node.
pub struct ReplicaParts {
    /// The data directory.
    pub data: Arc<DataDir>,
    /// The durable records of the local replicas.
    pub records: Arc<ReplicaRecords>,
    /// The Raft log that all replicas share.
    pub log: Arc<NodeLog>,
    /// Serves the peers of this node.
    pub service: Arc<PeerService>,
    /// The registry through which requests find local replicas.
    pub directory: Arc<GroupDirectory>,
    /// Connections to the other nodes.
    pub peers: Arc<PeerPool>,
    /// Sends requests to the catalog.
    pub coordinator: Arc<Coordinator>,
    /// The cached routes and topology.
    pub caches: CatalogCaches,
    /// Whether the catalog has accepted this node's registration, and so its data directory.
    pub registered: tokio::sync::watch::Receiver<bool>,
    /// Clocks and timestamp sources.
    pub time: TimeParts,
    /// Whether stores compact only during explicit flushes, for deterministic simulation.
    pub stores_in_step: bool,
}

/// Clocks and timestamp sources.
pub struct TimeParts {
    /// The oracle client, to which the local oracle attaches.
    pub oracle: Arc<OracleClient>,
    /// The timestamp source for groups.
    pub timestamps: SharedTimestamps,
    /// The wall clock.
    pub wall: Arc<dyn WallClock>,
    /// Detects that the machine was suspended.
    pub clock_lead: ClockLead,
}

/// The handles needed to stop an open replica.
struct Opened {
    stop: CancellationToken,
    rpcs: RpcTracker,
    tasks: JoinHandle<()>,
}

/// The replicas of a node.
pub struct Replicas {
    node: NodeId,
    env: StoreEnv,
    options: GroupOptions,
    oracle: OracleOptions,
    migrator: MigratorOptions,
    parts: ReplicaParts,
    /// The command that creates the catalog; `None` on a node that joins an existing cluster.
    creation: Option<CatalogCommand>,
    /// The initial voters of each bootstrap group.
    founders: BTreeMap<GroupId, BTreeMap<u64, Node>>,
    /// Candidate peer addresses.
    seeds: Vec<String>,
    disk: tokio::sync::watch::Receiver<DiskState>,
    opened: Mutex<BTreeMap<GroupId, Opened>>,
}

/// The nodes eligible for a leadership transfer.
#[derive(Debug, Clone, Copy)]
pub enum Successors<'a> {
    /// Nodes that are not shutting down.
    Staying(&'a BTreeSet<NodeId>),
    /// Nodes with free disk space, provided they form a majority. Otherwise the new leader would accept writes until
    /// the full followers refuse entries, and then could not even serve reads.
    WithSpace(&'a BTreeSet<NodeId>),
}

impl Successors<'_> {
    fn among(self, me: NodeId, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let others = voters.iter().copied().filter(|node| *node != me);
        match self {
            Successors::Staying(staying) => others.filter(|node| staying.contains(node)).collect(),
            Successors::WithSpace(with_space) => {
                let with_space: BTreeSet<NodeId> = others.filter(|node| with_space.contains(node)).collect();
                if with_space.len() > voters.len() / 2 { with_space } else { BTreeSet::new() }
            }
        }
    }
}

/// How long one removal attempt waits for the store to close. Other replica changes wait meanwhile.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between checks that the store has closed.
const CLOSE_POLL: Duration = Duration::from_millis(10);
/// How long the sole voter of a new group waits for a rejection from peers that know another store id for its node.
/// Peers try to connect at least once per second.
const REJECTION_WAIT: Duration = Duration::from_millis(1_500);
/// Delay before retrying an incomplete replica change.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// This node's replicas in the bootstrap configuration.
pub fn founding(config: &Config) -> impl Iterator<Item = (GroupId, ReplicaId)> {
    let node = config.node.id;
    config.bootstrap.groups.iter().filter_map(move |group| {
        let voters = group.replicas.iter().copied().collect();
        let created = drover_catalog::GroupDescriptor::new(group.id, &voters);
        created.replicas.get(&node).map(|replica| (group.id, replica.id))
    })
}

impl Replicas {
    /// Sets up the shared resources without opening any replica.
    ///
    /// # Errors
    /// If the shared cache and threads, the `promise` file or the bootstrap command cannot be set up.
    pub fn new(config: &Config, seeds: Vec<String>, parts: ReplicaParts) -> Result<Self, NodeError> {
        let storage = &config.storage;
        let env = StoreEnv::new(StoreEnvOptions {
            block_cache_bytes: usize::try_from(storage.block_cache_bytes.0).unwrap_or(usize::MAX),
            write_buffer_bytes: usize::try_from(storage.write_buffer_bytes.0).unwrap_or(usize::MAX),
            background_threads: u32::try_from(storage.background_threads).unwrap_or(u32::MAX),
            background_bytes_per_second: storage.background_bytes_per_second.0,
            max_open_files: u32::try_from(storage.max_open_files).unwrap_or(u32::MAX),
            in_step: parts.stores_in_step,
        })?;
        let joins = config.bootstrap.groups.is_empty();
        Ok(Self {
            node: config.node.id,
            env,
            options: group_options(config, parts.data.promised_ms(millis(config.raft.election_max))?),
            oracle: OracleOptions {
                ceiling_ahead_ms: millis(config.oracle.ceiling_ahead),
                max_clock_step_ms: millis(config.oracle.max_clock_step),
                renew_interval: config.oracle.ceiling_renew,
            },
            migrator: config.migrator_options(),
            disk: parts.service.disk(),
            parts,
            creation: if joins { None } else { Some(catalog::creation(config)?) },
            founders: config.bootstrap.groups.iter().map(|group| (group.id, voters(config, group))).collect(),
            seeds,
            opened: Mutex::default(),
        })
    }

    /// Starts all recorded replicas and finishes interrupted removals. A replica that fails to open is reported as
    /// stopped and does not affect the others.
    pub async fn start(self: &Arc<Self>, stop: &CancellationToken) {
        let opened = self.parts.records.all().into_iter().map(|(group, record)| async move {
            match record.state {
                RecordState::Removing => {
                    if let Err(why) = self.remove(group, record.id).await {
                        tracing::error!(%group, %why, "cannot finish removing a replica yet");
                    }
                }
                // `open` logs a failure and reports it in the node's status.
                RecordState::Founding | RecordState::Held => drop(self.open(group, record, stop).await),
                RecordState::Gone => {}
            }
        });
        futures::future::join_all(opened).await;
        let (data, options) = (Arc::clone(&self.parts.data), self.options.clone());
        if options.promised_ms > options.election_max_ms {
            tokio::spawn(async move {
                // After this wait, all leases granted under the previous, longer timeout have expired.
                tokio::time::sleep(options.silence_after_restart()).await;
                if let Err(error) = data.save_promise(options.election_max_ms) {
                    tracing::warn!(%error, "cannot save the shorter lease; the next start will wait longer than necessary");
                }
            });
        }
    }

    async fn open(
        self: &Arc<Self>,
        group: GroupId,
        record: ReplicaRecord,
        stop: &CancellationToken,
    ) -> Result<(), String> {
        self.parts.directory.set(group, Replica::Starting);
        let stop = stop.child_token();
        match self.try_open(group).await {
            Ok(running) => {
                let rpcs = RpcTracker::new(stop.clone());
                let tasks = tokio::spawn(Arc::clone(self).run_replica(running, record, stop.clone(), rpcs.clone()));
                self.opened.lock().insert(group, Opened { stop, rpcs, tasks });
                Ok(())
            }
            Err(why) => {
                tracing::error!(%group, %why, "the replica cannot be opened and stays out of its group");
                self.parts.directory.set(group, Replica::Stopped(why.clone()));
                Err(why)
            }
        }
    }

    async fn try_open(&self, id: GroupId) -> Result<Arc<Group>, String> {
        let (env, dir) = (self.env.clone(), self.parts.data.group(id));
        let (state_machine, fsm) = blocking::aside(move || FsmStateMachine::open(env, &dir, id))
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())?;
        Group::open(GroupParts {
            group: id,
            node: self.node,
            log: self.parts.log.group(id),
            state_machine,
            fsm,
            network: AnyNetwork::new(self.parts.peers.raft_network(id)),
            timestamps: Arc::clone(&self.parts.time.timestamps),
            clock_lead: Arc::clone(&self.parts.time.clock_lead),
            options: self.options.clone(),
        })
        .await
        .map_err(|error| error.to_string())
    }

    /// Runs a replica and its background tasks until `stop` or a failure.
    async fn run_replica(
        self: Arc<Self>,
        group: Arc<Group>,
        record: ReplicaRecord,
        stop: CancellationToken,
        rpcs: RpcTracker,
    ) {
        let id = group.id();
        let mut tasks = tokio::task::JoinSet::new();
        if id == GroupId::DEFAULT {
            let caches = self.parts.caches.clone();
            tasks.spawn(catalog::follow_replica(Arc::clone(&group), self.node, caches, stop.clone()));
        }
        group.run().await;
        if stop.is_cancelled() {
            group.shutdown().await;
            drop(group);
            while tasks.join_next().await.is_some() {}
            return;
        }
        let endpoint = Arc::new(GuardedRaft::new(Arc::clone(&group), self.disk.clone(), rpcs));
        self.parts.service.deliver(id, record.id, endpoint);
        self.parts.directory.set(id, Replica::Running(Arc::clone(&group)));
        if id == GroupId::DEFAULT {
            let oracle = Oracle::new(Arc::clone(&group), Arc::clone(&self.parts.time.wall), self.oracle.clone());
            self.parts.service.set_oracle(Some(Arc::clone(&oracle)));
            self.parts.time.oracle.attach(&oracle);
            tasks.spawn(oracle.run(stop.clone()));
            let cluster = Cluster::new(ClusterParts {
                node: self.node,
                coordinator: Arc::clone(&self.parts.coordinator),
                peers: Arc::clone(&self.parts.peers),
                here: Arc::clone(&self.parts.service) as Arc<dyn NodeService>,
            });
            let migrator = Migrator::new(cluster, self.migrator.clone());
            tasks.spawn(migrator.run(Arc::clone(&group), stop.clone()));
            if let Some(creation) = &self.creation {
                tasks.spawn(catalog::create(Arc::clone(&group), creation.clone(), stop.clone()));
            }
        }
        if let Some(voters) = self.founders.get(&id)
            && record.state == RecordState::Founding
            && voters.keys().next() == Some(&self.node.0)
            && !group.has_history()
        {
            tasks.spawn(Arc::clone(&self).found(Arc::clone(&group), record.id, voters.clone(), stop.clone()));
        }
        let grants = catalog::founding_grants(id, Arc::clone(&self.parts.coordinator));
        tasks.spawn(Arc::clone(&group).run_duties(grants, stop.clone()));
        let plan = CatalogPlan::new(id, self.node, Arc::clone(&self.parts.coordinator), &self.parts.caches.topology);
        let plan: Arc<dyn ReplicaPlan> = Arc::new(plan);
        tasks.spawn(Arc::clone(&group).drive_membership(plan, stop.clone()));
        self.watch(&group, &stop).await;
        drop(group);
        while tasks.join_next().await.is_some() {}
    }

    /// Initializes a new group. If the cluster already exists, this node is either late or has lost its data directory.
    /// It then proceeds only if the catalog accepts its directory and lists the replica.
    async fn found(
        self: Arc<Self>,
        group: Arc<Group>,
        replica: ReplicaId,
        voters: BTreeMap<u64, Node>,
        stop: CancellationToken,
    ) {
        let id = group.id();
        let may_found = async {
            if voters.len() == 1 {
                // A sole voter needs no peer's vote, so give peers time to reject a replaced data directory.
                tokio::time::sleep(REJECTION_WAIT).await;
            }
            let caches = &self.parts.caches;
            if !catalog::exists_elsewhere(&self.seeds, caches.cluster).await {
                return true;
            }
            let (mut registered, mut topology) = (self.parts.registered.clone(), caches.topology.subscribe());
            if registered.wait_for(|registered| *registered).await.is_err() {
                return false;
            }
            let listed = |topology: &Topology| {
                let mine = topology.groups.get(&id).and_then(|group| group.replicas.get(&self.node));
                mine.is_some_and(|mine| mine.id == replica)
            };
            topology.wait_for(|topology| topology.revision > 0).await.is_ok_and(|topology| listed(&topology))
        };
        tokio::select! {
            () = stop.cancelled() => {}
            may = may_found => match may {
                true => {
                    if let Err(error) = group.initialize(voters).await {
                        tracing::error!(group = %id, %error, "the group cannot be founded");
                    }
                }
                false => tracing::error!(group = %id, "the catalog does not know this group here; it is not founded"),
            }
        }
    }

    /// Stops this replica, and no other, if Raft exits after a log or apply failure or a read finds corruption.
    async fn watch(&self, group: &Arc<Group>, stop: &CancellationToken) {
        let mut metrics = group.raft().metrics();
        let mut store = group.fsm().failure();
        loop {
            let running = metrics.borrow_watched().running_state.clone();
            let why = match running {
                Ok(()) => tokio::select! {
                    () = stop.cancelled() => return,
                    changed = metrics.changed() => match changed {
                        Ok(()) => continue,
                        Err(_) => "its Raft task exited".to_owned(),
                    },
                    failed = store.wait_for(Option::is_some) => match failed.as_deref() {
                        Ok(Some(why)) => why.clone(),
                        Ok(None) | Err(_) => "its state machine exited".to_owned(),
                    },
                },
                // Prefer the state machine's error: Raft may know only that it stopped.
                Err(error) => store.borrow().clone().unwrap_or_else(|| error.to_string()),
            };
            if !stop.is_cancelled() {
                tracing::error!(group = %group.id(), %why, "the replica has stopped");
                self.parts.service.withdraw(group.id());
                self.parts.directory.set(group.id(), Replica::Stopped(why));
                group.shutdown().await;
                // Stop the replica's background tasks.
                stop.cancel();
            }
            return;
        }
    }

    /// Adds and removes local replicas as the catalog changes, until `stop`.
    pub async fn reconcile_loop(self: Arc<Self>, stop: CancellationToken) {
        let mut topology = self.parts.caches.topology.subscribe();
        loop {
            let seen = Arc::clone(&topology.borrow_and_update());
            let done = self.reconcile(&seen, &stop).await;
            tokio::select! {
                () = stop.cancelled() => return,
                changed = topology.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY_DELAY), if !done => {}
            }
        }
    }

    /// Reconciles the local replicas with `topology`. Returns false if another pass is needed.
    async fn reconcile(self: &Arc<Self>, topology: &Topology, stop: &CancellationToken) -> bool {
        let holding = |(group, record): (GroupId, ReplicaRecord)| match record.state {
            RecordState::Gone => (group, Holding::Gone(record.id)),
            RecordState::Founding | RecordState::Held | RecordState::Removing => (group, Holding::Held(record.id)),
        };
        let have = self.parts.records.all().into_iter().map(holding).collect();
        // Each step affects a different group, so they can run concurrently.
        let steps = hosting_steps(self.node, &have, topology);
        let results = futures::future::join_all(steps.into_iter().map(|step| self.run_step(step, stop))).await;
        self.forget_stopped(topology);
        results.into_iter().all(|done| done)
    }

    /// Runs one step. Returns false if the group needs another pass.
    async fn run_step(self: &Arc<Self>, step: HostingStep, stop: &CancellationToken) -> bool {
        match step {
            HostingStep::Open { group, replica } => {
                tracing::info!(%group, %replica, "adding a local replica");
                let opened = self.add(group, replica, stop).await;
                opened.inspect_err(|why| tracing::error!(%group, %why, "cannot add the replica; will retry")).is_ok()
            }
            HostingStep::Destroy { group, replica } => {
                tracing::info!(%group, %replica, "removing the local replica, which has left its group");
                let removed = self.remove(group, replica).await;
                if let Err(why) = removed {
                    tracing::warn!(%group, %why, "cannot remove the replica yet");
                }
                // The catalog may assign a new replica of the same group to this node.
                false
            }
            HostingStep::Lost { group, replica } => {
                let why = format!(
                    "replica {replica} of group {group} is assigned to this node but its data is gone; remove it \
                     (drover group remove-replica {group} {}) and add it again",
                    self.node
                );
                if self.parts.directory.replica(group).is_none() {
                    tracing::error!(%group, %why, "a replica is lost");
                    self.parts.directory.set(group, Replica::Stopped(why));
                }
                true
            }
        }
    }

    /// Stops reporting a replica that has no data or record once the catalog no longer assigns it to this node.
    fn forget_stopped(&self, topology: &Topology) {
        let records = self.parts.records.here();
        for (id, replica) in self.parts.directory.replicas() {
            let listed = topology.groups.get(&id).is_some_and(|group| group.replicas.contains_key(&self.node));
            if matches!(replica, Replica::Stopped(_)) && !records.contains_key(&id) && !listed {
                self.parts.directory.remove(id);
            }
        }
    }

    /// Creates and opens an empty replica.
    async fn add(self: &Arc<Self>, group: GroupId, id: ReplicaId, stop: &CancellationToken) -> Result<(), String> {
        let before = self.parts.records.all().get(&group).copied();
        // Data without a record never participated in a group, so deleting it is safe.
        self.clear(group).await?;
        crash_point(Place::ReplicaAddCleared);
        let record = ReplicaRecord { id, state: RecordState::Held };
        self.parts.records.set(group, record).map_err(|error| error.to_string())?;
        crash_point(Place::ReplicaAddRecorded);
        if let Err(why) = self.open(group, record, stop).await {
            // The replica never participated, so restore the previous record and let a retry start from scratch.
            return Err(match self.parts.records.put(group, before) {
                Ok(()) => why,
                Err(error) => format!("{why}; the replica stays stopped until the node restarts: {error}"),
            });
        }
        crash_point(Place::ReplicaAddOpened);
        Ok(())
    }

    /// Stops a replica if it is running and deletes its data. Safe to repeat after a crash at any point.
    async fn remove(&self, group: GroupId, id: ReplicaId) -> Result<(), String> {
        let record = ReplicaRecord { id, state: RecordState::Removing };
        self.parts.records.set(group, record).map_err(|error| error.to_string())?;
        crash_point(Place::ReplicaRemoveRecorded);
        self.parts.service.withdraw(group);
        if group == GroupId::DEFAULT {
            self.parts.service.set_oracle(None);
            self.parts.time.oracle.detach();
        }
        let opened = self.opened.lock().remove(&group);
        if let Some(opened) = &opened {
            opened.stop.cancel();
            opened.rpcs.drain().await;
        }
        if let Some(Replica::Running(running)) = self.parts.directory.remove(group) {
            running.shutdown().await;
        }
        if let Some(opened) = opened
            && opened.tasks.await.is_err()
        {
            return Err("its background tasks failed".to_owned());
        }
        self.clear(group).await?;
        crash_point(Place::ReplicaRemoveCleared);
        let record = ReplicaRecord { id, state: RecordState::Gone };
        self.parts.records.set(group, record).map_err(|error| error.to_string())
    }

    /// Waits for a group's store to close, then deletes the store and the log.
    async fn clear(&self, group: GroupId) -> Result<(), String> {
        let data = Arc::clone(&self.parts.data);
        let closed = async {
            // Poll instead of blocking: the remaining readers may run on this thread.
            while !self.env.wait_closed(&data.group(group), Duration::ZERO) {
                tokio::time::sleep(CLOSE_POLL).await;
            }
        };
        let closed = tokio::time::timeout(CLOSE_TIMEOUT, closed).await;
        closed.map_err(|_| "its store still has readers".to_owned())?;
        let cleared = blocking::aside(move || data.remove_group(group).map_err(|error| error.to_string()));
        cleared.await.map_err(|error| error.to_string())??;
        crash_point(Place::ReplicaClearStore);
        self.parts.log.remove_group(group).await.map_err(|error| error.to_string())
    }

    /// The groups that this node leads.
    fn led(&self) -> impl Iterator<Item = Arc<Group>> {
        self.parts.directory.replicas().into_iter().filter_map(|(_, replica)| match replica {
            Replica::Running(group) if group.is_leader() => Some(group),
            Replica::Running(_) | Replica::Starting | Replica::Stopped(_) => None,
        })
    }

    /// Whether this node leads a group.
    pub fn leads(&self) -> bool {
        self.led().next().is_some()
    }

    /// Transfers each group that this node leads to the most up-to-date eligible follower that is not shutting down. If
    /// the target goes away, tries the next one. Returns immediately if there is no candidate; once this node is gone,
    /// the group elects a leader or becomes unavailable.
    pub async fn transfer_leadership(&self, wanted: Successors<'_>, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        futures::future::join_all(self.led().map(|group| self.transfer_group(group, wanted, deadline))).await;
    }

    async fn transfer_group(&self, group: Arc<Group>, wanted: Successors<'_>, deadline: Instant) {
        let id = group.id();
        let mut tried = BTreeSet::new();
        while group.is_leader() {
            let Some(to) = self.successor(&group, wanted, &tried) else {
                // Raft's metrics show a leader change before `is_leader` does.
                if group.raft().metrics().borrow_watched().replication.is_some() {
                    tracing::info!(group = %id, "no successor is available for leadership transfer");
                }
                return;
            };
            tried.insert(to);
            tokio::select! {
                biased;
                transferred = group.transfer_leader(to, deadline) => match transferred {
                    Ok(_) => return tracing::info!(group = %id, %to, "leadership transferred"),
                    Err(error) => tracing::info!(group = %id, %to, %error, "leadership transfer failed"),
                },
                () = self.parts.peers.gone(to) => {
                    tracing::info!(group = %id, %to, "leadership transfer failed: the target is leaving");
                }
            }
        }
    }

    fn successor(&self, group: &Group, wanted: Successors<'_>, tried: &BTreeSet<NodeId>) -> Option<NodeId> {
        let metrics = group.raft().metrics().borrow_watched().clone();
        let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().map(NodeId).collect();
        let (peers, mut candidates) = (&self.parts.peers, wanted.among(self.node, &voters));
        candidates.retain(|node| !tried.contains(node) && peers.is_connected(*node) && !peers.is_leaving(*node));
        let progress = metrics.replication?;
        progress
            .into_iter()
            .filter(|(node, _)| candidates.contains(&NodeId(*node)))
            .max_by_key(|(_, matched)| matched.map(|log_id| log_id.index))
            .map(|(node, _)| NodeId(node))
    }

    /// Stops every replica and makes its state durable, so that the next start replays little.
    pub async fn stop(&self) {
        // Close the peer connections first, so that no response arrives after Raft has shut down.
        self.parts.peers.close();
        let trackers: BTreeMap<GroupId, RpcTracker> =
            self.opened.lock().iter().map(|(group, opened)| (*group, opened.rpcs.clone())).collect();
        let trackers = &trackers;
        let stopped = self.parts.directory.replicas().into_iter().map(|(id, replica)| async move {
            if let Replica::Running(group) = replica {
                self.parts.service.withdraw(id);
                if let Some(rpcs) = trackers.get(&id) {
                    rpcs.drain().await;
                }
                group.shutdown().await;
                if let Err(error) = group.fsm().flush().await {
                    tracing::warn!(group = %id, %error, "the replica's state was not flushed; the next start replays the log");
                }
            }
        });
        futures::future::join_all(stopped).await;
    }
}

/// The initial voters of a bootstrap group, with their addresses.
fn voters(config: &Config, group: &BootstrapGroup) -> BTreeMap<u64, Node> {
    let created = drover_catalog::GroupDescriptor::new(group.id, &group.replicas.iter().copied().collect());
    let member = |(node, replica): (&NodeId, &drover_catalog::Replica)| {
        let known = config.bootstrap.node(*node).map(|node| node.grpc.as_str().to_owned());
        (node.0, Node::new(known.unwrap_or_default(), replica.id))
    };
    created.replicas.iter().map(member).collect()
}

fn group_options(config: &Config, promised_ms: u64) -> GroupOptions {
    let raft = &config.raft;
    GroupOptions {
        heartbeat_ms: millis(raft.heartbeat),
        election_min_ms: millis(raft.election_min),
        election_max_ms: millis(raft.election_max),
        lease_margin_ms: millis(raft.lease_margin),
        promised_ms,
        limits: config.request_limits(),
        max_inflight_bytes: u32::try_from(raft.max_inflight_bytes.0).unwrap_or(u32::MAX),
        flush_interval: config.storage.flush_interval,
        flush_entries: raft.snapshot_entries,
        sweep_bytes_per_second: config.storage.gc_bytes_per_second.0,
        log_keep_entries: raft.log_retention_entries,
        log_keep_bytes: raft.log_retention_bytes.0,
        purge_batch_entries: raft.purge_batch_entries,
        learner_max_lag: raft.learner_max_lag_entries,
        retention: config.storage.gc_retention,
        validation: ValidationLimits {
            max_rows: config.txn.max_validated_rows,
            max_keys: config.txn.max_validated_keys,
        },
        txn_max_age: config.txn.max_age,
        ..GroupOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_leader_transfers_only_if_a_majority_has_space() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let me = NodeId(1);
        // Voters, nodes with space, expected candidates.
        let table: &[(&[u64], &[u64], &[u64])] = &[
            (&[1, 2, 3], &[2, 3], &[2, 3]),
            (&[1, 2, 3], &[3], &[]),
            (&[1, 2, 3], &[], &[]),
            (&[1, 2, 3], &[3, 4, 5], &[]),
            (&[1, 2, 3, 4, 5], &[2, 3, 5], &[2, 3, 5]),
            (&[1, 2], &[2], &[]),
            (&[2, 3, 4], &[2, 3], &[2, 3]),
        ];
        for (voters, with_space, expect) in table {
            let among = Successors::WithSpace(&nodes(with_space)).among(me, &nodes(voters));
            assert_eq!(among, nodes(expect), "{voters:?} {with_space:?}");
        }
    }

    #[test]
    fn a_stopping_leader_transfers_only_to_voters_that_keep_running() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        // Voters, nodes that keep running, expected candidates.
        let table: &[(&[u64], &[u64], &[u64])] = &[
            (&[1, 2, 3], &[2, 3], &[2, 3]),
            (&[1, 2, 3], &[3], &[3]),
            (&[1, 2, 3], &[], &[]),
            (&[1, 2, 3], &[1, 4, 5], &[]),
            (&[1], &[2, 3], &[]),
        ];
        for (voters, staying, expect) in table {
            let among = Successors::Staying(&nodes(staying)).among(NodeId(1), &nodes(voters));
            assert_eq!(among, nodes(expect), "{voters:?} {staying:?}");
        }
    }
}
