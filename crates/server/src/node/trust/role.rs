//! Finds out whether a node's groups depend on it.

use drover_coordinator::GroupDirectory;
use drover_report::health::StopRequest;
use drover_wire::encode_topology;
use drover_wire::proto::v1;

use crate::status::Nodes;

/// Whether a replica has formed a majority with other nodes, or followed a leader, since the node started.
pub fn has_served(directory: &GroupDirectory) -> bool {
    directory.all_running().any(|(_, group)| group.raft().voter_ids().count() > 1 && group.last_contact().is_some())
}

/// Evaluates `drover node can-stop` for the groups of this node.
pub async fn is_spare(nodes: &Nodes) -> bool {
    let me = nodes.view().node.0;
    let topology = nodes.view().topology.current();
    let groups = encode_topology(&topology).groups.into_iter();
    let groups = groups.filter(|group| group.replicas.iter().any(|replica| replica.node_id == me));
    let groups: Vec<_> = groups
        .map(|one| v1::GroupInfo { group_id: one.group_id, replicas: one.replicas, ..Default::default() })
        .collect();
    if groups.is_empty() {
        return topology.revision > 0;
    }
    let request = StopRequest { nodes: vec![me.to_string()], ..StopRequest::default() };
    request.check(Ok(groups), &nodes.all().await).can_stop
}
