//! Evens out leader counts, and then swaps leaders to even out load and to put the busiest beside the oracle.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use drover_catalog::PolicySetting;
use drover_types::GroupId;

use super::assignment::{Choice, assign};
use crate::cluster::{Cluster, Group, Node};
use crate::cpu::{SHORT_PERCENT, SPARE_PERCENT};
use crate::figures::{GAIN_PERCENT, is_below};
use crate::observations::Attempt;
use crate::round::Round;
use crate::{Rule, Step, Subject};

/// The limit on transfers per round. A cluster with more nodes gets one per node.
pub(super) const TRANSFERS: usize = 16;
/// A successor that is further behind would keep writes waiting while it catches up.
const MAX_LAG_ENTRIES: u64 = 1_000;
/// The default group goes only to a node whose clock is this close to its leader's.
const MAX_CLOCK_OFFSET_MS: u64 = 2_000;
/// The busiest group displaces one beside the oracle only if that has less than this percentage of its load.
const DISPLACED_PERCENT: u64 = 75;

#[derive(Clone, Copy)]
pub(super) struct Transfer<'a> {
    pub group: &'a Group<'a>,
    pub from: &'a Node<'a>,
    pub to: &'a Node<'a>,
}

pub(super) fn run(round: &mut Round) {
    let cluster = round.cluster;
    if has_one_data_group(cluster) {
        return join_oracle(round);
    }
    let limit = TRANSFERS.max(cluster.nodes.len());
    let is_data = |transfer: Transfer| transfer.group.id != GroupId::DEFAULT;
    let mut wanted = even_counts(cluster, is_data);
    let ready = if wanted.is_empty() {
        // Moving the default group restarts the planner, so it is the last resort, and its chain runs whole.
        wanted = even_counts(cluster, |_| true);
        if wanted.iter().all(|transfer| check_ready(round, *transfer).is_ok()) { wanted.clone() } else { Vec::new() }
    } else {
        even_counts(cluster, |transfer| is_data(transfer) && check_ready(round, transfer).is_ok())
    };
    let need = |Transfer { from, to, .. }: Transfer| {
        format!(
            "leader counts are uneven: node {} has {} and node {} has {}",
            from.id,
            from.leads.len(),
            to.id,
            to.leads.len()
        )
    };
    for transfer in ready.iter().take(limit) {
        propose(round, Rule::LeaderBalance, *transfer, need(*transfer));
    }
    if ready.is_empty() {
        let obstacle =
            |transfer: &Transfer| check_ready(round, *transfer).err().map(|why| format!("{}; {why}", need(*transfer)));
        if let Some(reason) = wanted.iter().find_map(obstacle) {
            round.block(Rule::LeaderBalance, Subject::Cluster, reason);
        }
        // A swap starts cooldowns, which would delay the transfers that are waiting.
        if wanted.is_empty() || !wanted.iter().copied().all(is_data) {
            even_load(round);
        }
        if wanted.is_empty() {
            join_oracle(round);
        }
    }
}

/// Whether there are no leaders to spread, because the only data group is fastest beside the oracle. That is safe if a
/// shortage of CPU there would be noticed.
fn has_one_data_group(cluster: &Cluster) -> bool {
    let oracle = cluster.groups.get(&GroupId::DEFAULT).filter(|group| group.routes.is_empty());
    let node = oracle.and_then(|group| group.leader).map(|node| cluster.node(node)).filter(|node| node.unfit.is_none());
    cluster.groups.len() == 2 && node.and_then(|node| node.status).is_some_and(|status| status.resources.is_some())
}

fn join_oracle(round: &mut Round) {
    if round.plan.actions.is_empty()
        && let Some((out, back)) = toward_oracle(round)
    {
        let need = format!("group {} is the busiest, and node {} issues the timestamps", out.group.id, out.to.id);
        propose_exchange(round, out, back, &need);
    }
}

fn propose(round: &mut Round, rule: Rule, Transfer { group, from, to }: Transfer, need: String) {
    let step = Step::TransferLeader { group: group.id, from: from.id, to: to.id };
    round.propose(rule, Subject::Group(group.id), need, Ok(step));
}

/// The transfers for balance, which stay within the leader's place in `leader_zones`.
fn transfers<'a>(cluster: &'a Cluster<'a>, group: &'a Group<'a>) -> impl Iterator<Item = Transfer<'a>> {
    possible(cluster, group).filter(|transfer| transfer.to.rank == transfer.from.rank)
}

/// The transfers that the group allows, now or after a wait. A node with a full or stalled disk sheds its leaderships
/// by itself, so it neither gives nor takes.
pub(super) fn possible<'a>(cluster: &'a Cluster<'a>, group: &'a Group<'a>) -> impl Iterator<Item = Transfer<'a>> {
    let leader = group.leader.filter(|_| cluster.manages(group)).map(|node| cluster.node(node));
    let leader = leader.filter(|node| node.status.is_some_and(|status| !status.disk_full && !status.disk_stalled));
    group.members.iter().filter_map(move |node| {
        let from = leader?;
        let to = cluster.node(*node);
        let offset_ms = from.status?.clock_unix_ms.abs_diff(to.status?.clock_unix_ms);
        let can_lead = to.unfit.is_none()
            && group.live.contains(node)
            && !group.record.damaged.contains(node)
            && (group.id != GroupId::DEFAULT || offset_ms <= MAX_CLOCK_OFFSET_MS);
        (from.id != to.id && can_lead).then_some(Transfer { group, from, to })
    })
}

fn check_ready(round: &Round, transfer: Transfer) -> Result<(), String> {
    check_successor(round, transfer)?;
    if transfer.group.id == GroupId::DEFAULT { check_term_may_end(round) } else { Ok(()) }
}

/// Refuses unless the group and its next leader are ready for the transfer.
pub(super) fn check_successor(round: &Round, Transfer { group, to, .. }: Transfer) -> Result<(), String> {
    let cluster = round.cluster;
    // The previous term's planner may have just moved this leader.
    cluster.check_cooldown(group.record.leader_moved.or(Some(Duration::ZERO)), PolicySetting::LeaderCooldown)?;
    cluster.check_backoff(Attempt::Transfer(group.id, to.id))?;
    group.check_quorum()?;
    if to.is_warming {
        return Err(format!("node {} has just restarted", to.id));
    }
    if group.is_changing() || group.is_moving() {
        return Err(format!("group {} is changing", group.id));
    }
    round.check_unplanned(group)?;
    let lag = group.record.leader.as_ref().and_then(|(_, leader)| leader.follower_lag.get(&to.id.0));
    if lag.is_none_or(|lag| *lag > MAX_LAG_ENTRIES) {
        return Err(format!("the replica of group {} on node {} is behind", group.id, to.id));
    }
    Ok(())
}

fn check_term_may_end(round: &Round) -> Result<(), String> {
    let cluster = round.cluster;
    let is_busy =
        |group: &Group| group.is_changing() || group.is_moving() || group.leader.is_none() || !group.failed.is_empty();
    if !round.plan.actions.is_empty() || cluster.groups.values().any(is_busy) {
        return Err("the leadership of group 1 moves only after all other work".to_owned());
    }
    // No planner remembers that the leadership has bounced back before. Uptimes outlast terms, so a wait in proportion
    // to them grows with each attempt, and is short after a restart.
    let uptime_ms = cluster.nodes.iter().filter_map(|node| node.status).map(|status| status.uptime_ms).min();
    match uptime_ms.is_some_and(|ms| 2 * cluster.now >= Duration::from_millis(ms)) {
        true => Ok(()),
        false => Err("the leadership of group 1 has moved too recently".to_owned()),
    }
}

/// The transfers, among those allowed, that make the counts as even as possible.
fn even_counts<'a>(cluster: &'a Cluster<'a>, allows: impl Fn(Transfer) -> bool) -> Vec<Transfer<'a>> {
    let choice = |group: &'a Group<'a>| {
        let successors =
            transfers(cluster, group).filter(|transfer| allows(*transfer)).map(|transfer| transfer.to.index);
        Some((group, Choice { leader: cluster.node(group.leader?).index, successors: successors.collect() }))
    };
    let (groups, choices): (Vec<_>, Vec<_>) = cluster.groups.values().filter_map(choice).unzip();
    let owners = assign(cluster.nodes.iter().map(|node| node.leads.len()).collect(), &choices);
    let moved = groups.into_iter().zip(choices).zip(owners).filter(|((_, choice), owner)| choice.leader != *owner);
    moved
        .map(|((group, choice), owner)| Transfer {
            group,
            from: &cluster.nodes[choice.leader],
            to: &cluster.nodes[owner],
        })
        .collect()
}

/// Pairs busy nodes with idler ones. Each node takes part in one exchange a round.
fn even_load(round: &mut Round) {
    let cluster = round.cluster;
    let mut busy: Vec<(u64, &Node)> =
        cluster.nodes.iter().filter_map(|node| Some((significant_load(cluster, node)?, node))).collect();
    busy.sort_by_key(|(load, _)| Reverse(*load));
    let mut paired = BTreeSet::new();
    for (load, node) in busy {
        let is_free = |out: &Transfer| !paired.contains(&out.from.id) && !paired.contains(&out.to.id);
        let all = offers(round, node, is_free).into_iter().flat_map(|out| exchanges(round, out));
        let limit = node.cpu.map_or(0, |cpu| cpu.percent()).max(SHORT_PERCENT);
        let affordable = all.filter(|(_, out, back)| cpu_after(*out, *back).is_none_or(|percent| percent < limit));
        let best = affordable.min_by_key(|(peak, ..)| *peak);
        if let Some((peak, out, back)) = best.filter(|(peak, ..)| is_below(*peak, 100 - GAIN_PERCENT, load)) {
            let need = format!(
                "node {} has a load of {load}/s; shared with node {}, it is at most {peak}/s",
                node.id, out.to.id
            );
            propose_exchange(round, out, back, &need);
            paired.extend([node.id, out.to.id]);
        }
    }
}

/// An exchange that saves the busiest group a round trip for each timestamp. It leaves counts and loads as even as they
/// are, so no other rule undoes it.
fn toward_oracle<'a>(round: &Round<'a>) -> Option<(Transfer<'a>, Option<Transfer<'a>>)> {
    let cluster = round.cluster;
    let oracle = cluster.node(cluster.groups.get(&GroupId::DEFAULT)?.leader?);
    // A group of unknown load may be the busiest.
    let busiest = cluster.groups.values().max_by_key(|group| group.figures.load.unwrap_or(u64::MAX))?;
    let from = cluster.node(busiest.leader?);
    let load = busiest.figures.load?;
    let rival = oracle.leads.iter().filter_map(|id| cluster.groups[id].figures.load).max()?;
    if !is_below(rival, DISPLACED_PERCENT, load) || from.cpu?.limit > oracle.cpu?.limit {
        return None;
    }
    let before = significant_load(cluster, from)?.max(oracle.load?);
    let out = offers(round, from, |out| out.group.id == busiest.id && out.to.id == oracle.id).pop()?;
    let found = exchanges(round, out).into_iter().find(|(peak, out, back)| {
        *peak <= before && cpu_after(*out, *back).is_some_and(|percent| percent < SPARE_PERCENT)
    });
    found.map(|(_, out, back)| (out, back))
}

/// Small loads are mostly noise, unless they exhaust a small node.
fn significant_load(cluster: &Cluster, node: &Node) -> Option<u64> {
    node.load.filter(|load| {
        !is_below(*load, GAIN_PERCENT, cluster.policy.get(PolicySetting::GroupLoad))
            || node.cpu.is_some_and(|cpu| cpu.is_short() && cpu.is_due_to(*load))
    })
}

/// The ways to make a transfer and keep the counts even: the resulting peak load, the transfer, and any in return.
fn exchanges<'a>(round: &Round<'a>, out: Transfer<'a>) -> Vec<(u64, Transfer<'a>, Option<Transfer<'a>>)> {
    // Without a group in return, the two nodes must merely trade their counts.
    let one_way = (out.from.leads.len() > out.to.leads.len() || has_one_data_group(round.cluster)).then_some(None);
    let swaps = offers(round, out.to, |back| back.to.id == out.from.id).into_iter().map(Some);
    one_way.into_iter().chain(swaps).filter_map(|back| Some((peak_after(out, back)?, out, back))).collect()
}

fn propose_exchange<'a>(round: &mut Round, out: Transfer<'a>, back: Option<Transfer<'a>>, need: &str) {
    for transfer in [out].into_iter().chain(back) {
        propose(round, Rule::LoadBalance, transfer, need.to_owned());
    }
}

/// The transfers away from `node` that may be made for load.
fn offers<'a>(round: &Round<'a>, node: &Node, is_wanted: impl Fn(&Transfer) -> bool) -> Vec<Transfer<'a>> {
    let cluster = round.cluster;
    let groups = node.leads.iter().filter(|id| **id != GroupId::DEFAULT && !round.splitting.contains(id));
    let all = groups.flat_map(|id| transfers(cluster, &cluster.groups[id]));
    all.filter(|transfer| is_wanted(transfer) && check_ready(round, *transfer).is_ok()).collect()
}

/// The higher of the two nodes' loads after an exchange.
fn peak_after(out: Transfer, back: Option<Transfer>) -> Option<u64> {
    let shifted = shifted_load(out, back)?;
    Some(out.from.load?.saturating_sub(shifted).max(out.to.load?.saturating_add(shifted)))
}

/// How busy the receiver's own process would keep it after an exchange, in percent. The receiver already does a
/// follower's work, which is taken to be half of a leader's.
fn cpu_after(out: Transfer, back: Option<Transfer>) -> Option<u64> {
    let work = out.from.cpu?.own.saturating_mul(shifted_load(out, back)?).checked_div(out.from.load?)?;
    Some(out.to.cpu?.own_percent_with(work / 2))
}

fn shifted_load(out: Transfer, back: Option<Transfer>) -> Option<u64> {
    out.group.figures.load?.checked_sub(back.map_or(Some(0), |back| back.group.figures.load)?)
}
