//! Clients that write through every port of every node during an upgrade.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::Node;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::port::wait_all_serving;
use crate::{aws, etcd, redis};

const QUEUE: &str = "http://localhost/123456789012/numbers";

fn aws_client(node: &Node) -> aws::Client {
    aws::Client::new(Default::default(), &node.aws_address())
}

pub async fn prepare(cluster: &Cluster) {
    wait_all_serving(cluster).await;
    let client = aws_client(&cluster.nodes()[0]);
    aws::create_table(&client, aws::table("numbers", &[("n", "S")])).await;
    aws::sqs(&client, "CreateQueue", json!({"QueueName": "numbers", "Attributes": {"VisibilityTimeout": "3600"}}))
        .await;
}

/// Does what would give a Redis head a new format, and returns whether a long member was accepted.
pub async fn change_set(node: &Node) -> bool {
    let client = &mut redis::dial(&Default::default(), &node.redis_address()).await;
    let [kept, long] = [3_000, 5_000].map(|bytes| "m".repeat(bytes));
    let replies = redis::pipeline(client, &format!("SADD set {kept} short; SREM set short; SCARD set")).await;
    assert!(replies.ends_with("; 1; 1"), "{replies}");
    // Release 0.4 refuses SETBIT, but must read what the new release wrote.
    let replies = redis::pipeline(client, "SETRANGE bits 9000 a; SETBIT bits 40001 1; GETRANGE bits 9000 -1").await;
    assert!(replies.ends_with("; a"), "{replies}");
    redis::text(client, &format!("SADD long {long}")).await == "1"
}

/// Returns which of the four protocols acknowledged the number.
async fn write(node: &Node, number: &str) -> [bool; 4] {
    let (dialer, client) = (Default::default(), aws_client(node));
    let push = async {
        redis::try_dial(&dialer, &node.redis_address()).await.ok()?.call(["RPUSH", "numbers", number]).await.ok()
    };
    [
        etcd::dial(&dialer, &node.etcd_address()).call(etcd::put(number.to_owned(), "")).await.is_ok(),
        matches!(push.await, Some(drover_resp::Reply::Integer(_))),
        client.dynamodb("PutItem", json!({"TableName": "numbers", "Item": {"n": {"S": number}}})).await.is_ok(),
        client.sqs("SendMessage", json!({"QueueUrl": QUEUE, "MessageBody": number})).await.is_ok(),
    ]
}

async fn read(node: &Node) -> [Vec<String>; 4] {
    let (dialer, client, text) =
        (Default::default(), aws_client(node), |value: &Value| value.as_str().unwrap().to_owned());
    let keys = etcd::dial(&dialer, &node.etcd_address()).call(etcd::range_all()).await.unwrap().kvs;
    let list = redis::text(&mut redis::dial(&dialer, &node.redis_address()).await, "LRANGE numbers 0 -1").await;
    let items = aws::all_items(&client, "Scan", json!({"TableName": "numbers"})).await;
    let (mut bodies, receive) = (Vec::new(), json!({"QueueUrl": QUEUE, "MaxNumberOfMessages": 10}));
    while let Some(messages) = aws::sqs(&client, "ReceiveMessage", receive.clone()).await["Messages"].as_array()
        && !messages.is_empty()
    {
        bodies.extend(messages.iter().map(|message| text(&message["Body"])));
    }
    [
        keys.iter().map(|kv| String::from_utf8_lossy(&kv.key).into()).collect(),
        list.trim_matches(['[', ']']).split(", ").map(str::to_owned).collect(),
        items.iter().map(|item| text(&item["n"]["S"])).collect(),
        bodies,
    ]
}

/// Writes until `stop`, and asserts that each acknowledged write is there once.
pub async fn run(cluster: &Cluster, stop: &CancellationToken) {
    let mut acknowledged: [BTreeSet<String>; 4] = Default::default();
    for (number, node) in cluster.nodes().iter().cycle().enumerate().take_while(|_| !stop.is_cancelled()) {
        for (numbers, is_acknowledged) in acknowledged.iter_mut().zip(write(node, &number.to_string()).await) {
            numbers.extend(is_acknowledged.then(|| number.to_string()));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for (acknowledged, stored) in acknowledged.iter().zip(read(&cluster.nodes()[0]).await) {
        let distinct = BTreeSet::from_iter(stored.iter().cloned());
        assert!(acknowledged.len() > 100, "only {} writes", acknowledged.len());
        assert_eq!((acknowledged - &distinct, distinct.len()), (BTreeSet::new(), stored.len()));
    }
}
