//! Once a cluster has a timestamp step, each commit has its own multiple of it, and so its own revision.

use drover_client::{Client, ServedOptions, Timestamp};
use drover_keys::{GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use futures::future::try_join_all;

const STEP: u64 = 4_096;

/// Commits batches in two groups and a transaction across both. Checks their timestamps, and returns the highest.
async fn commit_above(client: &Client, before: Timestamp) -> Timestamp {
    let keys = (0..100).flat_map(|n| [format!("a{n}"), format!("z{n}")]);
    let mut commits = try_join_all(keys.map(|key| client.put(key, "v"))).await.unwrap();
    let across = wait_until("a commit across groups", TIMEOUT, async || {
        let txn = client.begin();
        txn.put("a", "v");
        txn.put("z", "v");
        txn.commit().await
    });
    commits.push(across.await.unwrap());
    commits.sort();
    commits.into_iter().fold(before, |before, commit| {
        assert!(commit > before && commit.raw().is_multiple_of(STEP), "{commit} after {before}");
        commit
    })
}

/// Hazard H29.
#[tokio::test(flavor = "multi_thread")]
async fn no_commits_share_a_revision_after_a_handover_a_failover_or_a_backward_clock() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let create = async || client.create_served_keyspace("etcd", ServedOptions::new("etcd").step(STEP), "test").await;
    wait_until("the cluster version to allow a step", TIMEOUT, create).await.unwrap();
    let mut last = commit_above(&client, Timestamp::ZERO).await;

    cluster.lead(GroupId::DEFAULT, NodeId(2), TIMEOUT).await.unwrap();
    cluster.lead(GroupId(2), NodeId(1), TIMEOUT).await.unwrap();
    last = commit_above(&client, last).await;

    cluster.node(NodeId(2)).kill().unwrap();
    last = commit_above(&client, last).await;

    cluster.kill_all().unwrap();
    cluster.nodes().iter().for_each(|node| node.shift_clock(-3_600_000));
    cluster.start_all(TIMEOUT).await.unwrap();
    commit_above(&client, last).await;
}
