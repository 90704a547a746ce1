//! Fuzz entry points and seed inputs, and the in-memory service that unit tests share with them. Not part of the API.

use bytes::Bytes;
use drover_kit::adapter::Txn;
use drover_types::{Interval, PhysicalMs, Timestamp};
use futures::FutureExt;
use serde_json::{Map, Value, json};

use crate::sqs::environment::{Environment, Suspended};
use crate::sqs::name::Name;
use crate::sqs::operations::{self, Operation, Progress, Step};
use crate::sqs::queue::{NextStep, Queue};
use crate::sqs::receipt::Receipt;
use crate::sqs::request::Request;
use crate::sqs::rows::{
    self, Attempt, Delivery, Field, Group, Keys, MOVING, Message, QueueMeta, Sent, Sequence, Tags, Task, Token,
};
use crate::{Echo, Result};

const MAX_LINES: usize = 64;
const STANDARD: &str = r#"CreateQueue {"QueueName":"d","tags":{"a":"b"}}
CreateQueue {"QueueName":"q","Attributes":{"RedrivePolicy":"{\"deadLetterTargetArn\":\"arn:aws:sqs:r:1:d\",\"maxReceiveCount\":1}"}}
SendMessage {"QueueUrl":"q","MessageBody":"m","MessageAttributes":{"a":{"DataType":"Binary","BinaryValue":"AA=="}}}
ReceiveMessage {"QueueUrl":"q","AttributeNames":["All"],"MessageAttributeNames":["a.*"]}
ChangeMessageVisibility {"QueueUrl":"q","ReceiptHandle":"$","VisibilityTimeout":1}
ReceiveMessage {"QueueUrl":"q"}
StartMessageMoveTask {"SourceArn":"arn:aws:sqs:r:1:d","MaxNumberOfMessagesPerSecond":1}
ListMessageMoveTasks {"SourceArn":"arn:aws:sqs:r:1:d"}
ListQueues {"MaxResults":1,"NextToken":"d","QueueNamePrefix":""}"#;
const FIFO: &str = r#"CreateQueue {"QueueName":"q.fifo","Attributes":{"FifoQueue":"true","MessageRetentionPeriod":"9"}}
SendMessageBatch {"QueueUrl":"q.fifo","Entries":[{"Id":"1","MessageBody":"m","MessageGroupId":"g","MessageDeduplicationId":"1"}]}
SendMessage {"QueueUrl":"q.fifo","MessageBody":"n","MessageGroupId":"g","MessageDeduplicationId":"2"}
ReceiveMessage {"QueueUrl":"q.fifo","MaxNumberOfMessages":2,"ReceiveRequestAttemptId":"a"}
DeleteMessageBatch {"QueueUrl":"q.fifo","Entries":[{"Id":"1","ReceiptHandle":"$"}]}"#;

/// Whether every request of a script succeeds. A line is an operation and its JSON, and takes one second. `$` stands for
/// the last receipt handle.
///
/// # Panics
/// If a queue loses track of a message.
pub fn script(bytes: &[u8]) -> bool {
    let mut sqs = Memory::new();
    let succeeded = str::from_utf8(bytes).ok().and_then(|script| sqs.run_script(script));
    sqs.validate();
    succeeded == Some(true)
}

/// Seeds for [`script`].
pub fn scripts() -> Vec<Vec<u8>> {
    vec![STANDARD.into(), FIFO.into()]
}

/// Whether the bytes are a stored value, the key of a row in a generation, or a receipt handle.
///
/// # Panics
/// If a value does not survive a round trip.
pub fn row(bytes: &[u8]) -> bool {
    fn is<T: Field>(bytes: &Bytes) -> bool {
        let normalize = |bytes| rows::decode::<T>(bytes).map(|value| rows::encode(&value));
        let Ok(normal) = normalize(bytes) else { return false };
        assert_eq!(normalize(&normal).as_ref(), Ok(&normal));
        true
    }
    let receipt = str::from_utf8(bytes).ok().zip(Name::new("q")).and_then(|(text, queue)| Receipt::parse(text, &queue));
    let bytes = Bytes::copy_from_slice(bytes);
    let values = [
        is::<QueueMeta>,
        is::<Tags>,
        is::<Message>,
        is::<Delivery>,
        is::<Group>,
        is::<Sent>,
        is::<Attempt>,
        is::<Vec<Task>>,
    ];
    values.map(|is| is(&bytes)).contains(&true) || rows::generation_of(&bytes).is_some() || receipt.is_some()
}

/// Seeds for [`row`].
pub fn rows() -> Vec<Vec<u8>> {
    let others = [b"q\0\x01g12345678b", HANDLE.as_bytes()];
    VALUES.iter().chain(&others).map(|bytes| bytes.to_vec()).collect()
}

/// The golden bytes of a queue's metadata, tags, a message, a delivery, a group, a send, an attempt and tasks.
pub(crate) const VALUES: [&[u8]; 8] = [
    b"\x0112345678\xac\x02\x02\x03\x04\x05\x06\x07\x80\x80\x40\x08\x09\x1e\x01\0\0\x01\x01d\x0a\x01\0\x01\x01s",
    b"\x01\x01\x01k\x01v",
    b"\x010123456789abcdef\x02\x01u\x01\x01g\x01\x01d\0\0\x01\x01n\x06String\x01v\x02hi",
    b"\x01abcdefgh\x02\x03\x04\x05\x06\x01\x01g",
    b"\x01\x01g\x02\x03\x04\x05\x06\x07\x08\x09\x01\x0a\x0b",
    b"\x010123456789abcdef\x02",
    b"\x01\x01\x02abcdefgh",
    b"\x01\x010123456789abcdef\x03\x01f\x01\x01d\x01\x02\x03\x04\x05\x06\x01c\x01abcdefgh\x07",
];
/// A receipt handle of the queue `q`.
pub(crate) const HANDLE: &str = "AAAAAAAAAAMxMjM0NTY3OGFiY2RlZmdo_7LbUw";

/// The operations on a transaction without a node.
pub(crate) struct Memory {
    txn: Txn,
    pub suspended: Suspended,
    /// The time that passes between the steps of a request.
    pub step_ms: u64,
}

fn ready<T>(future: impl Future<Output = T>) -> T {
    tokio::task::unconstrained(future).now_or_never().expect("an empty transaction does no I/O")
}

impl Memory {
    pub(crate) fn new() -> Self {
        let now = Timestamp::new(PhysicalMs::new(1_700_000_000_000).expect("a valid time"), 0);
        Self { txn: Txn::empty(now), suspended: Suspended::default(), step_ms: 0 }
    }

    pub(crate) fn advance(&mut self, ms: u64) {
        self.txn.advance(Timestamp::new(self.txn.now().physical().saturating_add_ms(ms), 0));
    }

    /// Runs a request. Instead of waiting, a long poll returns `RetryMs`.
    pub(crate) fn call(&mut self, operation: &str, body: Value) -> Result<Value> {
        let Value::Object(body) = body else { panic!("the body is no object") };
        self.run(operations::find(operation).expect("a known operation"), body)
    }

    fn run(&mut self, operation: &'static Operation, body: Map<String, Value>) -> Result<Value> {
        let endpoint = "http://host".into();
        let region = "us-east-1".into();
        let sender = String::new();
        let environment = Environment::new(Echo::default(), self.suspended.clone());
        let may_list = Box::new(|_: &Name| true);
        let may_write = Box::new(|_: &Name| true);
        let request = Request { operation, body, endpoint, region, sender, may_list, may_write, environment };
        let mut progress = Progress::Idle;
        loop {
            if self.step_ms > 0 {
                self.advance(self.step_ms);
            }
            let savepoint = self.txn.savepoint();
            let step = ready(operations::step(&mut self.txn, &request, &progress));
            self.txn.release(savepoint);
            match step.inspect_err(|error| assert_eq!(error.cause(), None))? {
                Step::Reply(response) => return Ok(response),
                Step::Empty { retry_ms, .. } => return Ok(json!({"RetryMs": retry_ms})),
                Step::Continue(next) => progress = next,
                Step::Skipped => {}
            }
        }
    }

    pub(crate) fn step_task(&mut self, queue: &str, stamp: Option<Token>) -> Option<NextStep> {
        ready(Queue::continue_task(&mut self.txn, Name::new(queue)?, stamp)).expect("the rows are whole")
    }

    /// Drives the new and the abandoned tasks until they must wait.
    pub(crate) fn run_tasks(&mut self) {
        for (key, _) in self.rows(Interval::prefix(MOVING)) {
            let name = rows::name_of(&key[MOVING.len()..]).expect("a valid name");
            let mut last = None;
            while let Some(NextStep { stamp, wait_ms: 0 }) = self.step_task(name.as_str(), last) {
                last = Some(stamp);
            }
        }
    }

    fn run_script(&mut self, script: &str) -> Option<bool> {
        let mut handle = String::new();
        let mut succeeded = !script.is_empty();
        for line in script.lines().take(MAX_LINES) {
            let (operation, body) = line.split_once(' ')?;
            match self.run(operations::find(operation)?, serde_json::from_str(&body.replace('$', &handle)).ok()?) {
                Ok(response) => handle = response["Messages"][0]["ReceiptHandle"].as_str().unwrap_or(&handle).into(),
                Err(_) => succeeded = false,
            }
            self.run_tasks();
            self.advance(1000);
        }
        Some(succeeded)
    }

    pub(crate) fn rows(&mut self, range: Interval) -> Vec<(Bytes, Bytes)> {
        let rows = ready(self.txn.scan(range, false, usize::MAX)).expect("the rows fit in memory");
        rows.into_iter().map(|(key, row)| (key, row.value)).collect()
    }

    /// How many messages are visible, in flight and delayed.
    pub(crate) fn counts(&mut self, queue: &str) -> [usize; 3] {
        let response = self.call("GetQueueAttributes", json!({"QueueUrl": queue, "AttributeNames": ["All"]}));
        let attributes = &response.expect("the queue exists")["Attributes"];
        let count = |suffix| attributes[format!("ApproximateNumberOfMessages{suffix}")].as_str()?.parse().ok();
        ["", "NotVisible", "Delayed"].map(|suffix| count(suffix).expect("a count"))
    }

    /// Checks that the due rows between each queue's floor and ceiling account for every stored message.
    pub(crate) fn validate(&mut self) {
        for (key, value) in self.rows(Interval::all()) {
            let Some(name) = rows::name_of(&key).filter(|name| rows::meta_key(name) == key) else { continue };
            let meta: QueueMeta = rows::decode(&value).expect("valid metadata");
            let bodies = self.rows(Keys::new(&name, meta.generation).bodies(Sequence(0), meta.next.0));
            assert_eq!(self.counts(name.as_str()).iter().sum::<usize>(), bodies.len(), "{name:?}");
        }
    }
}
