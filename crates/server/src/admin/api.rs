//! The state behind the API. The port opens before the node runs, so the services arrive later.

use std::fmt;
use std::sync::{Arc, OnceLock};

use drover_config::Config;
use drover_front::Ingress;
use drover_kit::socket::HttpSettings;
use drover_transport::PeerPool;
use drover_types::{ClusterId, Error, Reason};

use super::attempts::Attempts;
use super::compat::LastKnown;
use super::origin::OriginPolicy;
use crate::planner::PlannerDriver;
use crate::services::balance::BalanceService;
use crate::services::feeds::FeedsService;
use crate::services::keyspaces::KeyspacesService;
use crate::services::objects::ObjectsService;
use crate::services::{ClusterService, CompatService, DistributionService};
use crate::status::Nodes;
use crate::tls::NodeTls;

pub(crate) struct Api {
    pub(super) origins: OriginPolicy,
    pub(super) tls: Arc<NodeTls>,
    pub(super) http: HttpSettings,
    pub(super) attempts: Attempts,
    pub(super) ingress: Arc<Ingress>,
    services: OnceLock<Arc<Services>>,
}

/// The services that gRPC uses.
pub struct Services {
    pub cluster_id: ClusterId,
    pub nodes: Arc<Nodes>,
    pub cluster: ClusterService,
    pub distribution: DistributionService,
    pub balance: BalanceService,
    pub compat: CompatService,
    pub feeds: FeedsService,
    pub keyspaces: KeyspacesService,
    pub objects: ObjectsService,
    pub last_known: LastKnown,
}

impl Api {
    pub(crate) fn new(config: &Config, tls: Arc<NodeTls>, ingress: Arc<Ingress>) -> Arc<Self> {
        Arc::new(Self {
            origins: OriginPolicy::new(config),
            tls,
            // HTTP/1 has no stream window.
            http: HttpSettings::of(&config.server, 0),
            attempts: Attempts::default(),
            ingress,
            services: OnceLock::new(),
        })
    }

    /// Connects the API to the running node. The returned task does its background work.
    pub(crate) fn start(
        self: Arc<Self>,
        config: &Config,
        planner: &Arc<PlannerDriver>,
        peers: &Arc<PeerPool>,
    ) -> impl Future<Output = ()> + use<> {
        let nodes = || Arc::clone(&planner.nodes);
        let front = || Arc::clone(&planner.nodes.view().front);
        let services = Arc::clone(self.services.get_or_init(|| {
            Arc::new(Services {
                cluster_id: config.cluster.id,
                nodes: nodes(),
                cluster: ClusterService::new(config.cluster.id, nodes(), front(), Arc::clone(peers)),
                distribution: DistributionService::new(config.cluster.id, front(), nodes(), config.job_options()),
                balance: BalanceService { nodes: nodes(), planner: Arc::clone(planner) },
                compat: CompatService(front()),
                feeds: FeedsService::new(config, front()),
                keyspaces: KeyspacesService(front()),
                objects: ObjectsService::new(front(), Arc::clone(&self.ingress)),
                last_known: LastKnown::default(),
            })
        }));
        async move {
            let view = services.nodes.view();
            let metrics = view.front.metrics();
            tokio::join!(self.attempts.record(&services), services.last_known.follow(view), metrics.sample_traffic());
        }
    }

    pub(super) fn services(&self) -> Result<Arc<Services>, Error> {
        let message = "this node is starting, or waits for `drover init`; nothing was changed; /readyz shows which";
        self.services.get().cloned().ok_or_else(|| Error::definite(Reason::Unavailable, message))
    }
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Api").field("origins", &self.origins).finish_non_exhaustive()
    }
}
