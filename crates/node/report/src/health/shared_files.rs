//! Warns of nodes whose cluster keys or revocation lists differ. A cluster may have neither file.

use std::collections::BTreeMap;

use drover_wire::proto::v1::NodeStatus;

use super::cluster::Cluster;
use super::problems::list;

pub fn warnings(cluster: &Cluster) -> Vec<String> {
    let keys = differences(cluster, |node| node.cluster_key_id.as_deref()).map(|keys| {
        format!("cluster.key differs ({keys}), so an access key works on only some nodes; copy one file to all")
    });
    let lists = differences(cluster, |node| Some(node.revocations_id.as_str())).map(|lists| {
        let nodes =
            Vec::from_iter(cluster.up.iter().filter(|(_, node)| lacks_revocation(cluster, node)).map(|(id, _)| id));
        let nodes = if nodes.is_empty() { "some nodes".to_owned() } else { list("node", nodes) };
        format!(
            "ca.crl differs ({lists}), so a revoked certificate still works on {nodes}; give all nodes one file with \
             every revocation"
        )
    });
    keys.into_iter().chain(lists).collect()
}

/// Whether `node` certainly lacks a revocation, because a node with other ones has at least as many.
fn lacks_revocation(cluster: &Cluster, node: &NodeStatus) -> bool {
    let mut others = cluster.up.values().filter(|other| other.revocations_id != node.revocations_id);
    others.any(|other| node.revocations_id.is_empty() || (1..=other.revocations).contains(&node.revocations))
}

/// Says which nodes have which version of a file, unless they all agree.
fn differences(cluster: &Cluster, fingerprint: fn(&NodeStatus) -> Option<&str>) -> Option<String> {
    let mut holders: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (id, node) in &cluster.up {
        fingerprint(node).into_iter().for_each(|file| holders.entry(file).or_default().push(*id));
    }
    let describe = |(file, nodes): (&&str, &Vec<u64>)| {
        format!("{} on {}", file.get(..8).unwrap_or("missing"), list("node", nodes))
    };
    (holders.len() > 1).then(|| holders.iter().map(describe).collect::<Vec<_>>().join("; "))
}
