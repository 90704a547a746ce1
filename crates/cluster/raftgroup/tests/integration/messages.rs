//! The messages that writes cost.

use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, long_timeouts};

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_needs_no_message_of_its_own_and_still_reaches_the_followers() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, ..] = cluster.roles();
    let before = cluster.delivered();
    let began = Instant::now();
    for _ in 0..20 {
        cluster.put(leader, "k", "v").await.unwrap();
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
    // The bound allows for every heartbeat, because a slow machine can delay any write.
    let sent = cluster.delivered() - before;
    let heartbeats = began.elapsed().as_millis() as u64 / 100 + 3;
    assert!(sent <= 2 * (20 + heartbeats), "{sent} messages");
    cluster.caught_up(leader).await;
    cluster.close().await;
}
