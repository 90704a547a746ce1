//! The messages that writes cost.

use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, long_timeouts};

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_needs_no_message_of_its_own_and_still_reaches_the_followers() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, ..] = cluster.roles();
    let (before, began) = (cluster.delivered(), Instant::now());
    for _ in 0..20 {
        cluster.put(leader, "k", "v").await.unwrap();
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
    // The bound allows for every heartbeat, because a slow machine can delay any write.
    let (sent, heartbeats) = (cluster.delivered() - before, began.elapsed().as_millis() as u64 / 100 + 3);
    assert!(sent <= 2 * (20 + heartbeats), "{sent} messages");
    cluster.caught_up(leader).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_applies_several_entries_at_once() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, follower, _] = cluster.roles();
    let (mut applied, began) = (Vec::new(), Instant::now());
    for _ in 0..80 {
        cluster.put(leader, "k", "v").await.unwrap();
        applied.push(*cluster.group(follower).fsm().applied_log_id().borrow());
    }
    applied.dedup();
    // Heartbeats and the leader's own commands also announce commits.
    let others = began.elapsed().as_millis() as usize / 50 + 5;
    assert!(applied.len() <= 80 / 16 + others, "{} batches", applied.len());
    cluster.caught_up(leader).await;
    cluster.close().await;
}
