//! Nodes with different Raft timers share a cluster, so one rolling restart changes the preset.

use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;

/// The old leader's lease would last a minute, but the other voters promise only 600 ms.
///
/// Hazard H43.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_longer_timers_than_its_voters_serves_no_stale_read() {
    let old = NodeId(3);
    let other = NodeId(2);
    let builder = Cluster::builder().data_groups(1).with_proxies().set_on(old, "raft.election_max_ms", 60_000);
    let cluster = builder.set("raft.read_mode", "lease").start().await.unwrap();
    cluster.lead_all(old).await.unwrap();
    let client = cluster.client_of(old).await.unwrap().with_deadline(TIMEOUT);
    client.put("k", "old").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "old");
    cluster.node(old).wait_log("a peer has shorter timers", TIMEOUT).await.unwrap();

    cluster.isolate(old);
    cluster.client_of(other).await.unwrap().with_deadline(TIMEOUT).put("k", "new").await.unwrap();
    let client = client.with_deadline(Duration::from_millis(500));
    let (read, timestamp) = tokio::join!(client.get("k"), client.learn_time());
    assert!(read.is_err() && timestamp.is_err(), "{read:?} {timestamp:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn one_rolling_restart_changes_any_preset_to_any_other() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    for preset in ["zone", "regions", "default", "regions", "zone", "default"] {
        for node in cluster.nodes() {
            node.terminate(TIMEOUT).await.unwrap();
            let value = format!("{preset} {}", node.id());
            cluster.client().await.unwrap().with_deadline(TIMEOUT).put("k", value.clone()).await.unwrap();
            node.set_flags(&["--raft-preset", preset]);
            node.start_and_wait().await.unwrap();
            let client = cluster.client_of(node.id()).await.unwrap().with_deadline(TIMEOUT);
            assert_eq!(client.get("k").await.unwrap().unwrap().value, value);
        }
    }
    cluster.assert_replicas_equal().await.unwrap();
}
