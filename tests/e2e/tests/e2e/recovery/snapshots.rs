//! A recovery from volume snapshots, after which the cluster had gone on.

use std::process::Command;

use drover_client::{Interval, KeyspaceOptions, NodeId, Reason, WatchQuery};
use drover_recovery::Condition;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use super::{apply_and_start, plan};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn timestamps_and_keyspace_ids_from_after_the_snapshot_are_refused() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let node = cluster.node(NodeId(1));
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    client.create_keyspace("old", KeyspaceOptions::default(), "test").await.unwrap();
    let first = client.put("first", "1").await.unwrap();
    let kept = client.put("kept", "1").await.unwrap();
    cluster.kill_all().unwrap();
    let snapshot = cluster.dir().join("snapshot");
    assert!(Command::new("cp").arg("-a").args([node.data_dir(), &snapshot]).status().unwrap().success());

    cluster.start_all(TIMEOUT).await.unwrap();
    let missed = client.create_keyspace("missed", KeyspaceOptions::default(), "test").await.unwrap();
    let lost = client.put("lost", "1").await.unwrap();
    cluster.kill_all().unwrap();
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    std::fs::rename(&snapshot, node.data_dir()).unwrap();
    let plan = plan(&cluster, &[1]).await;
    assert!(plan.ranges.iter().all(|range| range.condition == Condition::Intact));
    apply_and_start(&cluster, &plan).await;

    let client = cluster.client_of(node.id()).await.unwrap().with_deadline(TIMEOUT);
    let new = client.put("new", "1").await.unwrap();
    let resume = async |after| client.watch(WatchQuery::new(Interval::all()).after(after)).await;
    let refused = async { resume(lost).await?.next().await };
    assert_eq!(refused.await.unwrap_err().reason, Reason::SnapshotTooOld);
    assert_eq!(client.get_at("lost", lost).await.unwrap_err().reason, Reason::SnapshotTooOld);

    // A watch that has seen nothing that is lost continues across the gap.
    let mut watch = resume(first).await.unwrap();
    let mut seen = Vec::new();
    while seen.len() < 2 {
        seen.extend(watch.next().await.unwrap().events.iter().map(|event| event.timestamp));
    }
    assert_eq!(seen, [kept, new]);
    assert_ne!(client.create_keyspace("other", KeyspaceOptions::default(), "test").await.unwrap().id, missed.id);
}
