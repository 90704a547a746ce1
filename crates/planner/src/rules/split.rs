//! Moves part of a group that is too large or too busy to another group, and creates that group if necessary.

use std::cmp::Reverse;

use bytesize::ByteSize;
use drover_catalog::{GroupState, Policy, PolicySetting, Route};
use drover_keys::{End, Interval, RouteId, escape};
use drover_wire::proto::v1;

use crate::cluster::Group;
use crate::figures::{Figures, GAIN_PERCENT, MERGE_PERCENT, TARGET_PERCENT, is_below};
use crate::round::{Proposal, Round};
use crate::{Rule, Step, Subject};

/// The number of groups for which a round searches a target. Each search reads all groups.
const SEARCHES: usize = 64;

/// Part or all of a route.
struct Piece {
    route: RouteId,
    interval: Interval,
    figures: Figures,
}

pub(super) fn run(round: &mut Round) {
    let (cluster, policy) = (round.cluster, round.cluster.policy);
    let managed = cluster.groups.values().filter(|group| cluster.manages(group));
    let mut needs: Vec<_> = managed.filter_map(|group| Some((group, need(group, policy)?))).collect();
    needs.sort_by_cached_key(|(group, _)| Reverse(fullness(group, policy)));
    let mut searches = 0..SEARCHES;
    for (group, (need, piece)) in needs {
        let proposal = piece.and_then(|piece| {
            cluster.check_cooldown(group.record.range_moved, PolicySetting::GroupCooldown)?;
            round.splitting.insert(group.id);
            round.check_move_from(group)?;
            searches.next().ok_or("waiting for fuller groups to split")?;
            place(round, group, piece).unwrap_or_else(|obstacle| {
                round.splitting.remove(&group.id);
                Err(obstacle)
            })
        });
        round.propose(Rule::Split, Subject::Group(group.id), need, proposal);
    }
}

/// The higher of the group's size and load, in thousandths of the limit.
fn fullness(group: &Group, policy: &Policy) -> Option<u64> {
    let share = |value: Option<u64>, limit| value?.saturating_mul(1_000).checked_div(policy.get(limit));
    share(group.figures.bytes, PolicySetting::GroupBytes).max(share(group.figures.load, PolicySetting::GroupLoad))
}

/// Why the group must split, and the piece to move or the reason that none helps.
fn need(group: &Group, policy: &Policy) -> Option<(String, Result<Piece, String>)> {
    let (id, max_bytes, max_load) =
        (group.id, policy.get(PolicySetting::GroupBytes), policy.get(PolicySetting::GroupLoad));
    let size = |bytes| format!("group {id} holds {} (group_bytes is {})", ByteSize(bytes), ByteSize(max_bytes));
    let by_tail = group.figures.bytes.filter(|bytes| !is_below(*bytes, TARGET_PERCENT, max_bytes)).and_then(|bytes| {
        let piece = tail_piece(group, max_bytes)?;
        Some((format!("{} and grows by sequential inserts", size(bytes)), Ok(piece)))
    });
    let by_load = group.figures.load.filter(|load| *load > max_load).map(|load| {
        (format!("group {id} has a load of {load}/s (group_load is {max_load}/s)"), load_piece(group, load))
    });
    let by_size =
        group.figures.bytes.filter(|bytes| *bytes > max_bytes).map(|bytes| (size(bytes), size_piece(group, bytes)));
    [by_tail, by_load, by_size].into_iter().flatten().min_by_key(|(_, piece)| piece.is_err())
}

fn measured<'a>(group: &'a Group) -> impl Iterator<Item = (&'a Route, &'a v1::RouteStatistics)> {
    group.routes.iter().filter_map(|route| Some((*route, group.record.route_statistics(route)?)))
}

fn whole(group: &Group, route: &Route) -> Piece {
    Piece { route: route.id, interval: route.interval.clone(), figures: group.record.route_figures(route) }
}

/// The parts of a route above and below a key. If the division of the load is unknown, either may have all of it.
fn sides(group: &Group, route: &Route, point: &v1::SplitPoint) -> Option<[Piece; 2]> {
    let Figures { bytes, load } = group.record.route_figures(route);
    let above = Figures {
        bytes: bytes.map(|bytes| bytes.saturating_sub(point.bytes_below)),
        load: load.map(|load| load.saturating_sub(point.load_below.unwrap_or(0))),
    };
    let below =
        Figures { bytes: bytes.and(Some(point.bytes_below)), load: load.map(|load| point.load_below.unwrap_or(load)) };
    let piece =
        |start, end, figures| Some(Piece { route: route.id, interval: Interval::new(start, end).ok()?, figures });
    Some([
        piece(point.key.clone(), route.interval.end().clone(), above)?,
        piece(route.interval.start().clone(), End::Key(point.key.clone()), below)?,
    ])
}

fn pieces(group: &Group, route: &Route, point: Option<&v1::SplitPoint>) -> Vec<Piece> {
    let whole = (group.routes.len() > 1).then(|| whole(group, route));
    whole.into_iter().chain(point.and_then(|point| sides(group, route, point)).into_iter().flatten()).collect()
}

/// The piece that comes closest to half of `total`, if both it and the rest are worth a move.
fn most_even(
    group: &Group,
    pieces: impl Iterator<Item = Piece>,
    total: u64,
    measure: fn(Figures) -> Option<u64>,
) -> Option<Piece> {
    let gains =
        pieces.filter_map(|piece| measure(piece.figures).map(|part| (part.min(total.saturating_sub(part)), piece)));
    let (gain, piece) = gains.min_by_key(|(gain, _)| Reverse(*gain))?;
    // A group of many small routes sheds them one by one.
    let average = total / group.routes.len() as u64;
    (!is_below(gain, GAIN_PERCENT, total) || gain >= average.max(1)).then_some(piece)
}

fn tail_piece(group: &Group, max_bytes: u64) -> Option<Piece> {
    let sequential = measured(group).filter(|(_, statistics)| statistics.tail_split.is_some());
    let (route, statistics) = sequential.max_by_key(|(_, statistics)| statistics.load)?;
    // The parts of a small route would merge again.
    if group.routes.len() > 1 && is_below(statistics.bytes?, MERGE_PERCENT, max_bytes) {
        return Some(whole(group, route));
    }
    sides(group, route, statistics.tail_split.as_ref()?).map(|[above, _]| above)
}

fn size_piece(group: &Group, bytes: u64) -> Result<Piece, String> {
    let all = measured(group).flat_map(|(route, statistics)| pieces(group, route, statistics.size_split.as_ref()));
    most_even(group, all, bytes, |figures| figures.bytes).ok_or_else(|| "no key divides its data".to_owned())
}

fn load_piece(group: &Group, load: u64) -> Result<Piece, String> {
    let hot = measured(group).filter_map(|(_, statistics)| statistics.hot_key.as_ref()).find(|hot| hot.load > load / 2);
    let all = measured(group).flat_map(|(route, statistics)| {
        let point = statistics.hot_key.as_ref().map_or(statistics.load_split.as_ref(), |hot| hot.split.as_ref());
        pieces(group, route, point.filter(|point| point.load_below.is_some() && statistics.tail_split.is_none()))
    });
    let others = all.filter(|piece| hot.is_none_or(|hot| !piece.interval.contains(&hot.key)));
    most_even(group, others, load, |figures| figures.load).ok_or_else(|| match hot {
        Some(hot) => format!("key \"{}\" takes {}/s, and one key cannot be split", escape(&hot.key), hot.load),
        None if measured(group).any(|(_, statistics)| statistics.tail_split.is_some()) => {
            "its inserts are sequential, so one side of any split would get them all".to_owned()
        }
        None => "no key has divided its load steadily".to_owned(),
    })
}

/// Finds or creates a group for the piece. The outer error is an obstacle that waiting does not remove.
fn place(round: &Round, source: &Group, piece: Piece) -> Result<Proposal, String> {
    let cluster = round.cluster;
    let bytes = piece.figures.bytes.map_or_else(|| source.replica_bytes(), Ok)?;
    let check_ready = |target: &Group| {
        round.check_free(target)?;
        if target.is_empty() {
            return Ok(());
        }
        round
            .fits(target, piece.figures)
            .ok_or_else(|| format!("waiting for statistics to tell whether group {} has capacity", target.id))?;
        cluster.check_cooldown(target.record.range_moved, PolicySetting::GroupCooldown)
    };
    // An empty group takes a piece of any size: the piece can split again from there.
    let may_fit =
        |target: &Group| [piece.figures, Figures::ZERO].iter().all(|added| round.fits(target, *added) != Some(false));
    let is_small = piece.figures.are_below(TARGET_PERCENT, cluster.policy) != Some(false);
    let mut targets: Vec<&Group> = (round.other_groups(source.id))
        .filter(|target| {
            cluster.manages(target) && target.jobs.is_empty() && (target.is_empty() || (is_small && may_fit(target)))
        })
        .collect();
    targets.sort_by_cached_key(|target| (!target.is_empty(), fullness(target, cluster.policy)));
    let mut wait = None;
    for target in targets.into_iter().filter(|target| round.check_target(source, target, bytes, Rule::Split).is_ok()) {
        match check_ready(target) {
            Ok(()) => {
                return Ok(Ok(Step::Move {
                    route: piece.route,
                    interval: piece.interval,
                    source: source.id,
                    target: target.id,
                }));
            }
            Err(why) => wait = wait.or(Some(why)),
        }
    }
    wait.map_or_else(|| create(round, source, bytes), |why| Ok(Err(why)))
}

/// Proposes a new group, unless an empty one exists or is on its way. The errors are those of [`place`].
fn create(round: &Round, source: &Group, bytes: u64) -> Result<Proposal, String> {
    let cluster = round.cluster;
    if round.plan.actions.iter().any(|action| matches!(action.step, Step::CreateGroup { .. })) {
        return Ok(Err("waiting for a new group".to_owned()));
    }
    let is_unused = |group: &&Group| {
        group.is_empty() && !group.placement.pinned && group.placement.state != GroupState::Retiring && !group.is_lost()
    };
    if let Some(unused) = cluster.groups.values().find(is_unused) {
        if unused.placement.state == GroupState::Active && !unused.is_changing() && !round.has_acted(unused) {
            round.check_target(source, unused, bytes, Rule::Split)?;
        }
        return Ok(Err(format!("waiting for new group {}", unused.id)));
    }
    let nodes = round.choose_first_nodes(source.members.len(), bytes, Rule::Split)?;
    if cluster.zones(&nodes, None).distinct() < cluster.zones(&source.members, None).distinct() {
        return Err("the nodes that can take a new group span too few zones".to_owned());
    }
    let nodes = nodes.into_iter().collect();
    Ok(Ok(Step::CreateGroup { founder: round.choose_founder(&nodes)?, nodes }))
}
