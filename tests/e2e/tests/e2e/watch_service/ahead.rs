//! A remote leader sends events with its hints.

use super::*;
use crate::compat::{LAST_RELEASE, released_binary};

async fn put_until_read_ahead(cluster: &Cluster, client: &Client, watch: &mut One) {
    // Some events coincide with a refresh, which does call the leader.
    let mut without_read = 0;
    let deadline = std::time::Instant::now() + TIMEOUT;
    while without_read < 5 {
        assert!(std::time::Instant::now() < deadline, "only {without_read} events needed no read");
        let reads = metric(cluster, "drover_watch_reads_total").await;
        watch.until(client.put("a", "v").await.unwrap()).await.unwrap();
        without_read += u32::from(metric(cluster, "drover_watch_reads_total").await == reads);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_from_a_remote_leader_need_no_read_and_match_the_history() {
    let (cluster, client) = start(builder(3)).await;
    let group = GroupId(2);
    cluster.lead(group, NodeId(2), TIMEOUT).await.unwrap();
    let create = v1::WatchCreate { previous: true, progress_ms: 1_000, ..prefix("a") };
    let mut watch = One::open(connect(&cluster, FIRST), create.clone()).await.unwrap();
    let after_ts = watch.resolved_ts;
    put_until_read_ahead(&cluster, &client, &mut watch).await;

    // These exceed a round's first reservation and a poll's page, and some commit through locks.
    let before = watch.events.len();
    let write = async |keys: [&str; 2], bytes| {
        for _ in 0..10 {
            commit(&client, &keys, &"v".repeat(bytes)).await;
        }
    };
    let transfer = async {
        write(["a0", "a1"], 1).await;
        cluster.lead(group, NodeId(3), TIMEOUT).await.unwrap();
        write(["a0", "a1"], 5_000).await;
    };
    tokio::join!(transfer, write(["a2", "a3"], 20_000), write(["a4", "z"], 1));
    let end = client.put("a", "end").await.unwrap();
    assert_eq!(watch.until(end).await.unwrap().len() - before, 71);
    let mut history = One::open(connect(&cluster, NodeId(3)), v1::WatchCreate { after_ts, ..create }).await.unwrap();
    assert!(history.until(end).await.unwrap() == watch.events);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn each_release_reads_ahead_for_a_watch_on_the_other() {
    for old in [FIRST, NodeId(2)] {
        let cluster = builder(2).prepare().unwrap();
        cluster.node(old).set_binary(Some(released_binary()));
        cluster.start_all(TIMEOUT).await.unwrap();
        let client = cluster.client_of(FIRST).await.unwrap().with_deadline(TIMEOUT);
        cluster_version(&client, LAST_RELEASE).await;
        cluster.lead(GroupId(2), NodeId(2), TIMEOUT).await.unwrap();
        let create = v1::WatchCreate { previous: true, ..prefix("a") };
        let mut watch = One::open(connect(&cluster, FIRST), create.clone()).await.unwrap();
        let replay = v1::WatchCreate { after_ts: watch.resolved_ts, ..create };
        put_until_read_ahead(&cluster, &client, &mut watch).await;
        let end = commit(&client, &["a0", "a1", "z"], "end").await;
        let mut history = One::open(connect(&cluster, NodeId(2)), replay).await.unwrap();
        assert_eq!(watch.until(end).await.unwrap(), history.until(end).await.unwrap());
    }
}
