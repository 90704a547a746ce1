//! A node that belongs to no cluster yet, and its `drover.v1.Init` service.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_config::{Address, Config};
use drover_datadir::Role;
use drover_tls::Dialer;
use drover_types::{ClusterId, Error, NodeId, Reason, StoreId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::init_client::InitClient;
use drover_wire::proto::v1::init_server::Init;
use drover_wire::{CLUSTER_HEADER, status_to_error};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Response};

use super::decide::{self, Candidate, InitStep};
use super::{StartError, join, probe};
use crate::dial::connect_to_peer;
use crate::services::{Reply, respond};
use crate::status::{Check, Readiness};
use crate::tls::NodeTls;

/// How long no member of a cluster must have called before the node founds one. Peers connect at least once a second.
const QUIET: Duration = Duration::from_millis(1_500);
/// Timeout for the founder's response to a forwarded request.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

const STARTING: &str = "starting";
const FOUNDING: &str = "about to found a new cluster, because its data directory is empty";
/// When a client should ask again during those two activities, which end without an operator.
const RETRY_AFTER_MS: u64 = 100;

/// How the wait ended.
#[derive(Debug, Clone, Copy)]
pub(super) enum Outcome {
    Joined(ClusterId, NodeId),
    Found(Role),
}

pub(super) struct Waiting {
    pub tls: Arc<NodeTls>,
    me: Candidate,
    expected: Option<ClusterId>,
    since: Instant,
    /// What the node is doing, as the end of "this node is ...".
    activity: Mutex<String>,
    /// When a member of a cluster last called this address.
    called: Mutex<Option<Instant>>,
    /// Whether a `drover init` has passed its checks.
    may_found: watch::Sender<bool>,
    /// Set once the identity is durable.
    finished: watch::Sender<Option<(ClusterId, Outcome)>>,
}

impl Waiting {
    pub fn new(config: &Config, store: StoreId, expected: Option<ClusterId>, tls: Arc<NodeTls>) -> Arc<Self> {
        let mut join = config.cluster.join.0.clone();
        join.sort_unstable();
        join.dedup();
        let activity = if join.is_empty() { STARTING } else { "waiting to join" };
        Arc::new(Self {
            me: Candidate { store, address: config.advertised_grpc(), join },
            expected,
            tls,
            since: Instant::now(),
            activity: Mutex::new(activity.to_owned()),
            called: Mutex::default(),
            may_found: watch::Sender::default(),
            finished: watch::Sender::default(),
        })
    }

    /// Completes when the node has joined a cluster or may found one.
    pub async fn outcome(&self, config: &Config) -> Result<Outcome, StartError> {
        let mut may_found = self.may_found.subscribe();
        tokio::select! {
            outcome = self.without_init(config) => outcome,
            _ = may_found.wait_for(|may| *may) => Ok(Outcome::Found(Role::Founder)),
        }
    }

    async fn without_init(&self, config: &Config) -> Result<Outcome, StartError> {
        let me = &self.me;
        if !me.join.is_empty() {
            // A member that no peer can dial would degrade the cluster.
            while !self.tls.is_named() {
                self.report(format!("waiting to join: add the host name of {} to node.crt", me.address));
                tokio::time::sleep(join::RETRY_DELAY).await;
            }
            let (cluster, node) =
                join::run(self.tls.dialer(), me, config.advertised_admin(), self.expected, |why| self.report(why))
                    .await?;
            return Ok(Outcome::Joined(cluster, node));
        }
        if !(me.address.is_loopback() && Address::from(config.node.grpc_listen).is_loopback()) {
            self.report(format!(
                "waiting for `drover init --endpoints {}`; to join an existing cluster, restart it with --join",
                me.address
            ));
            return std::future::pending().await;
        }
        self.report(FOUNDING.to_owned());
        tokio::time::sleep_until(self.since + QUIET).await;
        match *self.called.lock() {
            Some(_) => Err(StartError::AddressInCluster),
            None => Ok(Outcome::Found(Role::Unconfirmed)),
        }
    }

    /// Responds to the requests that wait for the identity.
    pub fn finish(&self, cluster: ClusterId, outcome: Outcome) {
        STARTING.clone_into(&mut self.activity.lock());
        self.finished.send_replace(Some((cluster, outcome)));
    }

    /// Records a call that only a member of a cluster makes.
    pub fn record_call(&self) {
        *self.called.lock() = Some(Instant::now());
    }

    /// The error for every request that needs a cluster.
    pub fn unavailable(&self) -> Error {
        let activity = self.activity.lock();
        let error = Error::definite(Reason::Unavailable, format!("this node is {activity}"));
        if [STARTING, FOUNDING].contains(&activity.as_str()) { error.retry_after_ms(RETRY_AFTER_MS) } else { error }
    }

    fn report(&self, now: String) {
        let mut activity = self.activity.lock();
        if *activity != now {
            tracing::info!("this node is {now}");
            *activity = now;
        }
    }

    async fn init(&self, request: Request<v1::InitClusterRequest>) -> Result<v1::InitClusterResponse, Error> {
        let named = request.metadata().get(CLUSTER_HEADER);
        let named = named.map(|id| String::from_utf8_lossy(id.as_encoded_bytes()).parse::<ClusterId>()).transpose();
        let named = named.map_err(|why| decide::refusal(Reason::InvalidArgument, why, "Correct the metadata"))?;
        tokio::time::sleep_until(self.since + QUIET).await;
        let probes = probe::all(self.tls.dialer(), &self.me.join).await;
        match decide::init(&self.me, &probes, named.or(self.expected), request.get_ref().forwarded)? {
            InitStep::Exists(id) => Ok(v1::InitClusterResponse { cluster_id: id.to_string(), created: false }),
            InitStep::Forward(founder) => forward(&probes[0].dialer, founder).await,
            InitStep::Found => self.found().await,
        }
    }

    async fn found(&self) -> Result<v1::InitClusterResponse, Error> {
        if self.called.lock().is_some_and(|last| last.elapsed() < 2 * QUIET) {
            let why = format!("a node of an existing cluster calls {}", self.me.address);
            let advice = "Mount this node's disk, add a node of that cluster to --join, or stop that cluster";
            return Err(decide::refusal(Reason::FailedPrecondition, why, advice));
        }
        let is_first = !self.may_found.send_replace(true);
        let finished = self.finished.subscribe().wait_for(Option::is_some).await.ok().and_then(|finished| *finished);
        let (cluster, outcome) = finished.expect("the sender outlives this call");
        let created = is_first && matches!(outcome, Outcome::Found(_));
        Ok(v1::InitClusterResponse { cluster_id: cluster.to_string(), created })
    }
}

async fn forward(dialer: &Dialer, founder: &Address) -> Result<v1::InitClusterResponse, Error> {
    let call = async {
        let channel = connect_to_peer(dialer, founder.as_str()).await.map_err(|error| {
            let why = format!("{founder} does not respond: {}", probe::root_cause(&error));
            decide::refusal(Reason::Unavailable, why, "Start it and retry")
        })?;
        let response = InitClient::new(channel).init_cluster(v1::InitClusterRequest { forwarded: true }).await;
        response.map(Response::into_inner).map_err(|status| status_to_error(&status))
    };
    tokio::time::timeout(FORWARD_TIMEOUT, call).await.unwrap_or_else(|_| {
        let message = format!("{founder} did not respond in time and may have founded the cluster; retrying is safe");
        Err(Error::unknown(Reason::TimeoutIndefinite, message))
    })
}

impl Readiness for Arc<Waiting> {
    fn checks(&self) -> Vec<Check> {
        vec![Check::new("start", false, self.unavailable().message)]
    }
}

#[tonic::async_trait]
impl Init for Waiting {
    async fn init_cluster(&self, request: Request<v1::InitClusterRequest>) -> Reply<v1::InitClusterResponse> {
        respond(self.init(request).await)
    }

    async fn get_start_state(&self, _request: Request<v1::GetStartStateRequest>) -> Reply<v1::GetStartStateResponse> {
        Ok(Response::new(match *self.finished.borrow() {
            Some((cluster, _)) => v1::GetStartStateResponse { cluster_id: cluster.to_string(), ..Default::default() },
            None => v1::GetStartStateResponse {
                cluster_id: String::new(),
                store_id: Bytes::copy_from_slice(&self.me.store.0),
                grpc_address: self.me.address.to_string(),
                join: self.me.join.iter().map(Address::to_string).collect(),
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    use drover_config::{Sources, Startup};

    use super::*;

    fn waiting(settings: &[(&'static str, &str)]) -> (Arc<Waiting>, Config) {
        let flags = settings.iter().chain(&[("node.data_dir", "d")]).map(|&(path, text)| (path, text.to_owned()));
        let startup =
            Startup::load(&Sources { flags: flags.collect(), ..Sources::default() }, &[], |_| Default::default());
        let Ok(Startup::WithoutIds(given)) = startup else { panic!("{startup:?}") };
        (Waiting::new(&given.config, StoreId([1; 16]), None, Arc::default()), given.config)
    }

    #[tokio::test]
    async fn only_a_node_on_loopback_founds_without_init() {
        let table: [(&[_], _); 5] = [
            (&[], true),
            (&[("node.grpc_listen", "[::1]:1"), ("node.grpc_advertise", "localhost:1")], true),
            (&[("node.grpc_listen", "10.0.0.1:1")], false),
            (&[("node.grpc_advertise", "a:1")], false),
            (&[("node.grpc_listen", "0.0.0.0:1"), ("node.grpc_advertise", "localhost:1")], false),
        ];
        let cases = table.map(|(settings, founds)| async move {
            let (waiting, config) = waiting(settings);
            let outcome = tokio::time::timeout(QUIET + QUIET / 10, waiting.outcome(&config)).await;
            assert_eq!(matches!(outcome, Ok(Ok(Outcome::Found(Role::Unconfirmed)))), founds, "{settings:?}");
            assert_eq!(waiting.unavailable().message.contains("drover init"), !founds);
        });
        futures::future::join_all(cases).await;
    }

    #[tokio::test]
    async fn a_call_from_an_existing_cluster_prevents_founding() {
        let (waiting, config) = waiting(&[]);
        waiting.record_call();
        let init = waiting.found().await;
        let outcome = waiting.outcome(&config).await;
        std::assert_matches!(outcome, Err(StartError::AddressInCluster));
        assert_eq!(init.unwrap_err().reason, Reason::FailedPrecondition);
    }
}
