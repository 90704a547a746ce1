//! A connected, healthy majority serves while a fault lasts. The simulation checks how soon.

use std::time::Duration;

use drover_client::{Client, Interval, RetryPolicy};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::wait::eventually;
use drover_types::NodeId;
use futures::future::join_all;

const FAULTY: NodeId = NodeId(1);

async fn wait_deposed(cluster: &Cluster, node: NodeId) {
    for group in cluster.groups() {
        cluster.leader_after(node, group, TIMEOUT).await.unwrap();
    }
}

/// Writes and reads both data groups through each of `nodes`.
async fn assert_serves(cluster: &Cluster, nodes: &[u64]) {
    let through = async |node: u64, prefix: &str| {
        let client = cluster.client_of(NodeId(node)).await.unwrap().with_deadline(TIMEOUT);
        let key = format!("{prefix}{node}");
        let value = rand::random::<u64>().to_string();
        client.put(key.clone(), value.clone()).await.unwrap();
        assert_eq!(client.get(key).await.unwrap().unwrap().value, value);
        assert!(client.count(Interval::all(), None).await.unwrap() > 0);
    };
    join_all(nodes.iter().flat_map(|node| [through(*node, "a"), through(*node, "z")])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_reaches_only_a_minority_yields() {
    let cluster = Cluster::builder().nodes(5).data_groups(2).with_proxies().start().await.unwrap();
    cluster.lead_all(FAULTY).await.unwrap();
    cluster.node(NodeId(5)).kill().unwrap();
    cluster.cut_link(FAULTY, NodeId(3));
    cluster.cut_link(FAULTY, NodeId(4));
    assert_serves(&cluster, &[2, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn default_settings_serve_and_fail_over_at_a_round_trip_of_200_ms() {
    let cluster = Cluster::builder().data_groups(2).with_proxies().start().await.unwrap();
    cluster.lead_all(FAULTY).await.unwrap();
    cluster.slow_links(&cluster.node_ids(), Duration::from_millis(200));
    // Outlast the lease, so that it depends on heartbeats alone.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_serves(&cluster, &[1, 2, 3]).await;
    cluster.node(FAULTY).kill().unwrap();
    assert_serves(&cluster, &[2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_regions_preset_serves_at_a_round_trip_of_500_ms() {
    let cluster = Cluster::builder().data_groups(2).with_proxies().set("raft.preset", "regions").prepare().unwrap();
    cluster.slow_links(&cluster.node_ids(), Duration::from_millis(500));
    cluster.start_all(TIMEOUT).await.unwrap();
    assert_serves(&cluster, &[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_behind_too_slow_a_link_yields() {
    let cluster = Cluster::builder().data_groups(2).with_proxies().start().await.unwrap();
    cluster.lead_all(FAULTY).await.unwrap();
    cluster.slow_links(&[FAULTY], Duration::from_millis(700));
    wait_deposed(&cluster, FAULTY).await;
    assert_serves(&cluster, &[2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_serves_only_with_a_quorum_and_without_rounds_of_heartbeats() {
    let builder = Cluster::builder().data_groups(2).with_proxies().set("raft.election_min_ms", 1_500);
    let cluster = builder.set("raft.election_max_ms", 3_000).start().await.unwrap();
    cluster.lead_all(FAULTY).await.unwrap();
    let heartbeat_proofs = async || {
        let metrics = http_get(&cluster.node(FAULTY).admin_address(), "/metrics").await.unwrap().body;
        let lines = metrics.lines().filter(|line| line.starts_with("drover_replica_heartbeat_proofs_total{"));
        Vec::from_iter(lines.map(str::to_owned))
    };
    eventually("proofs by vote counts", async || {
        let before = heartbeat_proofs().await;
        assert_serves(&cluster, &[1, 2]).await;
        let after = heartbeat_proofs().await;
        if after == before && after.len() == 3 { Ok(()) } else { Err(format!("{before:?}, then {after:?}")) }
    })
    .await;
    let client = cluster.client_of(FAULTY).await.unwrap().with_deadline(Duration::from_millis(500));
    cluster.isolate(FAULTY);
    let (read, timestamp) = tokio::join!(client.get("a1"), client.learn_time());
    assert!(read.is_err() && timestamp.is_err(), "{read:?} {timestamp:?}");
}

/// Waits until the status, the metrics and the readiness check all report `stalled`.
async fn wait_stalled(cluster: &Cluster, stalled: bool) {
    let admin = cluster.node(FAULTY).admin_address();
    eventually("the disk's state to be reported", async || {
        let seen = [
            cluster.node_status(FAULTY).await.unwrap().disk_stalled,
            http_get(&admin, "/metrics").await.unwrap().body.contains("\ndrover_disk_stalled 1\n"),
            http_get(&admin, "/readyz/traffic").await.unwrap().body.contains("stalled"),
        ];
        if seen == [stalled; 3] { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_stalled_disk_gives_up_its_groups_and_recovers() {
    let builder = Cluster::builder().data_groups(2).with_preload().set_on(FAULTY, "disk.stall_timeout_ms", 2_000);
    let builder = builder.set("limits.batch_bytes", 1 << 20).set("limits.value_bytes", 512 << 10);
    let cluster = builder.set("storage.raftlog_queue_bytes", 1 << 20).start().await.unwrap();
    cluster.lead_all(FAULTY).await.unwrap();
    // Without idempotency keys no node retries, so only the stalled leader can end these writes early.
    let builder = Client::builder().endpoints([cluster.node(NodeId(2)).grpc_address()]).only_these_endpoints();
    let client = builder.retry(RetryPolicy::never()).deadline(2 * TIMEOUT).connect().await.unwrap();
    cluster.node(FAULTY).faults().hang_syncs(".raftlog").unwrap();
    // These fill the log's queue, which blocks the Raft task of every group that appends.
    let puts = (0..6).map(|n| client.put(format!("big{n}"), vec![0; 512 << 10]));
    let results = tokio::time::timeout(TIMEOUT, join_all(puts)).await.unwrap();
    assert!(results.iter().all(|result| result.as_ref().err().is_none_or(|error| error.is_unknown())), "{results:?}");
    wait_stalled(&cluster, true).await;
    wait_deposed(&cluster, FAULTY).await;
    assert_serves(&cluster, &[1, 2, 3]).await;

    cluster.node(FAULTY).faults().release_syncs().unwrap();
    wait_stalled(&cluster, false).await;
    cluster.assert_replicas_equal().await.unwrap();
    cluster.node(NodeId(2)).kill().unwrap();
    assert_serves(&cluster, &[1, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sole_voter_reports_a_stall_of_its_stores_and_keeps_leading() {
    let builder = Cluster::builder().nodes(1).data_groups(2).with_preload().set("disk.stall_timeout_ms", 500);
    let cluster = builder.start().await.unwrap();
    cluster.node(FAULTY).faults().hang_syncs("groups").unwrap();
    wait_stalled(&cluster, true).await;
    assert_serves(&cluster, &[1]).await;
    cluster.node(FAULTY).faults().release_syncs().unwrap();
    wait_stalled(&cluster, false).await;
}
