//! A damaged voter stays for as long as its group cannot commit without it.

use std::time::Duration;

use drover_client::{Client, GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};

use super::repairing;
use crate::cli::Cli;
use crate::elastic::converged;
use crate::healing::{flip, table};
use crate::health::shows;

const DATA: GroupId = GroupId(2);

/// Returns a cluster whose node 3 is down and lacks about a megabyte. Node 1 leads.
async fn lagging(builder: ClusterBuilder) -> (Cluster, Client) {
    let builder = builder.data_groups(1).set_on(NodeId(2), "storage.scrub_interval_ms", 300);
    let cluster = builder.start().await.unwrap();
    let client = repairing(&cluster).await;
    cluster.node(NodeId(3)).terminate(TIMEOUT).await.unwrap();
    for n in 0..32 {
        client.put(format!("key {n}"), Vec::from_iter(rand::random_iter::<u8>().take(32 << 10))).await.unwrap();
    }
    // A clean stop flushes the stores.
    cluster.node(NodeId(2)).terminate(TIMEOUT).await.unwrap();
    cluster.node(NodeId(2)).start().unwrap();
    cluster.lead_all(NodeId(1)).await.unwrap();
    (cluster, client)
}

/// Damages node 2, and asserts that it stays for `reason`, while writes go on.
async fn assert_stays(cluster: &Cluster, client: &Client, reason: &str) {
    flip(&table(cluster.node(NodeId(2)), DATA), 50);
    shows(&Cli::of(cluster), "balance plan", 0, "", &format!("group 2 has no majority without it: node 3 {reason}"))
        .await;
    client.clone().with_deadline(Duration::from_secs(5)).put("meanwhile", "v").await.unwrap();
    assert!(client.groups().await.unwrap()[1].replicas.iter().map(|one| one.replica_id).eq([1, 2, 3]));
}

async fn assert_replaced(client: &Client) {
    converged(client, "a new replica", |groups| groups[1].replicas.iter().map(|one| one.replica_id).eq([1, 4, 3]))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_damaged_voter_stays_while_another_waits_for_a_snapshot() {
    let builder = Cluster::builder().set("raft.snapshot_bytes_per_second", 64 << 10);
    let builder = builder.set_on(NodeId(1), "storage.flush_interval_ms", 200).set("raft.purge_batch_entries", 1);
    let (cluster, client) = lagging(builder.set("raft.log_retention_entries", 1)).await;
    drover_testkit::wait::eventually("a purge", async || {
        client.put("tick", "v").await.unwrap();
        let status = cluster.node_status(NodeId(1)).await.unwrap();
        (status.replicas[1].purged_index > 32).then_some(()).ok_or("the entries are there")
    })
    .await;
    cluster.node(NodeId(3)).start().unwrap();
    assert_stays(&cluster, &client, "is still catching up").await;
    assert_replaced(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_damaged_voter_stays_while_another_has_a_full_disk() {
    let (cluster, client) = lagging(Cluster::builder()).await;
    let node = cluster.node(NodeId(3));
    node.set_flags(&["--disk-reserve-bytes=1000TiB"]);
    node.start().unwrap();
    assert_stays(&cluster, &client, "has a full disk").await;
    node.set_flags(&[]);
    node.restart().unwrap();
    assert_replaced(&client).await;
}
