//! Whether every group can commit without some nodes. It is a check of one poll, and reserves nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;

use drover_planner::Quorum;
use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1::group_replica::State;
use drover_wire::proto::v1::{GroupInfo, NodeStatus};
use serde::Serialize;
use utoipa::ToSchema;

use super::{are_linked, leader_of};

/// The nodes that would stop together.
#[derive(Debug, Clone, Default)]
pub struct StopRequest {
    /// Ids, advertised addresses or host names. A name selects every node that it matches.
    pub nodes: Vec<String>,
    /// Zones, all of whose nodes would stop.
    pub zones: Vec<String>,
    /// Whether to skip a name in `nodes` that matches nothing, such as that of a removed node.
    pub ignore_unknown: bool,
}

/// Whether some nodes can stop now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct StopCheck {
    /// Whether every group can commit without the nodes.
    pub can_stop: bool,
    /// The ids of the nodes that were selected.
    pub nodes: Vec<u64>,
    /// Why they cannot stop.
    pub obstacles: Vec<Obstacle>,
}

/// One reason to keep the nodes running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Obstacle {
    /// Null if the reason concerns no single group.
    pub group_id: Option<u64>,
    /// A sentence that names the group too.
    pub reason: String,
}

impl StopCheck {
    /// The answer if the cluster could not be observed.
    pub fn unobserved(why: &str) -> Self {
        let reason = format!("the cluster was not checked: {why}");
        Self { can_stop: false, nodes: Vec::new(), obstacles: vec![Obstacle { group_id: None, reason }] }
    }
}

impl StopRequest {
    /// Evaluates the catalog's groups, or the error of reading them, and a later poll of all nodes.
    pub fn check(&self, groups: Result<Vec<GroupInfo>, String>, statuses: &[NodeStatus]) -> StopCheck {
        let mut absent = BTreeSet::new();
        let mut general = Vec::new();
        let mut select = |matches: &dyn Fn(&NodeStatus) -> bool| {
            let found: Vec<_> = statuses.iter().filter(|node| matches(node)).map(|node| NodeId(node.node_id)).collect();
            absent.extend(&found);
            !found.is_empty()
        };
        for name in &self.nodes {
            if !select(&|node| is_named(node, name)) && !self.ignore_unknown {
                general.push(format!("no node has the id, address or host name {name:?}; see `drover node list`"));
            }
        }
        for zone in &self.zones {
            if zone.is_empty() || !select(&|node| node.zone == *zone) {
                general.push(format!("no node that answers is in zone {zone:?}; see `drover status`"));
            }
        }
        let groups = groups.unwrap_or_else(|error| {
            general.push(format!("the list of groups cannot be read: {error}"));
            // The answer is no. The groups that the nodes report may show why.
            let ids: BTreeSet<u64> = statuses.iter().flat_map(|node| &node.replicas).map(|one| one.group_id).collect();
            ids.into_iter().map(|group_id| GroupInfo { group_id, ..GroupInfo::default() }).collect()
        });
        if groups.is_empty() {
            general.push("the cluster has no groups yet".to_owned());
        }
        let absent: Vec<NodeId> = absent.into_iter().collect();
        // A group that is being created has no data, and the planner discards it if it is lost.
        let refusals = groups.iter().filter(|group| !group.creating).filter_map(|group| {
            Some(Obstacle { group_id: Some(group.group_id), reason: check_group(group, statuses, &absent).err()? })
        });
        let general = general.into_iter().map(|reason| Obstacle { group_id: None, reason });
        let obstacles: Vec<Obstacle> = general.chain(refusals).collect();
        StopCheck { can_stop: obstacles.is_empty(), nodes: absent.iter().map(|node| node.0).collect(), obstacles }
    }
}

/// A host name may be cut at a dot, so that a pod's name matches its address in a headless service.
fn is_named(node: &NodeStatus, name: &str) -> bool {
    if let Ok(id) = name.parse::<u64>() {
        return id == node.node_id;
    }
    let address = node.grpc_address.to_ascii_lowercase();
    let host = address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    let name = name.to_ascii_lowercase();
    let is_short_name = host.parse::<IpAddr>().is_err() && host.starts_with(&format!("{name}."));
    !name.is_empty() && (name == address || name == host || is_short_name)
}

fn check_group(group: &GroupInfo, statuses: &[NodeStatus], absent: &[NodeId]) -> Result<(), String> {
    let id = GroupId(group.group_id);
    let quorum = Quorum::of(id, statuses);
    let voters = leader_of(statuses, id.0).map_or(&[][..], |(_, leader)| &leader.voters);
    let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
    quorum.check_absence(&voters, absent)?;
    // In a joint membership, the leader reports the union of the old and the new voters. Each set needs a majority.
    for state in [State::Joining, State::Leaving] {
        let changes = |node: &NodeId| group.replicas.iter().any(|one| one.node_id == node.0 && one.state() == state);
        let others: Vec<NodeId> = voters.iter().copied().filter(|node| !changes(node)).collect();
        quorum.check_absence(&others, absent).map_err(|why| format!("{why}, while its replicas change"))?;
    }
    let stays = |node: &&NodeStatus| voters.contains(&NodeId(node.node_id)) && !absent.contains(&NodeId(node.node_id));
    // The leader's view of its followers does not show whether they reach each other.
    let could_lead = |node: &NodeStatus| {
        let unreached = statuses.iter().filter(|other| !are_linked(node, other)).map(|other| NodeId(other.node_id));
        let unreached: Vec<NodeId> = unreached.chain(absent.to_vec()).collect();
        quorum.check_absence(&voters, &unreached).is_ok()
    };
    if !statuses.iter().filter(stays).filter(|node| node.error.is_empty()).any(could_lead) {
        return Err(format!("no other voter of group {id} is connected to a majority"));
    }
    let mut left = statuses.iter().filter(stays).flat_map(|node| &node.replicas).filter(|one| one.group_id == id.0);
    match left.any(|replica| replica.damage.is_empty() && replica.error.is_empty()) {
        true => Ok(()),
        false => Err(format!("group {id} would have only damaged replicas")),
    }
}
