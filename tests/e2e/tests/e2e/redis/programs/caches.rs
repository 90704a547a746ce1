//! Libraries that cache on the client.

use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::programs::{program, script};
use crate::redis::{Redis, head_key};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_caches_of_three_libraries_follow_the_writes_of_another_node() {
    let redis = Redis::start(Cluster::builder().data_groups(2).set("redis.version", "7.4.0")).await;
    let churn = redis.churn().await.start_paced(&[head_key("cashews:k"), head_key("k")], Duration::from_millis(300));
    for (id, file) in [
        ("node-redis", "redis/with_node_redis.cjs"),
        ("cashews", "redis/with_cashews.py"),
        ("redis-py-cache", "redis/with_redis_py_cache.py"),
    ] {
        let mut command = tokio::process::Command::from(program(id));
        command.arg(script(file)).args([1, 2].map(|node| format!("redis://{}", redis.address(node))));
        let output = tokio::time::timeout(4 * TIMEOUT, command.kill_on_drop(true).output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{id}: {output:?}");
    }
    churn.finish().await;
}
