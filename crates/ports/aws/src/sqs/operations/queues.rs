//! Creates, describes, changes and deletes queues.

use drover_kit::adapter::Txn;
use serde_json::json;

use super::echoed::{self, Echoed};
use super::{Progress, Step, add_map, select, tags};
use crate::sqs::error;
use crate::sqs::name::Name;
use crate::sqs::queue::{MessageCounter, Queue};
use crate::sqs::request::Request;
use crate::sqs::rows::{self, Settings, now_ms};
use crate::{Error, Result};

/// In the order of [`MessageCounter::step`].
const COUNTS: [&str; 3] =
    ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible", "ApproximateNumberOfMessagesDelayed"];

pub(super) async fn create(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let name = request.queue()?;
    let params = request.params();
    let attributes = params.string_map("Attributes")?.unwrap_or_default();
    if name.is_fifo() != attributes.iter().any(|(key, value)| *key == "FifoQueue" && value.eq_ignore_ascii_case("true"))
    {
        return Err(Error::validation("The name of a queue must end with .fifo if and only if FifoQueue is true."));
    }
    if let Some(queue) = Queue::find(txn, name.clone()).await? {
        let mut settings = queue.meta.settings.clone();
        for &(attribute, value) in &attributes {
            settings.set(&name, attribute, value)?;
            if settings != queue.meta.settings {
                return Err(error::queue_exists(attribute));
            }
        }
        Echoed::read(txn, request, &queue).await?.check_same(&attributes)?;
    } else {
        let mut queue = Queue::new(txn, name.clone(), Settings::default());
        configure(txn, request, &mut queue, &attributes).await?;
        if let Some(tags) = params.string_map("tags")? {
            tags::insert(txn, &queue, &tags).await?;
        }
    }
    Ok(url_of(request, &name))
}

/// Deletes a queue. It does not decode the metadata row, so it also works on a damaged queue.
pub(super) async fn delete(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let name = request.queue()?;
    txn.get(&rows::meta_key(&name)).await?.ok_or_else(error::no_queue)?;
    txn.delete(rows::meta_key(&name))?;
    txn.delete(rows::tags_key(&name))?;
    for key in [rows::echoed_key(&name), rows::tasks_key(&name)] {
        if txn.peek(&key).await?.is_some() {
            txn.delete(key)?;
        }
    }
    txn.discard(rows::queue_range(&name));
    Ok(Step::done())
}

pub(super) async fn purge(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    Queue::open(txn, request.queue()?).await?.purged(txn).save(txn)?;
    Ok(Step::done())
}

pub(super) async fn url(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    Ok(url_of(request, &Queue::open(txn, request.queue()?).await?.name))
}

fn url_of(request: &Request, name: &Name) -> Step {
    Step::Reply(json!({"QueueUrl": name.url(&request.endpoint)}))
}

pub(super) async fn attributes(txn: &mut Txn, request: &Request, progress: &Progress) -> Result<Step> {
    let queue = Queue::open(txn, request.queue()?).await?;
    let names = request.params().strings("AttributeNames")?.unwrap_or_default();
    let mut all = queue.meta.settings.show(&queue.name);
    all.extend([
        ("QueueArn", Some(queue.name.arn(&request.region))),
        ("CreatedTimestamp", Some((queue.meta.created_ms / 1000).to_string())),
        ("LastModifiedTimestamp", Some((queue.meta.modified_ms / 1000).to_string())),
    ]);
    if names.iter().any(|name| *name == "All" || echoed::NAMES.contains(name)) {
        all.extend(Echoed::read(txn, request, &queue).await?.show());
    }
    let needs_count = |name: &str| name == "All" || COUNTS.contains(&name);
    if let Some(name) = names.iter().find(|name| !needs_count(name) && !all.iter().any(|(known, _)| known == *name)) {
        return Err(error::unknown_attribute(name));
    }
    if names.iter().any(|name| needs_count(name)) {
        let mut counter = match progress {
            Progress::Counting(counter) => counter.clone(),
            _ if names.iter().all(|name| *name == COUNTS[0] || !needs_count(name)) => {
                MessageCounter::new(txn, &queue).only_visible()
            }
            _ => MessageCounter::new(txn, &queue),
        };
        let Some(counts) = counter.step(txn).await? else { return Ok(Step::Continue(Progress::Counting(counter))) };
        all.extend(COUNTS.into_iter().zip(counts.map(|count| Some(count.to_string()))));
    }
    let mut response = json!({});
    add_map(&mut response, "Attributes", select(all, &names));
    Ok(Step::Reply(response))
}

pub(super) async fn set_attributes(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let mut queue = Queue::open(txn, request.queue()?).await?;
    let attributes = request.params().string_map("Attributes")?.ok_or_else(|| Error::missing("Attributes"))?;
    let retention_s = queue.meta.settings.retention_s;
    configure(txn, request, &mut queue, &attributes).await?;
    if queue.meta.settings.retention_s != retention_s {
        queue.start_retention_change(txn).await?;
        queue.save(txn)?;
    }
    Ok(Step::done())
}

async fn configure(txn: &mut Txn, request: &Request, queue: &mut Queue, attributes: &[(&str, &str)]) -> Result<()> {
    for &(name, value) in attributes {
        queue.meta.settings.set(&queue.name, name, value)?;
        if name == "RedrivePolicy"
            && let Some(target) = queue.meta.settings.dead_letter_queue()
        {
            check_redrive(txn, &queue.name, target, value).await?;
        }
    }
    Echoed::read(txn, request, queue).await?.update(txn, queue, attributes)?;
    queue.meta.modified_ms = now_ms(txn);
    queue.save(txn)
}

/// Validates a redrive policy. The node will move dead letters with its own rights, so the user who sets the policy
/// must be allowed to read the source and write the target.
async fn check_redrive(txn: &mut Txn, source: &Name, target: Name, policy: &str) -> Result<()> {
    txn.check(&[rows::queue_range(source)], &[rows::queue_range(&target)]).await.map_err(|error| {
        Error::from(error).naming(format!("queue {} and its dead-letter queue {}", source.as_str(), target.as_str()))
    })?;
    let reason = match Queue::find(txn, target).await? {
        None => "Dead letter target does not exist",
        Some(target) if target.name == *source => "A queue cannot be its own dead-letter queue",
        Some(target) if target.name.is_fifo() != source.is_fifo() => {
            "Dead-letter queue must be same type of queue as the source"
        }
        Some(target) if !target.meta.settings.allows(source) => "The target's RedriveAllowPolicy excludes this queue",
        Some(_) => return Ok(()),
    };
    Err(error::invalid("RedrivePolicy", policy, reason))
}
