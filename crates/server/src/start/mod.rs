//! Starts a node, and finds its ids if the configuration has none.
//!
//! # Model
//!
//! A directory with an identity resumes as that node. With an empty one, the node waits (`waiting`, served by `port`)
//! until it has registered with a cluster (`join`) or may found one (`decide`). A founder is node 1 and the only voter
//! of groups 1 and 2. From then on, `node::member` responds to `drover init`.
//!
//! # Invariants
//!
//! - Writing the identity commits a founding or a join. The store id and the role are durable before it, so the next
//!   start repeats or finishes an interrupted one.
//! - Without certificates, a node listens beyond loopback only if it is told to be insecure.
//! - Only a node on loopback without a join list founds a cluster without `drover init`.
//! - A node that has restarted itself founds none: it waits for its directory (`directory`).
//! - Of the nodes that share a join list, only the one whose address sorts first can found.

mod check;
mod decide;
mod directory;
mod error;
mod join;
mod port;
mod probe;
mod waiting;

use std::path::Path;
use std::sync::Arc;

pub use check::{Checked, check};
use drover_config::{Address, BootstrapGroup, BootstrapNode, Config, Remembered, RouteSpec, Startup, WithoutIds};
use drover_datadir::{DataDir, Inspected, NewDataDir, Opened, Role, StartRecord, Stated, require_hard_links};
use drover_guards::{Place, crash_point};
use drover_seams::blocking;
use drover_types::{ClusterId, GroupId, Interval, NodeId};
pub use error::StartError;
use futures::FutureExt;
use futures::future::BoxFuture;
use waiting::{Outcome, Waiting};

use crate::lifecycle::Shutdown;
use crate::node::{self, Environment, Launch, NodeError, Ports, Resume, Stopped};
pub use crate::status::resources::sizing::machine;
use crate::tls::NodeTls;

const FOUNDER: NodeId = NodeId(1);
const FIRST_DATA_GROUP: GroupId = GroupId(2);

/// The arguments of a start that are not settings.
#[derive(Debug, Clone, Copy, Default)]
pub struct StartOptions {
    /// Whether a node that `[bootstrap]` lists as a founder may use an empty directory.
    pub found: bool,
    /// Whether to lift a freeze at a cluster version that this release does not serve.
    pub raise_version: bool,
    /// The only cluster that the node may serve or join.
    pub expect_cluster: Option<ClusterId>,
    /// Whether to make the data directory the working directory, so that no mount or rename can redirect the node's
    /// writes. Only a process that runs nothing but the node should.
    pub enters_directory: bool,
    /// The value of [`NodeError::resume`], if the node has restarted itself.
    pub resume: Option<Resume>,
}

/// The settings of the last start in `root`, for [`Startup::load`]. They are needed before the directory is locked,
/// since they include those of the log. [`launch`] reads them again, and reports any error.
pub fn last_settings(root: &Path) -> Remembered {
    StartRecord::load(root).ok().flatten().map(|record| record.settings).unwrap_or_default()
}

/// Opens the data directory and runs its node until shutdown. Needs a multi-threaded runtime.
///
/// # Errors
/// If the node cannot start or hits a fatal error.
pub fn launch(
    startup: Startup,
    options: StartOptions,
    shutdown: Shutdown,
) -> BoxFuture<'static, Result<Stopped, StartError>> {
    match startup {
        Startup::WithIds(config) => with_ids(config, options, shutdown).boxed(),
        Startup::WithoutIds(given) => without_ids(given, options, shutdown).boxed(),
    }
}

async fn with_ids(mut config: Config, options: StartOptions, shutdown: Shutdown) -> Result<Stopped, StartError> {
    check_security(&config)?;
    check_expected(config.cluster.id, options.expect_cluster)?;
    config.fit(&machine());
    if !directory::prepare(&mut config, options, &shutdown).await? {
        return Ok(Stopped::Drained);
    }
    let may_be_new = options.resume.is_none() && (options.found || !node::is_founder(&config));
    let mut data =
        blocking::here(|| DataDir::open(&config.node.data_dir, config.cluster.id, config.node.id, may_be_new))?;
    blocking::here(|| require_hard_links(data.root()))?;
    if options.enters_directory {
        blocking::here(|| data.enter())?;
    }
    log_start(&config, &data);
    let tls = NodeTls::new(&config, data.root()).map_err(NodeError::Failed)?;
    let ports = Ports::open(&config, tls).await?;
    let environment = Environment::machine();
    let launch = Launch { config, data, record: None, raise_version: options.raise_version, environment };
    Ok(node::run_node(launch, ports, shutdown).await?)
}

async fn without_ids(
    mut given: WithoutIds,
    mut options: StartOptions,
    shutdown: Shutdown,
) -> Result<Stopped, StartError> {
    if !directory::prepare(&mut given.config, options, &shutdown).await? {
        return Ok(Stopped::Drained);
    }
    let root = given.config.node.data_dir.clone();
    let mut owned = blocking::here(|| Opened::open(&root))?.owned();
    blocking::here(|| require_hard_links(&root))?;
    let found = blocking::here(|| Inspected::read(&root, None))?;
    let (mut config, saved, tls) = resolve(&given, found.as_ref(), options.expect_cluster).await?;
    if let (Some(used), Some(saved)) = (&given.amends, &saved) {
        if *used != saved.settings {
            let why = "its data directory arrived after the settings were read".to_owned();
            return Err(NodeError::Restart { why, resume: options.resume }.into());
        }
        options.expect_cluster = options.expect_cluster.or_else(|| saved.expected_cluster.as_ref()?.parse().ok());
    }
    if let Some(warning) = unrecorded_start(&given, found.as_ref(), saved.as_ref()) {
        tracing::warn!("{warning}");
    }
    if options.enters_directory {
        blocking::here(|| owned.as_mut().map_or_else(NewDataDir::enter, DataDir::enter))?;
    }
    // Bind first, so that an unusable address is never saved.
    let mut ports = Ports::open(&config, tls).await?;
    let (data, record) = match owned {
        Ok(data) => (data, saved.map(|saved| StartRecord::of(saved.role, &config))),
        Err(empty) => tokio::select! {
            biased;
            () = shutdown.requested() => {
                ports.supervisor.stop();
                return Ok(Stopped::Drained);
            }
            claimed = claim(&config, empty, options, &mut ports) => claimed.map(|(data, record)| (data, Some(record)))?,
        },
    };
    config.cluster.id = data.identity().cluster;
    config.node.id = data.identity().node;
    if record.as_ref().is_some_and(|record| record.role != Role::Joiner) {
        set_initial_layout(&mut config);
    }
    log_start(&config, &data);
    let environment = Environment::machine();
    let launch = Launch { config, data, record, raise_version: options.raise_version, environment };
    Ok(node::run_node(launch, ports, shutdown).await?)
}

/// Completes a configuration from the directory's record, and checks the result. Writes nothing.
async fn resolve(
    given: &WithoutIds,
    found: Option<&Inspected>,
    expected: Option<ClusterId>,
) -> Result<(Config, Option<StartRecord>, Arc<NodeTls>), StartError> {
    let mut config = given.config.clone();
    let saved = blocking::here(|| StartRecord::load(&config.node.data_dir))?;
    if let Some(saved) = saved.clone() {
        // `DROVER_CERTS_DIR` is often exported for the client commands, and must not reset the other TLS settings.
        if given.amends.is_some() {
            saved.fill_in_tls_options(&mut config);
        }
        saved.fill_in(&mut config, Stated::by(given));
    }
    config.fit(&machine());
    check_security(&config)?;
    let tls = NodeTls::new(&config, &config.node.data_dir).map_err(NodeError::Failed)?;
    match found {
        Some(data) => check_owned(&tls, &given.config.cluster.join.0, data, saved.as_ref(), expected).await?,
        None => check_empty(given, saved.as_ref(), expected)?,
    }
    Ok((config, saved, tls))
}

/// A warning for a node that has run before, but gets its addresses neither from a record nor from this start.
fn unrecorded_start(given: &WithoutIds, found: Option<&Inspected>, saved: Option<&StartRecord>) -> Option<String> {
    (found.is_some() && saved.is_none() && !given.has_addresses).then(|| {
        format!(
            "the data directory has recorded no start, as before release 0.8 with node.id, so no earlier address, port \
             or setting returns, and the node listens on {}; to keep them, start it once with its full configuration",
            given.config.node.grpc_listen
        )
    })
}

fn check_expected(found: ClusterId, expected: Option<ClusterId>) -> Result<(), StartError> {
    match expected {
        Some(expected) if expected != found => Err(StartError::UnexpectedCluster { found, expected }),
        Some(_) | None => Ok(()),
    }
}

/// Checks that a node without certificates is meant to have none.
fn check_security(config: &Config) -> Result<(), StartError> {
    match (&config.tls.certs_dir, config.exposed_listener()) {
        (None, _) if config.tls.stage.is_some() => Err(StartError::StageWithoutCertificates),
        (None, Some((setting, address))) if !config.tls.insecure => Err(StartError::Unprotected { setting, address }),
        _ => Ok(()),
    }
}

/// Checks that the arguments fit the node that owns the directory.
async fn check_owned(
    tls: &NodeTls,
    join: &[Address],
    data: &Inspected,
    saved: Option<&StartRecord>,
    expected: Option<ClusterId>,
) -> Result<(), StartError> {
    let own = data.identity.cluster;
    let known_nodes = data.known_nodes;
    check_expected(own, expected)?;
    let was_configured = saved.is_none_or(|saved| saved.role == Role::Joiner && saved.join.is_empty());
    if was_configured && known_nodes == 0 && join.is_empty() {
        return Err(StartError::NeedsConfiguration);
    }
    // A node that first ran without `--join` has its own cluster, and would seem to have joined the other.
    if (known_nodes <= 1 && !data.was_recovered) || saved.is_some_and(|saved| saved.join != join) {
        let clusters = decide::clusters(&probe::all(tls.dialer(), join).await);
        if let Some(&other) = clusters.first().filter(|_| !clusters.contains(&own)) {
            return Err(StartError::JoinsOtherCluster { own, other });
        }
    }
    Ok(())
}

/// Checks that the arguments can lead an empty directory to a cluster.
fn check_empty(given: &WithoutIds, saved: Option<&StartRecord>, expected: Option<ClusterId>) -> Result<(), StartError> {
    let join = &given.config.cluster.join.0;
    let is_remote = !join.is_empty() && !join.iter().any(Address::is_loopback);
    if is_remote && !given.has_addresses && saved.is_none() {
        return Err(StartError::Unreachable);
    }
    match expected {
        Some(expected) if join.is_empty() && saved.is_none_or(|saved| saved.join.is_empty()) => {
            Err(StartError::UnexpectedlyEmpty { expected })
        }
        Some(_) | None => Ok(()),
    }
}

/// Waits until the node has joined a cluster or may found one, and writes its identity.
async fn claim(
    config: &Config,
    empty: NewDataDir,
    StartOptions { expect_cluster: expected, resume, .. }: StartOptions,
    ports: &mut Ports,
) -> Result<(DataDir, StartRecord), StartError> {
    if resume.is_some() && config.cluster.join.0.is_empty() {
        return Err(NodeError::Restart { why: "its data directory is away again".to_owned(), resume }.into());
    }
    let root = &empty.root().to_owned();
    let mut record = StartRecord::of(Role::Joiner, config);
    record.expected_cluster = expected.map(|cluster| cluster.to_string());
    blocking::here(|| record.save(root))?;
    let waiting = Waiting::new(config, empty.store_id(), expected, Arc::clone(&ports.tls));
    ports.readiness.set(waiting.clone());
    let outcome = tokio::select! {
        outcome = waiting.outcome(config) => outcome?,
        never = port::serve(config, ports, &waiting) => match never {},
        changed = directory::changed(&empty) => return Err(changed),
    };
    directory::check_unchanged(&empty)?;
    let (cluster, node) = match outcome {
        Outcome::Joined(cluster, node) => (cluster, node),
        Outcome::Found(role) => {
            record.role = role;
            blocking::here(|| record.save(root))?;
            (ClusterId(rand::random()), FOUNDER)
        }
    };
    crash_point(Place::StartDecided);
    let data = blocking::here(|| empty.into_owned(cluster, node))?;
    crash_point(Place::StartClaimed);
    match outcome {
        Outcome::Joined(..) => tracing::info!(%cluster, %node, "joined the cluster"),
        Outcome::Found(_) => {
            tracing::info!(%cluster, "founded a new cluster; add nodes with --join {}", config.advertised_grpc());
        }
    }
    waiting.finish(cluster, outcome);
    Ok((data, record))
}

/// Sets the layout that a founder creates. Like a `[bootstrap]` section, it has no effect once the groups exist.
fn set_initial_layout(config: &mut Config) {
    config.bootstrap.nodes =
        vec![BootstrapNode { id: FOUNDER, grpc: config.advertised_grpc(), admin: config.advertised_admin() }];
    config.bootstrap.groups =
        [GroupId::DEFAULT, FIRST_DATA_GROUP].map(|id| BootstrapGroup { id, replicas: vec![FOUNDER] }).into();
    config.bootstrap.routes = vec![RouteSpec { interval: Interval::all(), group: FIRST_DATA_GROUP }];
}

fn log_start(config: &Config, data: &DataDir) {
    let ports = config.ports().map(|(port, listen)| format!("{}:{}", port.name, listen.port()));
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        cluster = %config.cluster.id,
        node = %config.node.id,
        store = %data.store_id(),
        new_directory = data.created(),
        address = %config.advertised_grpc(),
        console = %config.console_url(),
        ports = ports.reduce(|list, port| format!("{list},{port}")).map(tracing::field::display),
        "starting"
    );
}
