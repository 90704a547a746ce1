//! Finds the keyspaces and ports that refuse writes although nothing has failed.

use drover_wire::proto::v1::{Keyspace, keyspace, port_status, standby};

use super::cluster::Cluster;
use super::grouped;
use crate::json::ServedState;

/// One clause for each cause. The warnings and problems have all names, and the remedies.
pub fn find(cluster: &Cluster) -> Vec<String> {
    if cluster.observed.standby.as_ref().is_some_and(|standby| standby.state() != standby::State::Promoted) {
        return vec!["the cluster is a standby".to_owned()];
    }
    if cluster.observed.writes_stopped {
        return vec!["an operator has stopped writes".to_owned()];
    }
    let keyspaces = cluster.observed.keyspaces.iter().flatten().filter_map(|one| Some((&one.name, cause(one)?)));
    let clauses = grouped(keyspaces, |(_, cause)| *cause).into_iter().map(|(cause, alike)| match alike[..] {
        [(name, _)] => format!("keyspace {name} is {cause}"),
        _ => format!("{} keyspaces are {cause}", alike.len()),
    });
    let ports = cluster.up.values().flat_map(|node| &node.ports);
    let closed = ports.filter(|port| matches!(port.state(), port_status::State::Waiting | port_status::State::Missing));
    let protocols = grouped(closed, |port| port.protocol.clone()).into_iter();
    clauses.chain(protocols.map(|(protocol, _)| format!("a port for {protocol} is not open"))).collect()
}

fn cause(keyspace: &Keyspace) -> Option<&'static str> {
    match keyspace.served.as_ref().map(ServedState::from) {
        _ if keyspace.state() == keyspace::State::Dropping => None,
        Some(ServedState::Attached) | None => keyspace.quota.as_ref()?.exceeded.then_some("over quota"),
        Some(state) => Some(state.name()),
    }
}
