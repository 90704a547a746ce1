//! The state of the node's optional ports, which the probes, the status and the metrics share.

use std::sync::Arc;

use drover_catalog::RouteMap;
use drover_catalog::keyspace::KeyspaceState;
use drover_front::Front;
use drover_front::metrics::latency_buckets;
use drover_front::metrics::traffic::INTERVAL_MS;
use drover_types::protocols::Protocol;
use drover_wire::proto::v1::PortStatus;
use drover_wire::proto::v1::port_status::State;
use tokio_util::sync::CancellationToken;

use super::Check;

/// `PortStatus` defines these two.
const RECENT_MS: u64 = 30_000;
const SLOW_SECONDS: f64 = 0.8;

pub(crate) struct NodePorts {
    /// The fields that never change, and the state of a missing port.
    pub listed: Vec<PortStatus>,
    pub front: Arc<Front>,
    /// Cancelled when shutdown begins. The ports close before the node stops serving.
    pub leaving: CancellationToken,
}

impl NodePorts {
    pub(super) fn statuses(&self, node_is_ready: bool) -> Vec<PortStatus> {
        let routes = self.front.coordinator().routes().current();
        let recent = self.front.metrics().traffic.recent_ports((RECENT_MS / INTERVAL_MS) as usize);
        let fast_buckets = 1 + latency_buckets().partition_point(|bound| *bound < SLOW_SECONDS);
        let can_serve = node_is_ready && !self.leaving.is_cancelled();
        let mut ports = self.listed.clone();
        for port in ports.iter_mut().filter(|port| port.state() != State::Missing) {
            port.set_state(if can_serve { keyspace_state(&routes, port) } else { State::Unready });
            if let Some(traffic) = recent.iter().find(|traffic| traffic.protocol == port.protocol) {
                port.recent_requests = traffic.requests.iter().sum();
                port.recent_server_errors = traffic.server_errors;
                port.recent_slow_requests = traffic.requests.iter().skip(fast_buckets).sum();
            }
        }
        ports
    }
}

fn keyspace_state(routes: &RouteMap, port: &PortStatus) -> State {
    if routes.keyspaces().standby().is_some() {
        return State::Importing;
    }
    let found = routes.keyspaces().named(&port.keyspace).filter(|found| found.state != KeyspaceState::Dropping);
    let Some(keyspace) = found.filter(|_| routes.keyspaces().is_reserved()) else { return State::Waiting };
    let has_revisions = Protocol::named(&port.protocol).has_revisions();
    let served = keyspace.served.as_ref().filter(|served| served.revisions.is_some() == has_revisions);
    match served.filter(|served| served.protocol == port.protocol) {
        None => State::Foreign,
        Some(served) if !served.attached && served.importing => State::Importing,
        Some(served) if !served.attached => State::Detached,
        Some(_) if keyspace.is_legacy_pending() => State::Waiting,
        Some(_) => State::Ready,
    }
}

/// Checks that one of `ports` serves `protocol`.
pub(super) fn check(ports: &[PortStatus], protocol: &str) -> Check {
    let Some(port) = ports.iter().find(|port| port.protocol == protocol) else {
        return Check::new(protocol, false, "the port is off, or has not started");
    };
    // Probes need no credentials, so they name no keyspace.
    let detail = match port.state() {
        State::Ready => "its keyspace is attached",
        State::Unready | State::Unspecified => "the node is starting, stopping or cut off",
        State::Waiting => "its keyspace is being created, attached or dropped",
        State::Importing => {
            "its keyspace is being imported or restored, or the cluster is a standby or has stopped writes"
        }
        State::Detached => "its keyspace is detached",
        State::Foreign => "its keyspace was not created for this protocol",
        State::Missing => "the node restarted without this port",
    };
    Check::new(protocol, port.state() == State::Ready, detail)
}
