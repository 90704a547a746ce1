//! Runs the `fifo` workload on one SQS queue. A receive's `messages` are also the requests that delete them.

use std::collections::VecDeque;

use drover_aws::client::Service::Sqs;
use drover_checkers::history::{ClientInfo, Completion, Recorder};
use drover_client::Error;
use drover_workloads::perform::failed;
use serde_json::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use super::{AwsClient, number};
use crate::workload::Request;

pub const QUEUE: &str = "jobs.fifo";
/// The node reads only the last part.
const QUEUE_URL: &str = "http://localhost/123456789012/jobs.fifo";
const VISIBILITY_S: u64 = 2;
/// The group and body of the message whose rows show where to split the queue. The history omits it.
const SEED: &str = "seed";
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);

pub async fn create(client: &AwsClient) -> Result<(), Error> {
    let attributes = json!({"FifoQueue": "true", "VisibilityTimeout": VISIBILITY_S.to_string()});
    client.call(Sqs, "CreateQueue", &json!({"QueueName": QUEUE, "Attributes": attributes})).await?;
    client.call(Sqs, "SendMessage", &message(SEED, SEED)).await?;
    let hide = json!({"QueueUrl": QUEUE_URL, "VisibilityTimeout": 43_000});
    client.call(Sqs, "ReceiveMessage", &hide).await.map(drop)
}

fn message(group: &str, body: &str) -> Value {
    json!({"QueueUrl": QUEUE_URL, "MessageGroupId": group, "MessageBody": body, "MessageDeduplicationId": body})
}

pub async fn fifo(client: &AwsClient, Request { f, value }: &Request) -> Result<Completion, Error> {
    let mut completion = Completion::ok(value.clone());
    match *f {
        "send" => {
            let element = value["element"].as_u64().expect("a send has an element");
            let input = message(&value["group"].to_string(), &element.to_string());
            client.call_idempotent(Sqs, "SendMessage", &input, element).await?;
        }
        "delete" => {
            client
                .call(Sqs, "DeleteMessage", &json!({"QueueUrl": QUEUE_URL, "ReceiptHandle": value["receipt"]}))
                .await?;
        }
        _ => {
            let input = json!({
                "QueueUrl": QUEUE_URL, "MaxNumberOfMessages": value["limit"], "WaitTimeSeconds": value["wait_s"],
                "MessageSystemAttributeNames": ["All"],
            });
            let output = client.call(Sqs, "ReceiveMessage", &input).await?;
            let messages = output["Messages"].as_array().into_iter().flatten();
            completion.value["messages"] = messages.map(delivery).collect::<Result<_, _>>()?;
        }
    }
    Ok(completion)
}

fn delivery(message: &Value) -> Result<Value, Error> {
    let attributes = &message["Attributes"];
    Ok(json!({
        "element": number(&message["Body"])?,
        "group": number(&attributes["MessageGroupId"])?,
        "sequence": number(&attributes["SequenceNumber"])?,
        "count": number(&attributes["ApproximateReceiveCount"])?,
        "receipt": message["ReceiptHandle"],
    }))
}

/// Receives and deletes until a poll that outlasts the visibility timeout finds nothing.
pub async fn drain(client: &AwsClient, recorder: &Recorder, who: &ClientInfo) -> Result<(), String> {
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    let mut received = VecDeque::new();
    while Instant::now() < deadline {
        let request = match received.pop_front() {
            Some(value) => Request { f: "delete", value },
            // Cluster time can run at half speed after a clock fault.
            None => Request { f: "receive", value: json!({"limit": 10, "wait_s": 3 * VISIBILITY_S}) },
        };
        recorder.invoke(who, request.f, request.value.clone());
        let ended = fifo(client, &request).await.unwrap_or_else(|error| failed(&request.value, &error));
        recorder.end(who, request.f, ended.clone());
        match ended.value["messages"].as_array() {
            Some(messages) if messages.is_empty() => return Ok(()),
            Some(messages) => received.extend(messages.iter().cloned()),
            None if ended.error.is_some() => sleep(Duration::from_millis(100)).await,
            None => {}
        }
    }
    Err(format!("the queue was not empty after {DRAIN_TIMEOUT:?}"))
}
