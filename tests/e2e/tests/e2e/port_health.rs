//! What operators and load balancers see of the optional ports.

use std::fs;

use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT, http_get};
use drover_testkit::wait::eventually;
use serde_json::Value;

use crate::cli::Cli;
use crate::health::shows;
use crate::redis::{Redis, text};

/// Restarts a node with a changed configuration file.
async fn restart_with(node: &Node, change: impl FnOnce(&mut toml::Table)) {
    let mut config: toml::Table = fs::read_to_string(node.config_path()).unwrap().parse().unwrap();
    change(&mut config);
    fs::write(node.config_path(), config.to_string()).unwrap();
    node.restart().unwrap();
    node.wait_ready(TIMEOUT).await.unwrap();
}

pub async fn restart_without(node: &Node, port: &str) {
    restart_with(node, |config| drop(config.remove(port))).await;
}

/// Waits until a path responds with `status` and a body that contains `part`.
async fn responds(node: &Node, path: &str, status: u16, part: &str) {
    eventually(path, async || {
        let response = http_get(&node.admin_address(), path).await.unwrap();
        (response.status == status && response.body.contains(part)).then_some(()).ok_or(response.body)
    })
    .await;
}

/// Waits for a point of the chart in which Redis has a positive `rate`.
async fn charted(node: &Node, rate: &str) -> Value {
    eventually(rate, async || {
        let body = http_get(&node.admin_address(), "/v1/traffic").await.unwrap().body;
        let traffic: Value = serde_json::from_str(&body).unwrap();
        let mut ports = traffic["points"].as_array().unwrap().iter().flat_map(|one| one["ports"].as_array().unwrap());
        ports.find(|port| port["protocol"] == "redis" && port[rate].as_f64() > Some(0.0)).cloned().ok_or(body)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_is_unready_while_it_is_off_or_its_keyspace_is_detached_or_foreign() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).redis().aws().s3().start().await.unwrap();
    let cli = Cli::of(&cluster);
    let node = &cluster.nodes()[0];
    for (port, status) in [("redis", 200), ("aws", 200), ("s3", 200), ("etcd", 503), ("reddis", 404), ("%ff", 404)] {
        responds(node, &format!("/readyz/{port}"), status, "").await;
    }
    let url = format!("redis://{}", node.redis_address());
    shows(&cli, "status", 0, "healthy\n", &url).await;
    responds(node, "/v1/status", 200, &url).await;

    cli.text("keyspace detach sqs --timeout 1m").await;
    for (port, status) in [("sqs", 503), ("aws", 503), ("dynamodb", 200), ("traffic", 200)] {
        responds(node, &format!("/readyz/{port}"), status, "").await;
    }
    shows(&cli, "health", 1, "degraded\n", "sqs clients are refused on node 1: keyspace sqs is detached").await;
    responds(node, "/v1/status", 200, "port_refusing").await;
    cli.text("keyspace attach sqs --timeout 1m").await;
    cli.text("keyspace detach s3 --timeout 1m").await;
    responds(node, "/readyz/s3", 503, "").await;
    shows(&cli, "health", 1, "degraded\n", "s3 clients are refused on node 1: keyspace s3 is detached").await;
    cli.text("keyspace attach s3 --timeout 1m").await;

    restart_without(node, "redis").await;
    responds(node, "/readyz/aws", 200, "").await;
    responds(node, "/readyz/redis", 503, "restarted without").await;
    responds(node, "/metrics", 200, r#"drover_port_ready{port="redis",protocol="redis"} 0"#).await;
    shows(&cli, "health", 0, "healthy\n", "warning: node 1 restarted without the port for redis").await;
    assert!(node.log().contains("restarted without a port"));

    cli.text("keyspace create app --timeout 1m").await;
    restart_with(node, |config| config.extend("sqs.keyspace = 'app'".parse::<toml::Table>().unwrap())).await;
    shows(&cli, "status --json", 0, "{", r#""state":"foreign""#).await;
    assert!(!cli.text("status").await.contains("redis"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_verdict_and_the_chart_tell_server_errors_from_the_mistakes_of_clients() {
    let redis = Redis::single().await;
    let cli = Cli::of(&redis.cluster);
    let node = &redis.cluster.nodes()[0];
    let mut client = redis.client(1).await;
    for command in ["SELECT 1", "SET a text"] {
        assert_eq!(text(&mut client, command).await, "OK");
    }
    // The chart leaves out a short first interval.
    responds(node, "/v1/traffic", 200, "at_unix_ms").await;
    for _ in 0..10 {
        assert!(text(&mut client, "INCR a").await.starts_with("ERR"));
    }
    assert_eq!(charted(node, "client_errors_per_second").await["server_errors_per_second"], 0.0);
    assert!(!cli.text("status --json").await.contains("port_failing"));

    cli.text("keyspace detach redis-1 --timeout 1m").await;
    for _ in 0..10 {
        assert!(text(&mut client, "GET a").await.contains("detached"));
    }
    assert!(charted(node, "server_errors_per_second").await["p99_ms"].is_number());
    shows(&cli, "health", 1, "degraded\n", "redis commands on node 1 failed").await;
}
