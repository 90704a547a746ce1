//! The node's ports, which stay open from before it has an id until it exits.

use std::sync::Arc;

use drover_config::Config;
use drover_front::{Authority, Ingress, ServedKeyspace};
use drover_metrics::Metrics;
use drover_seams::is_simulated;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::admin::{AdminServer, Api, ReadinessSlot};
use crate::connections::ConnectionLimits;
use crate::listen::{Incoming, ListenError, listen, listen_for_nodes};
use crate::tls::NodeTls;

/// The bound gRPC port and the running admin, etcd, Redis and AWS servers.
pub(crate) struct Ports {
    pub grpc: Incoming,
    /// A simulated node has no admin server.
    pub admin: Option<JoinHandle<std::io::Result<()>>>,
    pub etcd: Option<Arc<drover_etcd::Server>>,
    pub redis: Option<Arc<drover_redis::Server>>,
    pub aws: Option<Arc<drover_aws::Server>>,
    pub api: Arc<Api>,
    pub ingress: Arc<Ingress>,
    pub metrics: Arc<Metrics>,
    pub readiness: Arc<ReadinessSlot>,
    pub tls: Arc<NodeTls>,
    /// Stops the running servers.
    pub stop: CancellationToken,
}

impl Ports {
    pub async fn open(config: &Config, tls: Arc<NodeTls>) -> Result<Self, ListenError> {
        let stop = CancellationToken::new();
        let (metrics, authority) = (Arc::new(Metrics::new()), Authority::new(config.enforces_authentication()));
        let inflight_bytes = usize::try_from(config.limits.inflight_bytes.0).unwrap_or(usize::MAX);
        let ingress = Ingress::new(Arc::clone(&metrics), authority, inflight_bytes);
        let api = Api::new(config, Arc::clone(&tls), Arc::clone(&ingress));
        let admin = match is_simulated() {
            true => None,
            false => Some(AdminServer::bind(config.node.admin_listen).await?.with_api(Arc::clone(&api))),
        };
        let grpc = listen_for_nodes("node.grpc_listen", config.node.grpc_listen).await?;
        let mut etcd = None;
        if let Some(address) = config.etcd.listen {
            let (listener, limits) = (listen("etcd.listen", address).await?, ConnectionLimits::per_port(config));
            let port = ingress.port(drover_etcd::PROTOCOL, limits.clients, limits.reserved);
            let (acceptor, metrics) = (Arc::clone(&tls.acceptor), Arc::clone(&metrics));
            etcd = Some(drover_etcd::Server::start(config, listener, port, acceptor, metrics, &stop));
        }
        let mut redis = None;
        if let Some(address) = config.redis.listen {
            let (listener, limits) = (listen("redis.listen", address).await?, ConnectionLimits::per_port(config));
            let port = ingress.port(drover_redis::PROTOCOL, limits.clients, limits.reserved);
            let (acceptor, metrics) = (Arc::clone(&tls.acceptor), Arc::clone(&metrics));
            redis = Some(drover_redis::Server::start(config, listener, port, acceptor, metrics, &stop));
        }
        let mut aws = None;
        if let Some(address) = config.aws.listen {
            let (listener, limits) = (listen("aws.listen", address).await?, ConnectionLimits::per_port(config));
            let port = ingress.port(drover_aws::PORT, limits.clients, limits.reserved);
            let (apis, acceptor) = (aws_apis(config, &ingress), Arc::clone(&tls.acceptor));
            aws = Some(drover_aws::Server::start(config, listener, port, apis, acceptor, Arc::clone(&metrics), &stop));
        }
        tls.report(&metrics, stop.clone());
        let readiness = Arc::new(ReadinessSlot::new());
        let admin = admin.map(|admin| {
            let (readiness, metrics) = (Arc::clone(&readiness), Arc::clone(&metrics));
            tokio::spawn(admin.serve(readiness, metrics, stop.clone().cancelled_owned()))
        });
        Ok(Self { grpc, admin, etcd, redis, aws, api, ingress, metrics, readiness, tls, stop })
    }
}

fn aws_apis(config: &Config, ingress: &Arc<Ingress>) -> Vec<(drover_aws::Api, ServedKeyspace)> {
    let serve = |api: drover_aws::Api, name| {
        let keyspace = ingress.serve(name, api.dialect.protocol(), None);
        (api, keyspace)
    };
    vec![serve(drover_dynamodb::api(), config.dynamodb_keyspace()), serve(drover_sqs::api(), config.sqs_keyspace())]
}
