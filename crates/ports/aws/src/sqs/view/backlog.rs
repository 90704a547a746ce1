//! Samples the depth of queues for the metrics.

use drover_front::{Attachment, BacklogReporter, Backlogs, PerAttachment, ServedKeyspace};
use drover_kit::adapter::Txn;
use drover_kit::objects::scan;
use drover_types::Interval;
use drover_types::protocols::SQS;
use futures::future::BoxFuture;

use super::{call, find};
use crate::Result;

/// The label of the series that stands for all queues. No queue can have this name.
const ANY_QUEUE: &str = "*";

/// Reports the backlogs of the first `limit` queues of a keyspace, until the future is dropped. A monitor needs no grant
/// to read metrics, so they name a queue only if `per_queue` is set.
pub fn report_backlogs(keyspace: ServedKeyspace, limit: usize, per_queue: bool) -> BoxFuture<'static, ()> {
    let report = move |attachment: Attachment| async move {
        let Some(mut reporter) = BacklogReporter::new(&attachment).filter(|_| limit > 0) else { return };
        loop {
            reporter.report(call(sample(&attachment, limit, per_queue))).await;
        }
    };
    Box::pin(async move { PerAttachment::new(keyspace, |attachment| attachment).follow(report).await })
}

async fn sample(attachment: &Attachment, limit: usize, per_queue: bool) -> Result<Backlogs> {
    let session = attachment.background();
    let mut backlogs = Backlogs::default();
    let at = session.next_timestamp(None).await?;
    let mut rest = Some(SQS.rows(&Interval::all()));
    while let Some(range) = rest {
        let mut txn = Txn::past(attachment, &session, at);
        let (name, later) = scan::first_name(&mut [&mut txn], range).await?;
        rest = later;
        let Some(name) = name else { continue };
        if backlogs.queues.len() >= limit {
            backlogs.is_incomplete = true;
            break;
        }
        // One damaged queue must not hide the others.
        if let Err(error) = add(&mut txn, &name, &mut backlogs).await {
            tracing::debug!(%error, "failed to sample a queue");
            backlogs.is_incomplete = true;
        }
    }
    if !per_queue {
        let queues = std::mem::take(&mut backlogs.queues).into_values();
        let worst = queues.reduce(|one, other| (one.0.max(other.0), one.1.max(other.1)));
        backlogs.queues.extend(worst.map(|worst| (ANY_QUEUE.to_owned(), worst)));
    }
    Ok(backlogs)
}

async fn add(txn: &mut Txn, name: &[u8], backlogs: &mut Backlogs) -> Result<()> {
    if let Some(queue) = find(txn, name).await? {
        let depth = queue.depth(txn).await?;
        backlogs.queues.insert(queue.name.as_str().into(), (depth.total(), depth.age_ms));
    }
    Ok(())
}
