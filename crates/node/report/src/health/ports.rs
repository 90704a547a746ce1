//! Finds the ports that refuse, fail or delay their clients.
//!
//! An import and a port that was turned off may be intended, so they are only warnings. The errors of a port that is not
//! ready are not reported besides their cause.

use drover_wire::proto::v1::PortStatus;
use drover_wire::proto::v1::port_status::State;

use super::cluster::Cluster;
use super::problems::list;
use super::{Problem, ProblemKind as Kind, grouped};

/// The share of a node's commands that may fail, or be slow. The alerts use the same.
const TOLERATED_PERCENT: u64 = 5;
/// Fewer bad commands prove nothing about an almost idle port.
const MIN_BAD_REQUESTS: u64 = 5;

/// The ports that have one protocol, keyspace and state, each with its node.
type Alike<'a> = Vec<(u64, &'a PortStatus)>;

fn alike<'a>(cluster: &Cluster<'a>) -> Vec<Alike<'a>> {
    let all = cluster.up.iter().flat_map(|(&id, &node)| node.ports.iter().map(move |port| (id, port)));
    let groups = grouped(all, |&(_, port)| (&port.protocol, &port.keyspace, port.state));
    groups.into_iter().map(|(_, ports)| ports).collect()
}

fn nodes(ports: &Alike) -> String {
    list("node", ports.iter().map(|(id, _)| id))
}

pub fn problems(cluster: &Cluster) -> Vec<Problem> {
    let mut problems = Vec::new();
    for ports in alike(cluster) {
        let port @ PortStatus { protocol, keyspace, .. } = ports[0].1;
        let refusing = |why: &str, fix| {
            let message = format!("{protocol} clients are refused on {}: keyspace {keyspace} {why}", nodes(&ports));
            Problem { kind: Kind::PortRefusing, message, fix }
        };
        match port.state() {
            State::Detached => {
                problems.push(refusing("is detached", format!("run `drover keyspace attach {keyspace}`")))
            }
            State::Foreign => {
                let fix = format!(
                    "change the setting {protocol}.keyspace, or run `drover keyspace drop {keyspace} --yes` if it is \
                     unused"
                );
                problems.push(refusing("was not created for them", fix));
            }
            State::Ready => problems.extend(failing(&ports).into_iter().chain(slow(&ports))),
            _ => {}
        }
    }
    problems
}

fn failing(ports: &Alike) -> Option<Problem> {
    let share = excess(ports, |port| port.recent_server_errors)?;
    let fix = "fix any other problem or warning first; the metric drover_protocol_errors_total has the error codes";
    Some(Problem {
        kind: Kind::PortFailing,
        message: format!("{share} failed through no fault of their clients"),
        fix: fix.to_owned(),
    })
}

fn slow(ports: &Alike) -> Option<Problem> {
    let share = excess(ports, |port| port.recent_slow_requests)?;
    let fix = "run `drover slow` to see the commands, and where their time went";
    Some(Problem { kind: Kind::PortSlow, message: format!("{share} took over 0.8 s"), fix: fix.to_owned() })
}

/// Describes the `bad` commands of the nodes that have too many. A busy node must not hide another that fails.
fn excess(ports: &Alike, bad: fn(&PortStatus) -> u64) -> Option<String> {
    let mut ports = ports.clone();
    ports.retain(|(_, port)| bad(port) * 100 > port.recent_requests * TOLERATED_PERCENT);
    let count: u64 = ports.iter().map(|(_, port)| bad(port)).sum();
    let total: u64 = ports.iter().map(|(_, port)| port.recent_requests).sum();
    let protocol = &ports.first().filter(|_| count >= MIN_BAD_REQUESTS)?.1.protocol;
    Some(format!("in the last 30 s, {count} of {total} {protocol} commands on {}", nodes(&ports)))
}

pub fn warnings(cluster: &Cluster) -> Vec<String> {
    let warning = |ports: Alike| {
        let status @ PortStatus { port, protocol, keyspace, .. } = ports[0].1;
        let nodes = nodes(&ports);
        match status.state() {
            State::Missing => Some(format!(
                "{nodes} restarted without the port for {protocol}; restart with the setting {port}.listen, or once \
                 more without it if that was intended"
            )),
            State::Waiting => Some(format!(
                "the port for {protocol} on {nodes} waits for keyspace {keyspace}; run `drover keyspace status`"
            )),
            _ => None,
        }
    };
    alike(cluster).into_iter().filter_map(warning).collect()
}

/// Whether a problem already says that `keyspace` is detached.
pub fn reports_detached(cluster: &Cluster, keyspace: &str) -> bool {
    let mut ports = cluster.up.values().flat_map(|node| &node.ports);
    ports.any(|port| port.keyspace == keyspace && port.state() == State::Detached)
}
