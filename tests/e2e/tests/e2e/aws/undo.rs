//! Browsing and reverting tables and queues through the CLI.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use drover_client::Timestamp;
use drover_testkit::Cluster;
use futures::StreamExt;

use super::*;
use crate::cli::Cli;

struct Fixture {
    aws: Aws,
    client: Client,
    cli: Cli,
    keyspace: &'static str,
}

fn order(id: usize, state: &str) -> Value {
    json!({"id": {"N": id.to_string()}, "state": {"S": state}, "text": {"S": "x".repeat(4096)}})
}

fn index(name: &str) -> Value {
    let keys = json!([{"AttributeName": "state", "KeyType": "HASH"}]);
    json!({"IndexName": name, "KeySchema": keys, "Projection": {"ProjectionType": "ALL"}})
}

fn types() -> Value {
    table("orders", &[("id", "N"), ("state", "S")])["AttributeDefinitions"].take()
}

impl Fixture {
    async fn new(keyspace: &'static str) -> Self {
        let aws = Aws::start(Cluster::builder().nodes(1).with_tls()).await;
        Self { client: aws.client(1), cli: Cli::of(&aws.cluster), aws, keyspace }
    }

    async fn with_orders(count: usize) -> Self {
        let fixture = Self::new("dynamodb").await;
        let mut input = table("orders", &[("id", "N")]);
        input["AttributeDefinitions"] = types();
        input["GlobalSecondaryIndexes"] = json!([index("by-state")]);
        create_table(&fixture.client, input).await;
        fixture.put(0..count, "good").await;
        fixture
    }

    async fn now(&self) -> Timestamp {
        self.aws.native().await.now().await.unwrap()
    }

    async fn run(&self, line: &str) -> Vec<Value> {
        let result = self.cli.run(&format!("{line} --keyspace {} --json --timeout 2m", self.keyspace)).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
        result.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Counts the outcomes other than `unchanged`.
    async fn revert(&self, options: &str) -> Value {
        let lines = self.run(&format!("revert {options} --yes --list")).await;
        tally(lines.iter().filter_map(|line| line["outcome"].as_str()))
    }

    /// Restores the present state as the keyspace `old`.
    async fn back_up(&self) {
        let repository = self.aws.cluster.dir().join("backups");
        self.cli.text(&format!("backup create {} --timeout 2m", repository.display())).await;
        self.run(&format!("restore {} --to-keyspace old", repository.display())).await;
    }

    async fn orders(&self, operation: &str, mut input: Value) {
        input["TableName"] = "orders".into();
        dynamodb(&self.client, operation, input).await;
    }

    async fn put(&self, ids: Range<usize>, state: &str) {
        for ids in Vec::from_iter(ids).chunks(25) {
            let puts = Value::from_iter(ids.iter().map(|id| json!({"PutRequest": {"Item": order(*id, state)}})));
            dynamodb(&self.client, "BatchWriteItem", json!({"RequestItems": {"orders": puts}})).await;
        }
    }

    /// Counts the items in each state, on which the table and its index must agree.
    async fn states(&self, name: &str, index: &str) -> Value {
        let scan = async |index: Option<&str>| {
            let mut items = all_items(&self.client, "Scan", json!({"TableName": name, "IndexName": index})).await;
            items.sort_by_cached_key(|item| item["id"].to_string());
            items
        };
        let items = scan(None).await;
        assert!(items == scan(Some(index)).await, "index {index} differs from table {name}");
        tally(items.iter().filter_map(|item| item["state"]["S"].as_str()))
    }

    /// Receives and deletes up to `count` messages, and returns their numbers.
    async fn consume(&self, queue: &str, count: usize) -> Vec<usize> {
        let mut numbers = Vec::new();
        while numbers.len() < count {
            let input = json!({"QueueUrl": queue, "MaxNumberOfMessages": 10.min(count - numbers.len())});
            let reply = sqs(&self.client, "ReceiveMessage", input).await;
            let mut entries = Vec::new();
            let Some(messages) = reply["Messages"].as_array() else { break };
            for message in messages {
                numbers.push(message["Body"].as_str().unwrap().trim().parse().unwrap());
                entries.push(json!({"Id": message["MessageId"], "ReceiptHandle": message["ReceiptHandle"]}));
            }
            sqs(&self.client, "DeleteMessageBatch", json!({"QueueUrl": queue, "Entries": entries})).await;
        }
        numbers
    }
}

fn tally<'a>(words: impl Iterator<Item = &'a str>) -> Value {
    let mut counts = BTreeMap::<_, usize>::new();
    words.for_each(|word| *counts.entry(word).or_default() += 1);
    json!(counts)
}

/// Creates a queue unless it exists, and sends numbers that are padded to `bytes`. A FIFO queue gets them in order.
pub async fn fill(client: &Client, queue: &str, numbers: Range<usize>, bytes: usize) {
    let (attributes, senders) = match queue.ends_with(".fifo") {
        true => (json!({"FifoQueue": "true", "ContentBasedDeduplication": "true"}), 1),
        false => (json!({}), 50),
    };
    sqs(client, "CreateQueue", json!({"QueueName": queue, "Attributes": attributes})).await;
    let entry = |id: usize| json!({"Id": id.to_string(), "MessageBody": format!("{id:bytes$}"), "MessageGroupId": "a"});
    let send = |ids: Vec<usize>| async move {
        let entries = Value::from_iter(ids.into_iter().map(entry));
        sqs(client, "SendMessageBatch", json!({"QueueUrl": queue, "Entries": entries})).await;
    };
    futures::stream::iter(numbers).chunks(10).for_each_concurrent(senders, send).await;
}

async fn undo_bad_update(count: usize, from_backup: bool) {
    let f = Fixture::with_orders(count).await;
    let mut source = format!("--to {}", f.now().await);
    if from_backup {
        f.back_up().await;
        source = "--from-keyspace old".into();
    }
    f.put(0..count - 10, "bad").await;
    f.put(count..count + 3, "bad").await;
    f.orders("DeleteItem", json!({"Key": {"id": {"N": "20"}}})).await;
    let options = format!("--key orders {source} --until {}", f.now().await);
    f.orders("DeleteItem", json!({"Key": {"id": {"N": "21"}}})).await;
    f.put(0..5, "busy").await;

    assert_eq!(f.revert(&format!(r#"{options} --item {{"id":22}}"#)).await, json!({"replaced": 1}));
    let expected = json!({"created": 1, "deleted": 3, "newer": 6, "replaced": count - 18});
    assert_eq!(f.revert(&format!("{options} --dry-run")).await, expected);
    let client = async {
        loop {
            f.put(0..5, "busy").await;
        }
    };
    let update = json!({"AttributeDefinitions": types(), "GlobalSecondaryIndexUpdates": [{"Create": index("later")}]});
    f.orders("UpdateTable", update).await;
    tokio::select! {
        outcomes = f.revert(&options) => assert_eq!(outcomes, expected),
        () = client => {}
    }
    wait_active(&f.client, "orders").await;
    for index in ["by-state", "later"] {
        assert_eq!(f.states("orders", index).await, json!({"busy": 5, "good": count - 6}));
    }
    assert_eq!(f.revert(&options).await, json!({"newer": 6}));
    assert_eq!(f.revert(&format!("{options} --as copy")).await, json!({"created": count + 1}));
    assert_eq!(f.revert("--key orders --to 1ms --as copy").await, json!({"lost": 1}));
    assert_eq!(f.states("copy", "by-state").await, json!({"good": count}));

    assert_eq!(f.run("objects list").await[1]["attributes"]["indexes"], "by-state, later");
    assert_eq!(f.run("objects show copy").await.len(), 1 + count);
    let item = &f.run(r#"objects show orders --item {"id":{"N":"22"}}"#).await[1]["value"];
    assert_eq!(serde_json::from_str::<Value>(item.as_str().unwrap()).unwrap(), order(22, "good"));
    let versions = f.run(r#"history orders --item {"id":"22"}"#).await;
    assert_eq!(Vec::from_iter(versions.iter().map(|version| version["value"] == *item)), [true, false, true]);
    for key in ["22", "{}", r#"{"id":"x"}"#, r#"{"id":0.1}"#, r#"{"id":{"S":"1"}}"#, r#"{"id":1,"more":1}"#] {
        let error = f.cli.run(&format!("objects show orders --keyspace dynamodb --item {key}")).await.err;
        assert!(error.contains(r#"write it like {"id":{"N":"..."}}"#), "{key}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_update_of_an_indexed_table_is_undone_while_a_client_writes() {
    undo_bad_update(300, false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_bad_update_of_a_large_table_is_undone_from_a_backup() {
    undo_bad_update(3000, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_table_returns_unless_a_client_has_used_its_name_since() {
    let f = Fixture::with_orders(5).await;
    f.orders("UpdateTimeToLive", json!({"TimeToLiveSpecification": {"AttributeName": "end", "Enabled": true}})).await;
    f.back_up().await;
    let mut item = order(9, "short");
    let end_s = f.now().await.physical().unix_ms() / 1000 + 8;
    item["end"] = json!({"N": end_s.to_string()});
    f.orders("PutItem", json!({"Item": item})).await;
    let to = f.now().await;
    f.orders("DeleteTable", json!({})).await;
    create_table(&f.client, table("other", &[("id", "N")])).await;
    let until = f.now().await;
    tokio::time::sleep(Duration::from_secs((end_s + 1).saturating_sub(until.physical().unix_ms() / 1000))).await;

    // The second revert finishes the table that the first has created after the cutoff.
    let options = format!("--to {to} --until {until}");
    assert_eq!(f.revert(&format!(r#"--key orders {options} --item {{"id":1}}"#)).await, json!({"created": 2}));
    assert_eq!(f.revert(&format!("--all {options}")).await, json!({"created": 4, "kept": 1, "lost": 1}));
    assert_eq!(f.states("orders", "by-state").await, json!({"good": 5}));
    assert_eq!(f.revert(&format!("--key orders {options} --as other")).await, json!({"lost": 1}));

    for (operation, input) in [("DeleteTable", json!({})), ("CreateTable", table("orders", &[("id", "S")]))] {
        f.orders(operation, input).await;
        for options in [&options, &format!("--from-keyspace old --until {until}")] {
            assert_eq!(f.revert(&format!("--key orders {options}")).await, json!({"newer": 1}), "{operation}");
        }
    }
    assert_eq!(f.revert(&format!("--key orders --to {to}")).await, json!({"lost": 1}));
    f.orders("DeleteTable", json!({})).await;
    assert_eq!(f.revert("--key orders --from-keyspace old").await, json!({"created": 6}));
    assert_eq!(f.states("orders", "by-state").await, json!({"good": 5}));
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_the_purged_messages_return_and_only_once() {
    let f = Fixture::new("sqs").await;
    let queue = "jobs.fifo";
    fill(&f.client, queue, 0..290, 4096).await;
    let options = format!("--key {queue} --to {}", f.now().await);
    assert_eq!(f.consume(queue, 2).await, [0, 1]);
    fill(&f.client, queue, 290..300, 4096).await;
    assert_eq!(f.revert(&options).await, json!({"lost": 2}));
    sqs(&f.client, "PurgeQueue", json!({"QueueUrl": queue})).await;
    fill(&f.client, queue, 300..301, 1).await;

    assert_eq!(f.revert(&options).await, json!({"created": 298, "lost": 2}));
    assert_eq!(f.run("objects show jobs.fifo").await.len(), 1 + 299);
    assert_eq!(f.consume(queue, 3).await, [300, 2, 3]);
    assert_eq!(f.revert(&options).await, json!({"lost": 2}));
    assert_eq!(f.consume(queue, 999).await, Vec::from_iter(4..300));
    let until = f.now().await;
    sqs(&f.client, "PurgeQueue", json!({"QueueUrl": queue})).await;
    assert_eq!(f.revert(&format!("{options} --until {until}")).await, json!({"newer": 1}));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_deleted_queue_return_into_an_existing_one() {
    let f = Fixture::new("sqs").await;
    fill(&f.client, "jobs", 0..3, 1).await;
    sqs(&f.client, "SendMessage", json!({"QueueUrl": "jobs", "MessageBody": "3", "DelaySeconds": 900})).await;
    sqs(&f.client, "ReceiveMessage", json!({"QueueUrl": "jobs", "VisibilityTimeout": 900})).await;
    let shown = f.run("objects show jobs").await;
    assert_eq!(Vec::from_iter(shown[1..].iter().map(|one| &one["attributes"]["receives"])), ["1", "0", "0", "0"]);
    let counts = &f.run("objects list").await[0]["attributes"];
    assert_eq!([&counts["visible"], &counts["in_flight"], &counts["delayed"]], ["2", "1", "1"]);

    let history = format!("--key jobs --to {}", f.now().await);
    let backup = "--key jobs --from-keyspace old";
    f.back_up().await;
    assert_eq!(f.consume("jobs", 1).await, [1]);
    assert_eq!(f.revert(backup).await, json!({"lost": 1}));
    sqs(&f.client, "DeleteQueue", json!({"QueueUrl": "jobs"})).await;
    assert_eq!(f.revert(&format!("{history} --as copy")).await, json!({"lost": 1}));
    for queue in ["jobs", "copy", "copy.fifo"] {
        fill(&f.client, queue, 0..0, 1).await;
    }
    assert_eq!(f.revert(&history).await, json!({"created": 3, "lost": 1}));
    assert_eq!(f.revert(backup).await, json!({"created": 1}));
    assert_eq!(f.consume("jobs", 9).await, [0, 2, 3, 1]);
    assert_eq!(f.revert(&format!("{history} --as copy.fifo")).await, json!({"lost": 1}));
    assert_eq!(f.revert(&format!("{history} --as copy")).await, json!({"created": 4}));
    assert_eq!(f.consume("copy", 9).await, [0, 1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_queue_returns_with_its_attributes_tags_and_messages() {
    let f = Fixture::new("sqs").await;
    fill(&f.client, "jobs", 0..3, 1).await;
    sqs(&f.client, "SetQueueAttributes", json!({"QueueUrl": "jobs", "Attributes": {"VisibilityTimeout": "77"}})).await;
    sqs(&f.client, "TagQueue", json!({"QueueUrl": "jobs", "Tags": {"team": "a"}})).await;
    let to = f.now().await;
    let history = format!("--key jobs --to {to}");
    sqs(&f.client, "DeleteQueue", json!({"QueueUrl": "jobs"})).await;
    assert_eq!(f.revert(&format!("{history} --dry-run")).await, json!({"created": 4}));
    assert_eq!(f.revert(&format!("{history} --until {to}")).await, json!({"newer": 1}));

    let until = f.now().await;
    assert_eq!(f.revert(&history).await, json!({"created": 4}));
    assert_eq!(f.consume("jobs", 9).await, [0, 1, 2]);
    assert_eq!(f.revert(&history).await, json!({}));
    let request = json!({"QueueUrl": "jobs", "AttributeNames": ["VisibilityTimeout"]});
    assert_eq!(sqs(&f.client, "GetQueueAttributes", request).await["Attributes"]["VisibilityTimeout"], "77");
    assert_eq!(sqs(&f.client, "ListQueueTags", json!({"QueueUrl": "jobs"})).await["Tags"], json!({"team": "a"}));

    // A resumed revert must not undo a later deletion, and deliver the messages again.
    sqs(&f.client, "DeleteQueue", json!({"QueueUrl": "jobs"})).await;
    assert_eq!(f.revert(&format!("{history} --until {until}")).await, json!({"newer": 1}));
}
