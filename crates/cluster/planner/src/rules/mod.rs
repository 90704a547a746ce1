//! The rules that turn one view of the cluster into a plan.
//!
//! Each rule adds actions to a shared `Round`, or reports what blocks them. The round accounts for the changes that are
//! running or already planned, so earlier rules get the budgets first. Work in flight is finished in every mode. Mode
//! `repair` adds the replacement of replicas, and `full` adds placement, splits, balancing and merges.
//!
//! # Invariants
//!
//! - Balancing, splits and merges wait while a node with replicas is silent but not yet dead.
//! - Actions that may end the planner's own term come last in a plan.
//! - Merges follow moves, because a merge changes the version of the routes that the moves assume.

mod assignment;
mod finish;
mod gain;
pub(crate) mod gather;
mod join;
mod leader_zones;
mod leaders;
mod lifecycle;
mod merge;
mod piece;
mod relief;
mod repair;
mod replica_balance;
mod share;
mod split;
mod spread;
mod undo;
mod union;

use drover_catalog::BalanceMode;
use drover_types::GroupId;
pub(crate) use join::describe as describe_join;
pub(crate) use undo::check_split;

use crate::cluster::{Cluster, Node};
use crate::round::Round;
use crate::{Plan, Rule, Step, Subject};

pub(crate) fn run(cluster: &Cluster) -> Plan {
    let mut round = Round::new(cluster);
    lifecycle::discard_groups(&mut round);
    finish::replica_changes(&mut round);
    finish::jobs(&mut round);
    if cluster.policy.mode() >= BalanceMode::Repair {
        repair::replace_failed(&mut round);
        repair::remove_superseded_nodes(&mut round);
    }
    repair::decommission(&mut round);
    lifecycle::advance_groups(&mut round);
    if cluster.policy.mode() == BalanceMode::Full {
        spread::resize(&mut round);
        spread::zones(&mut round);
        spread::disks(&mut round);
        spread::small_disks(&mut round);
        leader_zones::leaders(&mut round);
        leader_zones::voters(&mut round);
        balance(&mut round);
    }
    let mut plan = round.plan;
    plan.actions.sort_by_key(|action| {
        let may_end_term = matches!(
            action.step,
            Step::TransferLeader { group: GroupId::DEFAULT, .. } | Step::RemoveReplica { group: GroupId::DEFAULT, .. }
        );
        // A merge changes the version of the routes, which the moves of this plan assume.
        (may_end_term, matches!(action.step, Step::MergeRoutes { .. }), action.rule)
    });
    plan.blocked.sort_by_key(|blocked| blocked.rule);
    plan
}

fn balance(round: &mut Round) {
    let is_silent = |node: &&Node| !node.is_dead && node.status.is_none_or(|status| status.draining);
    if let Some(node) = round.cluster.nodes.iter().filter(is_silent).find(|node| !node.groups.is_empty()) {
        let reason = format!("node {} is silent; balancing, splits and merges wait until it is back or dead", node.id);
        return round.block(Rule::ReplicaBalance, Subject::Cluster, reason);
    }
    // Splits share no budget with balancing, and come first because a change of leader discards their statistics.
    undo::run(round);
    split::run(round);
    gather::run(round);
    replica_balance::run(round);
    leaders::run(round);
    relief::run(round);
    join::run(round);
    merge::run(round);
}

/// Whether each route could be gathered now, and each group joined with another. `None` if a figure is unknown.
pub(crate) fn joinable(cluster: &Cluster) -> Vec<(Subject, Option<bool>)> {
    gather::verdicts(cluster).into_iter().chain(join::verdicts(cluster)).collect()
}
