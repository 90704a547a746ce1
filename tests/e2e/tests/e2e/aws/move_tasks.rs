//! SQS's message move tasks across nodes and groups. The crate's own tests cover their rules.

use std::time::Instant;

use drover_testkit::Cluster;
use drover_types::{GroupId, NodeId};
use futures::future::join_all;
use futures::{StreamExt, stream};

use super::*;

pub fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:us-east-1:123456789012:{queue}")
}

/// Creates a queue and its dead-letter queue.
pub async fn link(client: &Client, queue: &str, dead: &str) {
    for name in [queue, dead] {
        let attributes = json!({"FifoQueue": name.ends_with(".fifo").to_string()});
        sqs(client, "CreateQueue", json!({"QueueName": name, "Attributes": attributes})).await;
    }
    let policy = json!({"deadLetterTargetArn": arn(dead), "maxReceiveCount": 1}).to_string();
    sqs(client, "SetQueueAttributes", json!({"QueueUrl": queue, "Attributes": {"RedrivePolicy": policy}})).await;
}

/// Sends the numbers below `count`, padded to `bytes`. Each ten are a group.
pub async fn fill(client: &Client, queue: &str, count: usize, bytes: usize) {
    let entry = |number: usize| {
        json!({
            "Id": number.to_string(),
            "MessageBody": format!("{number:08}{}", " ".repeat(bytes - 8)),
            "MessageGroupId": (number / 10).to_string(),
            "MessageDeduplicationId": queue.ends_with(".fifo").then(|| number.to_string()),
        })
    };
    let batches = (0..count).step_by(10).map(|first| Value::from_iter((first..first + 10).map(entry)));
    let sends = batches.map(|entries| sqs(client, "SendMessageBatch", json!({"QueueUrl": queue, "Entries": entries})));
    stream::iter(sends).buffer_unordered(20).count().await;
}

/// Receives until the task has ended and the queue is empty.
async fn consume(client: &Client, queue: &str, dead: &str) -> Vec<usize> {
    let input = json!({"QueueUrl": queue, "MaxNumberOfMessages": 10, "VisibilityTimeout": 7200, "WaitTimeSeconds": 1});
    let mut numbers = Vec::new();
    let mut has_ended = false;
    let mut progressed = Instant::now();
    loop {
        let reply = sqs(client, "ReceiveMessage", input.clone()).await;
        let Some(messages) = reply["Messages"].as_array() else {
            if has_ended {
                return numbers;
            }
            assert!(progressed.elapsed() < 10 * TIMEOUT, "the task is stuck");
            has_ended = task(client, dead).await["Status"] != "RUNNING";
            continue;
        };
        progressed = Instant::now();
        let batch =
            Vec::from_iter(messages.iter().map(|one| one["Body"].as_str().unwrap()[..8].parse::<usize>().unwrap()));
        assert!(batch.is_sorted_by(|a, b| a / 10 != b / 10 || a < b), "{batch:?}");
        numbers.extend(batch);
        let entries = messages.iter().map(|one| json!({"Id": one["MessageId"], "ReceiptHandle": one["ReceiptHandle"]}));
        sqs(client, "DeleteMessageBatch", json!({"QueueUrl": queue, "Entries": Value::from_iter(entries)})).await;
    }
}

async fn task(client: &Client, dead: &str) -> Value {
    sqs(client, "ListMessageMoveTasks", json!({"SourceArn": arn(dead)})).await["Results"][0].clone()
}

/// Moves messages of 4 KB between groups, and kills the node that has begun. A single node restarts.
async fn interrupt(builder: ClusterBuilder, [queue, dead]: [&str; 2], count: usize, rate: Option<usize>) {
    let aws = Aws::start(builder.data_groups(2)).await;
    let churn = aws.churn_sqs().await;
    let client = aws.client(1);
    let last = aws.cluster.nodes().len() as u64;
    churn.split(b"e").await.unwrap();
    churn.place(b"dead", GroupId(3)).await.unwrap();
    churn.place(b"work", GroupId(2)).await.unwrap();
    link(&client, queue, dead).await;
    fill(&client, dead, count, 4096).await;
    let input = json!({"SourceArn": arn(dead), "DestinationArn": arn(queue), "MaxNumberOfMessagesPerSecond": rate});
    sqs(&client, "StartMessageMoveTask", input).await;
    let has_begun = async || {
        let task = task(&client, dead).await;
        if task["ApproximateNumberOfMessagesMoved"] == 0 { Err(task) } else { Ok(()) }
    };
    eventually("the first step", has_begun).await;
    aws.cluster.node(NodeId(1)).kill().unwrap();
    if last == 1 {
        aws.cluster.start_all(TIMEOUT).await.unwrap();
    }
    aws.wait_serving().await;

    let client = aws.client(last);
    let mut numbers = join_all((0..16).map(|_| consume(&client, queue, dead))).await.concat();
    numbers.sort_unstable();
    assert!(numbers.iter().copied().eq(0..count), "{} messages", numbers.len());
    let task = task(&client, dead).await;
    assert!(task["Status"] == "COMPLETED" && task["ApproximateNumberOfMessagesMoved"] == count, "{task}");
    assert_eq!(sqs(&client, "ReceiveMessage", json!({"QueueUrl": dead})).await, json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_finishes_the_task_of_a_dead_one() {
    interrupt(Cluster::builder().nodes(3), ["work.fifo", "dead.fifo"], 100, Some(25)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_task_moves_each_message_of_a_large_backlog_once_across_a_restart() {
    interrupt(Cluster::builder().nodes(1), ["work.fifo", "dead.fifo"], 5_000, None).await;
    interrupt(Cluster::builder().nodes(1), ["work", "dead"], 100_000, None).await;
}
