//! `ReceiveMessage`.

use drover_kit::adapter::Txn;
use serde_json::{Map, Value, json};

use super::send::sequence_number;
use super::{Progress, Step, add_map, select};
use crate::sqs::name::{ACCOUNT, Name};
use crate::sqs::queue::{MAX_MESSAGES, Queue, Receive, Received};
use crate::sqs::request::{self, Request, bounded};
use crate::sqs::settings::{VISIBILITY_S, WAIT_S};
use crate::sqs::{attributes, digest};
use crate::{Error, Params, Result};

/// How far ahead a long poll looks for the next due row, and so also the longest time between its checks. Delays and
/// timeouts are whole seconds, so it sees each row before that is due.
const HORIZON_MS: u64 = 1000;
/// How long a poll waits before it first looks ahead. In a busy queue a message arrives sooner, which saves scanning
/// the many tombstones of future due rows.
const FIRST_WAIT_MS: u64 = 100;
const MAX_NAMES: usize = 256;

pub(super) async fn run(txn: &mut Txn, request: &Request, progress: &Progress) -> Result<Step> {
    let mut queue = Queue::open(txn, request.queue()?).await?;
    let params = request.params();
    let settings = &queue.meta.settings;
    let wanted = bounded(params, "MaxNumberOfMessages", 1..=MAX_MESSAGES as u64)?.unwrap_or(1) as usize;
    let timeout_s = bounded(params, "VisibilityTimeout", VISIBILITY_S)?.unwrap_or(settings.visibility_s);
    let wait_ms = bounded(params, "WaitTimeSeconds", WAIT_S)?.unwrap_or(settings.wait_s) * 1000;
    let attempt = request::id(params, "ReceiveRequestAttemptId")?.filter(|_| queue.name.is_fifo());
    let view = View {
        region: &request.region,
        system: [names(params, "AttributeNames")?, names(params, "MessageSystemAttributeNames")?].concat(),
        custom: names(params, "MessageAttributeNames")?,
    };

    if let Some(id) = attempt
        && let Some(messages) = queue.repeat_attempt(txn, id, timeout_s).await?
    {
        queue.save(txn)?;
        return Ok(view.reply(&queue.name, messages));
    }
    match (Receive::new(&mut queue, &request.environment, wanted, timeout_s).run(txn).await?, progress) {
        (None, Progress::Idle) => Ok(Step::Empty { wait_ms, retry_ms: queue.next_due_in(txn, HORIZON_MS).await? }),
        (None, _) => Ok(Step::Empty { wait_ms, retry_ms: FIRST_WAIT_MS }),
        (Some(messages), _) if messages.is_empty() => Ok(Step::Skipped),
        (Some(messages), _) => {
            if let Some(id) = attempt {
                queue.record_attempt(txn, id, &messages)?;
            }
            Ok(view.reply(&queue.name, messages))
        }
    }
}

fn names<'a>(params: Params<'a>, parameter: &str) -> Result<Vec<&'a str>> {
    if params.list(parameter)?.is_some_and(|names| names.len() > MAX_NAMES) {
        return Err(Error::validation(format!("{parameter} can have at most {MAX_NAMES} elements.")));
    }
    Ok(params.strings(parameter)?.unwrap_or_default())
}

/// The attributes that the client has asked for.
struct View<'a> {
    region: &'a str,
    system: Vec<&'a str>,
    custom: Vec<&'a str>,
}

impl View<'_> {
    fn reply(&self, queue: &Name, messages: Vec<Received>) -> Step {
        let messages: Value = messages.into_iter().map(|received| self.message(queue, received)).collect();
        Step::Reply(Value::from_iter([("Messages", messages)]))
    }

    fn message(&self, queue: &Name, received: Received) -> Value {
        let mut response = json!({
            "MessageId": digest::uuid(received.message.id),
            "ReceiptHandle": received.receipt.handle(queue),
            "MD5OfBody": digest::md5(received.message.body.as_bytes()),
        });
        if !self.system.is_empty() {
            add_map(&mut response, "Attributes", self.system_attributes(queue, &received));
        }
        let mut custom = received.message.attributes;
        custom.retain(|attribute| self.custom.iter().any(|pattern| attribute.matches(pattern)));
        if !custom.is_empty() {
            response["MD5OfMessageAttributes"] = attributes::md5(&custom).into();
            response["MessageAttributes"] = custom.iter().map(|one| (one.name.as_str(), one.to_json())).collect();
        }
        response["Body"] = received.message.body.into();
        response
    }

    fn system_attributes(
        &self,
        queue: &Name,
        Received { receipt, message, delivery }: &Received,
    ) -> Map<String, Value> {
        let trace = message.system_attributes.first().map(|trace| String::from_utf8_lossy(&trace.value).into_owned());
        let all = [
            ("SenderId", Some(if message.sender.is_empty() { ACCOUNT } else { &message.sender }.to_owned())),
            ("SentTimestamp", Some(message.sent_ms.to_string())),
            ("ApproximateReceiveCount", Some((message.earlier.0 + delivery.count).to_string())),
            ("ApproximateFirstReceiveTimestamp", Some(delivery.first_received_ms.to_string())),
            ("SequenceNumber", queue.is_fifo().then(|| sequence_number(receipt.sequence))),
            ("MessageGroupId", message.group.clone()),
            ("MessageDeduplicationId", message.deduplication_id.clone()),
            (
                "DeadLetterQueueSourceArn",
                message.source.as_deref().and_then(Name::new).map(|name| name.arn(self.region)),
            ),
            (attributes::TRACE_HEADER, trace),
        ];
        select(all.into(), &self.system)
    }
}
