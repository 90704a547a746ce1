//! Samples the depth of queues for the metrics.

use drover_adapter::node::Txn;
use drover_adapter::object_scan;
use drover_aws::Result;
use drover_front::{Attachment, BacklogReporter, Backlogs, PerAttachment, ServedKeyspace};
use drover_keys::Interval;
use drover_protocols::SQS;
use futures::future::BoxFuture;

use super::{call, find};

/// Reports the backlogs of the first `limit` queues of a keyspace, until the future is dropped.
pub fn report_backlogs(keyspace: ServedKeyspace, limit: usize) -> BoxFuture<'static, ()> {
    let report = move |attachment: Attachment| async move {
        let Some(mut reporter) = BacklogReporter::new(&attachment).filter(|_| limit > 0) else { return };
        loop {
            reporter.report(call(sample(&attachment, limit))).await;
        }
    };
    Box::pin(async move { PerAttachment::new(keyspace, |attachment| attachment).follow(report).await })
}

async fn sample(attachment: &Attachment, limit: usize) -> Result<Backlogs> {
    let (session, mut backlogs) = (attachment.background(), Backlogs::default());
    let (at, mut rest) = (session.next_timestamp(None).await?, Some(SQS.rows(&Interval::all())));
    while let Some(range) = rest {
        let mut txn = Txn::past(attachment, &session, at);
        let (name, later) = object_scan::first_name(&mut [&mut txn], range).await?;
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
    Ok(backlogs)
}

async fn add(txn: &mut Txn, name: &[u8], backlogs: &mut Backlogs) -> Result<()> {
    if let Some(queue) = find(txn, name).await? {
        let depth = queue.depth(txn).await?;
        backlogs.queues.insert(queue.name.as_str().into(), (depth.total(), depth.age_ms));
    }
    Ok(())
}
