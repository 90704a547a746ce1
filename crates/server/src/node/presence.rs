//! Registers the node in the catalog at startup, then sends periodic heartbeats.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::features::BASELINE;
use drover_catalog::{CHANGES_REPLICAS, CatalogCommandKind, Heartbeat, MOVES_RANGES, RegisterNode, RequestId, Version};
use drover_coordinator::Replica;
use drover_front::op;
use drover_types::{ClusterId, Error, Reason, StoreId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::status_to_error;
use rand::RngExt;
use tokio::sync::watch;

use crate::dial::{all_addresses, connect_to_peer};
use crate::services::software_version;
use crate::status::{Check, NodeView, Readiness};

/// This build's capabilities. Some commands require a capability on every node.
pub const CAPABILITIES: &[&str] = &["catalog", "split", CHANGES_REPLICAS, MOVES_RANGES];

/// The heartbeat interval: a tenth of the liveness timeout.
const INTERVAL: Duration = Duration::from_secs(3);
/// The interval while the node waits for the cluster version, which rises only when a command is applied.
const RISING_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for one registration or heartbeat.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for registering through one seed.
const SEED_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay after a failed attempt.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The details that a node registers.
pub struct Announcement {
    /// Has the id and the addresses of the node, and its readiness.
    pub view: NodeView,
    /// The id of the data directory.
    pub store: StoreId,
    /// Distinguishes this process from one that runs on a copy of that directory.
    pub process: v1::IdentifyRequest,
    /// The build's compatibility version.
    pub version: Version,
    /// The configured cluster id.
    pub cluster: ClusterId,
    /// Addresses for registering through the client API when the peer protocol fails. Peers that know another store id
    /// for this node reject its peer traffic, so the catalog's reason cannot reach it that way.
    pub seeds: Vec<String>,
    /// Whether the node went through a recovery, so that its seeds may still belong to the old cluster.
    pub recovered: bool,
    /// The capabilities that advertise its protocol ports.
    pub ports: Vec<String>,
}

impl Announcement {
    fn capabilities() -> BTreeSet<String> {
        CAPABILITIES.iter().map(|&name| name.to_owned()).collect()
    }

    fn register(&self) -> CatalogCommandKind {
        CatalogCommandKind::RegisterNode(RegisterNode {
            node: Some(self.view.node),
            store: self.store,
            address: self.view.grpc_address.clone(),
            admin_address: self.view.admin_address.clone(),
            version: self.version,
            capabilities: Self::capabilities(),
        })
    }

    /// Registers through the client API, trying each seed in turn.
    async fn register_by_seed(&self, id: RequestId, actor: &str) -> Result<(), Error> {
        super::duplicate::refuse(&self.process, self.view.tls.dialer(), &self.seeds).await?;
        let mut last = Error::definite(Reason::Unavailable, "no other node is configured");
        // Another cluster may have reused a seed's address. That is fatal only if it is true of every seed.
        let mut foreign = None;
        let mut others = 0;
        let seeds = all_addresses(self.view.tls.dialer(), &self.seeds).await;
        for (dialer, seed) in &seeds {
            let request = v1::RegisterNodeRequest {
                store_id: Bytes::copy_from_slice(&self.store.0),
                grpc_address: self.view.grpc_address.clone(),
                admin_address: self.view.admin_address.clone(),
                version: Some(software_version(self.version)),
                capabilities: Self::capabilities().into_iter().collect(),
                request_id: Bytes::copy_from_slice(&id.0),
                actor: actor.to_owned(),
                timeout_ms: u32::try_from(SEED_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
                node_id: self.view.node.0,
                cluster_id: self.cluster.to_string(),
            };
            let call = async {
                let mut client = ClusterClient::new(connect_to_peer(dialer, seed).await.ok()?);
                Some(client.register_node(request).await.map(drop).map_err(|status| status_to_error(&status)))
            };
            match tokio::time::timeout(SEED_TIMEOUT, call).await {
                Ok(Some(Ok(()))) => return Ok(()),
                Ok(Some(Err(error))) if error.reason == Reason::WrongCluster => {
                    foreign = Some(error);
                    others += 1;
                }
                Ok(Some(Err(error))) if next_action(false, Some(&error)) == Next::Stop => return Err(error),
                Ok(Some(Err(error))) => last = error,
                Ok(None) | Err(_) => {}
            }
        }
        match foreign {
            Some(error) if others == seeds.len() && !self.recovered => Err(error),
            Some(error) => {
                let message = format!(
                    "no node of this cluster responds, and a seed belongs to another cluster: {}",
                    error.message
                );
                Err(Error::definite(Reason::Unavailable, message))
            }
            None => Err(last),
        }
    }

    /// `is_rising` says that the cluster version is below the baseline.
    fn heartbeat(&self, is_rising: bool) -> CatalogCommandKind {
        // The version rises only if all live nodes serve, and a node is unready until it has risen. A replica that has
        // stopped or lost its group must not prevent that either, because its repair waits for the version too.
        let serving = match is_rising {
            true => {
                self.view.directory.replicas().into_iter().all(|(_, replica)| !matches!(replica, Replica::Starting))
            }
            false => self.view.checks().iter().all(|check| check.ok),
        };
        // An older release, which may yet return, refuses so long a capability.
        let ports = self.ports.iter().filter(|_| !is_rising).cloned();
        CatalogCommandKind::Heartbeat(Heartbeat {
            node: self.view.node,
            store: self.store,
            version: self.version,
            capabilities: ports.chain(Self::capabilities()).collect(),
            serving,
        })
    }
}

/// Keeps a new node unready until the flag says that it has registered. Before that, the catalog does not know its
/// capabilities, and would refuse to replace it. A restarted node has no flag.
#[derive(Clone)]
pub(super) struct AfterRegistration<R>(pub R, pub Option<watch::Receiver<bool>>);

impl<R: Readiness> Readiness for AfterRegistration<R> {
    fn checks(&self) -> Vec<Check> {
        let mut checks = self.0.checks();
        if self.1.as_ref().is_some_and(|registered| !*registered.borrow()) {
            checks.push(Check::new("registration", false, "the node has not registered in the catalog yet"));
        }
        checks
    }
}

/// What to do after an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// Send a heartbeat after the interval.
    Renew,
    /// Retry after a short delay.
    Retry,
    /// Register again, because the catalog refused the heartbeat.
    Register,
    /// Exit, because the cluster rejected this node.
    Stop,
}

/// Chooses the next action. `registered` is true if the attempt was a heartbeat.
fn next_action(registered: bool, error: Option<&Error>) -> Next {
    match error {
        None => Next::Renew,
        Some(error) if error.is_unknown() || error.is_transient() => Next::Retry,
        Some(error) => match error.reason {
            Reason::Timeout => Next::Retry,
            _ if registered => Next::Register,
            Reason::WrongNode
            | Reason::WrongCluster
            | Reason::UnknownNode
            | Reason::FailedPrecondition
            | Reason::InvalidArgument => Next::Stop,
            _ => Next::Retry,
        },
    }
}

/// Registers the node, sets `known` on success, and sends heartbeats. Returns only if the cluster rejects the node
/// permanently.
pub async fn announce(me: Announcement, known: watch::Sender<bool>) -> Error {
    let mut registered = false;
    let mut is_rising = true;
    let actor = format!("node {}", me.view.node);
    loop {
        let kind = match registered {
            true => me.heartbeat(is_rising),
            false => me.register(),
        };
        let id = RequestId(rand::rng().random());
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        let command = op::catalog::presence(kind);
        let result = me.view.front.coordinator().change_catalog(id, actor.clone(), command, deadline).await;
        let was_rising = is_rising;
        if let Ok(cluster_version) = &result {
            is_rising = *cluster_version < Some(BASELINE);
        }
        let result = result.map(drop);
        let result = match next_action(registered, result.as_ref().err()) {
            Next::Retry if !registered => me.register_by_seed(id, &actor).await,
            _ => result,
        };
        let pause = match next_action(registered, result.as_ref().err()) {
            Next::Renew => {
                registered = true;
                known.send_if_modified(|known| !std::mem::replace(known, true));
                match is_rising {
                    true => RISING_INTERVAL,
                    // Advertise the ports at once.
                    false if was_rising && !me.ports.is_empty() => Duration::ZERO,
                    false => INTERVAL,
                }
            }
            Next::Retry => RETRY_DELAY,
            Next::Register => {
                registered = false;
                Duration::ZERO
            }
            Next::Stop => return result.expect_err("only an error stops the node"),
        };
        let jitter = rand::rng().random_range(0.8..1.2);
        tokio::time::sleep(pause.mul_f64(jitter)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_is_unready_until_it_has_registered() {
        for (registered, ready) in [(Some(false), false), (Some(true), true), (None, true)] {
            let node =
                AfterRegistration(Check::new("serving", true, ""), registered.map(|flag| watch::channel(flag).1));
            assert_eq!(node.checks().iter().all(|check| check.ok), ready, "{registered:?}");
        }
    }

    #[test]
    fn the_error_decides_between_retry_register_and_stop() {
        let definite = |reason| Some(Error::definite(reason, ""));
        let table = [
            (false, None, Next::Renew),
            (true, None, Next::Renew),
            (false, definite(Reason::Unavailable), Next::Retry),
            (true, definite(Reason::Timeout), Next::Retry),
            (false, Some(Error::unknown(Reason::WrongNode, "")), Next::Retry),
            (true, definite(Reason::FailedPrecondition), Next::Register),
            (true, definite(Reason::UnknownNode), Next::Register),
            (false, definite(Reason::FailedPrecondition), Next::Stop),
            (false, definite(Reason::WrongNode), Next::Stop),
            (false, definite(Reason::WrongCluster), Next::Stop),
            (false, definite(Reason::UnknownNode), Next::Stop),
        ];
        for (registered, error, next) in table {
            assert_eq!(next_action(registered, error.as_ref()), next, "{registered} {error:?}");
        }
    }
}
