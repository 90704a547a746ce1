//! `SendMessage` and `SendMessageBatch`.

use drover_kit::adapter::Txn;
use serde_json::{Value, json};

use super::batch::{self, Results};
use super::{Progress, Step};
use crate::signature::sha256_hex;
use crate::sqs::queue::Queue;
use crate::sqs::request::{self, Request};
use crate::sqs::rows::{EarlierReceives, Message, Sequence, now_ms};
use crate::sqs::settings::{DELAY_S, MAX_MESSAGE_BYTES};
use crate::sqs::{attributes, digest, error};
use crate::{Error, Params, Result};

pub(super) async fn one(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let mut queue = Queue::open(txn, request.queue()?).await?;
    require_fifo_ids(&queue, request.params())?;
    let message = parse(txn, request, request.params())?;
    let response = send(txn, &mut queue, message, request.params()).await?;
    queue.save(txn)?;
    Ok(Step::Reply(response))
}

pub(super) async fn many(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let mut queue = Queue::open(txn, request.queue()?).await?;
    let entries = batch::entries(request)?;
    entries.iter().try_for_each(|(_, entry)| require_fifo_ids(&queue, *entry))?;
    let messages: Vec<_> = entries.iter().map(|(_, entry)| parse(txn, request, *entry)).collect();
    let bytes = messages.iter().flatten().map(|message| message.bytes() as u64).sum();
    if bytes > MAX_MESSAGE_BYTES {
        return Err(error::batch_too_long(MAX_MESSAGE_BYTES, bytes));
    }
    let mut results = Results::default();
    for ((id, entry), message) in entries.into_iter().zip(messages) {
        results.add(id, async { send(txn, &mut queue, message?, entry).await }.await)?;
    }
    queue.save(txn)?;
    Ok(results.reply())
}

/// Checks that a FIFO message has a group id and a way to deduplicate it. Unlike other mistakes in an entry, these fail
/// the whole batch.
fn require_fifo_ids(queue: &Queue, params: Params) -> Result<()> {
    if queue.name.is_fifo() {
        params.required_string("MessageGroupId")?;
        if params.get("MessageDeduplicationId").is_none() && !queue.meta.settings.deduplicates_content {
            return Err(Error::validation(
                "The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly",
            ));
        }
    }
    Ok(())
}

fn parse(txn: &mut Txn, request: &Request, params: Params) -> Result<Message> {
    let body = params.string("MessageBody")?.filter(|body| !body.is_empty());
    let own = attributes::parse_system(params)?.pop();
    Ok(Message {
        id: digest::random(txn),
        sent_ms: now_ms(txn),
        sender: request.sender.clone(),
        group: request::id(params, "MessageGroupId")?.map(str::to_owned),
        deduplication_id: request::id(params, "MessageDeduplicationId")?.map(str::to_owned),
        source: None,
        earlier: EarlierReceives(0),
        system_attributes: own.or_else(|| attributes::request_trace(request.params())).into_iter().collect(),
        attributes: attributes::parse(params)?,
        body: body.ok_or_else(|| Error::missing("MessageBody"))?.into(),
    })
}

async fn send(txn: &mut Txn, queue: &mut Queue, mut message: Message, params: Params<'_>) -> Result<Value> {
    let settings = &queue.meta.settings;
    let is_fifo = queue.name.is_fifo();
    if message.bytes() as u64 > settings.max_message_bytes {
        return Err(Error::validation(format!(
            "One or more parameters are invalid. Reason: Message must be shorter than {} bytes.",
            settings.max_message_bytes
        )));
    }
    request::check_text(&message.body)?;
    let delay_s = match request::bounded(params, "DelaySeconds", DELAY_S)? {
        Some(delay_s) if !is_fifo => delay_s,
        None | Some(0) => settings.delay_s,
        Some(delay_s) => return Err(error::wrong_queue_type("DelaySeconds", delay_s)),
    };
    match &message.deduplication_id {
        Some(id) if !is_fifo => return Err(error::wrong_queue_type("MessageDeduplicationId", id)),
        None if is_fifo => message.deduplication_id = Some(sha256_hex(message.body.as_bytes())),
        _ => {}
    }
    let sent = queue.send(txn, &message, delay_s).await?;

    // Even for a duplicate, return the digests of this request's message, because SDKs compare them with what they
    // sent.
    let mut response =
        json!({"MessageId": digest::uuid(sent.id), "MD5OfMessageBody": digest::md5(message.body.as_bytes())});
    if !message.attributes.is_empty() {
        response["MD5OfMessageAttributes"] = attributes::md5(&message.attributes).into();
    }
    if params.object("MessageSystemAttributes")?.is_some_and(|own| !own.members().is_empty()) {
        response["MD5OfMessageSystemAttributes"] = attributes::md5(&message.system_attributes).into();
    }
    if is_fifo {
        response["SequenceNumber"] = sequence_number(sent.sequence).into();
    }
    Ok(response)
}

/// Has 20 digits as in AWS, so it sorts the same as text and as a number.
pub(super) fn sequence_number(sequence: Sequence) -> String {
    format!("1{:019}", sequence.0)
}
