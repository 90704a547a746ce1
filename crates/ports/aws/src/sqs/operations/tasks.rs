//! Starts, lists and cancels message move tasks.

use bytes::Bytes;
use drover_kit::adapter::Txn;
use serde_json::{Value, json};

use super::listing::{Listing, is_source};
use super::{Progress, Step};
use crate::sqs::name::Name;
use crate::sqs::queue::{MessageCounter, Queue};
use crate::sqs::request::{Request, bounded};
use crate::sqs::rows::{self, Status, Task, now_ms};
use crate::sqs::{digest, error};
use crate::{Error, Result};

const KEPT_TASKS: usize = 10;
const MAX_RATE: u64 = 500;

/// Starts a task. That takes several steps: it finds the queues that send dead letters to the source, counts the
/// source's messages, and then stores the task.
pub(super) async fn start(txn: &mut Txn, request: &Request, progress: &Progress) -> Result<Step> {
    let rate = bounded(request.params(), "MaxNumberOfMessagesPerSecond", 1..=MAX_RATE)?;
    let queue = source(txn, request).await?;
    let destination = destination(txn, request, &queue.name).await?;
    let mut tasks = queue.tasks(txn).await?;
    if tasks.first().is_some_and(Task::is_running) {
        return Err(Error::validation("There is already a task running for this source queue. Cancel it, or wait."));
    }
    let Progress::Counting(mut counter) = progress.clone() else {
        return check_origins(txn, request, progress, &queue, destination.is_none()).await.map(Step::Continue);
    };
    let Some(counts) = counter.step(txn).await? else { return Ok(Step::Continue(Progress::Counting(counter))) };
    let task = Task {
        id: digest::random(txn),
        status: Status::Running,
        destination,
        rate,
        started_ms: now_ms(txn),
        total: counts.iter().sum(),
        moved: 0,
        end: queue.meta.next,
        cursor: Bytes::new(),
        stamp: None,
        next_ms: 0,
    };
    let response = json!({"TaskHandle": handle(&queue, &task)});
    tasks.insert(0, task);
    tasks.truncate(KEPT_TASKS);
    txn.put(rows::moving_key(&queue.name), Bytes::new(), None)?;
    queue.save_tasks(txn, tasks)?;
    Ok(Step::Reply(response))
}

pub(super) async fn list(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let limit = bounded(request.params(), "MaxResults", 1..=KEPT_TASKS as u64)?.unwrap_or(1) as usize;
    let queue = source(txn, request).await?;
    let tasks = queue.tasks(txn).await?;
    let results: Value = tasks.iter().take(limit).map(|task| show(&queue, task, &request.region)).collect();
    Ok(Step::Reply(json!({"Results": results})))
}

pub(super) async fn cancel(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let queue = source(txn, request).await?;
    let wanted = request.params().required_string("TaskHandle")?;
    let mut tasks = queue.tasks(txn).await?;
    let task = tasks.iter_mut().find(|task| handle(&queue, task) == wanted);
    let task = task.ok_or_else(|| error::no_resource("TaskHandle"))?;
    if !task.is_running() {
        return Err(error::invalid("TaskHandle", wanted, "The task has already ended"));
    }
    task.status = Status::Cancelled;
    let response = json!({"ApproximateNumberOfMessagesMoved": task.moved});
    queue.save_tasks(txn, tasks)?;
    Ok(Step::Reply(response))
}

async fn source(txn: &mut Txn, request: &Request) -> Result<Queue> {
    Queue::find(txn, request.queue()?).await?.ok_or_else(|| error::no_resource("SourceArn"))
}

async fn destination(txn: &mut Txn, request: &Request, source: &Name) -> Result<Option<String>> {
    if request.params().string("DestinationArn")?.is_none_or(str::is_empty) {
        return Ok(None);
    }
    let name = request.arn("DestinationArn")?;
    if !(request.may_write)(&name) {
        return Err(error::denied(format!("queue {}", name.as_str())));
    }
    if name == *source || name.is_fifo() != source.is_fifo() {
        return Err(error::invalid("DestinationArn", name.as_str(), "Must be another queue of the source's type"));
    }
    let queue = Queue::find(txn, name).await?.ok_or_else(|| error::no_resource("DestinationArn"))?;
    Ok(Some(queue.name.as_str().into()))
}

/// Checks that `queue` is the dead-letter queue of some other queue. If the task `returns` messages to where they came
/// from, the user must be allowed to write all such queues.
async fn check_origins(
    txn: &mut Txn,
    request: &Request,
    progress: &Progress,
    queue: &Queue,
    returns: bool,
) -> Result<Progress> {
    let mut listing = if let Progress::Listing(listing) = progress { listing.clone() } else { Listing::all() };
    let limit = if returns { usize::MAX } else { 0 };
    if !listing.step(txn, limit, &|_, meta| is_source(meta, &queue.name)).await? {
        return Ok(Progress::Listing(listing));
    }
    if listing.names.is_empty() {
        return Err(Error::validation("Source queue must be configured as a Dead Letter Queue."));
    }
    if returns && !listing.names.iter().all(&request.may_write) {
        return Err(error::denied(format!("the queues that send dead letters to {}", queue.name.as_str())));
    }
    Ok(Progress::Counting(MessageCounter::new(txn, queue).only_visible()))
}

fn handle(queue: &Queue, task: &Task) -> String {
    format!("{}:{}", digest::uuid(task.id), queue.name.as_str())
}

fn show(queue: &Queue, task: &Task, region: &str) -> Value {
    let (status, failure) = match &task.status {
        Status::Running => ("RUNNING", None),
        Status::Completed => ("COMPLETED", None),
        Status::Cancelled => ("CANCELLED", None),
        Status::Failed(reason) => ("FAILED", Some(reason.as_str())),
    };
    let members: [(&str, Value); _] = [
        ("TaskHandle", task.is_running().then(|| handle(queue, task)).into()),
        ("Status", status.into()),
        ("FailureReason", failure.into()),
        ("SourceArn", queue.name.arn(region).into()),
        ("DestinationArn", task.destination.as_deref().and_then(Name::new).map(|name| name.arn(region)).into()),
        ("MaxNumberOfMessagesPerSecond", task.rate.into()),
        ("ApproximateNumberOfMessagesMoved", task.moved.into()),
        ("ApproximateNumberOfMessagesToMove", task.total.into()),
        ("StartedTimestamp", task.started_ms.into()),
    ];
    members.into_iter().filter(|(_, value)| !value.is_null()).collect()
}
