//! Checks an operator's request before it is recorded, with the rules that will carry it out.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_catalog::{Catalog, GroupState, PolicySetting};
use drover_types::{GroupId, NodeId};

use crate::cluster::{Cluster, Node};
use crate::round::Round;
use crate::{Observations, Rule};

/// Returns the founder and the nodes of a new group. Chooses the nodes if `nodes` is empty.
///
/// # Errors
/// Why the group cannot be placed, and what to do.
pub fn place_group(
    catalog: &Catalog,
    observations: &Observations,
    now: Duration,
    nodes: &BTreeSet<NodeId>,
) -> Result<(NodeId, BTreeSet<NodeId>), String> {
    let cluster = Cluster::new(catalog, catalog.policy(), observations, now);
    let round = Round::new(&cluster);
    for id in nodes {
        let check = round.check_first_node(known_node(&cluster, *id)?, 0, Rule::Create);
        check.map_err(|why| format!("node {id} {why}; correct that or choose another node"))?;
    }
    let mut nodes = nodes.clone();
    if nodes.is_empty() {
        // A small cluster gets a small group. A cluster whose nodes are down or full does not.
        let is_absent = |node: &Node| node.status.is_none() && node.groups.is_empty();
        let staying = cluster.nodes.iter().filter(|node| !node.is_decommissioning && !is_absent(node)).count();
        let least = staying.clamp(1, cluster.policy.count(PolicySetting::Replicas));
        let chosen = round.choose_first_nodes(None, least, 0, Rule::Create);
        nodes.extend(chosen.map_err(|why| format!("{why}; correct that, add a node, or name fewer with --nodes"))?);
    }
    Ok((round.choose_founder(&nodes)?, nodes))
}

/// Checks that every replica of a node has somewhere to go.
///
/// # Errors
/// Why the node cannot be emptied, and what to do.
pub fn check_decommission(
    catalog: &Catalog,
    observations: &Observations,
    now: Duration,
    node: NodeId,
) -> Result<(), String> {
    let mut cluster = Cluster::new(catalog, catalog.policy(), observations, now);
    let index = known_node(&cluster, node)?.index;
    let was_target = cluster.nodes[index].unfit.replace("is being decommissioned").is_none();
    cluster.nodes[index].is_decommissioning = true;
    let mut round = Round::new(&cluster);
    for group in cluster.groups.values() {
        let is_doomed = group.placement.state == GroupState::Retiring && group.is_empty();
        // Other leaving nodes may have counted on this one.
        let is_affected = group.members.contains(&node) || (was_target && !group.is_lost());
        if is_doomed || !is_affected {
            continue;
        }
        if group.is_lost() {
            return Err(format!(
                "group {} has no live majority, so its replicas cannot change; restart its nodes",
                group.id
            ));
        }
        let mut members = group.members.clone();
        let leaving = group.members.iter().filter(|id| cluster.node(**id).is_decommissioning);
        for old in leaving.skip(cluster.surplus(group)) {
            let new = round.choose_node(group, &members, Some(*old), Rule::Decommission).map_err(|why| {
                let shrink = match cluster.manages(group) {
                    _ if group.members.len() == 1 => String::new(),
                    true => ", or keep fewer replicas with `drover balance set replicas N`".to_owned(),
                    false => format!(", or run `drover group remove-replica {} {old}`", group.id),
                };
                format!("{why}; add a node with free disk space{shrink}")
            })?;
            round.arrive(new, group.replica_bytes()?);
            members.retain(|member| member != old);
            members.push(new);
        }
    }
    Ok(())
}

/// Checks that every route of a group has somewhere to go.
///
/// # Errors
/// Why the group cannot be removed, and what to do.
pub fn check_retire(
    catalog: &Catalog,
    observations: &Observations,
    now: Duration,
    group: GroupId,
) -> Result<(), String> {
    let cluster = Cluster::new(catalog, catalog.policy(), observations, now);
    let mut round = Round::new(&cluster);
    let source =
        cluster.groups.get(&group).ok_or_else(|| format!("there is no group {group}; run `drover group list`"))?;
    if group == GroupId::DEFAULT {
        return Err(format!("group {group} holds the catalog and cannot be removed"));
    }
    if source.placement.state == GroupState::Active && round.other_groups(group).next().is_none() {
        return Err(format!("group {group} is the last group that can hold ranges; run `drover group create` first"));
    }
    if !source.routes.is_empty() && source.is_lost() {
        return Err(format!("group {group} has no live majority, so its routes cannot move; restart its nodes"));
    }
    for route in &source.routes {
        let successor = round.choose_successor(source, route);
        let successor =
            successor.map_err(|why| format!("{why}; correct that, or add a group with `drover group create`"))?;
        // A route of unknown size was checked at the size of the whole group.
        round.reserve(successor, source.record.route_figures(route).bytes.unwrap_or(0));
    }
    Ok(())
}

fn known_node<'a>(cluster: &'a Cluster<'a>, id: NodeId) -> Result<&'a Node<'a>, String> {
    cluster.find_node(id).ok_or_else(|| format!("there is no node {id}; run `drover node list`"))
}
