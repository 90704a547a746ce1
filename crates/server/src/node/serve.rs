//! Builds the node's gRPC server and registers its metric samplers.

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_catalog::GroupState;
use drover_config::Config;
use drover_front::Ingress;
use drover_front::metrics::{follow_micros, follow_total, gauge_value};
use drover_raftlog::NodeLog;
use drover_transport::{InternalServer, PeerPool};
use drover_types::{GroupId, NodeId};
use drover_wire::proto;
use drover_wire::proto::v1::activity_server::ActivityServer;
use drover_wire::proto::v1::auth_server::AuthServer;
use drover_wire::proto::v1::balance_server::BalanceServer;
use drover_wire::proto::v1::cluster_server::ClusterServer;
use drover_wire::proto::v1::compat_server::CompatServer;
use drover_wire::proto::v1::distribution_server::DistributionServer;
use drover_wire::proto::v1::feeds_server::FeedsServer;
use drover_wire::proto::v1::history_server::HistoryServer;
use drover_wire::proto::v1::ingestion_server::IngestionServer;
use drover_wire::proto::v1::init_server::InitServer;
use drover_wire::proto::v1::keyspaces_server::KeyspacesServer;
use drover_wire::proto::v1::kv_server::KvServer;
use drover_wire::proto::v1::merge_server::MergeServer;
use drover_wire::proto::v1::objects_server::ObjectsServer;
use drover_wire::proto::v1::reservations_server::ReservationsServer;
use drover_wire::proto::v1::transactions_server::TransactionsServer;
use drover_wire::proto::v1::txn_server::TxnServer;
use parking_lot::Mutex;
use tonic::service::Routes;
use tonic_health::server::HealthReporter;

use super::member::Member;
use super::peers::PeerService;
use super::strays::Strays;
use super::{NodeError, NodeView};
use crate::grpc::GrpcServer;
use crate::lifecycle::dropped_log_lines;
use crate::planner::PlannerDriver;
use crate::services::activity::ActivityService;
use crate::services::auth::AuthService;
use crate::services::balance::BalanceService;
use crate::services::diagnostics::DiagnosticsService;
use crate::services::feeds::FeedsService;
use crate::services::history::HistoryService;
use crate::services::ingestion::IngestionService;
use crate::services::keyspaces::KeyspacesService;
use crate::services::merge::MergeService;
use crate::services::objects::ObjectsService;
use crate::services::reservations::ReservationService;
use crate::services::transactions::TransactionsService;
use crate::services::{ClusterService, CompatService, DistributionService, KvService, TxnService};
use crate::status::{export_replica, leads_majority};

/// Builds the gRPC server, and the handle that updates its health service.
///
/// # Errors
/// If the reflection service cannot be built.
pub fn server(
    config: &Config,
    planner: Arc<PlannerDriver>,
    peer_service: Arc<PeerService>,
    member: Arc<Member>,
    ingress: &Arc<Ingress>,
) -> Result<(Arc<GrpcServer>, HealthReporter), NodeError> {
    let peers = Arc::clone(&peer_service.peers);
    let nodes = Arc::clone(&planner.nodes);
    let diagnostics = DiagnosticsService::server(config, &nodes);
    let balance = BalanceServer::new(BalanceService { nodes: Arc::clone(&nodes), planner });
    let front = Arc::clone(&nodes.view().front);
    let tls = Arc::clone(&nodes.view().tls);
    let message_bytes = config.message_bytes();
    let kv = KvServer::new(KvService(Arc::clone(&front)))
        .max_decoding_message_size(message_bytes)
        .max_encoding_message_size(usize::MAX);
    let cluster = ClusterService::new(config.cluster.id, Arc::clone(&nodes), Arc::clone(&front), Arc::clone(&peers));
    let cluster = ClusterServer::new(cluster).max_decoding_message_size(message_bytes);
    let merge = MergeServer::new(MergeService::new(Arc::clone(&front), Arc::clone(&nodes), config.job_options()));
    let distribution = DistributionService::new(config.cluster.id, Arc::clone(&front), nodes, config.job_options());
    let distribution = DistributionServer::new(distribution).max_decoding_message_size(message_bytes);
    let compat = CompatServer::new(CompatService(Arc::clone(&front))).max_decoding_message_size(message_bytes);
    let reservations = ReservationsServer::new(ReservationService);
    let txn = TxnServer::new(TxnService(Arc::clone(&front))).max_decoding_message_size(message_bytes);
    let internal = InternalServer::new(Arc::clone(&peers), peer_service);
    let (health, health_service) = tonic_health::server::health_reporter();
    let described = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    };
    let build_error = |error| NodeError::Failed(format!("the reflection service cannot be built: {error}"));
    // Older clients support only v1alpha reflection.
    let reflection = described().build_v1().map_err(build_error)?;
    let reflection_alpha = described().build_v1alpha().map_err(build_error)?;
    let transactions = TransactionsService { slow_client_timeout: config.server.slow_client_timeout };
    let routes = Routes::new(kv)
        .add_service(AuthServer::new(AuthService(Arc::clone(&front), Arc::clone(ingress.authority()))))
        .add_service(ActivityServer::new(ActivityService))
        .add_service(balance)
        .add_service(cluster)
        .add_service(diagnostics)
        .add_service(distribution)
        .add_service(KeyspacesServer::new(KeyspacesService(Arc::clone(&front))))
        .add_service(merge)
        .add_service(compat)
        .add_service(txn)
        .add_service(reservations)
        .add_service(TransactionsServer::new(transactions).max_decoding_message_size(message_bytes))
        .add_service(FeedsServer::new(FeedsService::new(config, Arc::clone(&front))))
        .add_service(HistoryServer::new(HistoryService(Arc::clone(&front), config.cluster.id)))
        .add_service(ObjectsServer::new(ObjectsService::new(Arc::clone(&front), Arc::clone(ingress))))
        .add_service(IngestionServer::new(IngestionService).max_decoding_message_size(message_bytes))
        .add_service(internal)
        .add_service(InitServer::from_arc(member))
        .add_service(health_service)
        .add_service(reflection)
        .add_service(reflection_alpha);
    let server = GrpcServer::new(config, &peers.options().tuning, routes, front, ingress, tls);
    Ok((server, health))
}

/// Registers samplers that copy each component's statistics into the metrics before a scrape.
pub fn export(view: &NodeView, log: &Arc<NodeLog>, peers: &Arc<PeerPool>) {
    let metrics = view.front.metrics();
    let clock = Arc::clone(&view.clock);
    metrics.on_scrape(move |metrics| {
        follow_total(&metrics.clock.refused, clock.refused());
        let lead_ms = clock.highest().physical().unix_ms().saturating_sub(clock.wall().unix_ms());
        metrics.time_lead_seconds.set(gauge_value(lead_ms / 1_000));
        if let Some((last, ahead_ms)) = clock.reading() {
            metrics.clock.last_seen_seconds.set(last.physical().unix_ms() as f64 / 1e3);
            metrics.clock.ahead_seconds.set(ahead_ms as f64 / 1e3);
        }
    });
    let disk = view.disk.clone();
    let stalled = view.disk_stalled.clone();
    metrics.on_scrape(move |metrics| metrics.disk.set(*disk.borrow()));
    metrics.on_scrape(move |metrics| metrics.disk_stalled.set((*stalled.borrow()).into()));
    metrics.on_scrape(|metrics| follow_total(&metrics.dropped_log_lines, dropped_log_lines()));
    let directory = Arc::clone(&view.directory);
    let strays = Strays::default();
    metrics.on_scrape(move |metrics| {
        follow_total(&metrics.failed_drivers, directory.jobs().failed_drivers());
        // A group whose replicas are all down has no other series to alert on.
        let list_group = |group: GroupId| metrics.groups.with_label_values(&[group.to_string()]).set(1);
        metrics.groups.reset();
        list_group(GroupId::DEFAULT);
        match directory.running(GroupId::DEFAULT).filter(|group| leads_majority(group)) {
            Some(group) => {
                let catalog = Arc::clone(&group.fsm().catalog().borrow());
                let is_created = |id: &GroupId| catalog.placement(*id).state != GroupState::Creating;
                catalog.groups().map(|one| one.id).filter(is_created).for_each(list_group);
                metrics.jobs.observe(catalog.jobs().map(|job| &**job));
                metrics.holds.observe(&catalog);
                metrics.feeds.observe(&catalog);
                metrics.served.observe(&catalog);
            }
            None => {
                metrics.jobs.forget();
                metrics.holds.forget();
                metrics.feeds.forget();
                metrics.served.forget();
            }
        }
        let mut running = BTreeSet::new();
        for (id, group) in directory.all_running() {
            running.insert(id);
            export_replica(&metrics.replicas.of(id), &group, strays.of(id, group.fsm()));
        }
        metrics.replicas.keep_only(&running);
    });
    let log = Arc::clone(log);
    metrics.on_scrape(move |metrics| {
        let stats = log.stats();
        follow_total(&metrics.raftlog.fsyncs, stats.fsyncs);
        follow_total(&metrics.raftlog.appends, stats.entries);
        follow_total(&metrics.raftlog.bytes, stats.written_bytes);
        follow_micros(&metrics.raftlog.write_seconds, stats.write_micros);
    });
    let peers = Arc::clone(peers);
    let exported = Mutex::new(BTreeSet::new());
    metrics.on_scrape(move |metrics| {
        let known = peers.stats();
        let now: BTreeSet<NodeId> = known.iter().map(|(node, _)| *node).collect();
        // Drop the series of removed nodes, so that they appear neither connected nor disconnected.
        let before = std::mem::replace(&mut *exported.lock(), now.clone());
        before.difference(&now).for_each(|gone| metrics.links.forget(*gone));
        for (node, stats) in known {
            let peer = node.to_string();
            metrics.links.connected.with_label_values(&[&peer]).set(i64::from(peers.is_connected(node)));
            follow_total(&metrics.links.connects.with_label_values(&[&peer]), stats.connects);
            for (direction, messages, bytes) in
                [("out", stats.messages_sent, stats.bytes_sent), ("in", stats.messages_received, stats.bytes_received)]
            {
                follow_total(&metrics.links.messages.with_label_values(&[peer.as_str(), direction]), messages);
                follow_total(&metrics.links.bytes.with_label_values(&[peer.as_str(), direction]), bytes);
            }
        }
    });
}
