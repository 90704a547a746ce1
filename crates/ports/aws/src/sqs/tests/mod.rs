//! The operations on an in-memory transaction, whose clock the tests move.

mod fifo;
mod model;
mod requests;
mod standard;
mod tasks;

use serde_json::{Value, json};

use crate::sqs::fuzzing::Memory;
use crate::{Dialect, Result};

/// A service, and the queue that requests go to.
struct Fixture {
    sqs: Memory,
    queue: &'static str,
}

impl Fixture {
    fn new(queue: &'static str, attributes: Value) -> Self {
        let mut fixture = Self { sqs: Memory::new(), queue };
        fixture.create(queue, attributes);
        fixture
    }

    fn create(&mut self, queue: &str, mut attributes: Value) {
        if queue.ends_with(".fifo") {
            attributes["FifoQueue"] = "true".into();
            attributes["ContentBasedDeduplication"] = "true".into();
        }
        self.ok("CreateQueue", json!({"QueueName": queue, "Attributes": attributes}));
    }

    fn call(&mut self, operation: &str, mut body: Value) -> Result<Value> {
        body["QueueUrl"] = self.queue.into();
        self.sqs.call(operation, body)
    }

    #[track_caller]
    fn ok(&mut self, operation: &str, body: Value) -> Value {
        self.call(operation, body).unwrap()
    }

    fn set(&mut self, name: &str, value: &str) -> Result<Value> {
        self.call("SetQueueAttributes", json!({"Attributes": {name: value}}))
    }

    fn redrive(&mut self, target: &str, max_receives: usize) -> Result<Value> {
        let policy =
            json!({"deadLetterTargetArn": format!("arn:aws:sqs:r:1:{target}"), "maxReceiveCount": max_receives});
        self.set("RedrivePolicy", &policy.to_string())
    }

    /// Sends each word, to the group of its first letter.
    fn send(&mut self, words: &str) {
        for word in words.split(' ') {
            self.ok("SendMessage", json!({"MessageBody": word, "MessageGroupId": word[..1]}));
        }
    }

    fn receive_with(&mut self, body: Value) -> Vec<Value> {
        self.ok("ReceiveMessage", body)["Messages"].as_array().cloned().unwrap_or_default()
    }

    /// Receives up to `count` messages, which must be these words.
    #[track_caller]
    fn expect(&mut self, count: usize, words: &str) -> Vec<Value> {
        let messages = self.receive_with(json!({"MaxNumberOfMessages": count, "AttributeNames": ["All"]}));
        assert_eq!(
            messages.iter().map(|message| message["Body"].as_str().unwrap()).collect::<Vec<_>>().join(" "),
            words
        );
        messages
    }

    fn delete(&mut self, message: &Value) -> Result<Value> {
        self.call("DeleteMessage", json!({"ReceiptHandle": message["ReceiptHandle"]}))
    }

    fn change(&mut self, message: &Value, seconds: u64) -> Result<Value> {
        self.call(
            "ChangeMessageVisibility",
            json!({"ReceiptHandle": message["ReceiptHandle"], "VisibilityTimeout": seconds}),
        )
    }

    fn counts(&mut self) -> [usize; 3] {
        self.sqs.validate();
        self.sqs.counts(self.queue)
    }
}

/// Checks a part of the error's type and message.
#[track_caller]
fn assert_refused(result: Result<Value>, part: &str) {
    let error = result.expect_err(part);
    let text = format!("{}: {error}", error.name(Dialect::Sqs));
    assert!(text.contains(part), "{text} lacks {part}");
}
