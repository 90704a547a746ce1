//! Idle groups sleep, and behave like any other group when something happens.

use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, Split, TIMEOUT, http_get};
use drover_testkit::wait::{eventually, wait_until};
use drover_types::{GroupId, NodeId};

use crate::cli::Cli;

fn key(n: u64) -> String {
    format!("k{n:03}")
}

/// A cluster with one [`key`] in each data group.
fn builder(groups: u64) -> ClusterBuilder {
    let split = Split::At((1..groups).map(|n| key(n).into_bytes()).collect());
    Cluster::builder().data_groups(groups).split(split).set("raft.idle_after_ms", "1s")
}

/// The sum of a replica metric over the data groups of the running nodes.
async fn total(cluster: &Cluster, name: &str) -> u64 {
    let prefix = format!("drover_replica_{name}{{");
    let mut sum = 0;
    for node in cluster.nodes() {
        let Ok(response) = http_get(&node.admin_address(), "/metrics").await else { continue };
        let lines = response.body.lines().filter(|line| line.starts_with(&prefix) && !line.contains("\"1\""));
        sum += lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>();
    }
    sum
}

async fn all_asleep(cluster: &Cluster) {
    eventually("every data group to sleep", async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let count = total(cluster, "is_asleep").await;
        if count == cluster.data_groups().len() as u64 { Ok(()) } else { Err(count) }
    })
    .await;
}

async fn write_all(cluster: &Cluster, through: NodeId) {
    let client = cluster.client_of(through).await.unwrap().with_deadline(TIMEOUT);
    let puts = (0..cluster.data_groups().len() as u64).map(|n| client.put(key(n), "v"));
    futures::future::try_join_all(puts).await.unwrap();
}

/// The leader of group 2, and another node.
async fn roles(cluster: &Cluster) -> (NodeId, NodeId) {
    let leader = cluster.leader(GroupId(2), TIMEOUT).await.unwrap();
    (leader, NodeId(leader.0 % 3 + 1))
}

#[tokio::test(flavor = "multi_thread")]
async fn sleeping_groups_replace_a_dead_leader_without_a_request() {
    let cluster = builder(2).start().await.unwrap();
    all_asleep(&cluster).await;
    let (leader, other) = roles(&cluster).await;
    cluster.node(leader).kill().unwrap();
    all_asleep(&cluster).await;
    write_all(&cluster, other).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_hundred_idle_groups_log_nothing_and_serve_after_a_kill() {
    let cluster = builder(100).start().await.unwrap();
    // Each group logs its first safe point.
    let quiet = wait_until("two rounds of housekeeping without an entry", 10 * TIMEOUT, async || {
        let before = total(&cluster, "last_log_index").await;
        tokio::time::sleep(Duration::from_secs(21)).await;
        let logged = total(&cluster, "last_log_index").await.abs_diff(before);
        if logged == 0 { Ok(()) } else { Err(logged) }
    });
    quiet.await.unwrap();
    all_asleep(&cluster).await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let (leader, other) = roles(&cluster).await;
    cluster.node(leader).kill().unwrap();
    write_all(&cluster, other).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_sleeping_leader_outlasts_a_followers_faults_and_yields_to_a_transfer_or_after_a_pause() {
    let cluster = builder(1).with_proxies().start().await.unwrap();
    all_asleep(&cluster).await;
    let (leader, other) = roles(&cluster).await;
    let terms = total(&cluster, "term").await;
    cluster.cut_link(leader, other);
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.heal();
    cluster.node(other).restart().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
    all_asleep(&cluster).await;
    assert_eq!(total(&cluster, "term").await, terms);

    let client = cluster.client_of(other).await.unwrap().with_deadline(TIMEOUT);
    client.transfer_leader(GroupId(2), other).await.unwrap();
    all_asleep(&cluster).await;
    cluster.node(other).stop().unwrap();
    write_all(&cluster, leader).await;
    cluster.node(other).resume().unwrap();
    assert_eq!(client.get(key(0)).await.unwrap().unwrap().value, "v");
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_stopping_node_spreads_its_sleeping_groups_over_the_nodes_that_are_not_drained() {
    for (drain, expected) in [("node drain 3 --undo", [2, 2]), ("node drain 3", [4, 0])] {
        let cluster = builder(4).start().await.unwrap();
        let cli = Cli::of(&cluster);
        cli.text(drain).await;
        for group in 2..=5 {
            cli.text(&format!("group transfer-leader {group} --to 1")).await;
        }
        all_asleep(&cluster).await;
        cluster.node(NodeId(1)).terminate(TIMEOUT).await.unwrap();
        let mut led = [0, 0];
        for group in 2..=5 {
            led[cluster.leader(GroupId(group), TIMEOUT).await.unwrap().0 as usize - 2] += 1;
        }
        assert_eq!(led, expected, "{drain}");
    }
}
