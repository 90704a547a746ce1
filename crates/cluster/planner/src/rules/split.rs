//! Moves part of a group that is too large or too busy to another group, and creates that group if necessary.

use std::cmp::Reverse;

use bytesize::ByteSize;
use drover_catalog::{GroupState, PolicySetting};
use drover_types::{GroupId, NodeId};

use super::piece::{self, Piece};
use super::undo;
use crate::cluster::{Cluster, Group, Node};
use crate::cpu::SHORT_PERCENT;
use crate::figures::{Figures, Limits, TARGET_PERCENT, is_below};
use crate::observations::{APPLY_SATURATED_PERCENT, APPLY_SPARE_PERCENT};
use crate::round::{Proposal, Round};
use crate::{Rule, Step, Subject, split_pays};

/// The number of groups for which a round searches a target. Each search reads all groups.
const SEARCHES: usize = 64;

/// Why a group must split, and the piece to move or the reason that none helps.
type Need = (Rule, String, Result<Piece, String>);

pub(super) fn run(round: &mut Round) {
    let cluster = round.cluster;
    let managed = cluster.groups.values().filter(|group| cluster.manages(group));
    let mut needs: Vec<_> = managed.filter_map(|group| Some((group, need(cluster, group)?))).collect();
    needs.sort_by_cached_key(|(group, _)| Reverse(fullness(group, cluster.limits)));
    let mut searches = 0..SEARCHES;
    for (group, (rule, need, piece)) in needs {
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
        round.propose(rule, Subject::Group(group.id), need, proposal);
    }
}

/// The higher of the group's size and load, in thousandths of the limit.
fn fullness(group: &Group, limits: Limits) -> Option<u64> {
    let share = |value: Option<u64>, limit| value?.saturating_mul(1_000).checked_div(limit);
    share(group.figures.bytes, limits.bytes).max(share(group.figures.load, limits.load))
}

fn need(cluster: &Cluster, group: &Group) -> Option<Need> {
    let id = group.id;
    let max_bytes = cluster.limits.bytes;
    let max_load = cluster.load_limit(group).unwrap_or(u64::MAX);
    let size = |bytes| format!("group {id} holds {} (group_bytes is {})", ByteSize(bytes), ByteSize(max_bytes));
    let by_tail = group.figures.bytes.filter(|bytes| !is_below(*bytes, TARGET_PERCENT, max_bytes)).and_then(|bytes| {
        let piece = piece::tail(group, max_bytes)?;
        Some((Rule::Split, format!("{} and grows by sequential inserts", size(bytes)), Ok(piece)))
    });
    let by_load = group.figures.load.filter(|load| *load > max_load).map(|load| {
        (
            Rule::Split,
            format!("group {id} has a load of {load}/s (group_load is {max_load}/s)"),
            piece::half_of_load(group, load),
        )
    });
    let by_size = group
        .figures
        .bytes
        .filter(|bytes| *bytes > max_bytes)
        .map(|bytes| (Rule::Split, size(bytes), piece::half_of_size(group, bytes)));
    [by_tail, by_load, by_apply(cluster, group), by_size].into_iter().flatten().min_by_key(|(.., piece)| piece.is_err())
}

/// The need of a group that applies entries nearly as fast as it can, on a node with cores to spare.
fn by_apply(cluster: &Cluster, group: &Group) -> Option<Need> {
    let percent = group.record.apply.percent.filter(|percent| *percent >= APPLY_SATURATED_PERCENT)?;
    let node = cluster.node(group.leader?);
    let load = group.figures.load?;
    // Waiting for a CPU looks the same, and `relief` handles that.
    let cpu = node.cpu.filter(|_| node.peak_percent < SHORT_PERCENT)?;
    // So does waiting for an overloaded disk, which no split helps. One busy group per core bounds those splits.
    let node_percent: u64 = node.leads.iter().filter_map(|id| cluster.groups[id].record.apply.percent).sum();
    let piece = match 10 * (node_percent + percent) <= cpu.limit {
        true => undo::check_split(cluster, group).and_then(|()| piece::half_of_load(group, load)),
        false => Err(format!("node {} has no core for another busy group", node.id)),
    };
    let piece = piece.and_then(|piece| {
        let writes = group.work.map_or(0, |work| work.writes as u64);
        match split_pays(load, writes, piece.figures.load.unwrap_or(0), piece.crossing) {
            true => Ok(piece),
            false => Err(format!(
                "{}/s transactions would cross groups, which costs more than a split gains",
                piece.crossing
            )),
        }
    });
    Some((
        Rule::CpuSplit,
        format!("group {} applies entries {percent}% of the time, at a load of {load}/s", group.id),
        piece,
    ))
}

/// Finds or creates a group for the piece. The outer error is an obstacle that waiting does not remove.
fn place(round: &Round, source: &Group, piece: Piece) -> Result<Proposal, String> {
    let cluster = round.cluster;
    let bytes = piece.figures.bytes.map_or_else(|| source.replica_bytes(), Ok)?;
    let check_ready = |target: &Group| {
        round.check_move_to(target)?;
        if target.is_empty() {
            return Ok(());
        }
        round
            .fits(target, piece.figures)
            .ok_or_else(|| format!("waiting for statistics to tell whether group {} has capacity", target.id))?;
        cluster.check_cooldown(target.record.range_moved, PolicySetting::GroupCooldown)
    };
    // A split waits to learn a target's load, but not its size: among thousands of groups, some size is always unknown.
    let may_fit = |target: &Group| {
        target.figures.bytes.is_some()
            && target.record.apply.percent.is_none_or(|percent| percent < APPLY_SPARE_PERCENT)
            && [piece.figures, Figures::ZERO].iter().all(|added| round.fits(target, *added) != Some(false))
    };
    // An empty group takes a piece of any size: the piece can split again from there.
    let is_small = piece.figures.are_below(TARGET_PERCENT, cluster.limits) != Some(false);
    let mut targets: Vec<&Group> = (round.other_groups(source.id))
        .filter(|target| {
            cluster.manages(target) && target.jobs.is_empty() && (target.is_empty() || (is_small && may_fit(target)))
        })
        .collect();
    targets.sort_by_cached_key(|target| {
        (!target.is_empty(), !round.links(source, target, bytes), fullness(target, cluster.limits))
    });
    let mut wait = None;
    for target in targets.into_iter().filter(|target| round.check_target(source, target, bytes, Rule::Split).is_ok()) {
        match check_ready(target) {
            Ok(()) => return Ok(Ok(piece.move_between(source, target))),
            Err(why) => wait = wait.or(Some(why)),
        }
    }
    if let Some(why) = wait {
        return Ok(Err(why));
    }
    if let Some(why) = pending_group(round) {
        return Ok(Err(why));
    }
    if let Some(group) = unused_groups(cluster).next() {
        round.check_target(source, group, bytes, Rule::Split)?;
        return Ok(Err(format!("waiting for new group {}", group.id)));
    }
    let nodes = first_nodes(round, source, bytes, None, Rule::Split)?.into_iter().collect();
    Ok(Ok(Step::CreateGroup { founder: round.choose_founder(&nodes)?, nodes, source: source.id }))
}

/// The empty groups that a split may use, now or soon.
pub(super) fn unused_groups<'a>(cluster: &'a Cluster<'a>) -> impl Iterator<Item = &'a Group<'a>> {
    cluster.groups.values().filter(|group| {
        group.is_empty() && !group.placement.pinned && group.placement.state != GroupState::Retiring && !group.is_lost()
    })
}

/// The group that is on its way, to wait for instead of creating another.
pub(super) fn pending_group(round: &Round) -> Option<String> {
    if round.plan.actions.iter().any(|action| matches!(action.step, Step::CreateGroup { .. })) {
        return Some("the plan creates another group first".to_owned());
    }
    let is_pending =
        |group: &&Group| group.placement.state != GroupState::Active || group.is_changing() || round.has_acted(group);
    unused_groups(round.cluster).find(is_pending).map(|group| format!("waiting for new group {}", group.id))
}

/// Refuses to move a replica of a group that waits to split, or of the new group that it waits for. The split could
/// then no longer link its files.
pub(super) fn check_not_awaited(round: &Round, group: &Group) -> Result<(), String> {
    let may_link = |id: &GroupId| round.cluster.groups[id].figures.bytes.is_some_and(|bytes| round.may_link(bytes));
    let is_awaited = match group.is_empty() && group.placement.automatic {
        true => round.splitting.iter().any(may_link),
        false => round.splitting.get(&group.id).is_some_and(may_link),
    };
    match is_awaited {
        true => Err(format!("group {} stays on its nodes for a split", group.id)),
        false => Ok(()),
    }
}

/// The nodes of a new group for `bytes` of `source`. If possible these are the source's, so that the split copies
/// nothing. Moving replicas afterwards costs less than moving rows. [`Rule::CpuSplit`] needs its followers elsewhere.
pub(super) fn first_nodes(
    round: &Round,
    source: &Group,
    bytes: u64,
    founder: Option<&Node>,
    rule: Rule,
) -> Result<Vec<NodeId>, String> {
    let has_founder = founder.is_none_or(|node| source.members.contains(&node.id));
    if rule == Rule::Split && has_founder && round.can_link_in_place(source, bytes) {
        return Ok(source.members.to_vec());
    }
    if let Some(node) = founder {
        round.check_first_node(node, bytes, rule).map_err(|why| format!("node {} {why}", node.id))?;
    }
    let nodes = round.choose_first_nodes(founder.map(|node| node.id), source.members.len(), bytes, rule)?;
    match round.cluster.zones(&nodes, None).distinct() < round.cluster.zones(&source.members, None).distinct() {
        true => Err("the nodes that can take a new group span too few zones".to_owned()),
        false => Ok(nodes),
    }
}
