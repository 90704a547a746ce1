//! Builds the connections to the other nodes, and the request path on top of them.

use std::sync::Arc;

use drover_config::Config;
use drover_coordinator::oracle::OracleClient;
use drover_coordinator::{Coordinator, Dispatcher, RouteCache};
use drover_front::{Front, FrontParts};
use drover_raftgroup::SharedTimestamps;
use drover_transport::{LogSyncs, PeerIdentities, PeerPool};

use super::{Disk, Process};
use crate::node::catalog::CatalogCaches;
use crate::node::options::{coordinator_options, millis, peer_options};
use crate::node::peers::{OraclePeers, PeerService};
use crate::node::timestamps::NodeTimestamps;
use crate::node::{NodeClock, Ports};
use crate::status::topology::TopologyCache;

/// What takes a request to its group's leader, on this node or another.
pub struct Peers {
    pub pool: Arc<PeerPool>,
    /// The cached routes and topology.
    pub caches: CatalogCaches,
    pub clock: Arc<NodeClock>,
    /// Serves the other nodes.
    pub service: Arc<PeerService>,
    pub oracle: Arc<OracleClient>,
    pub timestamps: SharedTimestamps,
    pub front: Arc<Front>,
}

impl Peers {
    pub fn new(config: &Config, process: &Process, ports: &Ports, disk: &Disk, known_peers: PeerIdentities) -> Self {
        let node = config.node.id;
        let dialer = ports.tls.dialer().clone();
        let pool = PeerPool::new(peer_options(config, &disk.data, process.version), known_peers, dialer.clone());
        if config.adapts_snapshot_rate() {
            // The pool can outlive the node, so it must not keep the log open.
            let log = Arc::downgrade(&disk.log);
            pool.adapt_snapshot_rate(move || {
                let stats = log.upgrade().map(|log| log.stats()).unwrap_or_default();
                LogSyncs { count: stats.fsyncs, micros: stats.write_micros }
            });
        }
        for peer in &config.bootstrap.nodes {
            pool.set_address(peer.id, peer.grpc.as_str());
            // The catalog takes precedence, but the local copy may predate an address change of all nodes.
            pool.add_fallback_address(peer.id, peer.grpc.as_str());
        }

        let routes = RouteCache::unknown();
        let configured = config.bootstrap.nodes.iter().map(|peer| peer.id).filter(|peer| *peer != node).collect();
        let caches = CatalogCaches {
            cluster: config.cluster.id,
            routes: Arc::clone(&routes),
            topology: TopologyCache::new(Arc::clone(&disk.directory), Arc::clone(&pool), configured),
            replica_is_current: Arc::default(),
            dialer,
        };
        let clock = NodeClock::new(millis(config.oracle.max_clock_step), Arc::clone(&process.wall));
        let service = PeerService::new(
            Arc::clone(ports.ingress.budget()),
            Arc::clone(&pool),
            Arc::clone(&disk.directory),
            Arc::clone(&routes),
            disk.space.subscribe(),
            disk.data.snapshots(),
            Arc::clone(&clock),
        );

        let network = OraclePeers { node, directory: Arc::clone(&disk.directory), peers: Arc::clone(&pool) };
        let oracle = OracleClient::spawn(Arc::new(network));
        let dispatcher = Dispatcher::new(node, Arc::clone(&disk.directory), Arc::clone(&pool), Arc::clone(&routes));
        let timestamps: SharedTimestamps = NodeTimestamps::new(Arc::clone(&oracle), routes, Arc::clone(&clock));
        let coordinator = Coordinator::new(Arc::new(dispatcher), Arc::clone(&timestamps), coordinator_options(config));
        let metrics = Arc::clone(&ports.metrics);
        coordinator.parking().observe(Arc::new(move |event| metrics.parking.record(event)));
        let front = Front::new(FrontParts {
            coordinator: Arc::new(coordinator),
            metrics: Arc::clone(&ports.metrics),
            max_requests: usize::try_from(config.limits.max_requests).unwrap_or(usize::MAX),
            default_deadline: config.limits.default_deadline,
            max_commit: config.txn.max_deadline,
            disk: disk.space.subscribe(),
        });
        Self { pool, caches, clock, service, oracle, timestamps, front }
    }

    pub fn coordinator(&self) -> Arc<Coordinator> {
        Arc::clone(self.front.coordinator())
    }
}
