//! Assembles, runs and stops a node.
//!
//! Startup binds the ports first, so a port conflict fails before any store opens. A replica receives messages only
//! once it may participate in its group. Shutdown transfers leadership, finishes admitted requests, stops the replicas
//! and closes the log, in that order.

mod build;
mod catalog;
mod clock;
mod drain;
mod endpoint;
mod environment;
mod forwarded;
mod full_disk;
mod gc_floor;
mod health;
mod identities;
mod leftovers;
mod locks;
mod membership;
mod peers;
pub(crate) mod planner;
mod ports;
mod presence;
mod replicas;
mod reversion;
mod saved_keyspaces;
mod serve;
mod stall;
mod statistics;
mod status;
mod strays;
mod topology;

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::{
    Coordinator, CoordinatorOptions, Dispatcher, GroupDirectory, ParkingLimits, Replica, RouteCache,
};
use drover_oracle::OracleClient;
use drover_raftgroup::SharedTimestamps;
use drover_raftlog::{LogDir, LogError, LogOptions, NodeLog};
use drover_seams::{blocking, is_simulated};
use drover_transport::{IdentityError, LeaseTerms, PeerIdentities, PeerOptions, PeerPool, Tuning};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::auth::Authority;
use crate::budget::Budget;
use crate::config::Config;
use crate::datadir::{DataDir, DataDirError, Role, StartRecord};
use crate::disk::DiskWatch;
use crate::lifecycle::{Ended, Shutdown};
use crate::listen::ListenError;
use crate::services::{Front, FrontParts, Nodes};
use crate::start::Member;
use crate::tls::NodeTls;

pub use build::version as build_version;
pub use clock::{NodeClock, SystemClock, shift_clock};
pub use environment::{Environment, OpenLog};
pub(crate) use health::set_health;
pub(crate) use ports::Ports;
pub use presence::CAPABILITIES;
pub(crate) use statistics::StatisticsReporter;
pub use status::NodeView;

// Name in release 0.2.
#[doc(hidden)]
pub use Environment as Surroundings;

use catalog::CatalogCaches;
use clock::Observed;
use drain::Node;
use health::report_health;
use peers::{OraclePeers, PeerService};
use replicas::{ReplicaParts, Replicas, TimeParts};
use reversion::Reversion;
use stall::StallMonitor;
use topology::TopologyCache;

/// Why a node failed to start or had to exit.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A port cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The configuration does not yield a valid initial catalog.
    #[error("bootstrap: {0}")]
    Bootstrap(#[from] drover_kv::Error),
    /// The data directory cannot be used.
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// The Raft log cannot be opened.
    #[error("the Raft log cannot be opened, so no replica on this node can start: {0}")]
    Log(#[from] LogError),
    /// The stores of the replicas cannot be set up.
    #[error("the stores of this node cannot be set up: {0}")]
    Store(#[from] drover_mvcc::StoreError),
    /// The `peers` file cannot be read.
    #[error("cannot use the peers file: {0}")]
    Peers(#[from] IdentityError),
    /// An address is invalid, or the gRPC server failed.
    #[error("the gRPC server failed: {0}")]
    Grpc(#[from] tonic::transport::Error),
    /// A system call failed.
    #[error("{what}: {source}")]
    Io {
        /// The failed operation.
        what: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The cluster rejected this node.
    #[error("the cluster refuses this node: {0}")]
    Refused(drover_kv::Error),
    /// An essential component failed or exited.
    #[error("{0}")]
    Failed(String),
}

/// The outcome of a requested shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// All work in flight finished.
    Drained,
    /// Shutdown timed out, or a second stop request interrupted it.
    CutOff,
}

/// Whether the configuration gives this node a founding replica.
pub fn founds(config: &Config) -> bool {
    replicas::founding(config).next().is_some()
}

/// Timeout for stopping the node's components after the drain.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a node until shutdown. `data` stays locked throughout.
///
/// # Errors
/// If the node cannot start or hits a fatal error.
pub fn run(config: Config, data: DataDir, shutdown: Shutdown) -> BoxFuture<'static, Result<Stopped, NodeError>> {
    run_in(config, data, shutdown, Environment::machine())
}

/// Like [`run`], with a custom environment. A simulated node has no admin port.
///
/// # Errors
/// As [`run`].
pub fn run_in(
    config: Config,
    data: DataDir,
    shutdown: Shutdown,
    environment: Environment,
) -> BoxFuture<'static, Result<Stopped, NodeError>> {
    async move {
        let ports = Ports::open(&config, NodeTls::new(&config)?).await?;
        run_node(config, data, None, ports, shutdown, environment).await
    }
    .boxed()
}

/// Runs a node on open ports. It has a `record` if it first started without configured ids.
pub(crate) async fn run_node(
    config: Config,
    data: DataDir,
    record: Option<StartRecord>,
    ports: Ports,
    shutdown: Shutdown,
    environment: Environment,
) -> Result<Stopped, NodeError> {
    let Environment { wall, clock_lead, open_log, stores_in_step, observe } = environment;
    let started = Instant::now();
    let Ports { grpc, admin, api, metrics, readiness, tls, stop } = ports;

    let watch = DiskWatch::start(data.root().to_owned(), config.disk.reserve_bytes.0, config.disk.check_interval)
        .map_err(|source| NodeError::Io { what: "cannot measure the free space of the data directory", source })?;
    let reversion = Reversion::check(data.root())?;
    let data = Arc::new(data);
    // A simulated log has no directory.
    let found = if is_simulated() { LogDir::Unused } else { NodeLog::inspect(&data.raftlog())? };
    data.expect_log(found)?;
    // Open the log first, so that replica records always imply that a log exists.
    let log = Arc::new(open_raftlog(&config, &data, open_log).await?);
    let records = Arc::new(data.replicas(replicas::founding(&config), found)?);
    let directory = Arc::new(GroupDirectory::default());
    for group in &config.bootstrap.groups {
        directory.set_members(group.id, group.replicas.clone());
    }
    // Register the replicas before serving, so that a starting replica is not reported as nonexistent.
    for group in records.here().into_keys() {
        directory.set(group, Replica::Starting);
    }
    let dialer = tls.dialer().clone();
    let peers =
        PeerPool::with_dialer(peer_options(&config, &data), PeerIdentities::open(data.peers())?, dialer.clone());
    for node in &config.bootstrap.nodes {
        peers.set_address(node.id, node.grpc.as_str());
        // The catalog takes precedence, but the local copy may predate an address change of all nodes.
        peers.add_fallback_address(node.id, node.grpc.as_str());
    }
    let keep = Duration::from_millis(peers.options().tuning.snapshot_keep_ms);
    leftovers::expire(&data.snapshots(), keep, stop.clone());
    let routes = RouteCache::unknown();
    let configured = config.bootstrap.nodes.iter().map(|node| node.id).filter(|node| *node != config.node.id).collect();
    let topology = TopologyCache::new(Arc::clone(&directory), Arc::clone(&peers), configured);
    let (cluster, replica_is_current) = (config.cluster.id, Arc::default());
    let caches = CatalogCaches { cluster, routes: Arc::clone(&routes), topology, replica_is_current, dialer };
    let clock = NodeClock::new(millis(config.oracle.max_clock_step), Arc::clone(&wall));
    let budget = Budget::new(usize::try_from(config.limits.inflight_bytes.0).unwrap_or(usize::MAX));
    let service = PeerService::new(
        Arc::clone(&budget),
        Arc::clone(&peers),
        Arc::clone(&directory),
        Arc::clone(&routes),
        watch.subscribe(),
        data.snapshots(),
        Arc::clone(&clock),
    );
    let oracle =
        OracleClient::start(Arc::new(OraclePeers::new(config.node.id, Arc::clone(&directory), Arc::clone(&peers))));
    let dispatcher = Dispatcher::new(config.node.id, Arc::clone(&directory), Arc::clone(&peers), Arc::clone(&routes));
    let timestamps: SharedTimestamps = Arc::new(Observed::new(oracle.clone(), Arc::clone(&clock)));
    let coordinator = Coordinator::new(Arc::new(dispatcher), Arc::clone(&timestamps), coordinator_options(&config));
    let parking = Arc::clone(&metrics);
    coordinator.parking().observe(Arc::new(move |event| parking.parking.record(event)));
    let front = Front::new(FrontParts {
        coordinator: Arc::new(coordinator),
        metrics: Arc::clone(&metrics),
        max_requests: usize::try_from(config.limits.max_requests).unwrap_or(usize::MAX),
        default_deadline: config.limits.default_deadline,
        max_commit: config.txn.max_deadline,
        disk: watch.subscribe(),
    });
    let member = Member::new(&data, record, Arc::clone(&front));
    if member.role() == Some(Role::Unconfirmed) {
        let watching = Arc::clone(&member).watch(Arc::clone(&peers), caches.topology.subscribe());
        tokio::spawn(stop.clone().run_until_cancelled_owned(watching));
    }
    let (stalled, disk_stalled) = tokio::sync::watch::channel(false);
    let monitor = StallMonitor {
        log: Arc::clone(&log),
        stores: data.stores(),
        directory: Arc::clone(&directory),
        timeout: config.disk.stall_timeout,
        stalled,
    };
    tokio::spawn(stop.clone().run_until_cancelled_owned(monitor.run()));
    let authority = match config.enforces_authentication() {
        true => Authority::start(Arc::clone(front.coordinator()), &metrics, stop.clone()),
        false => Authority::without_catalog(),
    };
    let view = NodeView {
        authority,
        node: config.node.id,
        grpc_address: config.advertised_grpc().as_str().to_owned(),
        admin_address: config.advertised_admin().as_str().to_owned(),
        zone: config.node.zone.as_ref().map(|zone| zone.as_str().to_owned()).unwrap_or_default(),
        started,
        directory: Arc::clone(&directory),
        records: Arc::clone(&records),
        topology: Arc::clone(&caches.topology),
        disk: watch.subscribe(),
        disk_stalled: disk_stalled.clone(),
        disk_reserve_bytes: config.disk.reserve_bytes.0,
        raftlog_max_bytes: config.storage.raftlog_max_bytes.0,
        front: Arc::clone(&front),
        clock: Arc::clone(&clock),
        tls: Arc::clone(&tls),
    };
    readiness.set(view.clone());
    observe(&view);
    let readiness_view = view.clone();
    serve::export(&metrics, &log, &peers, &directory, watch.subscribe(), clock);
    metrics.on_scrape(move |metrics| metrics.disk_stalled.set((*disk_stalled.borrow()).into()));
    let known = tokio::sync::watch::Sender::new(false);
    let registered = known.subscribe();
    let announced = presence::announce(
        presence::Announcement {
            node: config.node.id,
            store: data.store_id(),
            address: config.advertised_grpc().as_str().to_owned(),
            admin_address: config.advertised_admin().as_str().to_owned(),
            version: build::version().map_err(NodeError::Failed)?,
            cluster: config.cluster.id,
            seeds: seeds(&config, &data),
            dialer: tls.dialer().clone(),
            recovered: data.was_recovered(),
        },
        Arc::clone(front.coordinator()),
        view.clone(),
        known,
        stop.clone(),
    );
    let configured = config.bootstrap.nodes.iter().map(|node| (node.id, node.grpc.as_str().to_owned()));
    let nodes = Nodes::new(config.cluster.id, view, configured);
    let planner = planner::PlannerDriver::new(Arc::clone(&nodes), config.job_options());
    if admin.is_some() {
        api.start(&config, &planner, &peers, stop.clone());
    }
    let (server, health) = serve::start(
        &config,
        grpc,
        Arc::clone(&planner),
        Arc::clone(&service),
        Arc::clone(&member),
        budget,
        stop.clone(),
    )?;

    let parts = ReplicaParts {
        data: Arc::clone(&data),
        records,
        log: Arc::clone(&log),
        service: Arc::clone(&service),
        directory,
        peers,
        coordinator: Arc::clone(front.coordinator()),
        caches: caches.clone(),
        registered,
        planner,
        reversion: reversion.clone(),
        time: TimeParts { oracle, timestamps, wall, voter_clocks: nodes.clone(), clock_lead },
        stores_in_step,
        sole_founder: member.role().is_some_and(|role| role != Role::Joiner),
    };
    let (replaced, pool) = (parts.peers.replaced(), Arc::clone(&parts.peers));
    let replicas = Arc::new(Replicas::new(&config, seeds(&config, &data), parts)?);
    let me = config.advertised_grpc().as_str().to_owned();
    let saving = saved_keyspaces::persist(Arc::clone(&caches.routes), Arc::clone(&data));
    tokio::spawn(stop.clone().run_until_cancelled_owned(saving));
    tokio::spawn(topology::persist_addresses(caches.topology.subscribe(), Arc::clone(&data), stop.clone()));
    let (coordinator, newest) = (Arc::clone(front.coordinator()), caches.topology.subscribe());
    tokio::spawn(identities::learn(coordinator, Arc::clone(&pool), newest, stop.clone()));
    tokio::spawn(catalog::follow_nodes(
        me,
        seeds(&config, &data),
        caches,
        Arc::clone(front.coordinator()),
        stop.clone(),
    ));
    replicas.start(&stop).await;
    tokio::spawn(Arc::clone(&replicas).reconcile_loop(stop.clone()));
    tokio::spawn(locks::sweep_loop(Arc::clone(front.coordinator()), config.txn.lock_ttl, stop.clone()));
    tokio::spawn(full_disk::shed_leadership(Arc::clone(&replicas), nodes, watch.subscribe(), stop.clone()));
    let leaving = CancellationToken::new();
    tokio::spawn(report_health(health.clone(), readiness_view, leaving.clone()));
    let node = Node { front, service, replicas: Arc::clone(&replicas), peers: pool, health, leaving };
    let failure = fail(server, log, tokio::spawn(announced), replaced, reversion);
    let ended = shutdown.run(&node, failure).await;

    stop.cancel();
    let closing = async {
        replicas.stop().await;
        if let Some(admin) = admin
            && let Ok(Err(error)) = admin.await
        {
            tracing::warn!(%error, "the admin server did not end cleanly");
        }
    };
    let closed = tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_ok();
    match ended {
        Ended::Failed(error) => Err(error),
        Ended::Drained if closed => Ok(Stopped::Drained),
        Ended::Drained | Ended::TimedOut | Ended::Forced => Ok(Stopped::CutOff),
    }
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

fn peer_options(config: &Config, data: &DataDir) -> PeerOptions {
    let server = &config.server;
    let window = u32::try_from(server.http2_stream_window_bytes.0).unwrap_or(u32::MAX);
    let batch = usize::try_from(config.limits.batch_bytes.0).unwrap_or(usize::MAX);
    let tuning = Tuning::default();
    let round_trips = if config.tls_stage().is_some() { 7 } else { 5 };
    PeerOptions {
        cluster_id: config.cluster.id,
        node_id: config.node.id,
        store_id: data.store_id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        grpc_address: config.advertised_grpc().as_str().to_owned(),
        admin_address: config.advertised_admin().as_str().to_owned(),
        lease: LeaseTerms {
            promise_ms: millis(config.raft.election_max),
            trust_ms: millis(config.raft.election_max.saturating_sub(config.raft.lease_margin)),
        },
        tuning: Tuning {
            keep_alive_interval_ms: millis(server.http2_keepalive_interval),
            keep_alive_timeout_ms: millis(server.http2_keepalive_timeout),
            // Each round trip is shorter than the election timeout.
            connect_timeout_ms: tuning.connect_timeout_ms.max(millis(config.raft.election_min * (round_trips + 1))),
            // Fit the largest entry plus its encoding overhead, and an event with two of the largest values.
            max_message_bytes: tuning.max_message_bytes.max(batch.saturating_mul(2).saturating_add(1 << 20)),
            stream_window_bytes: window.max(tuning.stream_window_bytes),
            snapshot_bytes_per_second: Some(config.raft.snapshot_bytes_per_second.0),
            ..tuning
        },
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn coordinator_options(config: &Config) -> CoordinatorOptions {
    CoordinatorOptions {
        limits: config.request_limits(),
        txn_lock_ttl: config.txn.lock_ttl,
        scan_rows: config.limits.scan_rows,
        parking: ParkingLimits {
            requests: usize::try_from(config.limits.max_parked_requests).unwrap_or(usize::MAX),
            bytes: usize::try_from(config.limits.parked_bytes.0).unwrap_or(usize::MAX),
        },
        ..CoordinatorOptions::default()
    }
}

/// Completes on a fatal error: the server exited, the log failed or lost entries, or the cluster rejected this node.
async fn fail(
    server: tokio::task::JoinHandle<()>,
    log: Arc<NodeLog>,
    announced: tokio::task::JoinHandle<Option<drover_kv::Error>>,
    mut replaced: tokio::sync::watch::Receiver<Option<drover_kv::Error>>,
    reversion: Reversion,
) -> NodeError {
    let refused = async {
        match announced.await {
            Ok(Some(error)) => NodeError::Refused(error),
            // The node is being stopped.
            Ok(None) => std::future::pending().await,
            Err(error) => NodeError::Failed(format!("the node's heartbeat task failed: {error}")),
        }
    };
    let replaced = async {
        match replaced.wait_for(Option::is_some).await.map(|known| known.clone()) {
            Ok(Some(error)) => NodeError::Refused(error),
            Ok(None) | Err(_) => std::future::pending().await,
        }
    };
    let log_failed = async {
        loop {
            if let Some(error) = log.failure() {
                return NodeError::Failed(format!("the Raft log of this node failed: {error}"));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        ended = server => match ended {
            Ok(()) => NodeError::Failed("the gRPC server exited unexpectedly".to_owned()),
            Err(error) => NodeError::Failed(format!("the gRPC server task failed: {error}")),
        },
        error = log_failed => error,
        error = refused => error,
        error = replaced => error,
        error = reversion.failure() => error,
    }
}

/// Candidate peer addresses: those in the configuration and those last saved in the data directory.
fn seeds(config: &Config, data: &DataDir) -> Vec<String> {
    let me = config.advertised_grpc();
    let created = config.bootstrap.nodes.iter().map(|node| &node.grpc);
    let configured = created.chain(&config.cluster.join.0).map(|address| address.as_str().to_owned());
    let mut seeds: Vec<String> =
        configured.chain(data.known_nodes()).filter(|address| address != me.as_str()).collect();
    seeds.sort_unstable();
    seeds.dedup();
    seeds
}
