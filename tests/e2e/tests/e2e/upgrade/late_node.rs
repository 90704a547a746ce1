//! A node that returns with an old release after the cluster version has risen.

use super::*;

/// The last log index of each of a node's replicas, once all of them follow node 1.
async fn log_ends(cluster: &Cluster, node: NodeId) -> Vec<u64> {
    let following = async || {
        let mut replicas = cluster.node_status(node).await.map_err(|error| error.to_string())?.replicas;
        replicas.sort_by_key(|replica| replica.group_id);
        match replicas.len() == cluster.groups().len() && replicas.iter().all(|replica| replica.leader == 1) {
            true => Ok(replicas.iter().map(|replica| replica.last_log_index).collect()),
            false => Err(format!("{replicas:?}")),
        }
    };
    eventually("node 1 to lead", following).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn no_group_sends_entries_to_a_node_below_the_cluster_version() {
    let cluster = Cluster::builder().data_groups(1).prepare().unwrap();
    let late = NodeId(3);
    let new = Some(build_with_version("7.3", cluster.dir()).unwrap());
    cluster.nodes()[..2].iter().for_each(|node| node.set_binary(new.clone()));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    // The version rises while node 1 runs, so it has to follow.
    cluster_version(&client, OWN_VERSION).await;
    replace(&cluster, late, &new).await;
    cluster_version(&client, "7.3").await;
    tokio::time::sleep(Duration::from_secs(3)).await;

    cluster.node(late).kill().unwrap();
    for group in cluster.groups() {
        cluster.lead(group, NodeId(1), TIMEOUT).await.unwrap();
    }
    let before = log_ends(&cluster, NodeId(1)).await;
    client.put("k", "v").await.unwrap();
    client.compat(CompatAction::Freeze, ACTOR).await.unwrap();
    // Without a majority, nothing commits the refusal that would end the old node.
    cluster.node(NodeId(2)).kill().unwrap();
    cluster.node(late).set_binary(None);
    cluster.node(late).start().unwrap();
    log_ends(&cluster, late).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let after = log_ends(&cluster, late).await;
    assert!(after.iter().zip(&before).all(|(after, before)| after <= before), "{after:?} passes {before:?}");

    cluster.node(late).set_binary(new);
    cluster.node(late).restart().unwrap();
    client.put("k", "on nodes 1 and 3").await.unwrap();
}
