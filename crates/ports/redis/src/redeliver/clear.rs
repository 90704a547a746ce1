//! Deletes confirmed records in batches, until the port has drained.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::deliveries::Record;
use super::layout::RecordKey;
use super::{PARALLEL, Redelivery, run_job};
use crate::Node;

/// The time between batches. A record waits for one to two of them, and its job runs twice if the node dies meanwhile.
/// The wait is deliberate: Huey and Resque send further commands before they start a job, and drop it if one fails.
const INTERVAL: Duration = Duration::from_millis(250);
const BATCH_ROWS: usize = 1024;

/// Clears records until the node stops and its connections have ended. Then returns what those have left, which the
/// other nodes would do only after the lease.
pub(crate) async fn run(node: Arc<Node>, stopping: CancellationToken) {
    let redelivery = &node.redelivery;
    stopping.run_until_cancelled(redelivery.any_claimed()).await;
    while !(stopping.is_cancelled() && redelivery.connections.lock().is_empty()) {
        let mut due = std::mem::take(&mut *redelivery.confirmed.lock());
        sleep(INTERVAL).await;
        if stopping.is_cancelled() {
            due.append(&mut redelivery.confirmed.lock());
        }
        clear(redelivery, due).await;
    }
    for (_, store) in node.databases.known() {
        if redelivery.is_active(&store) {
            redelivery.reclaim(&store, redelivery.owner(&store)).await;
        }
    }
}

/// Deletes confirmed records. Each segment has its own transactions, which thus stay in one range.
async fn clear(node: &Redelivery, confirmed: Vec<Record>) {
    let mut segments = HashMap::<_, Vec<_>>::new();
    for record in confirmed {
        let prefix = RecordKey::decode(&record.key).map(|key| record.key.slice_ref(key.prefix));
        segments.entry(prefix).or_default().push(record);
    }
    let mut segments: Vec<_> = segments.into_values().collect();
    for group in segments.chunks_mut(PARALLEL) {
        join_all(group.iter_mut().map(delete)).await;
    }
    node.confirmed.lock().extend(segments.into_iter().flatten());
}

/// Deletes records of one segment, and leaves in `records` those that need another attempt.
async fn delete(records: &mut Vec<Record>) {
    let store = Arc::clone(&records[0].store);
    while !records.is_empty() {
        let kept = records.len().saturating_sub(BATCH_ROWS.min(store.attachment().limits().txn_mutations));
        let keys: Vec<_> = records[kept..].iter().map(|record| record.key.clone()).collect();
        let deleting = run_job(&store, Vec::new(), move |txn| {
            Box::pin(ready(keys.iter().try_for_each(|key| txn.delete(key.clone()))))
        });
        match deleting.await {
            Ok(()) => records.truncate(kept),
            Err(_) if store.attachment().has_ended() => records.clear(),
            Err(error) => {
                tracing::debug!(%error, "failed to clear confirmed pops; retrying");
                return;
            }
        }
    }
}
