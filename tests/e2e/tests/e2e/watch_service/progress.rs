//! A watch catches up with any index, and follows a failover.

use std::time::Instant;

use drover_testkit::cluster::Split;
use futures::StreamExt;

use super::*;

/// Resumes a watch after a restart. Each of two groups holds `parts` separate parts of its range.
async fn resume(parts: usize, keys_each: usize, index_bytes: &str) {
    let splits = Split::At((1..2 * parts).map(|part| format!("{part:03}").into_bytes()).collect());
    let (cluster, client) = start(builder(1).split(splits).set("watch.index_bytes", index_bytes)).await;
    let after_ts = client.put("0", "before").await.unwrap().raw();
    for first in (0..keys_each).step_by(2_500) {
        for part in 0..2 * parts {
            let txn = client.begin();
            (first..keys_each.min(first + 2_500)).for_each(|key| txn.put(format!("{part:03}/{key:05}"), "v"));
            txn.commit().await.unwrap();
        }
    }
    // A replay of the log would list the keys as recent writes, which need no walk.
    cluster.node(FIRST).terminate(TIMEOUT).await.unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    let end = client.put("end", "v").await.unwrap();
    let mut watch = One::open(connect(&cluster, FIRST), v1::WatchCreate { after_ts, ..prefix("") }).await.unwrap();
    assert_eq!(watch.until(end).await.unwrap().len(), 2 * parts * keys_each + 1);
    assert!(metric(&cluster, "drover_watch_walks_total").await >= 2.0 * parts as f64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_many_parts_catches_up_with_the_smallest_index() {
    resume(4, 300, "64KiB").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_watch_catches_up_with_parts_that_together_exceed_the_index() {
    resume(3, 45_000, "64MiB").await;
}

/// Writes `events` keys in scattered order, and returns the node's CPU microseconds for each event of a watch of them.
async fn drain_cpu_us(events: u64) -> f64 {
    const TXN_KEYS: u64 = 2_500;
    let (cluster, client) = start(builder(1).set("storage.gc_retention_ms", "3600s")).await;
    let after_ts = client.put("0", "before").await.unwrap().raw();
    let write = async |number: u64| {
        let txn = client.begin();
        let prefix = (number as u32).reverse_bits();
        (0..TXN_KEYS).for_each(|key| txn.put(format!("k{prefix:08x}/{key:04}"), "v"));
        txn.commit().await.unwrap();
    };
    futures::stream::iter(0..events / TXN_KEYS).for_each_concurrent(4, write).await;
    cluster.node(FIRST).terminate(TIMEOUT).await.unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    let end = client.put("k", "v").await.unwrap();

    let cpu_seconds = metric(&cluster, "process_cpu_seconds_total").await;
    let mut watch = One::open(connect(&cluster, FIRST), v1::WatchCreate { after_ts, ..prefix("k") }).await.unwrap();
    let mut received = 0;
    // `One::until` would keep all events, and has no time for the walk.
    while watch.resolved_ts < end.raw() {
        let response = watch.responses.message().await.unwrap().unwrap();
        received += response.events.len() as u64;
        watch.resolved_ts = response.resolved_ts;
    }
    let cpu_us = (metric(&cluster, "process_cpu_seconds_total").await - cpu_seconds) * 1e6 / events as f64;
    let walks = metric(&cluster, "drover_watch_walks_total").await;
    println!("{events} events: {cpu_us:.2} µs of CPU each, {walks} walks");
    assert_eq!((received, walks), (events + 1, 1.0));
    cpu_us
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_backlog_of_millions_of_events_drains_in_one_walk() {
    let small = drain_cpu_us(200_000).await;
    let large = drain_cpu_us(if crate::size::is_full() { 10_000_000 } else { 2_000_000 }).await;
    println!("an event of the large backlog costs {:.2} times one of the small", large / small);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn many_watches_follow_a_failover_although_they_still_reach_the_old_leader() {
    let (mut cluster, client) = start(builder(3).with_proxies()).await;
    let group = GroupId(2);
    let observer = cluster.join().await.unwrap();
    // So many watches are refreshed only every few seconds.
    let mut watches = Many::open(connect(&cluster, observer)).await;
    for id in 1..=400 {
        watches.create(id, v1::WatchCreate { progress_ms: 60_000, ..prefix(&format!("a{id}/")) }).await.unwrap();
    }
    let old = NodeId(2);
    let other = cluster.client_of(FIRST).await.unwrap().with_deadline(TIMEOUT);
    cluster.lead(GroupId::DEFAULT, FIRST, TIMEOUT).await.unwrap();
    let mut delays = Vec::new();
    for _ in 0..4 {
        cluster.lead(group, old, TIMEOUT).await.unwrap();
        client.put("a7/before", "v").await.unwrap();
        while watches.next(7).await.unwrap().events.is_empty() {}
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.cut_link(old, FIRST);
        cluster.cut_link(old, NodeId(3));
        other.put("a7/after", "v").await.unwrap();
        let written = Instant::now();
        while watches.next(7).await.unwrap().events.is_empty() {}
        delays.push(written.elapsed());
        cluster.heal();
    }
    assert!(delays.iter().all(|delay| *delay < Duration::from_secs(2)), "{delays:?}");
}
