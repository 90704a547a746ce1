//! Tables and queues through an operator's work: moves, restores, drops, restarts and upgrades.

use bytes::Bytes;
use drover_client::{Interval, NodeId, ScanQuery};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::Churn;
use futures::TryStreamExt;
use serde_json::{Value, json};

use super::{Aws, Client, all_items, create_table, dynamodb, sqs, table, wait_active};
use crate::admission::wait_metric;
use crate::cli::Cli;

const ITEMS: usize = 60;
const GROUPS: usize = 5;
/// The messages of each group.
const ROUNDS: usize = 4;

fn order(id: usize, round: usize) -> Value {
    json!({"id": {"N": id.to_string()}, "state": {"S": format!("state-{}", (id + round) % 7)}})
}

fn index(name: &str) -> Value {
    let keys = json!([{"AttributeName": "state", "KeyType": "HASH"}, {"AttributeName": "id", "KeyType": "RANGE"}]);
    json!({"IndexName": name, "KeySchema": keys, "Projection": {"ProjectionType": "ALL"}})
}

async fn write_orders(client: &Client, round: usize) {
    for id in 0..ITEMS {
        dynamodb(client, "PutItem", json!({"TableName": "orders", "Item": order(id, round)})).await;
    }
}

async fn assert_orders(client: &Client, index: Option<&str>, round: usize) {
    let mut items = all_items(client, "Scan", json!({"TableName": "orders", "IndexName": index, "Limit": 17})).await;
    items.sort_by_key(|item| item["id"]["N"].as_str().unwrap().parse::<usize>().unwrap());
    assert_eq!(items, (0..ITEMS).map(|id| order(id, round)).collect::<Vec<_>>(), "{index:?}");
}

async fn receive(client: &Client, queue: &Value) -> Value {
    sqs(client, "ReceiveMessage", json!({"QueueUrl": queue, "VisibilityTimeout": 3600})).await["Messages"][0].clone()
}

/// Receives the message of this round from each group.
async fn receive_round(client: &Client, queue: &Value, round: usize) -> Vec<Value> {
    let mut messages = Vec::new();
    for _ in 0..GROUPS {
        messages.push(receive(client, queue).await);
    }
    messages.sort_by_key(|message| message["Body"].to_string());
    for (group, message) in messages.iter().enumerate() {
        assert_eq!(message["Body"], format!("{group}-{round}"));
    }
    messages
}

/// Checks what the previous round has left, and then changes every item and replaces the messages in flight.
async fn advance(client: &Client, queue: &Value, in_flight: &mut Vec<Value>, round: usize) {
    assert_orders(client, None, round - 1).await;
    assert_orders(client, Some("by-state"), round - 1).await;
    write_orders(client, round).await;
    assert_orders(client, Some("by-state"), round).await;
    assert_eq!(receive(client, queue).await, Value::Null, "each group has a message in flight");
    for message in in_flight.iter() {
        sqs(client, "DeleteMessage", json!({"QueueUrl": queue, "ReceiptHandle": message["ReceiptHandle"]})).await;
    }
    *in_flight = receive_round(client, queue, round).await;
}

/// Cuts the rows of `name` into four routes that alternate between the groups. Returns the boundaries.
async fn scatter(churn: &Churn, name: &'static str) -> [Bytes; 3] {
    let rows = churn.client.scan(ScanQuery::new(Interval::prefix(name))).into_stream();
    let rows: Vec<_> = rows.try_collect().await.unwrap();
    let keys = [1, rows.len() / 3, rows.len() * 2 / 3].map(|index| rows[index].key.clone());
    for key in &keys {
        let home = churn.split(key).await.unwrap();
        churn.place(key, *churn.groups.iter().find(|group| **group != home).unwrap()).await.unwrap();
    }
    keys
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_index_and_messages_in_flight_survive_a_move_a_merge_and_a_restore() {
    let (source, target) = tokio::join!(Aws::single(), Aws::single());
    let client = &source.client(1);
    let types = table("orders", &[("id", "N"), ("state", "S")])["AttributeDefinitions"].take();
    let mut input = table("orders", &[("id", "N")]);
    input["AttributeDefinitions"] = types.clone();
    input["GlobalSecondaryIndexes"] = json!([index("by-state")]);
    create_table(client, input).await;
    write_orders(client, 0).await;
    let input =
        json!({"QueueName": "jobs.fifo", "Attributes": {"FifoQueue": "true", "ContentBasedDeduplication": "true"}});
    let queue = &sqs(client, "CreateQueue", input).await["QueueUrl"];
    for (round, group) in (0..ROUNDS * GROUPS).map(|number| (number / GROUPS, number % GROUPS)) {
        let input =
            json!({"QueueUrl": queue, "MessageGroupId": group.to_string(), "MessageBody": format!("{group}-{round}")});
        sqs(client, "SendMessage", input).await;
    }
    let in_flight = &mut receive_round(client, queue, 0).await;

    let tables = source.churn().await;
    let queues = source.churn_sqs().await;
    let boundaries = [(&tables, scatter(&tables, "orders").await), (&queues, scatter(&queues, "jobs").await)];
    let routes = Cli::of(&source.cluster).text("route list").await;
    assert!(routes.contains("[dynamodb]orders (row ") && routes.contains("[sqs]jobs.fifo (row "), "{routes}");
    advance(client, queue, in_flight, 1).await;
    for (churn, keys) in boundaries {
        for key in keys {
            churn.merge(&key).await.unwrap();
        }
    }
    advance(client, queue, in_flight, 2).await;

    let repository = source.cluster.dir().join("backups");
    for (aws, verb) in [(&source, "backup create"), (&target, "restore")] {
        Cli::of(&aws.cluster).text(&format!("{verb} {} --timeout 60s", repository.display())).await;
    }
    target.wait_serving().await;
    let client = &target.client(1);
    advance(client, queue, in_flight, 3).await;

    // The background tasks have started again after the restore.
    let updates = json!([{"Create": index("later")}]);
    let input = json!({"TableName": "orders", "AttributeDefinitions": types, "GlobalSecondaryIndexUpdates": updates});
    dynamodb(client, "UpdateTable", input).await;
    wait_active(client, "orders").await;
    assert_orders(client, Some("later"), 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_detached_keyspace_refuses_requests_and_a_dropped_one_returns_empty() {
    let aws = Aws::single().await;
    let cli = Cli::of(&aws.cluster);
    let client = aws.client(1);
    create_table(&client, table("orders", &[("id", "N")])).await;
    let put = async || client.dynamodb("PutItem", json!({"TableName": "orders", "Item": order(0, 0)})).await;
    put().await.unwrap();
    assert_eq!(cli.run("keyspace detach dynamodb --timeout 1m").await.code, 0);
    let error = put().await.unwrap_err();
    assert!(!error.is_retryable() && error.to_string().contains("drover keyspace attach dynamodb"), "{error}");
    sqs(&client, "ListQueues", json!({})).await;
    assert_eq!(cli.run("keyspace drop dynamodb --yes --timeout 1m").await.code, 0);
    aws.wait_serving().await;
    assert_eq!(put().await.unwrap_err().kind(), Some("ResourceNotFoundException"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_long_poll_ends_when_its_client_leaves_or_its_node_stops() {
    let aws = Aws::single().await;
    let client = aws.client(1);
    let node = aws.cluster.node(NodeId(1));
    let queue = &sqs(&client, "CreateQueue", json!({"QueueName": "jobs"})).await["QueueUrl"];
    let poll = || sqs(&client, "ReceiveMessage", json!({"QueueUrl": queue, "WaitTimeSeconds": 20}));
    let series = r#"drover_protocol_calls_in_flight{method="ReceiveMessage""#;
    let wait_polls = async |count: u64| wait_metric(&node.admin_address(), series, |open| open == count).await;
    let started = std::time::Instant::now();
    tokio::select! {
        reply = poll() => panic!("the poll ended early: {reply}"),
        () = wait_polls(1) => {}
    }
    wait_polls(0).await;
    assert!(started.elapsed().as_secs() < 20, "the poll outlived its client");
    sqs(&client, "SendMessage", json!({"QueueUrl": queue, "MessageBody": "kept"})).await;
    assert_eq!(receive(&client, queue).await["Body"], "kept");

    let (reply, exit) = tokio::join!(poll(), async {
        wait_polls(1).await;
        node.terminate(TIMEOUT).await.unwrap()
    });
    assert!(reply["Messages"][0].is_null() && exit.success(), "{reply}, {exit}");
}
