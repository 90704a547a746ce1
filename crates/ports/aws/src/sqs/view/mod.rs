//! Lists, reads and reverts queues for `drover objects`, `drover revert` and the console. A queue is an object, and its
//! messages are the entries. Reading a message here does not receive it.

mod backlog;
mod revert;

pub use backlog::report_backlogs;
use bytes::Bytes;
use drover_kit::adapter::Txn;
use drover_kit::objects::{Object, ObjectEntry, Page, Revert, RevertedObject, Snapshot, View, attribute, resume, scan};
use drover_types::{Interval, Reason};
use futures::future::BoxFuture;
use serde_json::Value;

use crate::Result;
use crate::sqs::digest;
use crate::sqs::name::Name;
use crate::sqs::queue::{Depth, Queue, sequences};
use crate::sqs::rows::{self, Delivery, Message, Sequence, now_ms};

/// A page of queues ends after this many names, or once its queues have this many messages.
const PAGE_NAMES: usize = 128;
const PAGE_MESSAGES: u64 = 200_000;

type Call<'a, T> = BoxFuture<'a, drover_kit::objects::Result<T>>;

/// The view of an SQS keyspace.
pub fn view() -> &'static dyn View {
    &Queues
}

struct Queues;

impl View for Queues {
    fn list<'a>(&'a self, snapshot: &'a Snapshot, rows: Interval, limit: usize) -> Call<'a, Page<Object>> {
        call(async move {
            let mut rest = Some(rows);
            let mut objects = Vec::new();
            let mut messages = 0;
            for _ in 0..limit.min(PAGE_NAMES) {
                let Some(range) = rest.take_if(|_| messages < PAGE_MESSAGES) else { break };
                let mut txn = snapshot.txn();
                let (name, later) = scan::first_name(&mut [&mut txn], range).await?;
                if let Some(queue) = find(&mut txn, &name.unwrap_or_default()).await? {
                    let depth = queue.depth(&mut txn).await?;
                    messages += depth.total();
                    objects.push(describe(&queue, &depth));
                }
                rest = later;
            }
            Ok((objects, rest.map(|rest| rest.start().clone())))
        })
    }

    fn read<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        _: Option<Bytes>,
        cursor: Option<Bytes>,
        limit: usize,
    ) -> Call<'a, Option<(Object, Page<ObjectEntry>)>> {
        call(async move {
            let mut txn = snapshot.txn();
            let Some(queue) = find(&mut txn, &name).await? else { return Ok(None) };
            let depth = queue.depth(&mut txn).await?;
            let all = Interval::prefix(queue.keys.body_prefix());
            // An exact count has found the first message, so start there and skip the tombstones before it.
            let first = queue.keys.body(if depth.is_exact { depth.first } else { Sequence(0) });
            let range = resume(&all, cursor.or(Some(first)))?;
            Ok(Some((describe(&queue, &depth), messages(&mut txn, &queue, range, limit).await?)))
        })
    }

    fn history_row<'a>(&'a self, snapshot: &'a Snapshot, name: Bytes, _: Option<Bytes>) -> Call<'a, Bytes> {
        call(async move {
            let name = valid_name(&name)?;
            snapshot.txn().check(&[rows::queue_range(&name)], &[]).await?;
            Ok(rows::meta_key(&name))
        })
    }

    fn revert<'a>(&'a self, revert: &'a Revert, cursor: Option<Bytes>) -> Call<'a, Page<RevertedObject>> {
        call(revert::step(revert, cursor))
    }
}

/// Converts the error of a future.
fn call<'a, T>(future: impl Future<Output = Result<T>> + Send + 'a) -> Call<'a, T> {
    let invalid = |message: &str| drover_types::Error::definite(Reason::InvalidArgument, message);
    Box::pin(
        async move { future.await.map_err(|error| error.cause().cloned().unwrap_or_else(|| invalid(error.message()))) },
    )
}

fn valid_name(name: &[u8]) -> Result<Name> {
    let name = String::from_utf8_lossy(name);
    let message = || format!("{name:.100} cannot name a queue; use 1 to 80 letters, digits, `_` and `-`");
    Name::new(&name).ok_or_else(|| crate::Error::validation(message()))
}

/// Opens a queue whose messages the caller may read.
async fn find(txn: &mut Txn, name: &[u8]) -> Result<Option<Queue>> {
    let Ok(name) = valid_name(name) else { return Ok(None) };
    txn.check(&[rows::queue_range(&name)], &[]).await?;
    Queue::find(txn, name).await
}

fn describe(queue: &Queue, depth: &Depth) -> Object {
    let counts = ["visible", "in_flight", "delayed"].into_iter().zip(depth.counts);
    let mut attributes: Vec<_> = counts.map(|(name, count)| attribute(name, count)).collect();
    attributes.extend((!depth.is_exact).then(|| attribute("estimated", true)));
    attributes.extend(depth.age_ms.map(|ms| attribute("oldest_age_seconds", ms / 1000)));
    attributes
        .extend(queue.meta.settings.dead_letter_queue().map(|name| attribute("dead_letter_queue", name.as_str())));
    let name = queue.name.as_str().to_owned().into();
    let length = depth.is_exact.then(|| depth.total());
    Object { name, kind: "queue".into(), length, attributes, ..Object::default() }
}

async fn messages(txn: &mut Txn, queue: &Queue, range: Interval, limit: usize) -> Result<Page<ObjectEntry>> {
    let (page, rest) = txn.page(range, false, limit).await?;
    let (keys, bodies): (Vec<_>, Vec<_>) = page.into_iter().unzip();
    let keys: Vec<_> = sequences(&keys)?.into_iter().map(|sequence| queue.keys.delivery(sequence)).collect();
    let mut entries = Vec::new();
    for (delivery, body) in txn.peek_many(&keys).await?.into_iter().zip(bodies) {
        let delivery = delivery.map(|row| rows::decode::<Delivery>(&row.value)).transpose()?;
        let message: Message = rows::decode(&body.value)?;
        let custom: Value = message.attributes.iter().map(|one| (one.name.as_str(), one.to_json())).collect();
        let attributes = [
            Some(attribute("age_seconds", now_ms(txn).saturating_sub(message.sent_ms) / 1000)),
            Some(attribute("receives", message.earlier.0 + delivery.as_ref().map_or(0, |delivery| delivery.count))),
            delivery.filter(|delivery| delivery.until_ms > now_ms(txn)).map(|_| attribute("in_flight", true)),
            message.group.map(|group| attribute("group", group)),
            message.source.map(|source| attribute("source_queue", source)),
            (!message.attributes.is_empty()).then(|| attribute("attributes", custom)),
        ];
        let attributes = attributes.into_iter().flatten().collect();
        entries.push(ObjectEntry { key: digest::uuid(message.id).into(), value: message.body.into(), attributes });
    }
    Ok((entries, rest.map(|rest| rest.start().clone())))
}
