//! `DeleteMessage`, `ChangeMessageVisibility` and their batches.

use bytes::Bytes;
use drover_kit::adapter::Txn;
use serde_json::json;

use super::batch::{self, MAX_ENTRIES, Results};
use super::{Progress, Step};
use crate::sqs::error;
use crate::sqs::name::Name;
use crate::sqs::queue::Queue;
use crate::sqs::receipt::Receipt;
use crate::sqs::request::{Request, bounded};
use crate::sqs::rows::Keys;
use crate::sqs::settings::VISIBILITY_S;
use crate::{Error, Params, Result};

#[derive(Clone, Copy)]
pub(super) enum Action {
    Delete,
    Change,
}

/// The delivery rows that a request's receipt handles name, so that they can be prefetched with the queue's metadata.
pub(crate) fn delivery_keys(request: &Request, queue: &Name) -> Vec<Bytes> {
    let entries = request.body.get("Entries").and_then(|entries| entries.as_array()).into_iter().flatten();
    let handles =
        entries.take(MAX_ENTRIES).map(|entry| &entry["ReceiptHandle"]).chain(request.body.get("ReceiptHandle"));
    let receipts = handles.filter_map(|handle| Receipt::parse(handle.as_str()?, queue));
    receipts.map(|receipt| Keys::new(queue, receipt.generation).delivery(receipt.sequence)).collect()
}

pub(super) async fn one(txn: &mut Txn, request: &Request, _: &Progress, action: Action) -> Result<Step> {
    let mut queue = Queue::open(txn, request.queue()?).await?;
    action.apply(txn, &mut queue, request.params()).await?;
    queue.save(txn)?;
    Ok(Step::done())
}

pub(super) async fn many(txn: &mut Txn, request: &Request, _: &Progress, action: Action) -> Result<Step> {
    let mut queue = Queue::open(txn, request.queue()?).await?;
    let mut results = Results::default();
    for (id, entry) in batch::entries(request)? {
        results.add(id, action.apply(txn, &mut queue, entry).await.map(|()| json!({})))?;
    }
    queue.save(txn)?;
    Ok(results.reply())
}

impl Action {
    async fn apply(self, txn: &mut Txn, queue: &mut Queue, params: Params<'_>) -> Result<()> {
        let handle = params.required_string("ReceiptHandle")?;
        let receipt = Receipt::parse(handle, &queue.name).ok_or_else(|| error::invalid_receipt(handle))?;
        match self {
            Self::Delete => queue.delete(txn, receipt).await,
            Self::Change => match bounded(params, "VisibilityTimeout", VISIBILITY_S)? {
                Some(timeout_s) => queue.change_visibility(txn, receipt, timeout_s).await,
                None => Err(Error::missing("VisibilityTimeout")),
            },
        }
    }
}
