//! A keyspace over its quota refuses producers on every port, and no other keyspace does.

use drover_client::{Client, Expectation, GroupId, NodeId, Quota, Reason, Update};
use drover_etcdtypes::pb;
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::wait::{eventually, wait_until};
use futures::future::try_join_all;
use futures::{TryStreamExt, stream};
use serde_json::{Value, json};

use crate::aws::{self, create_table, dynamodb, sqs, table};
use crate::cli::Cli;
use crate::etcd;
use crate::port::{wait_all_serving, with_all_ports};
use crate::redis::{dial, pipeline, text};
use crate::upgrade::{OWN_VERSION, cluster_version};

/// A row of [`fill`] in a keyspace without a prefix.
const ROW_BYTES: u64 = 5 + 4096;

async fn connect(cluster: &Cluster) -> Client {
    let client = cluster.client().await.unwrap().with_deadline(3 * TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    client
}

async fn fill(client: &Client, rows: u64) {
    try_join_all((0..rows).map(|n| client.put(format!("{n:05}"), vec![b'v'; 4096]))).await.unwrap();
}

async fn wait_quota(client: &Client, name: &str, is_reached: impl Fn(Quota) -> bool) {
    let poll = async || match client.keyspace_status(name, false).await.map(|found| found.quota) {
        Ok(Some(quota)) if is_reached(quota) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_until(&format!("the quota of {name}"), 3 * TIMEOUT, poll).await.unwrap();
}

pub async fn wait_used(client: &Client, name: &str, bytes: u64) {
    wait_quota(client, name, |quota| quota.used_bytes == Some(bytes) && quota.exceeded == (bytes > quota.bytes)).await;
}

async fn assert_refused(client: &Client, key: &'static str) {
    let error = client.put(key, "v").await.unwrap_err();
    assert!(error.reason == Reason::DiskFull && error.message.contains("app is over its quota"), "{error}");
    assert_eq!(error.detail_name(), Some("OVER_QUOTA"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_port_refuses_producers_until_the_backlog_is_gone() {
    let cluster = with_all_ports(Cluster::builder().nodes(1).data_groups(1)).start().await.unwrap();
    wait_all_serving(&cluster).await;
    let client = connect(&cluster).await;
    let node = cluster.node(NodeId(1));
    let dialer = cluster.dialer();
    let aws = aws::Client::new(dialer.clone(), &node.aws_address()).with_timeout(3 * TIMEOUT);
    let etcd = etcd::dial(&dialer, &node.etcd_address());
    let mut redis = dial(&dialer, &node.redis_address()).await;
    let value = "v".repeat(4096);
    let names = ["redis", "etcd", "dynamodb", "sqs"];
    let message = json!({"QueueUrl": "q", "MessageBody": value});
    let item = |n: u8| json!({"TableName": "items", "Item": {"k": {"N": n.to_string()}, "v": {"S": value}}});
    sqs(&aws, "CreateQueue", json!({"QueueName": "q"})).await;
    create_table(&aws, table("items", &[("k", "N")])).await;
    let lease = etcd.call(pb::LeaseGrantRequest { id: 0, ttl: 3_600 }).await.unwrap().id;
    assert_eq!(text(&mut redis, &format!("RPUSH q{} last", format!(" {value}").repeat(300))).await, "301");
    for n in 0..5 {
        sqs(&aws, "SendMessage", message.clone()).await;
        dynamodb(&aws, "PutItem", item(n)).await;
        etcd.call(etcd::put(format!("k{n}"), value.clone())).await.unwrap();
    }
    try_join_all(names.map(|name| client.set_keyspace_quota(name, Some(10_000), "test"))).await.unwrap();
    for name in names {
        wait_quota(&client, name, |quota| quota.exceeded).await;
    }

    for command in ["RPUSH q x", "SET k v", "EVAL return(redis.call('lpush','q','x')) 0"] {
        let reply = text(&mut redis, command).await;
        assert!(reply.starts_with("OOM") && reply.contains("redis is over its quota of 10000 bytes"), "{reply}");
    }
    assert_eq!(pipeline(&mut redis, "RPOP q; SELECT 1; RPUSH q x; SELECT 0").await, "last; OK; 1; OK");
    client.put("neighbour", value.clone()).await.unwrap();
    for result in [aws.sqs("SendMessage", message.clone()).await, aws.dynamodb("PutItem", item(9)).await] {
        let error = result.unwrap_err().to_string();
        assert!(error.starts_with("DiskFull") && error.contains("over its quota"), "{error}");
    }
    let refusal = etcd.call(etcd::put("k", "v")).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
    assert!(format!("{:?}", refusal.metadata().get("drover-message")).contains("quota"), "{refusal:?}");
    let errors = etcd.call(pb::StatusRequest {}).await.unwrap().errors.concat();
    assert!(errors.contains("alarm:NOSPACE keyspace etcd is over its quota"), "{errors}");
    let renewals = etcd.stream(stream::iter([pb::LeaseKeepAliveRequest { id: lease }])).await.unwrap();
    assert_eq!(renewals.try_collect::<Vec<_>>().await.unwrap()[0].ttl, 3_600);

    // No command discards the elements of a list that expires.
    assert_eq!(text(&mut redis, "PEXPIRE q 200").await, "1");
    let received = sqs(&aws, "ReceiveMessage", json!({"QueueUrl": "q"})).await;
    sqs(&aws, "DeleteMessage", json!({"QueueUrl": "q", "ReceiptHandle": received["Messages"][0]["ReceiptHandle"]}))
        .await;
    sqs(&aws, "PurgeQueue", json!({"QueueUrl": "q"})).await;
    for n in 0..5 {
        dynamodb(&aws, "DeleteItem", json!({"TableName": "items", "Key": {"k": {"N": n.to_string()}}})).await;
        etcd.call(pb::DeleteRangeRequest { key: format!("k{n}").into(), ..Default::default() }).await.unwrap();
    }
    for name in names {
        wait_quota(&client, name, |quota| !quota.exceeded).await;
    }
    sqs(&aws, "SendMessage", message).await;
    dynamodb(&aws, "PutItem", item(9)).await;
    etcd.call(etcd::put("k", "v")).await.unwrap();
    assert_eq!(text(&mut redis, "RPUSH q x").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_covers_a_prefix_and_its_adoption_and_operators_see_it() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let client = connect(&cluster).await;
    let cli = Cli::of(&cluster);
    let admin = cluster.nodes()[0].admin_address();
    cli.text("keyspace create app --from-prefix app/ --timeout 1m").await;
    for (arguments, code) in [("app", 2), ("app --bytes 0", 2), ("none --bytes 1", 4), ("default --bytes 1", 4)] {
        assert_eq!(cli.run(&format!("keyspace quota {arguments}")).await.code, code, "{arguments}");
    }
    assert_eq!(client.set_keyspace_quota("app", Some(0), "test").await.unwrap_err().reason, Reason::InvalidArgument);
    assert!(cli.text("keyspace quota app --bytes 40KiB").await.contains("quota 40.0 KiB"));
    let app = client.keyspace("app").await.unwrap();
    // Neither a neighbour nor old versions count.
    for (keyspace, rows) in [(&client, 20), (&app, 9), (&app, 9)] {
        fill(keyspace, rows).await;
    }
    wait_used(&client, "app", 9 * (ROW_BYTES + 4)).await;
    assert!(cli.text("health").await.contains("keyspace app uses 90% of its quota"));

    app.put("large", vec![0; 40_960]).await.unwrap();
    wait_used(&client, "app", 77_914).await;
    assert!(cli.text("health").await.contains("keyspace app is over its quota"));
    assert!(cli.text("keyspace list").await.contains("used, exceeded)"));
    assert!(cli.text("audit").await.contains("a quota of 40960 bytes"));
    let shown: Value = serde_json::from_str(&http_get(&admin, "/v1/keyspaces/app").await.unwrap().body).unwrap();
    assert_eq!(shown["quota"], json!({"bytes": 40_960, "used_bytes": 77_914, "exceeded": true}));
    let metrics = http_get(&admin, "/metrics").await.unwrap().body;
    for series in [r#"quota_bytes{keyspace="app"} 40960"#, r#"quota_used_bytes{keyspace="app"} 77914"#] {
        assert!(metrics.contains(series), "{series}");
    }
    for _ in ["alias", "adopted"] {
        assert_refused(&app, "k").await;
        assert_refused(&client, "app/k").await;
        client.put("apple", "v").await.unwrap();
        cli.text("keyspace adopt app --wait --timeout 1m").await;
    }

    // A lock's renewal passes unless it grows, and then expires.
    let version = Expectation::Version(app.get("large").await.unwrap().unwrap().commit_ts);
    let put = |value: &'static str, ttl_ms| Update::Put { value: value.into(), ttl_ms: Some(ttl_ms) };
    app.compare_and_set("large", version, put("lock owner 0 v", 600_000)).await.unwrap();
    client.set_keyspace_quota("app", Some(35_000), "test").await.unwrap();
    wait_used(&client, "app", 9 * (ROW_BYTES + 22) + 5 + 22 + 14).await;
    let version = app.get("large").await.unwrap().unwrap().commit_ts;
    let renew = async |value| app.compare_and_set("large", Expectation::Version(version), put(value, 500)).await;
    assert_eq!(renew("lock owner 0 longer").await.unwrap_err().reason, Reason::DiskFull);
    renew("lock owner 65537 v").await.unwrap();
    app.delete("00000").await.unwrap();
    wait_used(&client, "app", 8 * (ROW_BYTES + 22)).await;
    assert_eq!(cli.json("keyspace quota app --remove").await["quota"], Value::Null);
    fill(&app, 20).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_count_is_exact_through_moves_and_the_refusal_outlasts_restarts() {
    const ROWS: u64 = 5_000;
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = connect(&cluster).await;
    let cli = Cli::of(&cluster);
    let bytes = ROWS * (ROW_BYTES + 22);
    cli.text("keyspace create app --timeout 1m").await;
    client.set_keyspace_quota("app", Some(bytes), "test").await.unwrap();
    let app = client.keyspace("app").await.unwrap();
    fill(&app, ROWS).await;
    wait_used(&client, "app", bytes).await;
    for group in [2, 3] {
        let route = cli.json("route show 02500 --keyspace app").await["route"]["route"].clone();
        let line = format!("route move {route} --keyspace app --to-group {group} --max-pause 10s --wait");
        let moved = cli.run(&line).await;
        assert_eq!(moved.code, 0, "{}", moved.err);
    }
    app.delete("00000").await.unwrap();
    wait_used(&client, "app", bytes - ROW_BYTES - 22).await;
    assert!(cluster.nodes().iter().all(|node| !node.log().contains("over its quota")));

    app.put("00000", vec![0; 4097]).await.unwrap();
    wait_used(&client, "app", bytes + 1).await;
    cluster.kill_all().unwrap();
    cluster.start_all(3 * TIMEOUT).await.unwrap();
    wait_used(&client, "app", bytes + 1).await;
    assert_refused(&app, "k").await;
    assert!(cluster.nodes().iter().all(|node| !node.log().contains("within its quota")));
    cluster.node(cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap()).kill().unwrap();
    app.delete("00001").await.unwrap();
    wait_used(&client, "app", bytes + 1 - ROW_BYTES - 22).await;
    eventually("a put", async || app.put("k", "v").await).await;
}
