//! Computes which node and zone failures would leave every group with a connected majority.
//!
//! A node without a zone shares its failure domain with no other. A node that is down reports no zone, and counts as lost.

use std::collections::{BTreeMap, BTreeSet};

use drover_catalog::LEADER_ZONES;
use serde::Serialize;
use utoipa::ToSchema;

use super::Observation;
use super::cluster::{Cluster, Group};
use super::links::{can_elect, tolerance};
use super::problems::list;

/// What the cluster can still lose, with the voters that run now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Survival {
    /// How many more nodes may fail at once, whichever they are.
    pub nodes: usize,
    /// Empty unless the running nodes name several zones.
    pub zones: Vec<ZoneLoss>,
    /// Completes "The cluster survives", as in `the loss of any 1 node, or of any zone`.
    pub summary: String,
}

/// What the loss of one zone would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ZoneLoss {
    /// The zone's name.
    pub zone: String,
    /// Its running nodes.
    pub nodes: Vec<u64>,
    /// Whether every group would have a majority.
    pub survives: bool,
    /// The groups that have a majority now, and would lose it.
    pub groups: Vec<u64>,
}

/// The running nodes of each zone.
struct Zones<'a>(BTreeMap<&'a str, BTreeSet<u64>>);

impl<'a> Zones<'a> {
    /// Empty unless there are several.
    fn of(cluster: &Cluster<'a>) -> Self {
        let mut zones: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
        for node in cluster.up.values().copied().filter(|node| !node.zone.is_empty()) {
            zones.entry(&node.zone).or_default().insert(node.node_id);
        }
        Self(if zones.len() > 1 { zones } else { BTreeMap::new() })
    }

    /// How many of `voters` are in the zone of `node`.
    fn sharing(&self, node: u64, voters: &BTreeSet<u64>) -> usize {
        self.0.values().find(|zone| zone.contains(&node)).map_or(0, |zone| zone.intersection(voters).count())
    }
}

/// Whether the voters outside `zone` are a majority.
fn outlasts(voters: &BTreeSet<u64>, zone: &BTreeSet<u64>) -> bool {
    2 * voters.difference(zone).count() > voters.len()
}

/// The groups that have a majority only with the running voters in `zone`.
fn dependents<'a>(cluster: &'a Cluster, zone: &BTreeSet<u64>) -> Vec<&'a Group<'a>> {
    let depends = |group: &&Group| {
        can_elect(cluster, group, &group.running) && !can_elect(cluster, group, &(&group.running - zone))
    };
    cluster.groups.iter().filter(depends).collect()
}

impl Survival {
    /// Evaluates the nodes and the groups of an observation.
    pub fn of(observation: &Observation) -> Self {
        Self::new(&Cluster::new(observation))
    }

    pub(super) fn new(cluster: &Cluster) -> Self {
        let spare = cluster.groups.iter().map(|group| tolerance(cluster, group)).min().flatten();
        let loss = |(zone, nodes): (&str, BTreeSet<u64>)| {
            let groups: Vec<u64> = dependents(cluster, &nodes).iter().map(|group| group.id).collect();
            let survives = spare.is_some() && groups.is_empty();
            ZoneLoss { zone: zone.to_owned(), nodes: nodes.into_iter().collect(), survives, groups }
        };
        let zones: Vec<ZoneLoss> = Zones::of(cluster).0.into_iter().map(loss).collect();
        let needed: Vec<&str> = zones.iter().filter(|one| !one.survives).map(|one| one.zone.as_str()).collect();
        let nodes = spare.unwrap_or(0);
        let any = if nodes == 1 { "any one node".to_owned() } else { format!("any {nodes} nodes") };
        let is_lost = cluster.groups.iter().any(|group| !group.is_starting && tolerance(cluster, group).is_none());
        let summary = match nodes {
            0 if is_lost => "nothing: it is already without a majority in some groups".to_owned(),
            0 => "no further loss of a node".to_owned(),
            _ if zones.is_empty() => format!("the loss of {any}"),
            _ if needed.is_empty() => format!("the loss of {any}, or of any one zone"),
            _ => format!("the loss of {any}, but not of zone {}", needed.join(" or ")),
        };
        Self { nodes, zones, summary }
    }
}

pub(super) fn warnings(cluster: &Cluster) -> Vec<String> {
    let zones = Zones::of(cluster);
    let warning = |(name, nodes): (&&str, &BTreeSet<u64>)| {
        let groups = dependents(cluster, nodes);
        // Advise on a badly placed group first, because bad placement persists after a failed voter returns.
        let worst = groups.iter().min_by_key(|group| outlasts(&group.voters, nodes))?;
        let ids = list("group", groups.iter().map(|group| &group.id));
        let fix = remedy(cluster, &zones, worst, nodes);
        Some(format!("losing zone {name} would take the majority of {ids}; {fix}"))
    };
    zones.0.iter().filter_map(warning).chain(unused_leader_zones(cluster)).collect()
}

fn remedy(cluster: &Cluster, zones: &Zones, group: &Group, zone: &BTreeSet<u64>) -> String {
    let voters = group.voters.len();
    let tolerated = group.voters.len().saturating_sub(1) / 2;
    let unzoned = cluster.up.values().filter(|node| node.zone.is_empty()).count();
    let places = unzoned + zones.0.values().map(|nodes| nodes.len().min(tolerated)).sum::<usize>();
    if group.is_majority(group.running.difference(zone).count()) {
        "repair the network between the other zones".to_owned()
    } else if outlasts(&group.voters, zone) {
        format!("bring back the voters on {}", list("node", group.voters.difference(&group.running)))
    } else if zones.0.len() + unzoned < 3 {
        "with two zones, one always holds half of the voters: run a node in a third zone".to_owned()
    } else if voters < 3 {
        "a group needs three voters, in three zones".to_owned()
    } else if places < voters {
        format!("these nodes cannot spread {voters} voters safely: add nodes in other zones, or use three replicas")
    } else {
        "the planner spreads the voters in mode full, unless the group is pinned; see `drover balance plan --mode full`"
            .to_owned()
    }
}

fn unused_leader_zones(cluster: &Cluster) -> Option<String> {
    let policy = cluster.observed.policy.as_ref()?;
    let listed = &policy.settings.iter().find(|one| one.name == LEADER_ZONES && !one.value.is_empty())?.value;
    let why = match cluster.up.values().any(|node| listed.split(',').any(|zone| zone == node.zone)) {
        false => "no running node is in these zones; check the names",
        true if policy.mode != "full" => "the planner applies it only in mode full",
        true => return None,
    };
    Some(format!("{LEADER_ZONES} is {listed}, but {why}"))
}

/// A change that takes voters away.
#[derive(Debug, Clone, Copy)]
pub enum Departure<'a> {
    /// The replicas of `group` on `nodes` are removed.
    Replicas { group: u64, nodes: &'a [u64] },
    /// The replicas on `nodes` move to other nodes, but not to those that are `drained`.
    Nodes { nodes: &'a [u64], drained: &'a [u64] },
}

/// Warns of each zone that a group could lose before the change, but not after it. Like the planner, it assumes that a
/// replica moves to the zone that has the fewest of its group.
pub fn departure_warnings(observation: &Observation, departure: Departure) -> Vec<String> {
    let cluster = Cluster::new(observation);
    let zones = Zones::of(&cluster);
    let voters_after = |group: &Group| {
        let mut voters = group.voters.clone();
        match departure {
            Departure::Replicas { group: id, nodes } => voters.retain(|node| id != group.id || !nodes.contains(node)),
            Departure::Nodes { nodes, drained } => {
                voters.retain(|node| !nodes.contains(node));
                for _ in voters.len()..group.voters.len() {
                    let is_free = |id: &u64| !(voters.contains(id) || nodes.contains(id) || drained.contains(id));
                    let best = cluster.fit().filter(is_free).min_by_key(|id| zones.sharing(*id, &voters));
                    voters.extend(best);
                }
            }
        }
        voters
    };
    let changes: Vec<_> = cluster.groups.iter().map(|group| (group, voters_after(group))).collect();
    let warning = |(name, zone): (&&str, &BTreeSet<u64>)| {
        let exposed = changes.iter().filter(|(group, after)| outlasts(&group.voters, zone) && !outlasts(after, zone));
        let ids: Vec<u64> = exposed.map(|(group, _)| group.id).collect();
        (!ids.is_empty()).then(|| {
            let groups = list("group", &ids);
            format!("after this change, losing zone {name} would take the majority of {groups}; see `drover health`")
        })
    };
    zones.0.iter().filter_map(warning).collect()
}
