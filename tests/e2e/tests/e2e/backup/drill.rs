//! The manual's two ways back from a disaster, with every setting of every port in use.

use drover_client::Interval;
use drover_config::PORTS;
use drover_etcdtypes::pb;
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT};
use drover_testkit::wait::eventually;
use serde_json::json;

use super::{Site, one_node};
use crate::aws::{self, create_table, dynamodb, sqs};
use crate::port::{wait_all_serving, with_all_ports};
use crate::redis::{self, pipeline, text};
use crate::{etcd, s3};

/// A value other than the default for each setting of a port, except `listen`.
const SETTINGS: &str = r#"
    etcd.advertise = "localhost:1"
    etcd.keyspace = "kubernetes"
    etcd.version = "3.6.0"
    etcd.max_txn_ops = 256
    etcd.timestamp_step = 16
    redis.advertise = "localhost:2"
    redis.sentinel_name = "primary"
    redis.version = "7.4.0"
    redis.keyspace = "jobs"
    redis.redeliver = "queue*"
    redis.queues = "queue*"
    redis.max_sampled_queues = 10
    aws.advertise = "localhost:3"
    aws.echo_protections = true
    dynamodb.keyspace = "tables"
    sqs.keyspace = "queues"
    sqs.max_sampled_queues = 10
    sqs.metrics_per_queue = true
    s3.advertise = "localhost:4"
    s3.keyspace = "buckets"
    s3.domains = "s3.test"
    s3.max_object_bytes = "2GiB"
"#;
const KEYSPACES: [&str; 6] = ["kubernetes", "jobs", "jobs-3", "tables", "queues", "buckets"];
/// The SHA-1 of the script `return(1)`.
const SCRIPT: &str = "930269f31393d0be681588b6ab08dccee7d6bb67";
const LARGE_BYTES: usize = 600_000;

fn settings() -> Vec<(String, toml::Value)> {
    let sections = SETTINGS.parse::<toml::Table>().unwrap().into_iter();
    let fields = |(section, fields): (String, toml::Value)| {
        let fields = fields.as_table().unwrap().clone();
        fields.into_iter().map(move |(field, value)| (format!("{section}.{field}"), value))
    };
    sections.flat_map(fields).collect()
}

#[test]
fn the_drill_changes_every_setting_of_every_port() {
    let protocols = PORTS.iter().flat_map(|port| port.serves).map(|served| served.protocol.name);
    let sections = Vec::from_iter(PORTS.iter().map(|port| port.name).chain(protocols));
    let changed = settings();
    for setting in drover_config::all() {
        let (section, field) = setting.section_and_field();
        if sections.contains(&section) && field != "listen" {
            let value = changed.iter().find(|(path, _)| path == setting.path).map(|(_, value)| value.to_string());
            let is_changed = value.is_some_and(|value| Some(value.trim_matches('"')) != setting.default);
            assert!(is_changed, "give {} a value in SETTINGS that turns it on", setting.path);
        }
    }
}

struct Clients {
    etcd: drover_etcdtypes::Client,
    aws: aws::Client,
    s3: s3::Client,
}

fn node(site: &Site) -> &Node {
    &site.cluster.nodes()[0]
}

fn clients(site: &Site) -> Clients {
    let dialer = site.cluster.dialer();
    let node = node(site);
    Clients {
        etcd: etcd::dial(&dialer, &node.etcd_address()),
        aws: aws::Client::new(dialer.clone(), &node.aws_address()).with_timeout(TIMEOUT),
        s3: s3::Client::new(dialer, &node.s3_address()),
    }
}

async fn connect_redis(site: &Site) -> drover_resp::Client {
    redis::dial(&site.cluster.dialer(), &node(site).redis_address()).await
}

async fn start() -> Site {
    let builder = settings().into_iter().fold(with_all_ports(one_node()), |all, (path, value)| all.set(&path, value));
    let cluster: Cluster = builder.start().await.unwrap();
    wait_all_serving(&cluster).await;
    Site::of(cluster).await
}

/// Returns a worker that has popped a job, and not confirmed it.
async fn fill(site: &Site) -> drover_resp::Client {
    let Clients { etcd, aws, s3 } = clients(site);
    etcd.call(pb::LeaseGrantRequest { id: 1, ttl: 3_600 }).await.unwrap();
    etcd.call(pb::PutRequest { lease: 1, ..etcd::put("k", "v") }).await.unwrap();
    create_table(&aws, aws::table("orders", &[("id", "S")])).await;
    dynamodb(&aws, "PutItem", json!({"TableName": "orders", "Item": {"id": {"S": "7"}}})).await;
    let url = sqs(&aws, "CreateQueue", json!({"QueueName": "mail"})).await["QueueUrl"].take();
    sqs(&aws, "SendMessage", json!({"QueueUrl": url, "MessageBody": "hello"})).await;
    s3.put("/state", "").await;
    s3.put("/state/large", s3::content(1, LARGE_BYTES)).await;
    let mut worker = connect_redis(site).await;
    let setup = "CONFIG SET notify-keyspace-events Ex; SCRIPT LOAD return(1); SELECT 3; SET k v; SELECT 0";
    assert_eq!(pipeline(&mut worker, setup).await, format!("OK; {SCRIPT}; OK; OK; OK"));
    text(&mut worker, "RPUSH queue taken waiting").await;
    assert_eq!(text(&mut worker, "LPOP queue").await, "taken");
    worker
}

/// Does what applications do when they start, and waits until the node has written rows of its own.
async fn use_without_data(site: &Site) {
    wait_all_serving(&site.cluster).await;
    let etcd = clients(site).etcd;
    let revision = etcd.call(etcd::range("k")).await.unwrap().header.unwrap().revision;
    etcd.call(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    let setup = "CONFIG SET notify-keyspace-events KEA; SCRIPT LOAD return(2); PUBLISH a b; SELECT 3; SET k v; DEL k";
    assert!(pipeline(&mut connect_redis(site).await, setup).await.ends_with("OK; OK; 1"));
    for (keyspace, prefix) in [("jobs", "\0\0o"), ("jobs", "\0\0y"), ("jobs-3", "\0\0o"), ("jobs-3", "\0\0y")] {
        let client = site.client.keyspace(keyspace).await.unwrap();
        let has_row = async || (client.count(Interval::prefix(prefix), None).await.unwrap() > 0).then_some(()).ok_or(0);
        eventually("a lease, and the epoch of the timers", has_row).await;
    }
}

async fn assert_restored(site: &Site) {
    wait_all_serving(&site.cluster).await;
    let Clients { etcd, aws, s3 } = clients(site);
    let found = etcd.call(etcd::range("k")).await.unwrap().kvs.remove(0);
    assert_eq!((&found.value[..], found.lease), (&b"v"[..], 1));
    assert!(etcd.call(pb::LeaseTimeToLiveRequest { id: 1, keys: false }).await.unwrap().ttl > 3_000);
    assert_eq!(dynamodb(&aws, "Scan", json!({"TableName": "orders"})).await["Items"], json!([{"id": {"S": "7"}}]));
    let url = sqs(&aws, "GetQueueUrl", json!({"QueueName": "mail"})).await["QueueUrl"].take();
    assert_eq!(sqs(&aws, "ReceiveMessage", json!({"QueueUrl": url})).await["Messages"][0]["Body"], "hello");
    assert!(s3.get("/state/large").await.body == s3::content(1, LARGE_BYTES));

    let mut client = connect_redis(site).await;
    let mut subscriber = connect_redis(site).await;
    let mut wait_for = async |commands: &str, expected: &str| {
        let poll =
            async || Some(pipeline(&mut client, commands).await).filter(|found| found != expected).map_or(Ok(()), Err);
        eventually(commands, poll).await;
    };
    // The job that was in flight returns, and so does one that is lost from now on.
    wait_for("LRANGE queue 0 -1", "[taken, waiting]").await;
    let mut worker = connect_redis(site).await;
    let id = text(&mut worker, "CLIENT ID").await;
    assert_eq!(text(&mut worker, "LPOP queue").await, "taken");
    wait_for(&format!("CLIENT KILL ID {id}"), "1").await;
    wait_for("LRANGE queue 0 -1", "[taken, waiting]").await;
    wait_for("CONFIG GET notify-keyspace-events", "[notify-keyspace-events, xE]").await;
    wait_for(&format!("EVALSHA {SCRIPT} 0; SELECT 3; GET k"), "1; OK; v").await;
    text(&mut subscriber, "SUBSCRIBE __keyevent@3__:expired").await;
    wait_for("SET short v PX 100", "OK").await;
    let event = tokio::time::timeout(TIMEOUT, subscriber.receive()).await.unwrap().unwrap();
    assert_eq!(redis::show(&event), "[message, __keyevent@3__:expired, short]");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_port_is_restored_into_a_new_cluster_and_in_place_of_its_dropped_keyspace() {
    let (source, mut target) = tokio::join!(start(), start());
    let _worker = fill(&source).await;
    source.run(&["backup create REPO"]).await;
    target.repository = source.repository.clone();
    for keyspace in KEYSPACES {
        source.run(&[&format!("keyspace detach {keyspace}"), &format!("keyspace drop {keyspace} --yes")]).await;
    }
    for site in [&target, &source] {
        use_without_data(site).await;
        site.run(&["restore REPO --with-settings"]).await;
        assert_restored(site).await;
        site.expect("restore REPO", 4, "is not empty").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_port_of_a_standby_stays_closed_and_then_serves_as_after_a_restore() {
    let (source, mut target) = tokio::join!(start(), start());
    target.repository = source.repository.clone();
    use_without_data(&target).await;
    let deleted = clients(&source).etcd.call(etcd::put("deleted", "v")).await;
    text(&mut connect_redis(&source).await, "SET deleted v").await;
    source.run(&["backup create REPO"]).await;
    let _follower = target.follow("");
    target.wait_applied(&source).await;

    let _worker = fill(&source).await;
    let delete = pb::DeleteRangeRequest { key: "deleted".into(), ..Default::default() };
    clients(&source).etcd.call(delete).await.and(deleted).unwrap();
    text(&mut connect_redis(&source).await, "DEL deleted").await;
    source.run(&["backup create REPO --incremental"]).await;
    target.wait_applied(&source).await;
    assert!(clients(&target).etcd.call(etcd::range("k")).await.unwrap_err().message().contains("standby"));
    for commands in ["GET k", "SELECT 9; GET k", "LPOP queue"] {
        assert!(pipeline(&mut connect_redis(&target).await, commands).await.contains("standby"), "{commands}");
    }
    assert!(!target.expect("health", 0, "").await.contains("keyspace"));

    let last = clients(&source).etcd.call(etcd::put("lost", "v")).await.unwrap().header.unwrap().revision;
    target.run(&["standby promote REPO --yes"]).await;
    assert_restored(&target).await;
    assert_eq!(text(&mut connect_redis(&target).await, "EXISTS deleted").await, "0");
    let [old, new] = [&source, &target].map(|site| clients(site).etcd);
    let [deleted, lost] = ["deleted", "lost"].map(etcd::range);
    assert_eq!(old.call(etcd::range("k")).await.unwrap().kvs, new.call(etcd::range("k")).await.unwrap().kvs);
    for range in [deleted, lost] {
        let found = new.call(range).await.unwrap();
        assert!(found.kvs.is_empty() && found.header.unwrap().revision > last);
    }
    let at = |revision| pb::RangeRequest { revision, ..etcd::range("k") };
    assert!(new.call(at(last)).await.unwrap_err().message().contains("compacted"));
    new.call(at(new.call(at(0)).await.unwrap().header.unwrap().revision)).await.unwrap();
}
