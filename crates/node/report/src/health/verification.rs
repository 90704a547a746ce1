//! Reports when the replicas' files were last verified.

use serde::Serialize;
use utoipa::ToSchema;

use super::cluster::Cluster;
use super::grouped;
use super::problems::list;

/// The verification of one running replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Verification {
    pub node_id: u64,
    pub group_id: u64,
    /// When the last complete pass ended. Null before the first, and once damage is found.
    pub verified_unix_ms: Option<u64>,
    pub overdue: bool,
}

/// Omits the nodes that do not verify their replicas.
pub fn replicas(cluster: &Cluster) -> Vec<Verification> {
    let all = cluster.up.values().flat_map(|node| node.replicas.iter().map(move |replica| (node, replica)));
    let scheduled = all.filter(|(_, replica)| replica.verify_by_unix_ms != 0).map(|(node, replica)| Verification {
        node_id: node.node_id,
        group_id: replica.group_id,
        verified_unix_ms: Some(replica.verified_unix_ms).filter(|time| *time != 0 && replica.damage.is_empty()),
        overdue: replica.verify_by_unix_ms < node.clock_unix_ms,
    });
    scheduled.collect()
}

/// One warning for each node with overdue replicas.
pub fn warnings(cluster: &Cluster) -> Vec<String> {
    let overdue = grouped(replicas(cluster).into_iter().filter(|one| one.overdue), |one| one.node_id);
    let warnings = overdue.iter().map(|(node, replicas)| {
        let groups = list("group", replicas.iter().map(|one| &one.group_id));
        format!("node {node} is overdue to verify {groups}; look for `cannot verify` in its log, and check its disk")
    });
    warnings.collect()
}
