//! A rate limiter that takes the server's microseconds as ids.

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::programs::{program, script};
use crate::redis::Redis;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_sliding_window_limiter_admits_exactly_its_limit() {
    let redis = Redis::start(Cluster::builder().data_groups(1)).await;
    let mut command = tokio::process::Command::from(program("sliding-window-rate-limiter"));
    command.arg(script("redis/with_rate_limiter.cjs"));
    command.args([1, 2, 3].map(|node| format!("redis://{}", redis.address(node))));
    let output = tokio::time::timeout(TIMEOUT, command.kill_on_drop(true).output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
}
