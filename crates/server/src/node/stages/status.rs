//! Connects the node's components to its status, its probes and its metrics.

use std::sync::Arc;

use drover_config::Config;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Disk, Peers, Process};
use crate::node::ports::{Ports, report};
use crate::node::presence::AfterRegistration;
use crate::node::replacement::ReplacementReadiness;
use crate::node::serve;
use crate::status::{NodeView, Nodes, VersionGate};

/// What the node reports about itself.
pub struct Status {
    pub nodes: Arc<Nodes>,
    pub readiness: ReplacementReadiness<AfterRegistration<NodeView>>,
    /// Whether the disk is stalled.
    pub stalled: watch::Sender<bool>,
    /// Whether the catalog has accepted this node's registration, and so its data directory.
    pub registered: watch::Sender<bool>,
    /// Cancelled when the drain begins. The node then reports unhealthy regardless of its replicas.
    pub leaving: CancellationToken,
}

impl Status {
    pub fn new(config: &Config, process: &Process, ports: &Ports, disk: &Disk, peers: &Peers) -> Self {
        let stalled = watch::Sender::new(false);
        let view = NodeView {
            authority: Arc::clone(ports.ingress.authority()),
            node: config.node.id,
            grpc_address: config.advertised_grpc().as_str().to_owned(),
            admin_address: config.advertised_admin().as_str().to_owned(),
            zone: config.node.zone.as_ref().map(|zone| zone.as_str().to_owned()).unwrap_or_default(),
            started: process.started,
            directory: Arc::clone(&disk.directory),
            records: Arc::clone(&disk.records),
            topology: Arc::clone(&peers.caches.topology),
            disk: disk.space.subscribe(),
            disk_stalled: stalled.subscribe(),
            disk_reserve_bytes: config.disk.reserve_bytes.0,
            raftlog_max_bytes: config.storage.raftlog_max_bytes.0,
            front: Arc::clone(&peers.front),
            gate: VersionGate::default(),
            clock: Arc::clone(&peers.clock),
            tls: Arc::clone(&ports.tls),
        };
        let registered = watch::Sender::new(false);
        let checks = AfterRegistration(view.clone(), disk.data.created().then(|| registered.subscribe()));
        let readiness = ReplacementReadiness::new(checks, view.clone());
        ports.readiness.set(readiness.clone());
        serve::export(&view, &disk.log, &peers.pool);

        let configured = config.bootstrap.nodes.iter().map(|node| (node.id, node.grpc.as_str().to_owned()));
        let nodes = Nodes::new(config.cluster.id, view, configured);
        nodes.repairs.follow(&peers.pool, &disk.untrusted, config.disk.max_rebuilds);
        let leaving = CancellationToken::new();
        report::start(config, &disk.data, &nodes, &ports.readiness, leaving.clone());
        Self { nodes, readiness, stalled, registered, leaving }
    }

    pub fn gate(&self) -> VersionGate {
        self.nodes.view().gate.clone()
    }
}
