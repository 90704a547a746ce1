//! Starts, runs and stops a node. This file has the order of both.
//!
//! # Startup
//!
//! The caller opens the [`Ports`], and [`run_node`] builds the other stages, each from those above it:
//!
//! | stage | what it has |
//! |---|---|
//! | [`Ports`] | the bound sockets, so a port conflict fails before any store opens; the running admin server; the [`Supervisor`] |
//! | [`Process`] | the release's version, the wall clock and the identity of this run |
//! | [`Disk`] | the Raft log and the node's own files |
//! | [`Peers`] | the connections to other nodes, the cached catalog, the coordinator and the front |
//! | [`Status`] | status, readiness and metrics |
//! | [`Serving`] | the gRPC services |
//! | [`Replicas`] | what the replicas share |
//!
//! [`Node::start`] then hands the node's background tasks, its *duties*, to the supervisor, and opens the replicas.
//! Only the admin server and the reloading of certificates start earlier, because they must work while the log opens.
//!
//! # Shutdown
//!
//! 1. After a stop request, [`Node::drain`] reports the node as unready, drains the optional ports, transfers leadership
//!    and finishes the admitted requests. A request during [`Node::start`] takes effect when that has ended. After a
//!    [failure](Node::failure), the node skips this step.
//! 2. [`Node::close`] tells the duties to stop, stops and flushes the replicas, and joins the duties. It does not wait
//!    for the replicas' own duties. A node that restarts because its stores have moved skips this step.
//! 3. Dropping the node closes the log and unlocks the data directory.
//! 4. If the failure [asks for a restart](NodeError::wants_restart), the binary executes itself again.
//!
//! # Invariants
//!
//! - Clients, the ports' tasks and all duties that use the cluster's features start once `upgrade` opens the version gate.
//! - A replica receives messages only once it may participate in its group.
//! - Every step of a shutdown that waits for a task, a peer or a client has a timeout.

mod audit;
mod build;
mod catalog;
mod cluster_version;
mod comparison;
mod drain;
mod duplicate;
mod endpoint;
mod environment;
mod error;
mod feeds;
mod forks;
mod forwarded;
mod full_disk;
mod gc_floor;
mod health;
mod identities;
mod kept_history;
mod leftovers;
mod locks;
mod member;
mod membership;
mod options;
mod peers;
mod ports;
mod presence;
mod purge;
mod quotas;
pub(crate) mod rejoin;
mod replacement;
mod replicas;
mod saved_keyspaces;
mod scrub;
mod serve;
mod sleep;
mod stages;
mod stall;
mod strays;
mod supervisor;
mod tables;
mod timestamps;
mod trust;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

pub use build::version as build_version;
use drover_config::Config;
use drover_datadir::{DataDir, Role, StartRecord};
use drover_front::Ingress;
use drover_front::metrics::Metrics;
use drover_raftlog::{LogOptions, NodeLog};
use drover_seams::{blocking, is_simulated};
pub use environment::{Environment, OpenLog};
pub use error::{NodeError, Resume};
use futures::FutureExt;
use futures::future::BoxFuture;
use health::report_health;
pub(crate) use health::set_health;
use options::{millis, seeds, watch_limits};
pub(crate) use ports::Ports;
use ports::Started;
use presence::Announcement;
pub use presence::CAPABILITIES;
use replicas::{ReplicaParts, Replicas, TimeParts};
use scrub::Scrubber;
use stages::{Disk, Peers, Process, Serving, Status};
use stall::StallMonitor;
use supervisor::{GRACE, Supervisor};

use crate::admin::Api;
use crate::lifecycle::{Ended, Shutdown};
use crate::listen::Incoming;
use crate::services::{self, lineage_check};
pub use crate::status::NodeView;
pub use crate::status::clock::{NodeClock, SystemClock, shift_clock};
use crate::status::{resources, topology};
use crate::tls::NodeTls;

/// The outcome of a requested shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// All work in flight finished.
    Drained,
    /// Shutdown timed out, or a second stop request interrupted it.
    CutOff,
}

/// Whether the configuration gives this node a founding replica.
pub(crate) fn is_founder(config: &Config) -> bool {
    replicas::founding(config).next().is_some()
}

/// Timeout for stopping the node's components after the drain.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens the ports and runs a node until shutdown. `data` stays locked throughout. A simulated node has no admin port.
///
/// # Errors
/// If the node cannot start or hits a fatal error.
pub fn run_in(
    config: Config,
    data: DataDir,
    shutdown: Shutdown,
    environment: Environment,
) -> BoxFuture<'static, Result<Stopped, NodeError>> {
    async move {
        let ports = Ports::open(&config, NodeTls::new(&config, data.root()).map_err(NodeError::Failed)?).await?;
        run_node(Launch { config, data, record: None, raise_version: false, environment }, ports, shutdown).await
    }
    .boxed()
}

/// What a node starts from.
pub(crate) struct Launch {
    pub config: Config,
    pub data: DataDir,
    /// The record from which the configuration was completed, if any.
    pub record: Option<StartRecord>,
    /// Whether to lift a freeze at a cluster version that this node cannot serve.
    pub raise_version: bool,
    pub environment: Environment,
}

/// An assembled node. Its stages are dropped in the reverse order of their construction.
struct Node {
    config: Config,
    process: Process,
    supervisor: Supervisor,
    replicas: Arc<Replicas>,
    serving: Serving,
    status: Status,
    peers: Peers,
    disk: Disk,
}

/// Runs a node on open ports, until shutdown or a fatal error.
pub(crate) async fn run_node(launch: Launch, mut ports: Ports, shutdown: Shutdown) -> Result<Stopped, NodeError> {
    let Launch { config, data, record, raise_version, environment } = launch;
    let Environment { wall, clock_lead, open_log, stores_in_step, observe } = environment;
    let process = Process::new(&data, wall)?;
    let supervisor = ports.supervisor.clone();
    let ingress = Arc::clone(&ports.ingress);
    supervisor
        .spawn("certificates", Arc::clone(&ports.tls).follow_changes(config.node.id, data.root().into(), ingress));

    let Some((log, found)) = Disk::open_log(&config, &data, &process, open_log, &mut ports, &shutdown).await? else {
        supervisor.stop();
        return Ok(Stopped::Drained);
    };
    let (disk, known_peers) = Disk::open(&config, data, record.as_ref(), &process, log, found)?;
    let peers = Peers::new(&config, &process, &ports, &disk, known_peers);
    let status = Status::new(&config, &process, &ports, &disk, &peers);
    let serving = Serving::new(&config, record, &ports, &disk, &peers, &status)?;
    observe(status.nodes.view());
    let parts = ReplicaParts {
        supervisor: supervisor.clone(),
        build_version: process.version,
        data: Arc::clone(&disk.data),
        stores: Arc::clone(&disk.trust.stores),
        records: Arc::clone(&disk.records),
        untrusted: Arc::clone(&disk.untrusted),
        nodes: Arc::clone(&status.nodes),
        log: Arc::clone(&disk.log),
        service: Arc::clone(&peers.service),
        directory: Arc::clone(&disk.directory),
        peers: Arc::clone(&peers.pool),
        coordinator: peers.coordinator(),
        caches: peers.caches.clone(),
        registered: status.registered.subscribe(),
        planner: Arc::clone(&serving.planner),
        reporter: disk.trust.reporter.clone(),
        time: TimeParts {
            oracle: Arc::clone(&peers.oracle),
            timestamps: Arc::clone(&peers.timestamps),
            wall: Arc::clone(&process.wall),
            clock_lead,
        },
        stores_in_step,
        sole_founder: serving.member.role().is_some_and(|role| role != Role::Joiner),
    };
    let replicas = Arc::new(Replicas::new(&config, seeds(&config, &disk.data), parts)?);

    let node = Node { config, process, supervisor, replicas, serving, status, peers, disk };
    node.start(ports, raise_version).await?;
    let ended = shutdown.run(node.drain().boxed(), node.failure()).await;
    node.close(ended).await
}

impl Node {
    /// Starts the duties, and opens the replicas. It can fail only before a replica opens, so nothing needs a flush then.
    async fn start(&self, ports: Ports, raise_version: bool) -> Result<(), NodeError> {
        let Ports { grpc, optional, api, ingress, metrics, .. } = ports;
        self.start_reporting(&ingress)?;
        self.start_servers(grpc, api, &ingress);
        self.start_group_duties();
        self.start_disk_checks();
        self.start_version_gate(ingress, optional, raise_version);
        self.start_following_catalog();
        ports::report::save(&self.config, &self.disk.data);
        self.start_replicas().await;
        self.start_maintenance(metrics);
        self.start_announcing();
        Ok(())
    }

    /// The duties that feed the node's status, readiness and audit file.
    fn start_reporting(&self, ingress: &Ingress) -> Result<(), NodeError> {
        let Self { config, supervisor, serving, status, peers, disk, .. } = self;
        if serving.member.role() == Some(Role::Unconfirmed) {
            let topology = peers.caches.topology.subscribe();
            supervisor.spawn("founder's role", Arc::clone(&serving.member).watch(Arc::clone(&peers.pool), topology));
        }
        let stalls = StallMonitor {
            log: Arc::clone(&disk.log),
            stores: disk.data.stores(),
            directory: Arc::clone(&disk.directory),
            timeout: config.disk.stall_timeout,
            stalled: status.stalled.clone(),
        };
        supervisor.spawn("disk stalls", stalls.run());
        drover_front::pause::detect().map_err(NodeError::io("cannot start a thread"))?;
        supervisor.spawn("replacement readiness", status.readiness.clone().follow());
        if let Some(exporter) = disk.audit.clone() {
            let events = Arc::clone(ingress.events());
            let exporting = exporter.run(Arc::clone(&status.nodes), events, supervisor.stop_token());
            supervisor.spawn_graceful_within("audit file", audit::LAST_WRITE_TIMEOUT, exporting);
        }
        let replica_limit = resources::sizing::replica_limit(config);
        let measuring = resources::monitor(Arc::clone(&status.nodes), config.statistics.window, replica_limit);
        supervisor.spawn("resource usage", measuring);
        Ok(())
    }

    /// From here on, the node answers its peers and operators. Clients wait for the version gate.
    fn start_servers(&self, incoming: Incoming, api: Arc<Api>, ingress: &Ingress) {
        let Self { config, supervisor, serving, peers, disk, .. } = self;
        // The leftovers must be listed before a snapshot can arrive.
        let keep = Duration::from_millis(peers.pool.options().tuning.snapshot_keep_ms);
        supervisor.spawn("partial snapshots", leftovers::expire(&disk.data.snapshots(), keep));
        ingress.start(&peers.front, supervisor.stop_token());
        if !is_simulated() {
            supervisor.spawn("admin API", api.start(config, &serving.planner, &peers.pool));
        }
        let accepting = Arc::clone(&serving.grpc).serve(incoming, supervisor.stop_token());
        supervisor.spawn_fallible("gRPC server", async move {
            accepting.await;
            Err(NodeError::Failed("the gRPC server exited unexpectedly".to_owned()))
        });
    }

    /// The duties that this node performs for all the groups that it leads.
    fn start_group_duties(&self) {
        let Self { config, process, supervisor, status, peers, disk, .. } = self;
        let sleeping = sleep::start(config, Arc::clone(&disk.directory), Arc::clone(&peers.pool));
        supervisor.spawn("idle groups", status.gate().then(sleeping));
        let comparing = comparison::run(config.storage.scrub_interval, peers.coordinator(), Arc::clone(&process.wall));
        supervisor.spawn("replica comparison", status.gate().then(comparing));
    }

    /// The duties that detect a disk that was restored, moved or damaged.
    fn start_disk_checks(&self) {
        let Self { supervisor, replicas, status, peers, disk, .. } = self;
        let allowed = identities::may_stamp(status.registered.subscribe(), status.gate());
        // Its last write must end while the directory is locked.
        supervisor.spawn_graceful("stamps", Arc::clone(&peers.pool).exchange_stamps(allowed, supervisor.stop_token()));
        supervisor.spawn("disk checks", disk.trust.clone().run(Arc::clone(&status.nodes), Arc::clone(replicas)));
    }

    /// Follows the cluster version, and admits clients on all ports once it has reached the baseline.
    fn start_version_gate(&self, ingress: Arc<Ingress>, optional: Vec<Started>, raise_version: bool) {
        let Self { supervisor, status, peers, .. } = self;
        supervisor.spawn("cluster version", cluster_version::follow(peers.coordinator(), self.process.version));
        let config = self.config.clone();
        let nodes = Arc::clone(&status.nodes);
        let pool = Arc::clone(&peers.pool);
        let replicas = Arc::clone(&self.replicas);
        let opening = async move {
            upgrade::wait(nodes.view(), raise_version).await?;
            replicas.persist_spans();
            ingress.open(Arc::clone(&nodes.view().front), watch_limits(&config));
            optional.into_iter().for_each(|port| (port.on_join)(&config, &nodes, &pool));
            nodes.view().gate.open();
            Ok::<_, NodeError>(())
        };
        // A node that has begun to stop opens no port.
        let opening = status.leaving.clone().run_until_cancelled_owned(opening);
        supervisor.spawn_fallible("version gate", opening.map(|opened| opened.unwrap_or(Ok(()))));
    }

    /// The duties that keep the node's copies of the catalog current, in memory and on disk.
    fn start_following_catalog(&self) {
        let Self { config, supervisor, peers, disk, .. } = self;
        let caches = &peers.caches;
        let saving = saved_keyspaces::persist(Arc::clone(&caches.routes), Arc::clone(&disk.data));
        supervisor.spawn("saved keyspaces", saving);
        let saving = topology::persist_addresses(caches.topology.subscribe(), Arc::clone(&disk.data));
        supervisor.spawn("saved addresses", saving);
        let learning = identities::learn(peers.coordinator(), Arc::clone(&peers.pool), caches.topology.subscribe());
        supervisor.spawn("peer identities", learning);
        let me = config.advertised_grpc().as_str().to_owned();
        let following = catalog::follow_nodes(me, seeds(config, &disk.data), caches.clone(), peers.coordinator());
        let replicas = Arc::clone(&self.replicas);
        supervisor.spawn("catalog caches", async move {
            following.await;
            replicas.drop_cached_catalog().await;
        });
        supervisor.spawn("lineage", lineage_check::follow(Arc::clone(&peers.front), config.cluster.id));
    }

    /// Opens the recorded replicas, and from then on adds and removes replicas as the catalog says. Each replica has
    /// duties of its own, which `replicas/run.rs` lists.
    async fn start_replicas(&self) {
        let Self { supervisor, replicas, .. } = self;
        supervisor.spawn("absent nodes", Arc::clone(replicas).follow_absences());
        replicas.open_all().await;
        supervisor.spawn("replaced replicas", Arc::clone(replicas).delete_replaced());
        supervisor.spawn("unknown groups", Arc::clone(replicas).stop_unknown_groups());
        supervisor.spawn("unreachable leaders", Arc::clone(replicas).yield_if_unreachable());
        supervisor.spawn("shorter lease", Arc::clone(replicas).save_shorter_lease());
        supervisor.spawn_graceful_within("replica reconciliation", GRACE, Arc::clone(replicas).reconcile_loop());
    }

    /// The periodic work on the replicas' data.
    fn start_maintenance(&self, metrics: Arc<Metrics>) {
        let Self { config, supervisor, replicas, serving, status, peers, disk, .. } = self;
        let sweeping = locks::sweep_loop(peers.coordinator(), config.txn.lock_ttl);
        supervisor.spawn("abandoned locks", status.gate().then(sweeping));
        let max_lag = services::feeds::max_lag(config);
        let following = feeds::run(Arc::clone(&peers.front), max_lag, config.storage.gc_retention);
        supervisor.spawn("feeds", status.gate().then(following));
        supervisor.spawn("quotas", status.gate().then(quotas::run(Arc::clone(&peers.front), Arc::clone(&peers.pool))));
        let scrubber = Scrubber {
            interval_ms: millis(config.storage.scrub_interval),
            view: status.nodes.view().clone(),
            data: Arc::clone(&disk.data),
            log: Arc::clone(&disk.log),
            suspect: Arc::clone(&disk.trust.suspect),
            member: Arc::clone(&serving.member),
            metrics,
            progress: Default::default(),
        };
        supervisor.spawn("scrubber", Arc::new(scrubber).run());
        let nodes = Arc::clone(&status.nodes);
        let reclaiming = full_disk::run(Arc::clone(replicas), nodes, Arc::clone(&disk.log), disk.space.subscribe());
        supervisor.spawn("full disk", reclaiming);
    }

    /// Reports the node's health to load balancers, and its presence to the catalog.
    fn start_announcing(&self) {
        let Self { config, process, supervisor, serving, status, disk, .. } = self;
        let reporting = report_health(serving.health.clone(), status.readiness.clone(), status.leaving.clone());
        supervisor.spawn("gRPC health", reporting);
        let view = status.nodes.view();
        let announcement = Announcement {
            view: view.clone(),
            store: disk.data.store_id(),
            process: process.identity.clone(),
            version: process.version,
            cluster: config.cluster.id,
            seeds: seeds(config, &disk.data),
            recovered: disk.data.was_recovered(),
            ports: ports::capabilities(config, view.tls.dialer().is_tls()),
        };
        let announcing = presence::announce(announcement, status.registered.clone());
        supervisor.spawn_fallible("heartbeats", announcing.map(|refusal| Err(NodeError::Refused(refusal))));
    }

    /// Completes when the node cannot go on.
    async fn failure(&self) -> NodeError {
        tokio::select! {
            error = self.supervisor.failure() => error,
            error = error::log_failure(&self.disk.log) => error,
            error = self.disk.trust.failure(&self.peers.pool) => error,
        }
    }

    /// Stops the duties and the replicas, and returns the outcome of the run.
    async fn close(&self, ended: Ended<NodeError>) -> Result<Stopped, NodeError> {
        let restarts = matches!(&ended, Ended::Failed(error) if error.wants_restart());
        // Flushing or closing a store writes and deletes files by name, and those would now be another directory's.
        let leaves_stores = restarts && self.disk.trust.stores.check().is_err();
        let closing = async {
            self.supervisor.stop();
            self.replicas.stop().await;
            for duty in self.supervisor.join_within_grace().await {
                tracing::debug!(duty, "the node stops without waiting for a task");
            }
        };
        let closed = !leaves_stores && tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_ok();
        if restarts {
            // The next program would inherit the descriptors, and keep the space of the old log in use.
            blocking::here(|| self.disk.log.close_files());
        }
        match ended {
            Ended::Failed(error) => Err(error),
            Ended::Drained if closed => Ok(Stopped::Drained),
            Ended::Drained | Ended::TimedOut | Ended::Forced => Ok(Stopped::CutOff),
        }
    }
}

/// Runs blocking work on a thread of its own. It never returns if the process is ending.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let Ok(done) = blocking::aside(work).await else { return std::future::pending().await };
    done
}

async fn open_raftlog(config: &Config, data: &DataDir, open: OpenLog) -> Result<NodeLog, NodeError> {
    let storage = &config.storage;
    let options = LogOptions {
        queue_bytes: u32::try_from(storage.raftlog_queue_bytes.0).unwrap_or(u32::MAX),
        file_bytes: storage.raftlog_file_bytes.0,
        reclaim_bytes: storage.raftlog_max_bytes.0,
        ..LogOptions::default()
    };
    let dir = data.raftlog();
    blocking::aside(move || open(&dir, options))
        .await
        .map_err(|error| NodeError::Failed(format!("opening the Raft log did not finish: {error}")))?
        .map_err(NodeError::Log)
}
