//! A replica that was down catches up from the log, or by snapshot if that was purged.

use drover_client::Client;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT, http_get};
use drover_testkit::load::random_value;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::NodeId;
use futures::{StreamExt, TryStreamExt};

/// Configures a cluster that retains almost no log.
pub fn with_short_log() -> ClusterBuilder {
    let builder = Cluster::builder().data_groups(1).set("raft.log_retention_entries", 10);
    builder.set("raft.snapshot_entries", 100).set("raft.purge_batch_entries", 1).set("storage.flush_interval_ms", 200)
}

/// Starts the nodes 1 and 2, and connects to node 1.
async fn start_two_of_three(builder: ClusterBuilder) -> (Cluster, Client) {
    let cluster = builder.prepare().unwrap();
    for id in [1, 2] {
        cluster.node(NodeId(id)).start().unwrap();
    }
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap();
    (cluster, client)
}

async fn write(client: &Client, round: u64, count: u64) {
    let puts = futures::stream::iter(0..count).map(|n| client.put(format!("{round}/{n:06}"), vec![b'x'; 200]));
    puts.buffer_unordered(16).try_for_each(|_| std::future::ready(Ok(()))).await.unwrap();
}

/// Writes until the leader of the data group has purged its log past `index`.
pub async fn write_past(cluster: &Cluster, client: &Client, index: u64) {
    let group = cluster.data_groups()[0];
    let mut round = 0;
    let what = format!("the log to be purged past {index}");
    eventually(&what, async || {
        round += 1;
        write(client, round, 200).await;
        let leader = cluster.leader(group, TIMEOUT).await.map_err(|e| e.to_string())?;
        let status = cluster.node_status(leader).await.map_err(|e| e.to_string())?;
        let replica = status.replicas.iter().find(|replica| replica.group_id == group.0);
        let purged = replica.map_or(0, |replica| replica.purged_index);
        if purged > index { Ok(()) } else { Err(format!("purged up to {purged}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_replica_catches_up_by_snapshot() {
    let cluster = with_short_log().start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let group = cluster.data_groups()[0];
    write(&client, 0, 50).await;
    let lagging = cluster.node(NodeId(3));
    let status = cluster.node_status(lagging.id()).await.unwrap();
    let last = status.replicas.iter().find(|r| r.group_id == group.0).unwrap().last_log_index;
    lagging.kill().unwrap();
    write_past(&cluster, &client, last).await;
    lagging.start_and_wait().await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
}

/// The log normally keeps 50,000 entries.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_that_returns_before_dead_after_needs_no_snapshot_though_writes_exceed_log_retention() {
    let cluster = Cluster::builder().data_groups(1).set("storage.flush_interval_ms", 2_000).start().await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap();
    let group = cluster.data_groups()[0];
    client.set_balance_policy("dead_after", "1h", "test").await.unwrap();
    let flushed = async || {
        let status = cluster.node_status(NodeId(1)).await.unwrap();
        status.replicas.iter().find(|replica| replica.group_id == group.0).unwrap().flushed_index
    };
    let away = cluster.node(NodeId(3));
    away.kill().unwrap();
    while flushed().await < 52_000 {
        // Concurrent writes would share entries.
        for _ in 0..500 {
            client.put("k", "v").await.unwrap();
        }
    }
    away.start_and_wait().await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
    assert!(!away.log().contains("snapshot installed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_starts_empty_catches_up_by_snapshot() {
    let (cluster, client) = start_two_of_three(with_short_log()).await;
    write_past(&cluster, &client, 100).await;
    cluster.node(NodeId(3)).start().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
}

/// Clients write more during the snapshot transfer than the log normally retains. If the leader purged the entries
/// after the snapshot, the replica would need one snapshot after another.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_replica_catches_up_while_writes_exceed_log_retention() {
    let (cluster, client) = start_two_of_three(with_short_log().set("raft.snapshot_bytes_per_second", 256 << 10)).await;
    for n in 0..250 {
        // Use incompressible values.
        client.put(format!("large {n}"), random_value(8 << 10)).await.unwrap();
    }
    write_past(&cluster, &client, 300).await;
    let late = cluster.node(NodeId(3));
    late.start().unwrap();
    let writers = async {
        for n in 0..u64::MAX {
            client.put("busy", n.to_string()).await.unwrap();
        }
    };
    tokio::select! {
        ready = late.wait_ready(TIMEOUT) => ready.unwrap(),
        () = writers => unreachable!("the writer never stops"),
    }
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_killed_while_it_receives_a_snapshot_still_catches_up() {
    let (cluster, client) = start_two_of_three(with_short_log()).await;
    write_past(&cluster, &client, 100).await;
    let late = cluster.node(NodeId(3));
    // Kill the node at several points within its first second.
    for pause_ms in [20, 60, 120, 240, 480, 960] {
        late.start().unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(pause_ms)).await;
        late.kill().unwrap();
    }
    late.start_and_wait().await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
}

/// A rolling restart that went on here would leave the group unable to commit until the snapshot arrives.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_restarted_node_is_not_ready_while_it_is_far_behind_its_leader() {
    let cluster = with_short_log().set("raft.snapshot_bytes_per_second", 64 << 10).start().await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap();
    let lagging = cluster.node(NodeId(3));
    lagging.terminate(TIMEOUT).await.unwrap();
    // Incompressible values make the snapshot take a minute.
    for n in 0..16 {
        client.put(format!("large {n}"), random_value(256 << 10)).await.unwrap();
    }
    for entry in 0..1_100 {
        client.put("small", entry.to_string()).await.unwrap();
    }
    write_past(&cluster, &client, 100).await;
    lagging.start().unwrap();
    wait_for_match!("the node to report its lag", TIMEOUT, http_get(&lagging.admin_address(), "/readyz").await,
        Ok(response) if response.status == 503 && response.body.contains("entries behind"));
}
