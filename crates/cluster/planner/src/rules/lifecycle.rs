//! Finishes creating and retiring groups.

use drover_catalog::{GroupState, Route};

use crate::cluster::{Group, Node};
use crate::round::{Proposal, Round};
use crate::{Rule, Step, Subject};

/// Removes emptied groups and gives up new ones that cannot start, before any rule spends work on them.
pub(super) fn discard_groups(round: &mut Round) {
    let cluster = round.cluster;
    for group in cluster.groups.values().filter(|group| group.routes.is_empty()) {
        let id = group.id;
        let subject = Subject::Group(group.id);
        if group.placement.state == GroupState::Retiring {
            let proposal = match cluster.catalog.jobs().find(|job| job.needs_group(id)) {
                Some(job) => Err(format!("waiting for job {} ({})", job.id, job.phase)),
                None => Ok(Step::RemoveGroup { group: id }),
            };
            round.propose(Rule::Retire, subject, format!("group {id} is retiring and has no routes"), proposal);
        } else if group.placement.state == GroupState::Creating {
            let need = match group.descriptor.founder() {
                Some(node) if group.is_lost() || cluster.is_stalled(group) => {
                    format!("node {node} has failed to found group {id}")
                }
                None if group.is_lost() => format!("group {id} lost its majority before it was activated"),
                _ => continue,
            };
            round.propose(Rule::Create, subject, need, Ok(Step::RetireGroup { group: id }));
        }
    }
}

pub(super) fn advance_groups(round: &mut Round) {
    for group in round.cluster.groups.values() {
        let id = group.id;
        let subject = Subject::Group(group.id);
        match (group.placement.state, group.descriptor.founder(), group.routes.first()) {
            _ if round.has_acted(group) => {}
            (GroupState::Creating, Some(node), _) => {
                round.block(Rule::Create, subject, format!("waiting for node {node} to found the group"))
            }
            (GroupState::Creating, None, _) if !group.is_changing() => {
                let need = format!(
                    "new group {id} has {} of {} replicas",
                    group.members.len(),
                    group.placement.first_nodes.len()
                );
                round.propose(Rule::Create, subject, need, grow(round, group));
            }
            (GroupState::Retiring, _, Some(route)) => {
                round.propose(Rule::Retire, subject, format!("group {id} is retiring"), evict(round, group, route));
            }
            _ => {}
        }
    }
}

/// Adds the chosen nodes, or substitutes for those that have become unfit. Without any, the group starts smaller.
fn grow(round: &Round, group: &Group) -> Proposal {
    group.check_quorum()?;
    let chosen = &group.placement.first_nodes;
    if group.members.len() < chosen.len() {
        let missing = chosen.iter().filter(|node| !group.members.contains(node));
        let may_return = |node: &&Node| {
            let is_absent = node.unfit.is_some() && node.status.is_none_or(|status| status.draining);
            is_absent && !node.is_dead && !node.is_decommissioning
        };
        if let Some(node) = missing.filter_map(|node| round.cluster.find_node(*node)).find(may_return) {
            return Err(format!("waiting until node {} is back or dead", node.id));
        }
        if let Ok(step) = round.addition(group, None, Rule::Create) {
            return Ok(step);
        }
    }
    Ok(Step::ActivateGroup { group: group.id })
}

fn evict(round: &Round, source: &Group, route: &Route) -> Proposal {
    round.check_move_from(source)?;
    let target = round.choose_successor(source, route)?;
    round.check_move_to(target)?;
    Ok(Step::Move { route: route.id, interval: route.interval.clone(), source: source.id, target: target.id })
}
