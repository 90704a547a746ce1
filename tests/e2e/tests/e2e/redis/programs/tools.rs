//! redis-cli and redis-benchmark.

use std::fs::File;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::programs::program;
use crate::redis::{Redis, head_key};

/// Returns the output of a command line, which must succeed without a warning.
async fn run(redis: &Redis, line: &str, input: &str) -> String {
    let (id, arguments) = line.split_once(' ').unwrap();
    let mut tool = tokio::process::Command::from(program(id));
    let path = redis.cluster.dir().join("input");
    std::fs::write(&path, input).unwrap();
    tool.args(["-u", &format!("redis://{}", redis.address(1))]).stdin(File::open(path).unwrap()).kill_on_drop(true);
    if let Some(dir) = redis.cluster.certs_dir() {
        tool.current_dir(dir).args("--tls --cacert ca.crt --cert client.root.crt --key client.root.key".split(' '));
    }
    let output = tokio::time::timeout(3 * TIMEOUT, tool.args(arguments.split(' ')).output()).await.unwrap().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_cli_loads_scans_and_runs_transactions_over_tls() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(2).with_tls()).await;
    redis.churn().await.place(&head_key("key:25"), redis.cluster.data_groups()[1]).await.unwrap();
    let keys: Vec<_> = (10..40).map(|number| format!("key:{number}")).collect();
    let sets: Vec<_> = keys.iter().map(|key| format!("SET {key} 1\r\n")).collect();
    assert!(run(&redis, "redis-cli --pipe", &sets.concat()).await.ends_with("errors: 0, replies: 30\n"));
    assert_eq!(Vec::from_iter(run(&redis, "redis-cli --scan", "").await.lines()), keys);

    let transaction = "MULTI\nHSET a field \"two words\"\nRPUSH z 1 2 3\nEXEC\n";
    assert_eq!(run(&redis, "redis-cli --raw", transaction).await, "OK\nQUEUED\nQUEUED\n1\n3\n");
    assert_eq!(run(&redis, "redis-cli -3 --json HGETALL a", "").await, "{\"field\":\"two words\"}\n");
    assert_eq!(run(&redis, "redis-cli --eval /dev/stdin z", "return redis.call('LLEN', KEYS[1])").await, "3\n");
    assert!(run(&redis, "redis-cli --bigkeys", "").await.contains("1 lists with 3 items"));
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_benchmark_completes_every_workload() {
    let redis = Redis::single().await;
    let report = run(&redis, "redis-benchmark --csv -n 100 -c 5 -P 4", "").await;
    assert!(report.lines().last().unwrap().starts_with("\"MSET"), "{report}");
    assert_eq!(run(&redis, "redis-cli GET counter:__rand_int__", "").await, "100\n");
    assert_eq!(run(&redis, "redis-cli LLEN mylist", "").await, "100\n");
}
