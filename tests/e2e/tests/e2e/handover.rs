//! A planned change of the default group's leader does not move cluster time.

use std::sync::atomic::{AtomicBool, Ordering};

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::{GroupId, NodeId, Timestamp};

use crate::upgrade::{OWN_VERSION, cluster_version};

fn lead_ms(timestamp: Timestamp) -> u128 {
    u128::from(timestamp.physical().unix_ms()).saturating_sub(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis())
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_rise_and_follow_the_clock_through_transfers_and_a_shutdown() {
    // With these timeouts the ceiling is seconds ahead.
    let builder = Cluster::builder().set("raft.election_min_ms", 3_000).set("raft.election_max_ms", 4_000);
    let cluster = builder.data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    let now = async || client.batch_get(Vec::new(), None).await.unwrap().read_ts;
    // The leader may have changed before the cluster had its version.
    while lead_ms(now().await) > 0 {}

    let done = AtomicBool::new(false);
    let read = async {
        let mut last = Timestamp::ZERO;
        while !done.load(Ordering::Relaxed) {
            let next = now().await;
            assert!(next > last && lead_ms(next) < 100, "{next} follows {last} and leads by {} ms", lead_ms(next));
            last = next;
        }
    };
    let hand_over = async {
        for node in [2, 3, 1, 3, 2] {
            cluster.lead(GroupId::DEFAULT, NodeId(node), TIMEOUT).await.unwrap();
        }
        assert!(cluster.node(NodeId(2)).terminate(TIMEOUT).await.unwrap().success());
        assert!(lead_ms(client.put("k", "v").await.unwrap()) < 100);
        done.store(true, Ordering::Relaxed);
    };
    tokio::join!(read, hand_over);
}
