//! Cluster time follows a large clock jump only if a majority of the default group agrees, and then at once.

use std::time::Duration;

use drover_client::Client;
use drover_keys::{GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::preload::{AHEAD, NORMAL_RATE};
use drover_testkit::wait::wait_until;

use crate::admission::wait_metric;
use crate::cli::Cli;

const DAY_MS: i64 = 86_400_000;
const TTL: Duration = Duration::from_secs(600);

/// Writes a key, and returns its timestamp's lead over this machine's clock, in seconds.
async fn lead_s(client: &Client) -> i64 {
    let written = client.put("k", "v").await.unwrap().physical().unix_ms() / 1_000;
    written.cast_signed() - std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed()
}

fn set_days_ahead(cluster: &Cluster, node: u64, days: i64) {
    cluster.node(NodeId(node)).faults().set_day(days * DAY_MS, NORMAL_RATE).unwrap();
    std::thread::sleep(AHEAD);
}

#[tokio::test(flavor = "multi_thread")]
async fn time_ignores_a_jump_until_a_majority_confirms_it() {
    let cluster = Cluster::builder().data_groups(1).with_preload().start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let before = client.put_ttl("ttl", "v", TTL).await.unwrap().physical();

    // No two clocks agree, so time continues on the monotonic clock.
    (1..=3).for_each(|node| set_days_ahead(&cluster, node, node.cast_signed()));
    cluster.lead(GroupId::DEFAULT, NodeId(2), TIMEOUT).await.unwrap();
    let advanced = wait_until("time to advance", TIMEOUT, async || match client.put("k", "v").await.unwrap() {
        now if now.physical() > before.saturating_add_ms(4_000) => Ok(()),
        now => Err(now.to_string()),
    });
    advanced.await.unwrap();
    assert!(lead_s(&client).await.abs() < 30);
    assert!(cluster.nodes().iter().any(|node| node.log().contains("no majority of group 1 confirms")));

    // The other two are corrected, and one of them takes over.
    set_days_ahead(&cluster, 1, 0);
    set_days_ahead(&cluster, 3, 0);
    cluster.leader_after(NodeId(2), GroupId::DEFAULT, TIMEOUT).await.unwrap();
    assert!(lead_s(&client).await.abs() < 30);
    assert!(client.get("ttl").await.unwrap().is_some());

    // They join the third, and the next write already has the new time.
    set_days_ahead(&cluster, 1, 2);
    set_days_ahead(&cluster, 3, 2);
    assert!((lead_s(&client).await - 2 * DAY_MS / 1_000).abs() < 30);
    assert!(client.get("ttl").await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_write_after_a_founding_or_a_long_stop_has_the_time_of_the_majority() {
    let cluster = Cluster::builder().data_groups(1).with_preload().prepare().unwrap();
    // Node 1 founds the groups, so it leads first.
    set_days_ahead(&cluster, 1, 9);
    for days in [0, 1] {
        set_days_ahead(&cluster, 2, days);
        set_days_ahead(&cluster, 3, days);
        cluster.start_all(TIMEOUT).await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        assert!((lead_s(&client).await - days * DAY_MS / 1_000).abs() < 30);
        cluster.kill_all().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_a_metric_show_that_time_stays_ahead_of_a_corrected_clock() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).prepare().unwrap();
    let node = cluster.node(NodeId(1));
    for shift_ms in [3_900_000, 0] {
        cluster.kill_all().unwrap();
        node.shift_clock(shift_ms);
        cluster.start_all(TIMEOUT).await.unwrap();
    }
    wait_metric(&node.admin_address(), "drover_cluster_time_lead_seconds", |lead| (3_600..3_910).contains(&lead)).await;
    let health = Cli::of(&cluster).run("health").await;
    assert!(health.code == 1 && health.out.contains("cluster time is 1h "), "{}", health.out);
}
