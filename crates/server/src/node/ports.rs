//! The node's ports, which stay open from before it has an id until it exits.

use std::sync::Arc;

use drover_seams::is_simulated;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::admin::{AdminServer, Api, ReadinessSlot};
use crate::config::Config;
use crate::listen::{Incoming, ListenError, listen_for_nodes};
use crate::metrics::Metrics;
use crate::tls::NodeTls;

/// The bound gRPC port and the running admin server.
pub(crate) struct Ports {
    pub grpc: Incoming,
    /// A simulated node has no admin server.
    pub admin: Option<JoinHandle<std::io::Result<()>>>,
    pub api: Arc<Api>,
    pub metrics: Arc<Metrics>,
    pub readiness: Arc<ReadinessSlot>,
    pub tls: Arc<NodeTls>,
    /// Stops the admin server.
    pub stop: CancellationToken,
}

impl Ports {
    pub async fn open(config: &Config, tls: Arc<NodeTls>) -> Result<Self, ListenError> {
        let stop = CancellationToken::new();
        let api = Api::new(config, Arc::clone(&tls));
        let admin = match is_simulated() {
            true => None,
            false => Some(AdminServer::bind(config.node.admin_listen).await?.with_api(Arc::clone(&api))),
        };
        let grpc = listen_for_nodes("node.grpc_listen", config.node.grpc_listen).await?;
        let metrics = Arc::new(Metrics::new());
        tls.report(&metrics, stop.clone());
        let readiness = Arc::new(ReadinessSlot::new());
        let admin = admin.map(|admin| {
            let (readiness, metrics) = (Arc::clone(&readiness), Arc::clone(&metrics));
            tokio::spawn(admin.serve(readiness, metrics, stop.clone().cancelled_owned()))
        });
        Ok(Self { grpc, admin, api, metrics, readiness, tls, stop })
    }
}
