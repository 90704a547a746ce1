//! Requests that wait for the disk run side by side, and delay no others.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{Client, CompareAndSet, Expectation, Interval, Update};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Split, TIMEOUT};
use drover_testkit::wait::eventually;
use drover_types::NodeId;
use futures::future::join_all;

#[derive(Debug, Clone, Copy)]
enum Request {
    Get,
    BatchGet,
    Apply,
    Scan,
}

impl Request {
    /// An unused key lies between those of two requests, so that neither caches the other's block.
    async fn send(self, client: &Client, group: u8) {
        let key = key(group, 2 * self as u8);
        match self {
            Request::Get => assert_eq!(client.get(key).await.unwrap().unwrap().value, value()),
            Request::BatchGet => assert!(client.batch_get(vec![key], None).await.unwrap().versions[0].is_some()),
            Request::Apply => {
                let answer = client.compare_and_set(key, Expectation::Value(value()), Update::Delete).await.unwrap();
                std::assert_matches!(answer, CompareAndSet::Written { .. });
            }
            Request::Scan => assert_eq!(client.count(Interval::prefix(key), None).await.unwrap(), 1),
        }
    }
}

fn key(group: u8, n: u8) -> Bytes {
    format!("{group:02}/{n}").into()
}

/// Fills a block.
fn value() -> Bytes {
    vec![7; 16 << 10].into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_while_many_reads_wait_for_the_disk() {
    // One group for each worker of the node, and a further one that stays in memory.
    let groups = std::thread::available_parallelism().unwrap().get().min(32) as u8;
    let split = Split::At((1..=groups).map(|group| key(group, 0).to_vec()).collect());
    let builder = Cluster::builder().nodes(1).data_groups(u64::from(groups) + 1).split(split).with_preload();
    let cluster = builder.set("storage.flush_interval_ms", 3_600_000).start().await.unwrap();
    let node = cluster.node(NodeId(1));
    let client = cluster.client().await.unwrap();
    for key in (0..groups).flat_map(|group| (0..8).map(move |n| key(group, n))) {
        client.put(key, value()).await.unwrap();
    }
    // This flushes the stores and empties the cache.
    node.terminate(TIMEOUT).await.unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    let disk = node.faults();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let assert_serves = async || {
        client.put(key(groups, 0), "warm").await.unwrap();
        assert!(client.get(key(groups, 0)).await.unwrap().is_some());
        cluster.node_status(node.id()).await.unwrap();
    };
    assert_serves().await;

    let table = [
        (Request::Get, 64, 32),
        (Request::BatchGet, 64, 32),
        (Request::Apply, groups, groups),
        (Request::Scan, 32, 16),
    ];
    for (request, clients, in_flight) in table {
        disk.hold_table_reads().unwrap();
        let meanwhile = async {
            eventually("the reads to reach the disk", async || {
                let reads = disk.table_reads().unwrap();
                if reads.in_flight >= u64::from(in_flight) { Ok(()) } else { Err(format!("{request:?}: {reads:?}")) }
            })
            .await;
            assert_serves().await;
            disk.slow_table_reads(Duration::ZERO).unwrap();
        };
        tokio::join!(meanwhile, join_all((0..clients).map(|n| request.send(&client, n % groups))));
    }
    // Up to eight cores have 32 turns, and background work may add a few reads.
    let reads = disk.table_reads().unwrap();
    assert!(groups > 8 || reads.most_in_flight < 56, "{reads:?}");
    // The misses have filled the cache.
    disk.hold_table_reads().unwrap();
    Request::Get.send(&client, 0).await;
    disk.slow_table_reads(Duration::ZERO).unwrap();
}
