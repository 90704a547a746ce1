//! Checks that routes can share a group, and moves them there. Gathering, joining and undoing a split have this in common.
//!
//! Each limit here lies well below the one at which a group splits, so that no split follows by itself.

use std::time::Duration;

use drover_catalog::{PolicySetting, Route};

use crate::cluster::{Cluster, Group};
use crate::cpu::SPARE_PERCENT;
use crate::figures::{TARGET_PERCENT, is_below};
use crate::observations::APPLY_SATURATED_PERCENT;
use crate::round::{Proposal, Round};
use crate::work::{Shift, Work};
use crate::{Rule, Step, Subject};

/// A node without CPU to spare may end with this much of its present work, or of the busiest node's.
const MAX_RATIO: f64 = 1.03;
/// Commits that no longer cross save at most this share of the writes: three in four.
const MAX_SAVING: f64 = 0.75;

/// The figures of the resulting group, or the limit that forbids it. `None` if a figure is unknown.
pub(super) type Verdict = Option<Result<String, String>>;

/// Evaluates moving all of `routes` to `target`.
pub(super) fn evaluate(cluster: &Cluster, routes: &[&Route], target: &Group) -> Verdict {
    let figures = routes.iter().map(|route| cluster.groups[&route.group].record.route_figures(route));
    let id = target.id;
    let sum = figures.fold(target.figures, |sum, figures| sum.plus(figures));
    let refuse = |why: String| Some(Err(format!("group {id} would have {sum}, {why}")));
    if !is_below(sum.bytes?, TARGET_PERCENT, cluster.limits.bytes) {
        return refuse(format!("over {TARGET_PERCENT}% of group_bytes"));
    }
    if !is_below(sum.load?, TARGET_PERCENT, cluster.load_limit(target).unwrap_or(u64::MAX)) {
        return refuse(format!("over {TARGET_PERCENT}% of group_load"));
    }
    let (shift, apply) = predict(cluster, routes, target)?;
    if !is_below(apply, TARGET_PERCENT, APPLY_SATURATED_PERCENT) {
        return refuse(format!("and apply entries {apply}% of the time"));
    }
    // Check the nodes' CPU only if they report it. Otherwise the limit `group_load`, checked above, suffices.
    if cluster.node(target.leader?).status?.resources.is_some() {
        let nodes = shift.nodes(cluster);
        let levels: Option<Vec<_>> = nodes.iter().map(|(node, _)| Some((*node, node.level_with(0.0)?))).collect();
        let (busiest, level) = levels?.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
        // Only fewer crossing commits justify more work for a busy node. Otherwise its next split would undo the move.
        let saves =
            routes.iter().any(|route| cluster.linked(route.id).iter().any(|(other, _)| other.group != route.group));
        for (node, change) in nodes {
            let level = if saves { level } else { node.level_with(0.0)? };
            let percent = node.percent_with(change, busiest)?;
            if node.level_with(change)? > MAX_RATIO * level && percent >= SPARE_PERCENT {
                return refuse(format!("and node {} would need {percent}% of its CPU", node.id));
            }
        }
    }
    Some(Ok(format!("group {id} would have {sum}")))
}

/// The change on each node, and the percentage of the time that `target` would apply entries.
fn predict(cluster: &Cluster, routes: &[&Route], target: &Group) -> Option<(Shift, u64)> {
    let mut shift = Shift::default();
    let mut added = Work::default();
    let mut saved = 0.0;
    let mut apply = target.record.apply.percent? as f64;
    for route in routes {
        let source = &cluster.groups[&route.group];
        let work = source.record.route_work(route)?;
        let mut torn = Work::default();
        for (other, load) in cluster.linked(route.id) {
            let crossing = Work::crossing(load);
            match routes.iter().any(|moved| moved.id == other.id) {
                // Count this route's half of the saving. The loop adds the other half when it reaches the other route.
                true if other.group != route.group => saved += crossing.writes,
                false if other.group == target.id => saved += 2.0 * crossing.writes,
                false if other.group == route.group => torn = torn + crossing,
                true | false => {}
            }
        }
        shift.add(&source.members, source.leader?, torn - work);
        added = added + work + torn;
        apply += source.record.apply.percent? as f64 * (work + torn).writes / source.work?.writes.max(1.0);
    }
    let writes = (target.work? + added).writes;
    let saved = f64::min(saved, MAX_SAVING * writes);
    shift.add(&target.members, target.leader?, Work { writes: added.writes - saved, ..added });
    Some((shift, (apply * (1.0 - saved / writes.max(1.0))) as u64))
}

/// Refuses until `subject` has been joinable for `wait`, or longer if one of `groups` was joined and split before.
pub(super) fn check_lasting(
    cluster: &Cluster,
    subject: Subject,
    groups: [&Group; 2],
    wait: Duration,
) -> Result<(), String> {
    let wait = groups[0].record.prolong(wait).max(groups[1].record.prolong(wait));
    match cluster.observations.joinable.get(&subject).copied().unwrap_or_default() {
        time if time >= wait => Ok(()),
        time => Err(format!("that has held for {} of {} s", time.as_secs(), wait.as_secs())),
    }
}

/// A route of `group` that is adjacent to `route`.
pub(super) fn neighbour<'a>(route: &Route, group: &Group<'a>) -> Option<&'a Route> {
    let precedes = |a: &Route, b: &Route| a.interval.end().as_key() == Some(b.interval.start());
    group.routes.iter().copied().find(|other| precedes(route, other) || precedes(other, route))
}

/// Moves a whole route. It goes into a neighbour's shard if there is one, where the two can merge without another copy.
pub(super) fn move_route(round: &Round, route: &Route, target: &Group, rule: Rule) -> Proposal {
    let source = &round.cluster.groups[&route.group];
    round.check_move_from(source)?;
    round.check_move_to(target)?;
    for group in [source, target].into_iter().filter(|_| rule != Rule::UndoSplit) {
        round.cluster.check_cooldown(group.record.range_moved, PolicySetting::GroupCooldown)?;
    }
    round.check_target(source, target, source.route_bytes(route)?, rule)?;
    let neighbour = neighbour(route, target);
    let source = source.id;
    let target = target.id;
    Ok(match neighbour {
        Some(neighbour) => Step::MoveIntoNeighbour { route: route.id, neighbour: neighbour.id, source, target },
        None => Step::Move { route: route.id, interval: route.interval.clone(), source, target },
    })
}
