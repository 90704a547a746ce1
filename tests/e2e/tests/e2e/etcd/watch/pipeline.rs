//! Requests that arrive together.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_client::{GroupId, NodeId};

use super::*;
use crate::watch_service::metric;

#[tokio::test(flavor = "multi_thread")]
async fn watches_that_are_requested_together_share_round_trips_and_start_in_order() {
    let etcd = Etcd::start(Cluster::builder().nodes(3).with_proxies()).await;
    let cluster = &etcd.cluster;
    let client = etcd.client(2);
    cluster.lead(GroupId::DEFAULT, NodeId(1), TIMEOUT).await.unwrap();
    cluster.slow_links(&cluster.node_ids(), Duration::from_millis(40));
    let large = write(&client, &["large"], 10_000).await;
    let mut stream = Stream::open(&client, key("other")).await;

    // The oracle proves its leadership for each request that it gets.
    let proofs = async || metric(cluster, "drover_replica_leadership_proofs_total{group=\"1\"").await;
    let before = proofs().await;
    // Every hundredth request needs further reads, and has an event that is too large to wait in the queue.
    for watch_id in 1..=600 {
        stream.create(match watch_id % 100 {
            50 => Create { watch_id, start_revision: large, ..key("large") },
            _ => Create { watch_id, range_end: format!("k{watch_id}").into(), ..key("k") },
        });
    }
    for id in 1..=600 {
        assert_eq!(stream.said().await, format!("{id} created"));
        if id % 100 == 50 {
            assert_eq!(stream.said().await, format!("{id} Put large"));
        }
    }
    let requests = proofs().await - before;
    assert!((1.0..400.0).contains(&requests), "{requests}");

    // This changes more ranges than one poll reads ahead.
    write(&client, &["k", "large"], 1).await;
    stream.request_progress();
    let mut served = BTreeSet::new();
    while served.len() < 600 {
        let response = stream.next().await;
        assert!(response.events.len() == 1 && served.insert(response.watch_id));
    }
    assert_eq!(stream.said().await, "-1");
}
