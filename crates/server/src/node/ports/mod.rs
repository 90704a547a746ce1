//! The node's ports, which stay open from before it has an id until it exits.

mod directory;
mod etcd;
mod redis;
pub(super) mod report;

use std::sync::Arc;

use drover_catalog::AdvertisedPort;
use drover_config::{Config, PORTS};
use drover_front::metrics::Metrics;
use drover_front::{Authority, Ingress};
use drover_kit::socket::{Bound, Listener};
use drover_seams::is_simulated;
use drover_transport::PeerPool;

use super::supervisor::Supervisor;
use crate::admin::{AdminServer, Api, ReadinessSlot};
use crate::connections::ConnectionLimits;
use crate::listen::{Incoming, ListenError, listen, listen_for_nodes};
use crate::status::Nodes;
use crate::tls::NodeTls;

/// How each of [`PORTS`] starts.
const STARTS: [(&str, Start); PORTS.len()] = [
    ("etcd", etcd::start),
    ("redis", redis::start),
    ("aws", start_aws),
    ("s3", |config, bound| drover_s3::start(config, bound).into()),
];

type Start = fn(&Config, Bound) -> Started;
/// Runs once the node serves clients, with a configuration that has the ids.
type OnJoin = Box<dyn FnOnce(&Config, &Arc<Nodes>, &Arc<PeerPool>) + Send + Sync>;

/// An optional port that accepts connections.
pub(crate) struct Started {
    pub listener: Listener,
    /// Connects the port to the running node.
    pub on_join: OnJoin,
}

/// For a port that needs nothing of the cluster but its keyspaces.
impl From<Listener> for Started {
    fn from(listener: Listener) -> Self {
        Self { listener, on_join: Box::new(|_, _, _| {}) }
    }
}

/// The bound gRPC port, and the running servers of the others. A simulated node has no admin server.
pub(crate) struct Ports {
    pub grpc: Incoming,
    pub optional: Vec<Started>,
    pub api: Arc<Api>,
    pub ingress: Arc<Ingress>,
    pub metrics: Arc<Metrics>,
    pub readiness: Arc<ReadinessSlot>,
    pub tls: Arc<NodeTls>,
    /// Stops the running servers, and later the whole node.
    pub supervisor: Supervisor,
}

impl Ports {
    pub async fn open(config: &Config, tls: Arc<NodeTls>) -> Result<Self, ListenError> {
        let supervisor = Supervisor::default();
        let stop = supervisor.stop_token();
        let metrics = Arc::new(Metrics::new());
        let authority = Authority::new(config.enforces_authentication());
        if let Some(certificates) = &tls.certificates {
            authority.follow_cluster_key(Arc::clone(certificates));
        }
        let inflight_bytes = usize::try_from(config.limits.inflight_bytes.0).unwrap_or(usize::MAX);
        let ingress = Ingress::new(Arc::clone(&metrics), authority, inflight_bytes);
        tls.acceptor.audit_in(Arc::clone(ingress.events()));
        let served = config.ports().flat_map(|(port, _)| port.serves).map(|one| (one.protocol.name, one.name(config)));
        ingress.record(&served.collect::<Vec<_>>(), config.slow.threshold, config.slow.entries as usize);
        let api = Api::new(config, Arc::clone(&tls), Arc::clone(&ingress));
        let admin = match is_simulated() {
            true => None,
            false => Some(AdminServer::bind(config.node.admin_listen).await?.with_api(Arc::clone(&api))),
        };
        let grpc = listen_for_nodes("node.grpc_listen", config.node.grpc_listen).await?;
        let mut optional = Vec::new();
        for (spec, address) in config.ports() {
            let socket = listen(spec.setting, address).await?;
            let limits = ConnectionLimits::per_port(config);
            let port = ingress.port(spec.name, limits.clients, limits.reserved);
            let keyspaces = spec.serves.iter().map(|served| {
                let step = served.protocol.has_revisions().then(|| config.etcd_timestamp_step());
                ingress.serve(served.name(config), served.protocol.name, step)
            });
            let acceptor = Arc::clone(&tls.acceptor);
            let metrics = Arc::clone(&metrics);
            let (_, start) = STARTS.iter().find(|(name, _)| *name == spec.name).expect("every port has a row");
            optional.push(start(
                config,
                Bound { socket, port, keyspaces: keyspaces.collect(), acceptor, metrics, stop: stop.clone() },
            ));
        }
        supervisor.spawn("certificate warnings", tls.report(&metrics));
        let readiness = Arc::new(ReadinessSlot::new());
        if let Some(admin) = admin {
            let serving = admin.serve(Arc::clone(&readiness), Arc::clone(&metrics), stop.cancelled_owned());
            supervisor.spawn_graceful("admin server", async move {
                if let Err(error) = serving.await {
                    tracing::warn!(%error, "the admin server did not end cleanly");
                }
            });
        }
        Ok(Self { grpc, optional, api, ingress, metrics, readiness, tls, supervisor })
    }
}

/// Describes the node's ports for the catalog.
pub(super) fn capabilities(config: &Config, has_tls: bool) -> Vec<String> {
    let ports = config.ports().flat_map(|(port, listen)| {
        let scheme = port.schemes[usize::from(has_tls)];
        let address = config.advertised(listen, (port.advertise)(config));
        port.serves.iter().map(move |served| {
            AdvertisedPort::capability(served.protocol.name, served.name(config), scheme, address.as_str())
        })
    });
    ports.collect()
}

fn start_aws(config: &Config, Bound { socket, port, keyspaces, acceptor, metrics, stop, .. }: Bound) -> Started {
    let limit = config.sqs.max_sampled_queues as usize;
    let per_queue = config.sqs.metrics_per_queue;
    let backlogs = drover_aws::sqs::report_backlogs(keyspaces[1].clone(), limit, per_queue);
    let apis = [drover_aws::dynamodb::api(), drover_aws::sqs::api()].into_iter().zip(keyspaces).collect();
    let server = drover_aws::Server::listen(config, socket, port, apis, acceptor, metrics, &stop);
    server.listener().spawn(backlogs);
    server.listener().clone().into()
}
