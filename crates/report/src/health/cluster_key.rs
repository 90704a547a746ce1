//! Warns of nodes whose cluster keys differ. A cluster that uses no access keys needs none.

use std::collections::BTreeMap;

use super::cluster::Cluster;
use super::problems::list;

pub fn warning(cluster: &Cluster) -> Option<String> {
    let mut holders: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (id, node) in &cluster.up {
        node.cluster_key_id.iter().for_each(|key| holders.entry(key).or_default().push(*id));
    }
    let describe =
        |(key, nodes): (&&str, &Vec<u64>)| format!("{} on {}", key.get(..8).unwrap_or("missing"), list("node", nodes));
    let keys = holders.iter().map(describe).collect::<Vec<_>>().join("; ");
    (holders.len() > 1).then(|| {
        format!("cluster.key differs ({keys}), so an access key works on only some nodes; copy one file to all")
    })
}
