//! The backlog metrics of SQS queues and Redis keys.

use std::collections::BTreeMap;

use drover_testkit::cluster::http_get_with;
use drover_testkit::{Cluster, wait_for_match};

use super::undo::fill;
use super::*;
use crate::cli::Cli;
use crate::port::{wait_all_serving, with_all_ports};
use crate::redis::{Resp, dial, pipeline};

/// The values of a family by their last label.
async fn series(cluster: &Cluster, family: &str) -> BTreeMap<String, u64> {
    let text = http_get_with(&cluster.dialer(), &cluster.nodes()[0].admin_address(), "/metrics").await.unwrap().body;
    let pairs = text.lines().filter_map(|line| line.strip_prefix(family)?.rsplit_once("=\"")?.1.split_once("\"} "));
    pairs.map(|(queue, value)| (queue.to_owned(), value.parse().unwrap())).collect()
}

async fn wait_depths(cluster: &Cluster, expected: Value) {
    wait_for_match!("the depths", 4 * TIMEOUT, json!(series(cluster, "drover_queue_depth").await),
        depths if depths == expected);
}

async fn backlogs_are_reported(count: usize) {
    let builder = Cluster::builder().nodes(1).with_tls().set("redis.queues", "celery, q:*, bull:*:wait");
    let builder = builder.set("sqs.max_sampled_queues", 3).set("sqs.metrics_per_queue", true);
    let aws = Aws::start(with_all_ports(builder)).await;
    wait_all_serving(&aws.cluster).await;
    let client = aws.client(1);
    let node = &aws.cluster.nodes()[0];
    let cluster = &aws.cluster;
    let redis = &mut dial(&aws.cluster.dialer(), &Resp::address(node).unwrap()).await;
    for (queue, count) in [("d", 1), ("c", 0), ("b.fifo", 7), ("a", count)] {
        fill(&client, queue, 0..count, 100).await;
    }
    sqs(&client, "ReceiveMessage", json!({"QueueUrl": "a", "VisibilityTimeout": 900})).await;
    for round in 0..count / 500 {
        let jobs = Vec::from_iter((0..500).map(|id| format!("bull:a:{round}-{id} x"))).join(" ");
        pipeline(redis, &format!("RPUSH celery{}; MSET {jobs}", " x".repeat(500))).await;
    }
    let hour_ago = aws.native().await.now().await.unwrap().physical().unix_ms() - 3_600_000;
    let mut commands =
        "RPUSH celery2 x; RPUSH bull:a:wait x; SET q:text x; ZADD q:set 1 a 2 b; XADD q:log * a b".to_owned();
    for (key, ms) in [("q:timed", hour_ago), ("q:counted", 1)] {
        commands.extend((1..=5).map(|sequence| format!("; XADD {key} {ms}-{sequence} a b")));
        commands += &format!("; XGROUP CREATE {key} fast $; XGROUP CREATE {key} slow 0");
        commands += &format!("; XREADGROUP GROUP slow c COUNT 2 STREAMS {key} >; XACK {key} slow {ms}-1");
    }
    // A deletion makes the lag unknown.
    pipeline(redis, &format!("{commands}; XDEL q:counted 1-4")).await;
    let keys = json!({"bull:a:wait": 1, "q:set": 2, "q:log": 1, "q:timed": 4, "q:counted": 3});
    let mut all = keys.clone();
    for (queue, depth) in [("a", count), ("b.fifo", 7), ("c", 0), ("celery", count)] {
        all[queue] = depth.into();
    }
    wait_depths(cluster, all).await;
    let ages = series(cluster, "drover_queue_oldest_age_seconds").await;
    assert_eq!(Vec::from_iter(ages.keys()), ["a", "b.fifo", "c", "q:timed"]);
    assert!(ages["a"] < 900 && ages["c"] == 0 && (3600..4500).contains(&ages["q:timed"]), "{ages:?}");
    assert_eq!(json!(series(cluster, "drover_queue_sample_incomplete").await), json!({"redis": 0, "sqs": 1}));

    pipeline(redis, "DEL celery").await;
    assert_eq!(Cli::of(&aws.cluster).run("keyspace detach sqs --timeout 1m").await.code, 0);
    wait_depths(cluster, keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bounded_number_of_queues_have_series_that_vanish_with_them() {
    backlogs_are_reported(500).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_the_metrics_show_the_deepest_queue_without_its_name() {
    let aws = Aws::start(with_all_ports(Cluster::builder().nodes(1))).await;
    wait_all_serving(&aws.cluster).await;
    for (queue, count) in [("a", 2), ("b", 5), ("c", 1)] {
        fill(&aws.client(1), queue, 0..count, 100).await;
    }
    wait_depths(&aws.cluster, json!({"*": 5})).await;
    assert_eq!(Vec::from_iter(series(&aws.cluster, "drover_queue_oldest_age_seconds").await.into_keys()), ["*"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn backlogs_of_100_000_are_reported() {
    backlogs_are_reported(100_000).await;
}
