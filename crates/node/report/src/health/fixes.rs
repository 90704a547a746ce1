//! Chooses remedies that can work, given the balance policy, the majorities and the spare nodes.

use drover_wire::proto::v1::group_replica::State;
use drover_wire::proto::v1::replica_status::Suspicion;
use drover_wire::proto::v1::{BalancePolicy, NodeStatus};

use super::WAITING_TO_JOIN;
use super::cluster::{Cluster, Group};

/// The policy, if the catalog has responded.
fn planner<'a>(cluster: &Cluster<'a>) -> Option<&'a BalancePolicy> {
    cluster.observed.policy.as_ref()
}

pub fn lost_majority(nodes: &str) -> String {
    format!(
        "bring back {nodes} with the same data (`drover server --data DIR`) and the same settings; if that data is \
         lost, or they keep logging \"waiting to rejoin\", stop all nodes and use `drover recover` as \
         docs/operating/recovery.md describes. A data group without routes needs only `drover group remove`, after \
         `drover job abandon` for any move to it"
    )
}

pub fn down_node(cluster: &Cluster, node: &NodeStatus) -> String {
    if node.error.contains("TLS failed") {
        return "correct its certificates; `drover cert list` checks them, and the node reloads them".to_owned();
    }
    let restart =
        "start it again with its usual `drover server` command, unless it runs and its log says what it is waiting for";
    let Some(replace) = replace_node(cluster, node.node_id) else { return restart.to_owned() };
    let has_replicas = cluster.groups.iter().any(|group| group.members.contains(&node.node_id));
    let fix = match cluster.up.values().find(|other| other.grpc_address == node.grpc_address) {
        Some(heir) if planner(cluster).is_some_and(|policy| !policy.paused && policy.mode != "off") => {
            return format!(
                "node {} has its address now; the planner moves its replicas at once, and then removes it",
                heir.node_id
            );
        }
        Some(heir) => format!("node {} has its address now, so {replace}", heir.node_id),
        None if node.error.contains(WAITING_TO_JOIN) => {
            let then = match planner(cluster).filter(|policy| !policy.paused && policy.mode != "off") {
                Some(_) => "the planner then gives it the old node's replicas".to_owned(),
                None => format!("then run `drover node decommission {}`", node.node_id),
            };
            return format!(
                "its data directory is empty, so mount its volume now if it has one. Otherwise it joins as a new node \
                 within 30 s; {then}"
            );
        }
        None if !has_replicas && cluster.observed.groups.is_some() => {
            format!("it holds no replicas, so no repair is left; if it is gone for good, {replace}, or else {restart}")
        }
        None if is_being_replaced(cluster, node.node_id) => {
            return "wait while the planner replaces its replicas; then remove the node, or start it again".to_owned();
        }
        None => format!("{restart}; if it is gone for good, {replace}"),
    };
    let repairs = planner(cluster).filter(|policy| has_replicas && !policy.paused && policy.mode != "off");
    match repairs.and_then(|policy| policy.settings.iter().find(|setting| setting.name == "dead_after")) {
        Some(wait) => format!("{fix} (given a spare node, the planner replaces its replicas after {})", wait.value),
        None => fix,
    }
}

/// Offers to replace the node if `first` does not help.
pub fn or_replace(first: &str, cluster: &Cluster, node: u64) -> String {
    replace_node(cluster, node).map_or_else(|| first.to_owned(), |steps| format!("{first}; failing that, {steps}"))
}

/// The steps that take a node out of the cluster, or `None` if a missing majority rules that out.
fn replace_node(cluster: &Cluster, node: u64) -> Option<String> {
    let groups: Vec<&Group> = cluster.groups.iter().filter(|group| group.members.contains(&node)).collect();
    if !groups.iter().copied().chain(cluster.groups.first()).all(|group| cluster.can_change(group)) {
        return None;
    }
    let run = match (groups.is_empty(), planner(cluster).is_some_and(|policy| policy.paused)) {
        (true, _) => format!("run `drover node remove {node}`"),
        (false, true) => format!("run `drover balance resume`, then `drover node decommission {node}`"),
        (false, false) => format!("run `drover node decommission {node}`"),
    };
    if groups.iter().all(|group| can_do_without(cluster, group, node)) {
        return Some(run);
    }
    let seed = &cluster.up.values().min_by_key(|seed| seed.node_id == node)?.grpc_address;
    Some(format!("add a node with `drover server --data DIR --listen ADDR --join {seed}` and {run}"))
}

/// Whether the planner has begun to replace the node's replicas, and has the nodes to finish.
fn is_being_replaced(cluster: &Cluster, node: u64) -> bool {
    let mut groups = cluster.groups.iter().filter(|group| group.members.contains(&node));
    planner(cluster).is_some_and(|policy| !policy.paused)
        && super::healing::replace_in_ms(cluster, node) == Some(0)
        && groups.clone().any(|group| has_successor(cluster, group, node))
        && groups.all(|group| can_do_without(cluster, group, node))
}

/// Whether the replica on `node` can leave without a further node.
fn can_do_without(cluster: &Cluster, group: &Group, node: u64) -> bool {
    !group.voters.contains(&node) || has_successor(cluster, group, node) || cluster.spare(group).is_some()
}

/// Whether a new replica is joining the group, or has joined, so that the one on `node` is only left to remove.
fn has_successor(cluster: &Cluster, group: &Group, node: u64) -> bool {
    let mut joining = cluster.listed_in(group, State::Joining);
    let mut settings = planner(cluster).into_iter().flat_map(|policy| &policy.settings);
    let others = group.running.iter().filter(|other| **other != node).count() as u64;
    joining.any(|other| other != node && cluster.up.contains_key(&other))
        || settings.any(|one| one.name == "replicas" && one.number <= others)
}

fn is_retrying(group: &Group, node: u64) -> bool {
    group.replicas.get(&node).is_some_and(|replica| replica.suspicion() == Suspicion::Retrying)
}

pub fn damaged_replica(cluster: &Cluster, group: &Group, node: u64) -> String {
    if is_retrying(group, node) || group.running.iter().any(|other| group.replicas[other].damage.is_empty()) {
        return stopped_replica(cluster, group, node);
    }
    "no undamaged replica runs, so nothing is replaced, and only readable keys are served; repair the disk and restart \
     the node, restore a backup, or use `drover recover` if a stopped node has a copy"
        .to_owned()
}

pub fn stopped_replica(cluster: &Cluster, group: &Group, node: u64) -> String {
    let id = group.id;
    if cluster.up[&node].disk_full && !group.running.contains(&node) {
        return format!("free space on node {node}; a replica that stopped for lack of it then resumes by itself");
    }
    if is_retrying(group, node) {
        return format!(
            "node {node} keeps trying, and resumes by itself if the error passes; check its disk and limits"
        );
    }
    if !cluster.can_change(group) {
        return format!(
            "repair the disk of node {node} and restart it; keep its files, because a majority is missing. If none \
             returns, stop all nodes and use `drover recover`"
        );
    }
    if cluster.up[&node].disk_failing && cluster.spare(group).is_none() {
        return format!("it is not rebuilt on the failing disk of node {node}; add a node, or repair that disk");
    }
    let replace = match planner(cluster).filter(|policy| policy.mode != "off") {
        Some(policy) if policy.paused => "run `drover balance resume`, and the planner replaces it".to_owned(),
        Some(_) => match super::healing::forecast(cluster).and_then(|forecast| forecast.blocked.get(&id)) {
            Some(obstacle) => return format!("the planner cannot replace it yet: {obstacle}"),
            None => "the planner replaces it; `drover balance plan` shows what it waits for".to_owned(),
        },
        None => format!("run `drover group remove-replica {id} {node}`, then `drover group add-replica {id} {node}`"),
    };
    format!("{replace} (if the cause is an unavailable disk, fix that and restart the node instead)")
}
