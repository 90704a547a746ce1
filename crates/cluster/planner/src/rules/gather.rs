//! Moves a route whose transactions mostly cross groups to the group that they touch most.
//!
//! Each move leaves fewer transactions crossing, so the moves end.

use std::collections::BTreeMap;

use drover_catalog::{PolicySetting, Route};
use drover_types::GroupId;

use super::union::{self, Verdict};
use crate::cluster::{Cluster, Group};
use crate::figures::{GAIN_PERCENT, is_below};
use crate::observations::shortage_wait;
use crate::round::Round;
use crate::work::Work;
use crate::{Rule, Subject};

/// Fewer crossing transactions a second are not worth a move, and their share is mostly chance.
pub(crate) const MIN_CROSSING: u64 = 5;
/// Crossing transactions are not worth a move either if they add less than this share to their route's work.
const MIN_COST_SHARE: f64 = 0.05;
/// The most routes that are evaluated together.
const MAX_LINKED_ROUTES: usize = 64;

/// A route, and the group that it belongs in.
struct Tie<'a> {
    route: &'a Route,
    target: &'a Group<'a>,
    need: String,
}

pub(super) fn run(round: &mut Round) {
    let cluster = round.cluster;
    let wait = cluster.policy.duration(PolicySetting::GroupCooldown).max(shortage_wait(cluster.policy));
    let mut ties: Vec<Tie> = linked_routes(cluster).filter_map(|route| tie(cluster, route)).collect();
    // Try the smallest routes first, so that an index moves to its table and not the reverse.
    ties.sort_by_key(|tie| cluster.groups[&tie.route.group].record.route_figures(tie.route).bytes);
    for Tie { route, target, need } in ties {
        let subject = Subject::Route(route.id);
        let source = &cluster.groups[&route.group];
        let lasting = union::check_lasting(cluster, subject, [source, target], wait);
        // A move that disks or zones forbid may never start, and must not hold back splits.
        let is_allowed = |bytes| round.check_target(source, target, bytes, Rule::Gather).is_ok();
        if lasting.is_ok() && source.route_bytes(route).is_ok_and(is_allowed) {
            round.gathering.extend([source.id, target.id]);
        }
        let verdict = evaluate(cluster, route, target).unwrap_or_else(|| Err("waiting for statistics".to_owned()));
        let proposal = verdict.and(lasting).and_then(|()| union::move_route(round, route, target, Rule::Gather));
        round.propose(Rule::Gather, subject, need, proposal);
    }
}

pub(super) fn verdicts(cluster: &Cluster) -> Vec<(Subject, Option<bool>)> {
    let verdict = |route: &Route| {
        cluster.groups[&route.group].work?;
        let Some(tie) = tie(cluster, route) else { return Some(false) };
        Some(evaluate(cluster, route, tie.target)?.is_ok())
    };
    linked_routes(cluster).map(|route| (Subject::Route(route.id), verdict(route))).collect()
}

fn is_movable(cluster: &Cluster, route: &Route) -> bool {
    cluster.manages(&cluster.groups[&route.group])
}

fn linked_routes<'a>(cluster: &'a Cluster<'a>) -> impl Iterator<Item = &'a Route> {
    let routes = cluster.links.keys().map(move |id| cluster.routes[id]);
    routes.filter(move |route| is_movable(cluster, route))
}

fn tie<'a>(cluster: &'a Cluster<'a>, route: &'a Route) -> Option<Tie<'a>> {
    let record = cluster.groups[&route.group].record;
    let all = record.route_statistics(route)?.txn_load?;
    let work = record.route_work(route)?;
    let mut by_group: BTreeMap<GroupId, u64> = BTreeMap::new();
    for (other, load) in cluster.linked(route.id) {
        *by_group.entry(other.group).or_default() += load;
    }
    let inside = by_group.remove(&route.group).unwrap_or(0);
    let crossing: u64 = by_group.values().sum();
    let targets = by_group.iter().map(|(id, load)| (&cluster.groups[id], *load));
    let targets = targets.filter(|(target, _)| target.id != GroupId::DEFAULT && cluster.manages(target));
    let (target, load) = targets.max_by_key(|(_, load)| *load)?;
    let matters = load >= MIN_CROSSING && Work::crossing(crossing).cost() >= MIN_COST_SHARE * work.cost();
    (matters && 2 * crossing > all && is_below(inside, 100 - GAIN_PERCENT, load)).then(|| {
        let percent = (100 * crossing / all.max(1)).min(100);
        let need = format!(
            "{percent}% of the transactions of route {} cross groups, {load}/s to group {}",
            route.id, target.id
        );
        Tie { route, target, need }
    })
}

/// Evaluates moving `route` to `target`, alone or together with all routes that share its transactions. If those span
/// many groups, the first move alone makes the target's nodes busier, and only the last moves save work.
fn evaluate<'a>(cluster: &'a Cluster<'a>, route: &'a Route, target: &Group) -> Verdict {
    let alone = union::evaluate(cluster, &[route], target)?;
    if alone.is_ok() {
        return Some(alone);
    }
    let mut routes = vec![route];
    let mut next = 0;
    while let Some(id) = routes.get(next).map(|route| route.id) {
        for (other, _) in cluster.linked(id) {
            if !routes.iter().any(|known| known.id == other.id) && tie(cluster, other).is_some() {
                routes.push(other);
            }
        }
        if routes.len() > MAX_LINKED_ROUTES {
            return Some(alone);
        }
        next += 1;
    }
    routes.retain(|route| route.group != target.id && is_movable(cluster, route));
    Some(union::evaluate(cluster, &routes, target)?.or(alone))
}
