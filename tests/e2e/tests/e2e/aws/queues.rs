//! SQS across nodes and groups. The crate's own tests cover the rules of a queue.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use drover_client::ScanQuery;
use drover_testkit::Cluster;
use drover_types::{GroupId, Interval, NodeId};
use futures::TryStreamExt;
use futures::future::join_all;
use tokio::time::sleep;

use super::*;
use crate::cli::Cli;
use crate::port::wait_rows;
use crate::redis::forwarding::forwarded;

/// A queue on one node.
struct Queue(Client, &'static str);

impl Queue {
    async fn create(client: Client, name: &'static str, mut attributes: Value) -> Self {
        if name.ends_with(".fifo") {
            attributes["FifoQueue"] = "true".into();
            attributes["ContentBasedDeduplication"] = "true".into();
        }
        sqs(&client, "CreateQueue", json!({"QueueName": name, "Attributes": attributes})).await;
        Self(client, name)
    }

    async fn call(&self, operation: &str, mut input: Value) -> Value {
        input["QueueUrl"] = self.1.into();
        sqs(&self.0, operation, input).await
    }

    async fn send(&self, group: &str, number: usize) -> Value {
        self.call("SendMessage", json!({"MessageBody": format!("{group} {number}"), "MessageGroupId": group})).await
    }

    async fn receive(&self, wait_s: u64, timeout_s: u64) -> Vec<Value> {
        let input = json!({"MaxNumberOfMessages": 3, "WaitTimeSeconds": wait_s, "VisibilityTimeout": timeout_s});
        self.call("ReceiveMessage", input).await["Messages"].as_array().cloned().unwrap_or_default()
    }

    /// Sends a multiple of 500 messages.
    async fn fill(&self, count: usize) {
        for round in 0..count / 500 {
            let entry = |batch, id| json!({"Id": format!("{id}"), "MessageBody": format!("{round} {batch} {id}"), "MessageGroupId": "a"});
            let entries = |batch| Value::from_iter((0..10).map(|id| entry(batch, id)));
            join_all((0..50).map(|batch| self.call("SendMessageBatch", json!({"Entries": entries(batch)})))).await;
        }
    }

    /// Sets the retention period, and waits until all messages have it. Returns when each expires, in Unix seconds.
    async fn retain(&self, aws: &Aws, seconds: &str) -> Vec<u64> {
        self.call("SetQueueAttributes", json!({"Attributes": {"MessageRetentionPeriod": seconds}})).await;
        let rows = aws.native().await.keyspace("sqs").await.unwrap();
        let head = format!("{}\0\x01", self.1);
        let generation = rows.get(head.clone()).await.unwrap().unwrap().value.slice(1..9);
        let key = |kind: &[u8]| [head.as_bytes(), b"g", &generation, kind].concat();
        let is_done = async || rows.get(key(b"r")).await.unwrap().map_or(Ok(()), |_| Err("in progress"));
        wait_until("the new retention period", 20 * TIMEOUT, is_done).await.unwrap();
        let bodies = rows.scan(ScanQuery::new(Interval::prefix(key(b"b")))).into_stream();
        bodies.map_ok(|body| body.version.expire_at.unwrap().physical().unix_ms() / 1000).try_collect().await.unwrap()
    }

    async fn visible(&self) -> Value {
        let name = "ApproximateNumberOfMessages";
        self.call("GetQueueAttributes", json!({"AttributeNames": [name]})).await["Attributes"][name].take()
    }
}

/// Runs a producer and two consumers on each node. Every message must arrive once, and in order if the queue is FIFO.
async fn compete(aws: &Aws, name: &'static str, per_group: usize) {
    let queues = join_all([1, 2, 3].map(|node| Queue::create(aws.client(node), name, json!({})))).await;
    let seen = Mutex::new(BTreeMap::<String, Vec<usize>>::new());
    let started = Instant::now();
    let produce = async |(queue, group): (&Queue, &str)| {
        for number in 0..per_group {
            queue.send(group, number).await;
        }
    };
    let consume = async |queue: &Queue| {
        while seen.lock().unwrap().values().flatten().count() < 3 * per_group {
            assert!(started.elapsed() < 6 * TIMEOUT, "messages are missing: {seen:?}");
            for message in queue.receive(1, 3600).await {
                let (group, number) = message["Body"].as_str().unwrap().split_once(' ').unwrap();
                seen.lock().unwrap().entry(group.into()).or_default().push(number.parse().unwrap());
                queue.call("DeleteMessage", json!({"ReceiptHandle": message["ReceiptHandle"]})).await;
            }
        }
    };
    tokio::join!(
        join_all(queues.iter().zip(["a", "b", "c"]).map(&produce)),
        join_all(queues.iter().chain(&queues).map(&consume)),
    );
    for mut numbers in seen.into_inner().unwrap().into_values() {
        if !name.ends_with(".fifo") {
            numbers.sort_unstable();
        }
        assert_eq!(numbers, Vec::from_iter(0..per_group), "{name}");
    }
    assert_ne!(join_all([1, 2, 3].map(|node| forwarded(&aws.cluster, node, "ran"))).await, [0; 3]);
}

/// A message is delayed, times out and becomes a dead letter in another group, while long polls wait on other nodes.
async fn dead_letter(aws: &Aws) {
    let dead = Queue::create(aws.client(3), "dead", json!({})).await;
    let policy = json!({"deadLetterTargetArn": "arn:aws:sqs:us-east-1:123456789012:dead", "maxReceiveCount": 1});
    let attributes = json!({"RedrivePolicy": policy.to_string(), "DelaySeconds": "1"});
    let producer = Queue::create(aws.client(1), "work", attributes).await;
    let consumer = Queue(aws.client(2), "work");
    let (first, sent) = tokio::join!(consumer.receive(20, 1), producer.send("a", 0));
    assert_eq!(first[0]["MessageId"], sent["MessageId"]);
    tokio::select! {
        again = consumer.receive(20, 1) => panic!("the poll ended with {again:?}"),
        letters = dead.receive(20, 0) => assert_eq!(letters[0]["MessageId"], sent["MessageId"]),
    }
    assert_eq!([consumer.visible().await, dead.visible().await], ["0", "1"]);

    dead.call("PurgeQueue", json!({})).await;
    let native = aws.native_sqs().await;
    wait_rows(&native, Interval::prefix("dead\0\x01g"), 0, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_on_three_nodes_share_queues_that_span_groups() {
    let aws = Aws::start(Cluster::builder().nodes(3).data_groups(2)).await;
    let churn = aws.churn_sqs().await;
    let after_head = b"jobs\0\x01g";
    let home = churn.split(after_head).await.unwrap();
    churn.place(after_head, *churn.groups.iter().find(|group| **group != home).unwrap()).await.unwrap();
    tokio::join!(compete(&aws, "jobs", 10), compete(&aws, "jobs.fifo", 10), dead_letter(&aws));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn receives_counts_and_listings_pass_many_expired_messages() {
    let aws = Aws::single().await;
    for (name, queues) in [("q", 1), ("q.fifo", 2)] {
        let queue = Queue::create(aws.client(1), name, json!({})).await;
        // One page passes at most 200,000 expired rows.
        queue.fill(210_000).await;
        sleep(Duration::from_secs(4)).await;
        // The FIFO group outlives its messages.
        queue.retain(&aws, "1").await;
        queue.retain(&aws, "3600").await;
        queue.send("a", 0).await;
        queue.send("a", 1).await;
        let counted = async || Some(queue.visible().await).filter(|count| count == "2").ok_or("another count");
        eventually("two messages to remain", counted).await;
        assert_eq!(queue.call("ListQueues", json!({})).await["QueueUrls"].as_array().unwrap().len(), queues);
        for body in ["a 0", "a 1"] {
            let message = &queue.call("ReceiveMessage", json!({})).await["Messages"][0];
            assert_eq!(message["Body"], body);
            queue.call("DeleteMessage", json!({"ReceiptHandle": message["ReceiptHandle"]})).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_queue_serves_while_its_dead_letter_queue_is_unavailable() {
    let aws = Aws::start(Cluster::builder().nodes(3).data_groups(2).set("limits.default_deadline_ms", 5_000)).await;
    let churn = aws.churn_sqs().await;
    let cli = Cli::of(&aws.cluster);
    churn.split(b"e").await.unwrap();
    churn.place(b"dead", GroupId(3)).await.unwrap();
    churn.place(b"work", GroupId(2)).await.unwrap();
    cli.text("group remove-replica 3 1 --timeout 1m").await;
    cli.text("group remove-replica 3 2 --timeout 1m").await;
    let dead = Queue::create(aws.client(1), "dead", json!({})).await;
    let policy = json!({"deadLetterTargetArn": "arn:aws:sqs:us-east-1:123456789012:dead", "maxReceiveCount": 1});
    let work = Queue::create(aws.client(1), "work", json!({"RedrivePolicy": policy.to_string()})).await;
    let letter = work.send("a", 0).await;
    assert_eq!(work.receive(0, 0).await.len(), 1);
    work.send("a", 1).await;

    aws.cluster.node(NodeId(3)).kill().unwrap();
    for group in [GroupId::DEFAULT, GroupId(2)] {
        aws.cluster.lead(group, NodeId(1), TIMEOUT).await.unwrap();
    }
    assert_eq!(Vec::from_iter(work.receive(0, 3600).await.iter().map(|message| &message["Body"])), ["a 1"]);
    aws.cluster.node(NodeId(3)).start().unwrap();
    aws.wait_serving().await;
    let moved = async || {
        assert_eq!(work.receive(1, 3600).await, [Value::Null; 0]);
        dead.receive(0, 3600).await.pop().ok_or("no dead letter")
    };
    assert_eq!(eventually("the dead letter", moved).await["MessageId"], letter["MessageId"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_retention_period_reaches_a_whole_backlog() {
    let aws = Aws::single().await;
    let tomorrow = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 86_400;
    for name in ["q", "q.fifo"] {
        let queue = Queue::create(aws.client(1), name, json!({"MessageRetentionPeriod": "3600"})).await;
        queue.fill(1_000).await;
        queue.receive(0, 7_200).await;
        assert_eq!(queue.retain(&aws, "1209600").await.iter().filter(|expiry| **expiry > tomorrow).count(), 1_000);
        assert_eq!(queue.visible().await, "997");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_receive_count_continues_along_a_chain_of_dead_letter_queues() {
    let aws = Aws::of(Cluster::builder().aws().start_alone(None).await.unwrap());
    aws.wait_serving().await;
    let client = aws.client(1);
    for (queue, dead) in [("a", "b"), ("b", "c"), ("c", "d")] {
        move_tasks::link(&client, queue, dead).await;
    }
    sqs(&client, "SendMessage", json!({"QueueUrl": "a", "MessageBody": "m"})).await;
    for (queue, count) in [("a", "1"), ("b", "2"), ("c", "3")] {
        let input = json!({"QueueUrl": queue, "VisibilityTimeout": 0, "WaitTimeSeconds": 1, "AttributeNames": ["All"]});
        let reply = sqs(&client, "ReceiveMessage", input.clone()).await;
        assert_eq!(reply["Messages"][0]["Attributes"]["ApproximateReceiveCount"], count);
        assert!(sqs(&client, "ReceiveMessage", input).await["Messages"][0].is_null());
    }
}
