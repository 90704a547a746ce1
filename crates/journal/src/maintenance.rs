//! Background work: periodic ticks, and the compactions, cleanups and clock probes that they call for.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;

use crate::Result;
use crate::compaction::{Backlog, Stall};
use crate::op::Batch;
use crate::replay::{Plan, fold};
use crate::retry::within;
use crate::sync::{Observation, Replica};
use crate::writer::Queue;

/// One request to S3. Each batch has its own timeout, so that a backlog of any size is deleted.
const DELETE_BATCH: usize = 1_000;

/// Runs until it is dropped. The loops are separate, so that a slow compaction delays no tick and frequent flushes
/// prevent no compaction. A reader has no queue, and only ticks.
pub(crate) async fn run(replica: Arc<Replica>, queue: Option<Queue>, first_tick_in: Duration) {
    let namespace = &replica.namespace.name;
    let ticked = Notify::new();
    let ticks = async {
        let mut next = sleep(first_tick_in);
        loop {
            next.await;
            next = sleep(replica.options.sync_interval);
            match replica.background_tick().await {
                Ok(()) => ticked.notify_one(),
                Err(error) => tracing::warn!(namespace, %error, "the journal cannot sync; queries see its last state"),
            }
        }
    };
    let compactions = async {
        let Some(queue) = queue else { return };
        let mut stall = Stall::default();
        loop {
            ticked.notified().await;
            if let Err(error) = after_tick(&replica, &queue, &mut stall).await {
                tracing::warn!(namespace, %error, "the journal cannot compact; it retries after the next tick");
            }
        }
    };
    futures::future::join(ticks, compactions).await;
}

async fn after_tick(replica: &Replica, queue: &Queue, stall: &mut Stall) -> Result<()> {
    let Some(seen) = replica.latest() else { return Ok(()) };
    let Replica { namespace, options, .. } = replica;
    // All processes reach the same decision at about the same time. After a random wait, most find the work done.
    let jitter = || sleep(rand::random_range(Duration::ZERO..=options.sync_interval / 2));
    let backlog = options.policy().backlog(&seen.plan);
    if stall.observe(backlog) {
        jitter().await;
        let listing = within(options.timeout, namespace.list_segments()).await?;
        if options.policy().backlog(&Plan::new(&seen.base.rollup.folded, listing)) == backlog {
            queue.submit(Batch::default(), std::future::pending()).await?;
        }
    } else if matches!(backlog, Backlog::Due { .. }) {
        jitter().await;
        replica.background_tick().await?;
    }
    compact(replica).await.map(drop)
}

/// Folds what the latest tick found due, and deletes covered segments. Returns how many segments it folded.
pub(crate) async fn compact(replica: &Replica) -> Result<usize> {
    let Some(seen) = replica.latest() else { return Ok(0) };
    let Replica { namespace, options, .. } = replica;
    let Observation { base, plan, segments } = &*seen;
    let mut folded = &segments[..0];
    if let Backlog::Due { segments: old } = options.policy().backlog(plan) {
        let next = fold(&base.rollup, &segments[..old]);
        if within(options.timeout, namespace.replace_rollup(base, &next)).await? {
            folded = &segments[..old];
            tracing::debug!(namespace = namespace.name, segments = old, "compacted the journal");
        }
    }
    let mut covered = plan.covered.clone();
    covered.extend(folded.iter().map(|segment| segment.name));
    for batch in covered.chunks(DELETE_BATCH) {
        within(options.timeout, namespace.delete_segments(batch)).await?;
    }
    Ok(folded.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Namespace;
    use crate::writer::Writer;
    use crate::{Options, Store};

    #[tokio::test]
    async fn no_probe_is_written_if_a_new_listing_shows_progress() {
        let pause = Duration::from_millis(2);
        let options = Options::default().sync_interval(pause).compaction_segments(1);
        let replica = Arc::new(Replica::new(Namespace::new(Store::memory(), "test").unwrap(), options));
        let (writer, queue) = Writer::new(replica.clone());
        tokio::spawn(writer.run(Default::default()));
        queue.submit(Batch::default(), std::future::pending()).await.unwrap();
        replica.background_tick().await.unwrap();
        sleep(pause).await;

        // No further tick runs, so only the new listing reveals the first probe.
        let mut stall = Stall::default();
        for segments in [1, 1, 2, 2, 2, 2] {
            after_tick(&replica, &queue, &mut stall).await.unwrap();
            assert_eq!(replica.namespace.list_segments().await.unwrap().len(), segments);
        }
    }
}
