//! Removes the boundaries and groups that the planner made, once they are no longer needed.
//!
//! Two routes merge once they share a shard. One gets there by a move from another group, so routes in different
//! shards of one group first part.

use std::collections::BTreeSet;

use drover_catalog::{PolicySetting, Route};
use drover_types::GroupId;

use super::gather::MIN_CROSSING;
use super::union::neighbour;
use crate::cluster::{Cluster, Group};
use crate::figures::{Figures, Limits, MERGE_PERCENT};
use crate::round::{Proposal, Round};
use crate::{Rule, Step, Subject};

pub(super) fn run(round: &mut Round) {
    merge_routes(round);
    retire_empty_groups(round);
}

fn figures(cluster: &Cluster, route: &Route) -> Figures {
    cluster.groups[&route.group].record.route_figures(route)
}

fn merge_routes(round: &mut Round) {
    let cluster = round.cluster;
    let Some(map) = cluster.catalog.routes() else { return };
    let merge_after = cluster.policy.duration(PolicySetting::MergeAfter);
    let is_due = |(left, right): &(&Route, &Route)| {
        cluster.observations.cold.get(&(left.id, right.id)).is_some_and(|time| *time >= merge_after)
            && [left, right].iter().all(|route| cluster.manages(&cluster.groups[&route.group]))
    };
    let mut pairs: Vec<_> = map.routes().zip(map.routes().skip(1)).filter(is_due).collect();
    // The pairs with the fewest steps left come first, and a route that has reached one neighbour stays with it.
    pairs.sort_by_key(|(left, right)| (!left.shares_shard_with(right), left.group == right.group));
    let mut taken = BTreeSet::new();
    for (left, right) in pairs {
        if taken.contains(&left.id) || taken.contains(&right.id) {
            continue;
        }
        let together = figures(cluster, left).plus(figures(cluster, right));
        let (small, large) =
            if figures(cluster, left).bytes < figures(cluster, right).bytes { (left, right) } else { (right, left) };
        let proposal = if together.are_below(MERGE_PERCENT, Limits::of(cluster.policy)) != Some(true) {
            Err("waiting for statistics".to_owned())
        } else if left.shares_shard_with(right) {
            join(round, left, right)
        } else if left.group == right.group {
            detour(round, small)
        } else {
            approach(round, small, large).or_else(|why| approach(round, large, small).map_err(|_| why))
        };
        let need = format!("routes {} and {} have stayed small and idle ({together})", left.id, right.id);
        if round.propose(Rule::Merge, Subject::Route(right.id), need, proposal) || left.shares_shard_with(right) {
            taken.extend([left.id, right.id]);
        }
    }
}

fn join(round: &Round, left: &Route, right: &Route) -> Proposal {
    round.check_free(&round.cluster.groups[&left.group])?;
    if round.plan.actions.iter().any(|action| matches!(action.step, Step::MergeRoutes { .. })) {
        return Err("waiting for another merge".to_owned());
    }
    Ok(Step::MergeRoutes { left: left.id, right: right.id, group: left.group })
}

fn approach(round: &Round, route: &Route, neighbour: &Route) -> Proposal {
    check_source(round, route)?;
    check_target(round, route, &round.cluster.groups[&neighbour.group])?;
    Ok(Step::MoveIntoNeighbour {
        route: route.id,
        neighbour: neighbour.id,
        source: route.group,
        target: neighbour.group,
    })
}

/// Moves a route out of its group, so that it can return into its neighbour's shard.
fn detour(round: &Round, route: &Route) -> Proposal {
    check_source(round, route)?;
    if round.fits(&round.cluster.groups[&route.group], Figures::ZERO) != Some(true) {
        return Err(format!("group {} is too large or busy to take route {} back", route.group, route.id));
    }
    // In the group of its other neighbour, the route would need the next detour.
    let is_apart = |target: &&Group| neighbour(route, target).is_none();
    let mut targets = round.other_groups(route.group).filter(|target| round.cluster.manages(target)).filter(is_apart);
    let target = targets.find(|target| check_target(round, route, target).is_ok());
    let target =
        target.ok_or("they are in different shards of one group, and no other group can hold one meanwhile")?;
    Ok(Step::Move { route: route.id, interval: route.interval.clone(), source: route.group, target: target.id })
}

fn check_source(round: &Round, route: &Route) -> Result<(), String> {
    let source = &round.cluster.groups[&route.group];
    round.check_move_from(source)?;
    round.cluster.check_cooldown(source.record.range_moved, PolicySetting::GroupCooldown)
}

fn check_target(round: &Round, route: &Route, target: &Group) -> Result<(), String> {
    let source = &round.cluster.groups[&route.group];
    if target.id == GroupId::DEFAULT {
        return Err(format!("group {} takes no ranges", target.id));
    }
    // Once merged, the route could no longer be gathered with those that it has left.
    let [torn, joined] = [source, target].map(|group| round.cluster.linked_load(route, group.id));
    if torn >= joined + MIN_CROSSING {
        return Err(format!("{torn}/s transactions of route {} would start to cross groups", route.id));
    }
    if round.fits(target, figures(round.cluster, route)) != Some(true) {
        return Err(format!("group {} might not stay below 75% of its limits", target.id));
    }
    round.check_move_to(target)?;
    round.cluster.check_cooldown(target.record.range_moved, PolicySetting::GroupCooldown)?;
    round.check_target(source, target, source.route_bytes(route)?, Rule::Merge)
}

fn retire_empty_groups(round: &mut Round) {
    let cluster = round.cluster;
    let merge_after = cluster.policy.duration(PolicySetting::MergeAfter);
    for group in
        cluster.groups.values().filter(|group| group.placement.automatic && group.is_empty() && cluster.manages(group))
    {
        // A waiting split would have to create the group again.
        if let Some(time) = group.record.empty.filter(|time| *time >= merge_after)
            && round.splitting.is_empty()
            && !round.has_acted(group)
        {
            let need = format!("group {} has been empty for {} s", group.id, time.as_secs());
            round.propose(Rule::Merge, Subject::Group(group.id), need, Ok(Step::RetireGroup { group: group.id }));
        }
    }
}
