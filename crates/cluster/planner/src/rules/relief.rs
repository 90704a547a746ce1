//! Moves load from a node that stays short of CPU to one that has some to spare, or that leads a smaller share.
//!
//! More groups need more log entries for the same writes. So a range goes to a group that the other node already leads,
//! and a group is created only for a node that leads no suitable one. Leader swaps are cheaper still, and have had
//! their turn by the time that a shortage counts. Nothing moves unless the busiest node [gains](super::gain).

use std::cmp::Reverse;

use drover_catalog::{GroupState, PolicySetting};

use super::gain::{self, Destination, Gain};
use super::piece::{self, Piece};
use super::share::{Level, Share};
use super::{replica_balance, split, undo};
use crate::cluster::{Cluster, Group, Node};
use crate::figures::{Figures, GAIN_PERCENT, TARGET_PERCENT, is_below};
use crate::observations::shortage_wait;
use crate::round::{Proposal, Round};
use crate::{Rule, Step, Subject};

/// The number of nodes for which a round searches relief, and of receivers that it tries for each.
const SEARCHES: usize = 16;
/// A move that leaves more than this share of the work waits until all receivers are known.
const SMALL_GAIN_SCORE: f64 = 0.7;

/// A node whose CPU and load are known. After it gains a range or a leadership, its load is not.
#[derive(Clone, Copy)]
struct Measured<'a> {
    node: &'a Node<'a>,
    share: Share,
}

pub(super) fn run(round: &mut Round) {
    let cluster = round.cluster;
    let fit = cluster.nodes.iter().filter(|node| node.unfit.is_none() && !node.is_warming);
    // A group that is founded outside the leaders' zone would hand its leadership straight back.
    let best = fit.clone().map(|node| node.rank).min();
    let fit = fit.filter(|node| Some(node.rank) == best);
    let share = |&Node { cpu, peak_percent, stays_idle, load, .. }| {
        Some(Share { cpu: cpu?, peak_percent, stays_idle, load: load? })
    };
    let mut nodes: Vec<Measured> = fit.filter_map(|node| Some(Measured { node, share: share(node)? })).collect();
    let Some(level) = nodes.iter().map(|one| one.share.level()).reduce(Level::plus) else { return };
    // Under writes, only one node in three leads a busy group. Their shares are even if they equal each other.
    let leaders = nodes.iter().filter(|one| one.share.is_serving()).map(|one| one.share.level()).reduce(Level::plus);
    nodes.sort_by_key(|one| (one.share.level().at(1_000), one.node.leads.len(), round.usage(one.node).replicas));
    for &donor in nodes.iter().rev().filter(|one| one.share.cpu.is_short()).take(SEARCHES) {
        let spare = nodes.iter().copied().filter(|one| donor.share.is_busier_than(one.share));
        let offers = spare.clone().filter_map(|one| Some((one.node, donor.share.surplus(one.share, level)?)));
        let offers: Vec<_> = offers.take(SEARCHES).collect();
        let Share { cpu, load, .. } = donor.share;
        // If a slow node took load back, the moves might never end.
        let takers = nodes.iter().filter(|one| !one.node.may_be_slow);
        let uneven = takers.filter_map(|one| Some((one.node, donor.share.imbalance(one.share, leaders?)?)));
        let uneven: Vec<_> = uneven.take(SEARCHES).collect();
        let shed = |round: &mut Round, offers| {
            check_lasting(round, donor.node).and_then(|()| move_range(round, donor, offers))
        };
        let (rule, outcome) = if !offers.is_empty() && load > 0 {
            // Under writes, the followers have CPU to spare but gain nothing by leading. Another leader may.
            let outcome = shed(round, &offers[..]);
            (Rule::CpuSplit, outcome.or_else(|why| if uneven.is_empty() { Err(why) } else { shed(round, &uneven[..]) }))
        } else if let Some(step) = move_follower(round, donor, spare.map(|one| one.node)) {
            (Rule::ReplicaBalance, check_lasting(round, donor.node).map(|()| (String::new(), Ok(step))))
        } else if !uneven.is_empty() {
            (Rule::CpuSplit, shed(round, &uneven[..]))
        } else {
            continue;
        };
        let id = donor.node.id;
        let percent = cpu.percent();
        let share = level.at(cpu.limit);
        let (gain, proposal) = outcome.unwrap_or_else(|obstacle| (String::new(), Err(obstacle)));
        let need =
            format!("the CPU of node {id} is {percent}% busy at a load of {load}/s (an even share is {share}/s){gain}");
        round.propose(rule, Subject::Node(id), need, proposal);
    }
}

/// Refuses while the shortage may pass by itself.
fn check_lasting(round: &Round, node: &Node) -> Result<(), String> {
    if node.shortage < shortage_wait(round.cluster.policy) {
        // A range that is leaving keeps restarting the timer.
        let led = node.leads.iter().map(|id| &round.cluster.groups[id]);
        led.filter(|group| group.is_moving()).try_for_each(|group| round.check_free(group))?;
        return Err("waiting until that has lasted for leader_cooldown".to_owned());
    }
    for group in round.cluster.groups_on(node) {
        if group.placement.state != GroupState::Active {
            continue;
        }
        if group.is_changing() {
            return Err(format!("waiting for a change of group {}", group.id));
        }
        round.check_unplanned(group)?;
    }
    Ok(())
}

/// The load of all groups that have a replica on the node.
fn replicated_load(cluster: &Cluster, node: &Node) -> Option<u64> {
    cluster.groups_on(node).try_fold(0_u64, |sum, group| Some(sum.saturating_add(group.figures.load?)))
}

/// Even replica counts can still leave a node with more busy replicas than another. The two then trade their counts.
fn move_follower<'a>(round: &Round, donor: Measured, spare: impl Iterator<Item = &'a Node<'a>>) -> Option<Step> {
    let cluster = round.cluster;
    let from = donor.node;
    let rule = Rule::ReplicaBalance;
    // A new group is about to change the counts.
    let is_new = |group: &Group| group.placement.state == GroupState::Creating;
    if !round.plan.actions.is_empty() || cluster.groups.values().any(is_new) {
        return None;
    }
    let before = replicated_load(cluster, from).filter(|load| donor.share.cpu.is_due_to(*load))?;
    for to in spare.filter(|to| round.usage(to).replicas < round.usage(from).replicas) {
        let Some(held) = replicated_load(cluster, to) else { continue };
        for group in cluster.groups_on(from).filter(|group| group.leader != Some(from.id)) {
            let load = group.figures.load?;
            let zones = cluster.zones(&group.members, Some(from.id));
            if is_below((before - load).max(held.saturating_add(load)), 100 - GAIN_PERCENT, before)
                && zones.allow_move(from, to)
                && round.budget.check_join(to.id, rule).is_ok()
                && replica_balance::accepts(round, to, group)
                && replica_balance::check_ready(round, group).is_ok()
            {
                return Some(Step::AddReplica { group: group.id, node: to.id, replaces: Some(from.id) });
            }
        }
    }
    None
}

/// Moves a range out of the donor's busiest group that can be divided. `offers` has receivers, with a load for each.
/// Returns the predicted gain too, as the end of a sentence.
fn move_range(round: &mut Round, donor: Measured, offers: &[(&Node, u64)]) -> Result<(String, Proposal), String> {
    let cluster = round.cluster;
    let Share { cpu, load, .. } = donor.share;
    if !cpu.is_due_to(load) {
        return Err("that load is too low to be the cause".to_owned());
    }
    let cut = |group: &Group, wanted| piece::with_load(group, wanted, load / 20);
    let led = donor.node.leads.iter().map(|id| &cluster.groups[id]);
    let divisible = led.filter(|group| cluster.manages(group) && !group.routes.is_empty());
    let cuts = divisible.map(|group| (group, cut(group, offers[0].1)));
    let best = cuts.min_by_key(|(group, piece)| (piece.is_err(), Reverse(group.figures.load)));
    let (source, first) = best.ok_or("the groups that it leads are pinned or retiring")?;
    first?;
    cluster.check_cooldown(source.record.range_moved, PolicySetting::GroupCooldown)?;
    undo::check_split(cluster, source)?;
    if round.gathering.contains(&source.id) {
        return Err(format!("group {} is being gathered with another", source.id));
    }
    let options = offers.iter().map(|&(receiver, wanted)| {
        let (aim, pieces) = cut(source, wanted)?;
        place(round, source, aim, &pieces, receiver)
    });
    // A group that exists is better than a new one that gains as much, whichever receiver comes first.
    let (gain, proposal) = best_of(options)?;
    // A node that has just received a range may be able to take more, and one move would then do for two.
    let is_unmeasured = |node: &&Node| node.load.is_none() && node.unfit.is_none();
    if let Some(node) = cluster.nodes.iter().find(is_unmeasured).filter(|_| gain.score > SMALL_GAIN_SCORE) {
        return Err(format!("waiting for statistics of node {}, which may take more", node.id));
    }
    round.splitting.insert(source.id);
    Ok((format!(", and after a split {}", gain.figures), round.check_move_from(source).and(proposal)))
}

/// A move or a new group that gains, and may have to wait. The error is an obstacle that waiting does not remove.
type Placement = Result<(Gain, Proposal), String>;

/// The option that gains most, or else the first obstacle.
fn best_of(options: impl Iterator<Item = Placement>) -> Placement {
    let score = |option: &Placement| option.as_ref().map_or(f64::MAX, |(gain, _)| gain.score);
    options.min_by(|a, b| score(a).total_cmp(&score(b))).unwrap_or_else(|| Err("no group can take a range".to_owned()))
}

/// Finds or creates a group for one of the pieces, led by `receiver`.
fn place(round: &Round, source: &Group, aim: u64, pieces: &[Piece], receiver: &Node) -> Placement {
    let cluster = round.cluster;
    let size = |piece: &Piece| piece.figures.bytes.map_or_else(|| source.replica_bytes(), Ok);
    let replicated = source.work.map_or(0.0, |work| work.replicated().cost() / work.cost().max(1.0));
    let try_group = |target: &Group, piece: &Piece| -> Placement {
        let sum = target.figures.plus(piece.figures);
        let limited = Figures { load: sum.load.filter(|_| cluster.load_limit(target).is_some()), ..sum };
        if !target.is_empty() && limited.are_below(TARGET_PERCENT, cluster.limits) == Some(false) {
            return Err(format!("group {} would be too full", target.id));
        }
        round.check_target(source, target, size(piece)?, Rule::Split)?;
        let leader = target.leader.filter(|_| !target.is_empty()).unwrap_or(receiver.id);
        let to = Destination { members: &target.members, leader, is_new: false };
        let gain = gain::evaluate(cluster, source, piece, aim, &to)?;
        Ok((gain, check_ready(round, target).map(|()| piece.move_between(source, target))))
    };
    // An empty group serves wherever it is led, because leader swaps can move it to the receiver. So does any group if
    // its followers do nearly as much as its leader.
    let is_near = |target: &&Group| {
        target.leader == Some(receiver.id)
            || ((target.is_empty() || replicated > 0.75) && target.members.contains(&receiver.id))
    };
    let targets = round.other_groups(source.id).filter(is_near).filter(|target| cluster.manages(target));
    let pairs = targets.flat_map(|target| pieces.iter().map(move |piece| (target, piece)));
    best_of(pairs.map(|(target, piece)| try_group(target, piece))).or_else(|_| {
        // Followers do no reads, so for those the replica counts choose them.
        let bytes = size(&pieces[0])?;
        let rule = if replicated > 0.1 { Rule::CpuSplit } else { Rule::Split };
        let members = split::first_nodes(round, source, bytes, Some(receiver), rule)?;
        let growing =
            members.iter().map(|id| cluster.node(*id)).find(|node| round.usage(node).replicas > node.groups.len());
        let growing = growing.map(|node| format!("waiting for the work of a new replica on node {}", node.id));
        // An empty group may be on the wrong nodes, because the load has changed. A second one makes way for the next.
        let step = match split::unused_groups(cluster).filter(|group| group.placement.automatic).nth(1) {
            Some(useless) => Step::RetireGroup { group: useless.id },
            None => {
                Step::CreateGroup { founder: receiver.id, nodes: members.iter().copied().collect(), source: source.id }
            }
        };
        let proposal = split::pending_group(round).or(growing).map_or(Ok(step), Err);
        let to = Destination { members: &members, leader: receiver.id, is_new: true };
        best_of(pieces.iter().map(|piece| Ok((gain::evaluate(cluster, source, piece, aim, &to)?, proposal.clone()))))
    })
}

fn check_ready(round: &Round, target: &Group) -> Result<(), String> {
    round.check_move_to(target)?;
    if target.is_empty() {
        return Ok(());
    }
    round.cluster.check_cooldown(target.record.range_moved, PolicySetting::GroupCooldown)
}
