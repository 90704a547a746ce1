//! Paths, names and signatures from earlier releases.

use std::sync::Arc;

use drover_catalog::job::JobOptions;
pub use drover_config as config;
pub use drover_datadir::{self as datadir, disk, durable};
use drover_front::Front;
use drover_keys::{ClusterId, NodeId};
pub use drover_metrics as metrics;
pub use drover_report::health;
use drover_transport::PeerPool;
use drover_wire::proto::v1;

use crate::services::{ClusterService, DistributionService, KvService, Sessions, TxnService};
use crate::status::Nodes;

pub mod node {
    use drover_config::Config;
    use drover_datadir::DataDir;
    use futures::future::BoxFuture;

    use crate::lifecycle::Shutdown;
    pub use crate::node::Environment as Surroundings;
    use crate::node::{Environment, NodeError, Stopped, is_founder, open_and_run};

    pub fn founds(config: &Config) -> bool {
        is_founder(&config.into())
    }

    pub fn run(config: Config, data: DataDir, shutdown: Shutdown) -> BoxFuture<'static, Result<Stopped, NodeError>> {
        run_in(config, data, shutdown, Environment::machine())
    }

    pub fn run_in(
        config: Config,
        data: DataDir,
        shutdown: Shutdown,
        environment: Environment,
    ) -> BoxFuture<'static, Result<Stopped, NodeError>> {
        open_and_run((&config).into(), data, shutdown, environment)
    }
}

pub mod start {
    use drover_config::Startup;
    use futures::future::BoxFuture;

    use crate::lifecycle::Shutdown;
    use crate::node::Stopped;
    use crate::start::{StartError, StartOptions, launch};

    pub fn run(
        startup: Startup,
        options: StartOptions,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<Stopped, StartError>> {
        launch(startup.into(), options, shutdown)
    }
}

pub mod lifecycle {
    use crate::lifecycle::{LoggingError, start_logging};

    pub fn init_logging(log: &drover_config::Log) -> Result<(), LoggingError> {
        start_logging(&log.into())
    }
}

pub mod services {
    pub use drover_front::{Front, FrontParts, disk_full};

    pub use crate::services::require_cluster as only_meant_for;
    pub use crate::status::Nodes;
}

pub mod unread {
    pub use crate::services::unread::rewrite_response as told;
}

/// No service accepts these types, so they give no access to data.
pub mod auth {
    use std::sync::Arc;

    use drover_kv::Error;
    use drover_wire::proto::v1;
    use hyper::HeaderMap;

    use crate::access::{credentials, operation_of};
    use crate::services::auth::encode_identity;
    use crate::tls::ConnectionInfo;

    pub struct Authority(pub(crate) Arc<drover_front::Authority>);

    #[derive(Clone, Default)]
    pub struct Caller(Option<drover_front::Caller>);

    impl Authority {
        pub fn without_catalog() -> Arc<Self> {
            Arc::new(Self(drover_front::Authority::new(true)))
        }

        pub async fn authenticate(
            self: &Arc<Self>,
            info: &ConnectionInfo,
            headers: &HeaderMap,
        ) -> Result<Caller, Error> {
            let authority = match self.0.enforces() == info.enforces {
                true => Arc::clone(&self.0),
                false => drover_front::Authority::new(info.enforces),
            };
            // The program checks the transport itself.
            let mut info = info.clone();
            info.is_tls = true;
            Ok(Caller(Some(authority.authenticate(credentials(&info, headers)).await?)))
        }
    }

    impl Caller {
        pub fn name(&self) -> Option<&str> {
            self.0.as_ref()?.name()
        }

        pub async fn authorize_method(&self, path: &str) -> Result<(), Error> {
            let (operation, Some(caller)) = (operation_of(path)?, &self.0) else { return Ok(()) };
            caller.require(operation).await
        }

        pub async fn describe(&self) -> Result<v1::WhoAmIResponse, Error> {
            let Some(caller) = &self.0 else { return Ok(Default::default()) };
            caller.identity().await.map(encode_identity)
        }
    }
}

/// A program that mounts a service on its own server authorizes the calls itself.
#[expect(clippy::disallowed_methods)]
fn embedded(front: &Arc<Front>) -> Sessions {
    Sessions::Embedded(front.embedded_session())
}

#[doc(hidden)]
impl KvService {
    pub fn new(front: Arc<Front>) -> Self {
        Self::with(embedded(&front), front)
    }
}

#[doc(hidden)]
impl TxnService {
    pub fn new(front: Arc<Front>) -> Self {
        Self::with(embedded(&front), front)
    }
}

#[doc(hidden)]
impl ClusterService {
    pub fn new(cluster: ClusterId, nodes: Arc<Nodes>, front: Arc<Front>, peers: Arc<PeerPool>) -> Self {
        Self::with(embedded(&front), cluster, nodes, front, peers)
    }
}

#[doc(hidden)]
impl DistributionService {
    pub fn new(cluster: ClusterId, front: Arc<Front>, nodes: Arc<Nodes>, defaults: JobOptions) -> Self {
        Self::with(embedded(&front), cluster, front, nodes, defaults)
    }
}

#[doc(hidden)]
impl Nodes {
    pub async fn heard_of(&self, nodes: &[NodeId]) -> Vec<v1::NodeStatus> {
        self.statuses_with_fallback(nodes).await
    }

    pub async fn some(&self, nodes: &[NodeId]) -> Vec<v1::NodeStatus> {
        self.statuses(nodes).await
    }
}
