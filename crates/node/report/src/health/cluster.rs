//! Arranges an observation by node and by group.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drover_types::{GroupId, Timestamp};
use drover_wire::proto::v1::group_replica::State;
use drover_wire::proto::v1::replica_status::Role;
use drover_wire::proto::v1::{NodeStatus, ReplicaStatus};

use super::Observation;
use super::links::are_linked;

/// A follower that has not responded for this long has lost contact with its leader.
const MAX_SILENCE_MS: u64 = 5_000;
/// A change of leader among voters that all run is no fault unless it takes longer than this.
const MAX_HANDOVER_MS: u64 = 2_000;
/// Clocks agree within this. The nodes' reports can be a few seconds apart.
pub const MAX_CLOCK_OFFSET_MS: u64 = 5_000;

pub struct Cluster<'a> {
    pub observed: &'a Observation,
    /// The nodes that responded.
    pub up: BTreeMap<u64, &'a NodeStatus>,
    pub groups: Vec<Group<'a>>,
}

pub struct Group<'a> {
    pub id: u64,
    pub leader: Option<(u64, &'a ReplicaStatus)>,
    pub voters: BTreeSet<u64>,
    /// The nodes of all replicas, including those that are joining or leaving.
    pub members: BTreeSet<u64>,
    /// The voters that run on a working disk.
    pub running: BTreeSet<u64>,
    /// Whether a majority is missing only because replicas are still opening, or the reporting node does not know them yet.
    pub is_starting: bool,
    /// The replicas that reported, by node.
    pub replicas: BTreeMap<u64, &'a ReplicaStatus>,
}

/// The node and replica that claim to lead `group` in the highest term. A deposed leader may still claim a lower one.
pub fn leader_of<'a>(nodes: impl IntoIterator<Item = &'a NodeStatus>, group: u64) -> Option<(u64, &'a ReplicaStatus)> {
    let replicas = nodes.into_iter().filter_map(|node| replica_of(node, group));
    replicas.filter(|(_, replica)| replica.role() == Role::Leader).max_by_key(|(_, replica)| replica.term)
}

fn replica_of(node: &NodeStatus, group: u64) -> Option<(u64, &ReplicaStatus)> {
    Some((node.node_id, node.replicas.iter().find(|replica| replica.group_id == group)?))
}

impl<'a> Cluster<'a> {
    pub fn new(observed: &'a Observation) -> Self {
        let up = observed.nodes.iter().chain(&observed.reached_directly).filter(|node| node.error.is_empty());
        let up: BTreeMap<_, _> = up.map(|node| (node.node_id, node)).collect();
        let mut ids = BTreeSet::from([GroupId::DEFAULT.0]);
        match &observed.groups {
            Some(groups) => ids.extend(groups.iter().map(|group| group.group_id)),
            None => ids.extend(up.values().flat_map(|node| &node.replicas).map(|replica| replica.group_id)),
        }
        let mut reported: BTreeMap<u64, BTreeMap<u64, &ReplicaStatus>> = BTreeMap::new();
        for node in up.values().copied() {
            for replica in &node.replicas {
                reported.entry(replica.group_id).or_default().insert(node.node_id, replica);
            }
        }
        let group = |id: u64| Group::new(id, reported.remove(&id).unwrap_or_default(), observed, &up);
        let groups = ids.into_iter().map(group).collect();
        Self { observed, up, groups }
    }

    /// The newest timestamp that any node has seen, in Unix milliseconds.
    pub fn time(&self) -> Option<u64> {
        let newest = self.up.values().map(|node| node.last_timestamp).max().filter(|raw| *raw != 0)?;
        Some(Timestamp::from_raw(newest).physical().unix_ms())
    }

    /// The clock that most nodes agree with. Cluster time breaks a tie.
    pub fn clock(&self) -> Option<u64> {
        let clocks = || self.up.values().map(|node| node.clock_unix_ms).filter(|clock| *clock != 0);
        let agreeing = |clock: u64| clocks().filter(|other| other.abs_diff(clock) <= MAX_CLOCK_OFFSET_MS).count();
        let time = self.time().unwrap_or(self.observed.clock_unix_ms);
        clocks().max_by_key(|clock| (agreeing(*clock), Reverse(clock.abs_diff(time))))
    }

    /// Whether the replicas of `group` can change, which also takes the catalog.
    pub fn can_change(&self, group: &Group) -> bool {
        let mut needed = self.groups.iter().filter(|other| [GroupId::DEFAULT.0, group.id].contains(&other.id));
        needed.all(|group| group.is_majority(group.running.len()))
    }

    /// Whether `group` is between two leaders, as during a transfer: all voters run and are linked, and half of them have
    /// just heard from a leader. The previous leader has not, which is why half is enough.
    pub fn is_changing_leader(&self, group: &Group) -> bool {
        let is_linked = |one: &u64| group.running.iter().all(|other| are_linked(self.up[one], self.up[other]));
        let has_heard = |node: &&u64| group.replicas[*node].last_contact_ms.is_some_and(|ms| ms <= MAX_HANDOVER_MS);
        group.running == group.voters
            && group.running.iter().all(is_linked)
            && group.running.iter().filter(has_heard).count() >= (group.voters.len() / 2).max(1)
            && (group.leader.is_none() || group.running.iter().all(|node| group.is_in_contact(*node)))
    }

    /// The nodes whose replica of `group` has this state in the catalog.
    pub fn listed_in(&self, group: &Group, state: State) -> impl Iterator<Item = u64> {
        let listed = self.observed.groups.iter().flatten().filter(move |one| one.group_id == group.id);
        listed.flat_map(|one| &one.replicas).filter(move |one| one.state() == state).map(|one| one.node_id)
    }

    /// A node that could take a new replica of `group`.
    pub fn spare(&self, group: &Group) -> Option<u64> {
        self.fit().find(|node| !group.members.contains(node))
    }

    /// The nodes that could take new replicas.
    pub fn fit(&self) -> impl Iterator<Item = u64> {
        let fit = self
            .up
            .values()
            .filter(|node| !(node.disk_full || node.disk_stalled || node.disk_failing || node.draining));
        fit.map(|node| node.node_id)
    }
}

impl<'a> Group<'a> {
    fn new(
        id: u64,
        replicas: BTreeMap<u64, &'a ReplicaStatus>,
        observed: &Observation,
        up: &BTreeMap<u64, &'a NodeStatus>,
    ) -> Self {
        let leader = leader_of(replicas.keys().map(|node| up[node]), id);
        let listed = || observed.groups.iter().flatten().filter(|one| one.group_id == id).flat_map(|one| &one.replicas);
        // Raft's membership decides what a majority is. The catalog's may be ahead of it or behind.
        let newest =
            replicas.values().copied().filter(|one| !one.voters.is_empty()).max_by_key(|one| one.applied_index);
        let voters: BTreeSet<u64> = match leader.map(|(_, replica)| replica).or(newest) {
            Some(replica) => replica.voters.iter().copied().collect(),
            None => listed().filter(|replica| replica.votes).map(|replica| replica.node_id).collect(),
        };
        let members = listed().map(|replica| replica.node_id).chain(voters.iter().copied()).collect();
        let runs = |node: &u64| {
            replicas.get(node).is_some_and(|replica| !matches!(replica.role(), Role::Stopped | Role::Unspecified))
                && !up[node].disk_stalled
        };
        let running: BTreeSet<u64> = voters.iter().copied().filter(runs).collect();
        let is_pending = |node: &u64| match replicas.get(node) {
            Some(replica) => replica.role() == Role::Unspecified && !up[node].disk_stalled,
            None => listed().next().is_some() && observed.nodes.iter().all(|asked| asked.node_id != *node),
        };
        let expected = voters.iter().filter(|node| runs(node) || is_pending(node)).count();
        let is_starting = (running.len()..expected).contains(&(voters.len() / 2))
            || (voters.is_empty() && replicas.keys().any(is_pending));
        Self { id, leader, voters, members, running, is_starting, replicas }
    }

    pub fn is_majority(&self, voters: usize) -> bool {
        voters > self.voters.len() / 2
    }

    /// Whether `node` is the leader, or recognizes it and responds to it.
    pub fn follows(&self, node: u64) -> bool {
        self.leader.is_some_and(|(leader, status)| {
            let is_heard = status.follower_silence_ms.get(&node).is_none_or(|ms| *ms <= MAX_SILENCE_MS);
            is_heard && self.replicas.get(&node).is_some_and(|replica| replica.leader == leader)
        })
    }

    /// Like [`Group::follows`], but allows for a change of leader. The nodes report at different moments, so a follower
    /// may name another leader although this one hears from it. And a new leader needs time to reach everyone.
    pub fn is_in_contact(&self, node: u64) -> bool {
        self.leader.is_some_and(|(_, status)| match status.follower_silence_ms.get(&node) {
            Some(ms) => *ms <= MAX_SILENCE_MS,
            None => self.follows(node) || status.leading_ms.is_some_and(|ms| ms <= MAX_SILENCE_MS),
        })
    }

    /// Whether a majority follows one leader.
    pub fn is_led(&self) -> bool {
        self.is_majority(self.running.iter().filter(|node| self.follows(**node)).count())
    }
}
