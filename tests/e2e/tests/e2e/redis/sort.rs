//! The keys that `SORT` reaches through patterns.

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;

use super::batches::{UNSENT, reply, send};
use super::{Redis, forwarding, pipeline, text};
use crate::watch_service::metric;

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_sort_runs_again_if_a_key_of_its_patterns_changes() {
    let redis = forwarding::start(Cluster::builder().set("limits.default_deadline_ms", "60s")).await;
    let mut other = redis.client(3).await;
    let leader = redis.cluster.node(NodeId(2));
    pipeline(&mut other, "RPUSH ids 1 2; MSET weight2 2 name1 a name2 b").await;
    for (change, expected) in [("SET weight1 3", "[b, a]"), ("SET name1 c", "[b, c]")] {
        let mut client = forwarding::make_busy(&redis, "result").await;
        leader.arm(None, Some(UNSENT)).unwrap();
        send(&mut client, "SORT ids BY weight* GET name* STORE result").await;
        leader.wait_held(UNSENT, 1, TIMEOUT).await.unwrap();
        assert_eq!(text(&mut other, change).await, "OK");
        leader.arm(None, None).unwrap();
        assert_eq!(reply(&mut client).await, "2");
        assert_eq!(text(&mut other, "LRANGE result 0 -1").await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fields_of_many_large_hashes_take_few_requests() {
    let redis = Redis::single().await;
    let body = "v".repeat(4096);
    let client = &mut redis.client(1).await;
    let jobs: Vec<_> = (0..600).map(|id| format!("HSET job:{id} body {body} at -{id}; SADD jobs {id}")).collect();
    pipeline(client, &jobs.join(";")).await;
    let before = metric(&redis.cluster, "drover_request_seconds_count").await;
    assert_eq!(text(client, "SORT jobs BY job:*->at LIMIT 1 1 GET # GET job:*->body").await, format!("[598, {body}]"));
    let requests = metric(&redis.cluster, "drover_request_seconds_count").await - before;
    assert!((1.0..100.0).contains(&requests), "{requests}");
}
