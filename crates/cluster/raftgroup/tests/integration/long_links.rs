//! The write pipeline when the followers are far away.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::support::cluster::{Cluster, long_timeouts};

#[tokio::test(flavor = "multi_thread")]
async fn small_entries_begin_while_many_are_in_flight_and_replace_late_timestamps_together() {
    let options = drover_raftgroup::GroupOptions { election_min_ms: 9_000, election_max_ms: 10_000, ..long_timeouts() };
    let entries = 2 * options.max_entries_inflight;
    let cluster = Cluster::found(3, options).await;
    let [leader, ..] = cluster.roles();
    cluster.script.list([1_000]);
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.delay(Duration::from_secs(1));
    // No entry ends, and each one that begins requests its timestamps.
    cluster.script.hold();
    let before = cluster.script.requests();
    let mut writes = FuturesUnordered::new();
    while cluster.script.requests() < before + entries {
        writes.push(cluster.put(leader, "k", "v"));
        tokio::time::timeout(Duration::from_millis(100), writes.next()).await.expect_err("too few entries began");
    }
    cluster.delay(Duration::ZERO);
    cluster.script.release_waiting();
    let asked_again = cluster.script.wait_for_request(before + 2 * entries - 1);
    tokio::time::timeout(Duration::from_secs(10), asked_again).await.expect("they ask one at a time");
    cluster.script.advance_to(2_000);
    cluster.script.release();
    assert!(writes.all(async |written| written.is_ok()).await);
    cluster.close().await;
}
