//! Measures the rate of a repair, and the latency of writes before and during it. Run it with `--ignored --nocapture`.
//! `DROVER_BIN` selects another release, and `REPAIR_MIB` the size of the replica.

use std::time::{Duration, Instant};

use drover_client::Client;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::load::random_value;
use drover_types::NodeId;
use futures::{StreamExt, TryStreamExt};

use crate::catch_up::{with_short_log, write_past};

const VALUE_BYTES: usize = 64 << 10;

/// Writes one key after another until `done` completes, and returns the 99th percentile of their latency.
async fn write_p99(client: &Client, done: impl Future<Output = ()>) -> Duration {
    let mut latencies = Vec::new();
    let writing = async {
        for n in 0..u64::MAX {
            let began = Instant::now();
            client.put("probe", n.to_string()).await.unwrap();
            latencies.push(began.elapsed());
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::select! {
        () = done => {}
        () = writing => {}
    }
    latencies.sort_unstable();
    latencies[latencies.len() * 99 / 100]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
#[allow(clippy::print_stdout, reason = "the measurements are its result")]
async fn a_repair_reports_its_rate_and_the_latency_of_writes() {
    let mib: usize = std::env::var("REPAIR_MIB").map_or(512, |text| text.parse().unwrap());
    for has_writer in [false, true] {
        let cluster = with_short_log().prepare().unwrap();
        for id in [1, 2] {
            cluster.node(NodeId(id)).start().unwrap();
        }
        cluster.wait_ready(TIMEOUT).await.unwrap();
        let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
        let rows = futures::stream::iter(0..(mib << 20) / VALUE_BYTES);
        let puts = rows.map(|n| client.put(format!("row/{n:08}"), random_value(VALUE_BYTES)));
        puts.buffer_unordered(8).try_for_each(|_| std::future::ready(Ok(()))).await.unwrap();
        write_past(&cluster, &client, 100).await;
        // Let the load's compactions end.
        tokio::time::sleep(Duration::from_secs(5)).await;
        let before = write_p99(&client, tokio::time::sleep(Duration::from_secs(5))).await;

        let late = cluster.node(NodeId(3));
        let group = format!("group={}", cluster.data_groups()[0]);
        let began = Instant::now();
        late.start().unwrap();
        let installed = async {
            while !late.log().lines().any(|line| line.contains("snapshot installed") && line.contains(&group)) {
                assert!(began.elapsed() < Duration::from_secs(600), "the snapshot was not installed");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        if has_writer {
            let during = write_p99(&client, installed).await;
            println!("write p99: {before:.1?} before the repair, {during:.1?} during it");
        } else {
            installed.await;
        }
        let took = began.elapsed();
        let rate = mib as f64 / took.as_secs_f64();
        println!("repair of {mib} MiB, writer {has_writer}: {took:.1?} with the node's start, {rate:.0} MiB/s");
        cluster.assert_replicas_equal().await.unwrap();
    }
}
