//! The ports' data and load, over HTTP and in the console.

use std::time::Duration;

use drover_client::{Client, Grant, NodeId, Timestamp};
use drover_etcdtypes::pb;
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{Http, assert_passes, token};
use crate::aws::{self, create_table, dynamodb, sqs, table};
use crate::port::{wait_all_serving, with_all_ports};
use crate::{etcd, redis, s3};

/// Special in HTML, in a URL and in a shell.
const MARKUP: &str = "<script>alert('$x&#')</script>";

struct Shop {
    cluster: Cluster,
    root: Client,
    redis: drover_resp::Client,
    /// May read the names that start with `shop`, and only write those that start with `secret`.
    token: String,
}

impl Shop {
    async fn start(builder: ClusterBuilder) -> Self {
        let cluster = with_all_ports(builder.nodes(1).data_groups(1).with_tls()).start().await.unwrap();
        wait_all_serving(&cluster).await;
        let root = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        let node = &cluster.nodes()[0];
        let grants = ["redis", "etcd", "dynamodb", "sqs", "s3"]
            .map(|name| [Grant::ReadIn(name.into(), "shop".into()), Grant::WriteIn(name.into(), "secret".into())]);
        root.create_role("shop", grants.as_flattened()).await.unwrap();

        let mut redis = redis::dial(&cluster.dialer(), &node.redis_address()).await;
        let jobs: Vec<_> = (0..700).map(|job| format!("job-{job}")).collect();
        for line in [
            "MSET secret secret top-secret secret shop:gone old",
            &format!("SET shop:{MARKUP} {MARKUP}"),
            &format!("SET shop:{MARKUP} mistake EX 7000"),
            &format!("RPUSH shop:jobs {}", jobs.join(" ")),
            &format!("HSET shop:cart {MARKUP} {MARKUP} note {}", "long".repeat(1_000)),
            "SADD shop:tags new sale",
            "ZADD shop:ranks 1.5 ada 7 bob",
            "XADD shop:events 1-1 paid 42",
            "SETBIT shop:bits 0 1",
            "DEL shop:gone",
        ] {
            redis::call(&mut redis, line).await;
        }
        let etcd = etcd::dial(&cluster.dialer(), &node.etcd_address());
        let lease = etcd.call(pb::LeaseGrantRequest { id: 0xabc, ttl: 7_000 }).await.unwrap().id;
        let aws = aws::Client::new(cluster.dialer(), &node.aws_address()).with_timeout(TIMEOUT);
        let s3 = s3::Client::new(cluster.dialer(), &node.s3_address());
        let encoded: String = MARKUP.bytes().map(|byte| format!("%{byte:02X}")).collect();
        for owner in ["shop", "secret"] {
            let name = format!("{owner}-orders");
            create_table(&aws, table(&name, &[("id", "S")])).await;
            let queue = &sqs(&aws, "CreateQueue", json!({"QueueName": name})).await["QueueUrl"];
            s3.put(&format!("/{name}"), "").await;
            s3.put(&format!("/{name}/large"), "long".repeat(150_000)).await;
            for value in [MARKUP, "mistake"] {
                s3.ok("PUT", &format!("/{name}/{encoded}"), &[("x-amz-tagging", "keep_seconds=never")], value).await;
                etcd.call(pb::PutRequest { lease, ..etcd::put(format!("{owner}/{MARKUP}"), value) }).await.unwrap();
                let item = json!({"id": {"S": MARKUP}, "note": {"S": value}});
                dynamodb(&aws, "PutItem", json!({"TableName": name, "Item": item})).await;
                sqs(&aws, "SendMessage", json!({"QueueUrl": queue, "MessageBody": value})).await;
            }
        }
        Self { token: token(&root, "uma", "shop").await, cluster, root, redis }
    }

    fn browser(&self, script: &str, token: &str) -> Command {
        let mut browser = super::console::browser(&self.cluster, NodeId(1), script);
        browser.env("TOKEN", token).env("MARKUP", MARKUP);
        browser
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_come_in_pages_of_one_snapshot_and_only_with_the_read_grant() {
    let mut shop = Shop::start(Cluster::builder()).await;
    let http = Http::tls(&shop.cluster, Some("uma"));
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let jobs = "GET /v1/objects/read?keyspace=redis&name=shop:jobs&limit=1";
    let first = http.ok(jobs).await;
    redis::call(&mut shop.redis, "DEL shop:jobs").await;
    let next = format!("{jobs}&cursor={}", text(&first["cursor"]));
    let second = http.ok(&format!("{next}&at={}", text(&first["at"]))).await;
    assert_eq!(second["entries"], json!([{"key": "1", "value": "job-1", "attributes": []}]));
    assert_eq!(http.send(&next).await.0, 400);
    assert_eq!(http.ok(jobs).await["object"], Value::Null);
    assert_eq!(http.ok("GET /v1/objects/read?keyspace=redis&name=shop:bits").await["entries"][0]["value_hex"], "80");
    let history = http.ok("GET /v1/objects/history?keyspace=redis&name=shop:gone").await;
    assert_eq!([&history["versions"][0]["object"], &history["versions"][1]["value"]], [&Value::Null, &json!("old")]);
    let time = |value: &Value| text(value).parse::<Timestamp>().unwrap();
    assert_eq!(Some(time(&history["versions"][1]["at"])), time(&history["versions"][0]["commit_ts"]).prev());

    for keyspace in ["redis", "etcd", "dynamodb", "sqs", "s3"] {
        let list = http.ok(&format!("GET /v1/objects?keyspace={keyspace}")).await.to_string();
        assert!(list.contains("shop") && !list.contains("secret"), "{list}");
        for route in ["?prefix=secret", "/read?name=secret-orders", "/history?name=secret-orders"] {
            let (status, body) = http.send(&format!("GET /v1/objects{route}&keyspace={keyspace}")).await;
            assert_eq!(status, 403, "{keyspace}{route}: {body}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_prefix_user_browses_the_data_of_each_port_and_sees_nothing_else() {
    let shop = Shop::start(Cluster::builder()).await;
    assert_passes(&mut shop.browser("objects.cjs", &shop.token)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_browser_shows_ports_clients_slow_commands_a_quota_and_a_detached_keyspace() {
    let mut shop = Shop::start(Cluster::builder().set("slow.threshold_ms", 0)).await;
    shop.root.create_user("mona", &["monitor", "shop"]).await.unwrap();
    let token = shop.root.create_token("mona", Duration::from_secs(30 * 86_400)).await.unwrap().token;
    let mut browser = shop.browser("ports.cjs", &token);
    let traffic = async {
        loop {
            for line in [&format!("GET shop:{MARKUP}"), "STRLEN secret", "HLEN shop:jobs"] {
                redis::call(&mut shop.redis, line).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    };
    tokio::select! {
        () = assert_passes(&mut browser) => {}
        () = traffic => {}
    }
}
