//! Which groups lack a replica, and how far their repair is.

use std::time::Duration;

use drover_wire::proto::v1::group_replica::State;
use drover_wire::proto::v1::{RepairForecast, SnapshotProgress};
use serde::Serialize;
use utoipa::ToSchema;

use super::cluster::{Cluster, Group};
use super::problems::list;

/// What the cluster has lost, and what it does about that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct Healing {
    /// The nodes that do not respond.
    pub down_nodes: Vec<DownNode>,
    /// The groups that have fewer live voters than they should.
    pub under_replicated: Vec<GroupRepair>,
}

/// A node that does not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DownNode {
    /// The node.
    pub node_id: u64,
    /// The time until the planner may replace its replicas; zero once it may. Null if the node has none, or if the
    /// planner is off, paused or has not reported.
    pub replace_in_ms: Option<u64>,
}

/// An under-replicated group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct GroupRepair {
    /// The group.
    pub group_id: u64,
    /// The voters that run on a working disk.
    pub live_voters: usize,
    /// All voters, including one that is still to be added or removed.
    pub voters: usize,
    /// The step that the repair is at.
    pub state: RepairState,
    /// What happens next, or what to do. Commands are in backquotes.
    pub detail: String,
    /// The part of the snapshot that the new replica has. Null unless one is being sent.
    pub copied_bytes: Option<u64>,
    /// The size of that snapshot.
    pub total_bytes: Option<u64>,
}

/// The step that a repair is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RepairState {
    /// The replica may still come back, or the planner has not acted yet.
    Waiting,
    /// Something prevents the repair.
    Blocked,
    /// A new replica is catching up.
    Copying,
    /// The lost replica is being removed.
    Removing,
}

impl Healing {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let down = cluster.observed.nodes.iter().map(|node| node.node_id).filter(|id| !cluster.up.contains_key(id));
        Self {
            down_nodes: down
                .map(|node_id| DownNode { node_id, replace_in_ms: replace_in_ms(cluster, node_id) })
                .collect(),
            under_replicated: cluster.groups.iter().filter_map(|group| repair(cluster, group)).collect(),
        }
    }

    /// One line for each set of groups whose repairs are at the same point.
    pub fn lines(&self) -> Vec<String> {
        let describe = |repair: &&GroupRepair| {
            let GroupRepair { live_voters, voters, detail, .. } = repair;
            format!("{live_voters} of {voters} voters run; {detail}")
        };
        let line = |(text, repairs): (String, Vec<&GroupRepair>)| {
            format!("{}: {text}", list("group", repairs.iter().map(|repair| &repair.group_id)))
        };
        super::grouped(&self.under_replicated, describe).into_iter().map(line).collect()
    }
}

impl DownNode {
    /// The node's state in a table.
    pub fn state(&self) -> String {
        match self.replace_in_ms {
            None => "down".to_owned(),
            Some(0) => "down, replacement due".to_owned(),
            Some(ms) => format!("down, replacement due in {}", seconds(ms)),
        }
    }
}

/// A deposed leader may still report a forecast, so only the current one counts.
pub(super) fn forecast<'a>(cluster: &Cluster<'a>) -> Option<&'a RepairForecast> {
    let (leader, _) = cluster.groups.first().filter(|catalog| catalog.is_led())?.leader?;
    cluster.up[&leader].repairs.as_ref()
}

pub(super) fn replace_in_ms(cluster: &Cluster, node: u64) -> Option<u64> {
    let has_replicas = cluster.groups.iter().any(|group| group.members.contains(&node));
    forecast(cluster).filter(|_| has_replicas)?.replace_in_ms.get(&node).copied()
}

fn repair(cluster: &Cluster, group: &Group) -> Option<GroupRepair> {
    let in_state = |state| cluster.listed_in(group, state);
    let lost: Vec<u64> = group.voters.difference(&group.running).copied().collect();
    let joining = in_state(State::Joining).find(|node| cluster.up.contains_key(node) && !group.voters.contains(node));
    // A replica that is rebuilt on its own node is removed first.
    let mut settings = cluster.observed.policy.iter().flat_map(|policy| &policy.settings);
    let is_short = settings.any(|one| one.name == "replicas" && one.number > group.voters.len() as u64);
    if group.is_starting || (lost.is_empty() && !(is_short && joining.is_some())) {
        return None;
    }
    let mut sent = group.leader.iter().flat_map(|(leader, _)| &cluster.up[leader].snapshots);
    let snapshot = sent.find(|one| one.group_id == group.id && Some(one.to_node) == joining);
    let (state, detail) = if !cluster.can_change(group) {
        (RepairState::Blocked, "a repair needs a majority of the group, and of group 1".to_owned())
    } else if let Some(node) = joining {
        (RepairState::Copying, copy(group, node, snapshot))
    } else if let Some(node) = in_state(State::Leaving).find(|node| lost.contains(node)) {
        (RepairState::Removing, format!("removing the replica on node {node}"))
    } else {
        not_started(cluster, group, &lost)
    };
    Some(GroupRepair {
        group_id: group.id,
        live_voters: group.running.len(),
        voters: group.voters.len() + usize::from(lost.is_empty()),
        state,
        detail,
        copied_bytes: snapshot.map(|snapshot| snapshot.sent_bytes),
        total_bytes: snapshot.map(|snapshot| snapshot.total_bytes),
    })
}

fn copy(group: &Group, node: u64, snapshot: Option<&SnapshotProgress>) -> String {
    match (snapshot, group.leader.and_then(|(_, leader)| leader.follower_lag.get(&node))) {
        (Some(SnapshotProgress { sent_bytes, total_bytes, .. }), _) if sent_bytes < total_bytes => {
            format!("copying to node {node}, {}% done", sent_bytes.saturating_mul(100) / total_bytes)
        }
        (Some(_), _) => format!("node {node} is installing its copy"),
        (None, Some(lag)) => format!("copying to node {node}, {lag} log entries left"),
        (None, None) => format!("preparing a copy for node {node}"),
    }
}

fn not_started(cluster: &Cluster, group: &Group, lost: &[u64]) -> (RepairState, String) {
    use RepairState::{Blocked, Waiting};
    let down = || lost.iter().copied().filter(|node| !cluster.up.contains_key(node));
    let due = down().filter_map(|node| Some((replace_in_ms(cluster, node)?, node))).min();
    let obstacle = forecast(cluster).and_then(|forecast| forecast.blocked.get(&group.id));
    let lacks_spare = down().count() == lost.len() && cluster.spare(group).is_none();
    match (&cluster.observed.policy, due, obstacle) {
        (Some(policy), ..) if policy.paused => (Blocked, "the planner is paused".to_owned()),
        (Some(policy), None, _) if policy.mode == "off" => (Blocked, "repair is off".to_owned()),
        (_, _, Some(_)) if lacks_spare => (Blocked, "the repair needs a spare node, or the lost one back".to_owned()),
        (_, _, Some(obstacle)) => (Blocked, obstacle.clone()),
        (_, Some((ms @ 1.., node)), _) => {
            let condition = if lacks_spare { ", if a spare node has joined by then" } else { "" };
            (Waiting, format!("node {node} is replaced in {}{condition}", seconds(ms)))
        }
        _ => (Waiting, "waiting for the planner; `drover balance plan` shows its next steps".to_owned()),
    }
}

fn seconds(ms: u64) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(ms.div_ceil(1_000)))
}
