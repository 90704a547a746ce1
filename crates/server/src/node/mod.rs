//! Assembles, runs and stops a node.
//!
//! # Model
//!
//! `run_node` builds the components from the bottom up, and starts one background task per duty. `replicas` opens and
//! removes replicas as the `catalog` says, `peers` serves other nodes, and `presence` sends the heartbeats.
//!
//! # Invariants
//!
//! - Startup binds the ports first, so a port conflict fails before any store opens.
//! - Clients, the ports' tasks and all duties that use the cluster's features start once `upgrade` opens the version gate.
//! - A replica receives messages only once it may participate in its group.
//! - Shutdown transfers leadership, finishes admitted requests, stops the replicas and closes the log, in that order.

mod audit;
mod build;
mod catalog;
mod comparison;
mod directories;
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
mod log_monitor;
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
mod reversion;
mod saved_keyspaces;
mod scrub;
mod serve;
mod sleep;
mod stall;
mod strays;
mod tables;
mod timestamps;
mod upgrade;
mod version_floor;

use std::sync::Arc;
use std::time::{Duration, Instant};

use audit::Exporter;
pub use build::version as build_version;
use catalog::CatalogCaches;
use directories::DirectoryMonitor;
use drain::Node;
use drover_config::Config;
use drover_coordinator::oracle::OracleClient;
use drover_coordinator::{Coordinator, Dispatcher, GroupDirectory, Replica, RouteCache};
use drover_datadir::disk::DiskWatch;
use drover_datadir::untrusted::Untrusted;
use drover_datadir::{DataDir, Role, StartRecord};
use drover_front::{Front, FrontParts, WatchLimits};
use drover_raftgroup::SharedTimestamps;
use drover_raftlog::{LogOptions, NodeLog};
use drover_seams::files::Anchor;
use drover_seams::{blocking, is_simulated};
use drover_transport::{PeerPool, Stamps};
pub use environment::{Environment, OpenLog};
use error::fail;
pub use error::{NodeError, Resume};
use futures::FutureExt;
use futures::future::BoxFuture;
use health::report_health;
pub(crate) use health::set_health;
use log_monitor::LogMonitor;
use member::Member;
use options::{coordinator_options, millis, peer_options, seeds};
use peers::{OraclePeers, PeerService};
pub(crate) use ports::Ports;
pub use presence::CAPABILITIES;
use replacement::ReplacementReadiness;
use replicas::{ReplicaParts, Replicas, TimeParts};
use reversion::Reversion;
use stall::StallMonitor;
use timestamps::NodeTimestamps;
use tokio_util::sync::CancellationToken;
use version_floor::VersionFloor;

use crate::lifecycle::{Ended, Shutdown};
use crate::planner::PlannerDriver;
pub use crate::status::NodeView;
pub use crate::status::clock::{NodeClock, SystemClock, shift_clock};
use crate::status::topology::{self, TopologyCache};
use crate::status::{Nodes, VersionGate};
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
        run_node(config, data, None, ports, false, shutdown, environment).await
    }
    .boxed()
}

/// Runs a node on open ports. It has a `record` if its configuration was completed from one. With `raise_version`,
/// it lifts a freeze at a cluster version that it cannot serve.
pub(crate) async fn run_node(
    config: Config,
    data: DataDir,
    record: Option<StartRecord>,
    mut ports: Ports,
    raise_version: bool,
    shutdown: Shutdown,
    environment: Environment,
) -> Result<Stopped, NodeError> {
    let Environment { wall, clock_lead, open_log, stores_in_step, observe } = environment;
    let started = Instant::now();
    let version = build::version().map_err(NodeError::Failed)?;
    let following =
        Arc::clone(&ports.tls).follow_changes(config.node.id, data.root().into(), Arc::clone(&ports.ingress));
    spawn_until(&ports.stop, following);
    let process = duplicate::identify(&data);
    let addresses = data.known_nodes();
    if !addresses.is_empty() && addresses.iter().all(|address| address != config.advertised_grpc().as_str()) {
        duplicate::refuse(&process, ports.tls.dialer(), &seeds(&config, &data)).await.map_err(NodeError::Refused)?;
    }
    // Open the log first, so that replica records always imply that a log exists.
    let Some((log, found)) = rejoin::open_log(&config, &data, open_log, &mut ports, &shutdown).await? else {
        ports.stop.cancel();
        return Ok(Stopped::Drained);
    };
    let Ports { grpc, admin, optional, api, ingress, metrics, readiness, tls, stop } = ports;

    let watch = DiskWatch::start(data.root().to_owned(), config.disk.reserve_bytes.0, config.disk.check_interval)
        .map_err(NodeError::io("cannot measure the free space of the data directory"))?;
    let reversion = Reversion::default();
    let data = Arc::new(data);
    let exporter = config.log.audit_file.clone().map(|path| Exporter::open(path, Arc::clone(&data))).transpose()?;
    // Not earlier: a refused directory must stay unchanged, and a later start must not inherit an unusable address or file.
    if let Some(last) = StartRecord::replace(data.root(), record.as_ref(), &config)? {
        last.omitted(&config).iter().for_each(|warning| tracing::warn!("{warning}"));
    }
    let log = Arc::new(log);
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
    let stamps = Stamps::open(&data.raftlog(), process.process).map_err(NodeError::io("cannot read raftlog/STAMPS"))?;
    let stores = Anchor::open(&data.stores()).map_err(NodeError::io("cannot open the directory of the stores"))?;
    let stores = Arc::new(stores);
    let log_directory =
        std::fs::File::open(data.raftlog()).map_err(NodeError::io("cannot open the directory of the Raft log"))?;
    // The stamps must be those of the log, and a volume that arrived after the first check must be this node's.
    log.check_directory().map_err(|moved| NodeError::Io { what: "the Raft log has moved", source: moved.into() })?;
    data.check_ownership()?;
    let outdated =
        forks::Outdated::load(data.root(), &directory).map_err(NodeError::io("cannot read the OUTDATED file"))?;
    let tolerance = outdated.clone();
    let stamps = stamps.tolerating(move |evidence| tolerance.stays(evidence));
    let known_peers = identities::open(&data.peers())?.with_stamps(stamps);
    let peers = PeerPool::new(peer_options(&config, &data, version), known_peers, dialer.clone());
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
    let cluster = config.cluster.id;
    let replica_is_current = Arc::default();
    let caches = CatalogCaches { cluster, routes: Arc::clone(&routes), topology, replica_is_current, dialer };
    let clock = NodeClock::new(millis(config.oracle.max_clock_step), Arc::clone(&wall));
    let service = PeerService::new(
        Arc::clone(ingress.budget()),
        Arc::clone(&peers),
        Arc::clone(&directory),
        Arc::clone(&routes),
        watch.subscribe(),
        data.snapshots(),
        Arc::clone(&clock),
    );
    let network = OraclePeers { node: config.node.id, directory: Arc::clone(&directory), peers: Arc::clone(&peers) };
    let oracle = OracleClient::spawn(Arc::new(network));
    let dispatcher = Dispatcher::new(config.node.id, Arc::clone(&directory), Arc::clone(&peers), Arc::clone(&routes));
    let timestamps: SharedTimestamps =
        NodeTimestamps::new(Arc::clone(&oracle), Arc::clone(&routes), Arc::clone(&clock));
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
        spawn_until(&stop, Arc::clone(&member).watch(Arc::clone(&peers), caches.topology.subscribe()));
    }
    let (stalled, disk_stalled) = tokio::sync::watch::channel(false);
    let monitor = StallMonitor {
        log: Arc::clone(&log),
        stores: data.stores(),
        directory: Arc::clone(&directory),
        timeout: config.disk.stall_timeout,
        stalled,
    };
    spawn_until(&stop, monitor.run());
    drover_front::pause::detect().map_err(NodeError::io("cannot start a thread"))?;
    let watches = WatchLimits::new(
        config.watch.max_watchers,
        config.watch.buffer_bytes.0,
        config.watch.stall_timeout,
        config.storage.gc_retention,
    );
    ingress.start(&front, stop.clone());
    let gate = VersionGate::default();
    let view = NodeView {
        authority: Arc::clone(ingress.authority()),
        node: config.node.id,
        grpc_address: config.advertised_grpc().as_str().to_owned(),
        admin_address: config.advertised_admin().as_str().to_owned(),
        zone: config.node.zone.as_ref().map(|zone| zone.as_str().to_owned()).unwrap_or_default(),
        started,
        directory: Arc::clone(&directory),
        records: Arc::clone(&records),
        topology: Arc::clone(&caches.topology),
        disk: watch.subscribe(),
        disk_stalled,
        disk_reserve_bytes: config.disk.reserve_bytes.0,
        raftlog_max_bytes: config.storage.raftlog_max_bytes.0,
        front: Arc::clone(&front),
        gate: gate.clone(),
        clock,
        tls: Arc::clone(&tls),
    };
    let (known, registered) = tokio::sync::watch::channel(false);
    let readiness_view = presence::AfterRegistration(view.clone(), data.created().then(|| registered.clone()));
    let readiness_view = ReplacementReadiness::new(readiness_view, view.clone());
    spawn_until(&stop, readiness_view.clone().follow());
    readiness.set(readiness_view.clone());
    observe(&view);
    serve::export(&view, &log, &peers);
    let announcement = presence::Announcement {
        view: view.clone(),
        store: data.store_id(),
        process,
        version,
        cluster: config.cluster.id,
        seeds: seeds(&config, &data),
        recovered: data.was_recovered(),
        ports: ports::capabilities(&config, tls.dialer().is_tls()),
    };
    let announced =
        stop.clone().run_until_cancelled_owned(presence::announce(announcement, known).map(NodeError::Refused));
    let configured = config.bootstrap.nodes.iter().map(|node| (node.id, node.grpc.as_str().to_owned()));
    let nodes = Nodes::new(config.cluster.id, view, configured);
    let events = Arc::clone(ingress.events());
    let exporting = exporter.map(|exporter| tokio::spawn(exporter.run(Arc::clone(&nodes), events, stop.clone())));
    let untrusted = Untrusted::open(data.root()).map_err(NodeError::io("cannot list the untrusted replicas"))?;
    let untrusted = Arc::new(untrusted);
    nodes.repairs.follow(&peers, &untrusted, config.disk.max_rebuilds);
    forks::serve(&peers, &nodes, &log);
    let replica_limit = crate::status::resources::sizing::replica_limit(&config);
    let measuring = crate::status::resources::monitor(Arc::clone(&nodes), config.statistics.window, replica_limit);
    spawn_until(&stop, measuring);
    let listeners = optional.iter().map(|port| port.listener.clone()).collect();
    let leaving = CancellationToken::new();
    ports::report::start(&config, &data, &nodes, &readiness, leaving.clone());
    let planner = PlannerDriver::new(Arc::clone(&nodes), config.job_options(), config.migrator_options().jobs_at_once);
    if admin.is_some() {
        api.start(&config, &planner, &peers, stop.clone());
    }
    let (server, health) = serve::start(
        &config,
        grpc,
        Arc::clone(&planner),
        Arc::clone(&service),
        Arc::clone(&member),
        &ingress,
        stop.clone(),
    )?;

    spawn_until(&stop, gate.clone().then(sleep::start(&config, Arc::clone(&directory), Arc::clone(&peers))));
    let interval = config.storage.scrub_interval;
    let coordinator = Arc::clone(front.coordinator());
    spawn_until(&stop, gate.clone().then(comparison::run(interval, coordinator, Arc::clone(&wall))));
    let allowed = identities::may_stamp(registered.clone(), gate.clone());
    let exposed = reversion.clone();
    let distrust = move |why: String| exposed.give_up_outdated_log(&why);
    let stamping = tokio::spawn(Arc::clone(&peers).exchange_stamps(allowed, distrust, stop.clone()));
    let directories = DirectoryMonitor {
        data: Arc::clone(&data),
        stores: Arc::clone(&stores),
        nodes: Arc::clone(&nodes),
        reversion: reversion.clone(),
    };
    let log_monitor = Arc::new(LogMonitor {
        log: Arc::clone(&log),
        data: Arc::clone(&data),
        held: log_directory,
        nodes: Arc::clone(&nodes),
        reversion: reversion.clone(),
        suspect: Default::default(),
    });
    // A simulation must not depend on the host's disk, and its log has no files.
    if !is_simulated() {
        spawn_until(&stop, Arc::new(directories).run());
        spawn_until(&stop, Arc::clone(&log_monitor).run());
    }
    let version_floor = VersionFloor::new(version);
    let parts = ReplicaParts {
        version_floor: version_floor.clone(),
        data: Arc::clone(&data),
        stores: Arc::clone(&stores),
        records,
        untrusted,
        nodes: Arc::clone(&nodes),
        log: Arc::clone(&log),
        service: Arc::clone(&service),
        directory,
        peers,
        coordinator: Arc::clone(front.coordinator()),
        caches: caches.clone(),
        registered,
        planner,
        reversion: reversion.clone(),
        outdated: outdated.clone(),
        time: TimeParts { oracle, timestamps, wall, clock_lead },
        stores_in_step,
        sole_founder: member.role().is_some_and(|role| role != Role::Joiner),
    };
    let replaced = parts.peers.replaced();
    let pool = Arc::clone(&parts.peers);
    let replicas = Arc::new(Replicas::new(&config, seeds(&config, &data), parts)?);
    spawn_until(&stop, version_floor.follow(Arc::clone(front.coordinator()), replicas.on_cluster_version()));
    let opening = {
        let config = config.clone();
        let nodes = Arc::clone(&nodes);
        let peers = Arc::clone(&pool);
        let ingress = Arc::clone(&ingress);
        let replicas = Arc::clone(&replicas);
        async move {
            upgrade::wait(nodes.view(), raise_version).await?;
            replicas.persist_spans();
            ingress.open(Arc::clone(&nodes.view().front), watches);
            optional.into_iter().for_each(|port| (port.on_join)(&config, &nodes, &peers));
            nodes.view().gate.open();
            Ok::<_, NodeError>(())
        }
    };
    // A node that has begun to stop opens no port.
    let opening = stop.clone().run_until_cancelled_owned(leaving.clone().run_until_cancelled_owned(opening));
    let opening = tokio::spawn(opening.map(|ended| ended.flatten().and_then(Result::err)));
    let me = config.advertised_grpc().as_str().to_owned();
    spawn_until(&stop, saved_keyspaces::persist(Arc::clone(&caches.routes), Arc::clone(&data)));
    tokio::spawn(topology::persist_addresses(caches.topology.subscribe(), Arc::clone(&data), stop.clone()));
    let coordinator = Arc::clone(front.coordinator());
    let newest = caches.topology.subscribe();
    spawn_until(&stop, identities::learn(coordinator, Arc::clone(&pool), newest));
    let following = catalog::follow_nodes(me, seeds(&config, &data), caches, Arc::clone(front.coordinator()));
    let local = Arc::clone(&replicas);
    spawn_until(&stop, async move {
        following.await;
        local.drop_cached_catalog().await;
    });
    spawn_until(&stop, crate::services::lineage_check::follow(Arc::clone(&front), config.cluster.id));
    ports::report::save(&config, &data);
    let retiring = outdated.retire(Arc::clone(&data), Arc::clone(&nodes), Arc::clone(&replicas), reversion.clone());
    spawn_until(&stop, retiring);
    replicas.start(&stop).await;
    tokio::spawn(Arc::clone(&replicas).reconcile_loop(stop.clone()));
    let sweeping = locks::sweep_loop(Arc::clone(front.coordinator()), config.txn.lock_ttl, stop.clone());
    spawn_until(&stop, gate.clone().then(sweeping));
    let following =
        feeds::run(Arc::clone(&front), crate::services::feeds::max_lag(&config), config.storage.gc_retention);
    spawn_until(&stop, gate.clone().then(following));
    spawn_until(&stop, gate.then(quotas::run(Arc::clone(&front), Arc::clone(&pool))));
    let scrubber = scrub::Scrubber {
        interval_ms: millis(config.storage.scrub_interval),
        view: nodes.view().clone(),
        data: Arc::clone(&data),
        log: Arc::clone(&log),
        log_monitor,
        member: Arc::clone(&member),
        metrics: Arc::clone(&metrics),
        progress: Default::default(),
    };
    spawn_until(&stop, Arc::new(scrubber).run());
    spawn_until(&stop, full_disk::run(Arc::clone(&replicas), Arc::clone(&nodes), Arc::clone(&log), watch.subscribe()));
    tokio::spawn(report_health(health.clone(), readiness_view, leaving.clone()));
    let node = Node { front, nodes, service, replicas: Arc::clone(&replicas), peers: pool, health, leaving, listeners };
    let failure = fail(server, &log, tokio::spawn(announced), opening, replaced, reversion, &data, &node.peers);
    let ended = shutdown.run(node.drain().boxed(), failure).await;

    // Flushing or closing a store writes and deletes files by name, and those would now be another directory's.
    let leaves_stores = matches!(&ended, Ended::Failed(error) if error.wants_restart()) && stores.check().is_err();
    if !leaves_stores {
        stop.cancel();
    }
    let closing = async {
        replicas.stop().await;
        // Its last write must end while the directory is locked.
        let _ = stamping.await;
        if let Some(exporting) = exporting {
            let _ = tokio::time::timeout(audit::LAST_WRITE_TIMEOUT, exporting).await;
        }
        if let Some(admin) = admin
            && let Ok(Err(error)) = admin.await
        {
            tracing::warn!(%error, "the admin server did not end cleanly");
        }
    };
    let closed = !leaves_stores && tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_ok();
    match ended {
        Ended::Failed(error) if error.wants_restart() => {
            // The next program would inherit the descriptors, and keep the space of the old log in use.
            blocking::here(|| log.close_files());
            Err(error)
        }
        Ended::Failed(error) => Err(error),
        Ended::Drained if closed => Ok(Stopped::Drained),
        Ended::Drained | Ended::TimedOut | Ended::Forced => Ok(Stopped::CutOff),
    }
}

/// Runs `task` in the background until `stop`.
fn spawn_until(stop: &CancellationToken, task: impl Future<Output: Send> + Send + 'static) {
    tokio::spawn(stop.clone().run_until_cancelled_owned(task));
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
