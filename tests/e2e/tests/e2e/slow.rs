//! The slow log, the load of clients, and the results of each port's commands.

use std::time::{Duration, Instant};

use drover_client::{Grant, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT, http_get_with};
use drover_testkit::wait::eventually;
use serde_json::{Value, json};

use crate::aws::{self, dynamodb, sqs};
use crate::cli::Cli;
use crate::port::{wait_all_serving, with_all_ports};
use crate::redis::{self, forwarding, pipeline, text};
use crate::{etcd, s3};

const SCRIPT: &str = "for i = 1, 2e6 do end return redis.call('incr', KEYS[1])";

/// Logs every command, so that no test depends on speed.
fn logging() -> ClusterBuilder {
    Cluster::builder().set("slow.threshold_ms", "0ms").set("limits.default_deadline_ms", "60s")
}

async fn get(cluster: &Cluster, path: &str) -> String {
    http_get_with(&cluster.dialer(), &cluster.node(NodeId(1)).admin_address(), path).await.unwrap().body
}

async fn get_json(cluster: &Cluster, path: &str) -> Value {
    serde_json::from_str(&get(cluster, path).await).unwrap()
}

/// The first element of `list` with these fields.
fn find<'a>(list: &'a Value, fields: &Value) -> Option<&'a Value> {
    list.as_array()?.iter().find(|one| fields.as_object().unwrap().iter().all(|(name, value)| one[name] == *value))
}

#[track_caller]
fn entry(log: &Value, fields: Value) -> &Value {
    let entry = find(&log["commands"], &fields).unwrap_or_else(|| panic!("no {fields} in {log}"));
    assert_eq!(entry["phases"].as_array().unwrap().iter().map(duration).sum::<Duration>(), duration(entry));
    entry
}

fn duration(of: &Value) -> Duration {
    Duration::from_micros(of["duration_us"].as_u64().unwrap())
}

#[track_caller]
fn phase(entry: &Value, name: &str) -> Duration {
    duration(find(&entry["phases"], &json!({"name": name})).unwrap_or_else(|| panic!("no {name} in {entry}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_script_is_named_in_its_pipeline_on_any_node_and_a_missing_node_is_reported() {
    let redis = forwarding::start(logging()).await;
    let cluster = &redis.cluster;
    let mut clients = [forwarding::make_busy(&redis, "jobs").await, redis.client(2).await];
    for client in &mut clients {
        text(client, "CLIENT SETNAME worker").await;
        let commands = [vec!["SET", "k", "secret"], vec!["EVAL", SCRIPT, "1", "jobs", "secret"]];
        client.pipeline(commands).await.unwrap();
        let log = text(client, "SLOWLOG GET 1").await;
        assert!(log.contains("[EVAL, jobs], 127.0.0.1:") && log.ends_with("worker]]"), "{log}");
    }
    let cli = Cli::of(cluster);
    let log = cli.json("slow --protocol redis --slowest --limit 1000").await;
    assert!(log["commands"].as_array().unwrap().iter().rev().is_sorted_by_key(duration));
    for (node, other) in [(1, "forwarded"), (2, "commit")] {
        let script = entry(&log, json!({"node_id": node, "command": "eval", "key": "jobs", "pipelined": 2}));
        assert!(phase(script, "script") > Duration::from_millis(1) && !phase(script, other).is_zero(), "{script}");
    }
    let table = cli.text("slow").await;
    assert!(table.contains("pipeline of 2") && !format!("{table}{log}").contains("secret"), "{table}");
    cli.refused("slow --protocol reddis", "INVALID_ARGUMENT").await;

    let connections = async |count: u64| {
        let listed = get_json(cluster, "/v1/clients").await;
        let fields = json!({"port": "redis", "connections": count});
        find(&listed["clients"], &fields).map(drop).ok_or(listed.to_string())
    };
    eventually("both connections", async || connections(2).await).await;
    drop(clients);
    eventually("no connection", async || connections(0).await).await;

    cluster.node(NodeId(3)).kill().unwrap();
    for command in ["slow", "clients"] {
        let result = cli.run(command).await;
        assert!(result.out.contains("redis") && result.err.contains("node 3 did not answer"), "{}", result.err);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_port_tells_whose_fault_an_error_is_and_shows_a_key_only_to_its_readers() {
    let cluster = with_all_ports(logging().with_tls()).start_alone(None).await.unwrap();
    wait_all_serving(&cluster).await;
    let node = cluster.node(NodeId(1));
    let dialer = cluster.dialer();
    let root = cluster.client().await.unwrap();
    let mut redis = redis::dial(&dialer, &node.redis_address()).await;
    let etcd = etcd::dial(&dialer, &node.etcd_address());
    let s3 = s3::Client::new(dialer.clone(), &node.s3_address());
    let aws = aws::Client::new(dialer, &node.aws_address()).with_timeout(3 * TIMEOUT);
    let grants =
        ["redis", "etcd", "dynamodb", "sqs", "s3"].map(|keyspace| Grant::ReadIn(keyspace.into(), "app".into()));
    root.create_role("app", &[&grants[..], &[Grant::Read("app".into())]].concat()).await.unwrap();
    for (user, roles) in [("ops", &["monitor"][..]), ("dev", &["monitor", "app"]), ("app", &["app"])] {
        root.create_user(user, roles).await.unwrap();
        cluster.certs().issue(user);
    }

    for key in ["app1", "private"] {
        root.put(key, "secret").await.unwrap();
        etcd.call(etcd::put(key, "secret")).await.unwrap();
        pipeline(&mut redis, &format!("MULTI; SET {key} secret; EXEC")).await;
        dynamodb(&aws, "CreateTable", aws::table(key, &[("id", "S")])).await;
        sqs(&aws, "CreateQueue", json!({"QueueName": key})).await;
        s3.put(&format!("/{key}"), "").await;
        s3.put(&format!("/{key}/k"), "secret").await;
    }
    pipeline(&mut redis, "AUTH secret; SELECT 1; SET app-private secret; SELECT 0").await;
    get(&cluster, "/v1/kv?key=app1").await;
    let cli = Cli::of(&cluster);
    let [all, own, none] =
        ["root", "dev", "ops"].map(async |user| cli.json(&format!("slow --limit 999 --user {user}")).await);
    let (all, own, none) = tokio::join!(all, own, none);
    let writes = [
        ("native", "Put"),
        ("etcd", "Put"),
        ("redis", "exec"),
        ("dynamodb", "CreateTable"),
        ("sqs", "CreateQueue"),
        ("s3", "PutObject"),
    ];
    for (protocol, command) in writes {
        for (log, key) in [(&all, Some("private")), (&own, Some("app1")), (&own, None), (&none, None)] {
            let key = key.map(|name| if protocol == "s3" { format!("{name}/k") } else { name.to_owned() });
            let found = entry(log, json!({"protocol": protocol, "command": command, "user": "root", "key": key}));
            assert!(found["result"] == "ok" && found["key_hidden"] == key.is_none(), "{found}");
            assert!(found["client_address"].is_string() && !phase(found, "commit").is_zero(), "{found}");
        }
    }
    entry(&all, json!({"keyspace": "redis-1", "key": "app-private"}));
    phase(entry(&all, json!({"command": "Get", "keyspace": "default", "key": "app1"})), "reads");
    assert!(!all.to_string().contains("secret") && !own.to_string().contains("private"));
    assert!(none["commands"].as_array().unwrap().iter().all(|one| one["key"].is_null()));
    for (user, sees_others) in [("ops", true), ("app", false)] {
        let mut client = redis::dial(&cluster.certs().dialer(Some(user)), &node.redis_address()).await;
        let log = pipeline(&mut client, "SLOWLOG RESET; CONFIG SET slowlog-max-len 0; SLOWLOG GET -1").await;
        assert_eq!((log.matches("NOPERM").count(), log.contains("EXEC")), (2, sees_others), "{log}");
        assert!(log.contains("[CONFIG]") && !log.contains("app1") && !log.contains("private"), "{log}");
    }

    let started = Instant::now();
    let receive = sqs(&aws, "ReceiveMessage", json!({"QueueUrl": "app1", "WaitTimeSeconds": 3}));
    tokio::join!(text(&mut redis, "BLPOP empty 3"), receive);
    let waited = started.elapsed();
    let log = get_json(&cluster, "/v1/slow").await;
    for command in ["blpop", "ReceiveMessage"] {
        assert!(duration(entry(&log, json!({"command": command}))) + Duration::from_millis(500) < waited, "{log}");
    }

    let counts = async |result: &str| {
        let metrics = get(&cluster, "/metrics").await;
        writes.map(|(protocol, _)| {
            let series = format!(r#"drover_port_requests_total{{protocol="{protocol}",result="{result}"}} "#);
            metrics.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse::<u64>().unwrap()
        })
    };
    for (result, expected) in [("client_error", [1, 1, 2, 1, 1, 1]), ("server_error", [0, 1, 2, 1, 1, 1])] {
        for (keyspace, _) in writes[1..].iter().filter(|_| result == "server_error") {
            root.detach_keyspace(keyspace, "test").await.unwrap();
        }
        let before = counts(result).await;
        root.increment("app1", 1).await.unwrap_err();
        etcd.call(etcd::range("")).await.unwrap_err();
        pipeline(&mut redis, "LPOP app1; EVAL return{err='LOADING'} 0").await;
        aws.dynamodb("DescribeTable", json!({"TableName": "absent"})).await.unwrap_err();
        aws.sqs("GetQueueUrl", json!({"QueueName": "absent"})).await.unwrap_err();
        s3.send("GET", "/absent/k", &[], "").await;
        assert_eq!(counts(result).await, std::array::from_fn(|i| before[i] + expected[i]), "{result}");
    }
    let commands = "CONFIG SET slowlog-log-slower-than -1; SLOWLOG RESET; SLOWLOG LEN";
    assert_eq!(pipeline(&mut redis, commands).await, "OK; OK; 0");
    entry(&get_json(&cluster, "/v1/slow").await, json!({"protocol": "etcd", "result": "server_error"}));
}
