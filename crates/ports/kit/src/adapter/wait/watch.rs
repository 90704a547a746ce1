//! The task of one wait queue. It starts a batch when the row changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::WatchRequest;
use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;
use futures::TryStreamExt;
use tokio::time::sleep;

use super::queues::Due;
use super::{closed, forwarded};
use crate::adapter::{Job, Result, Store};

/// The interval of the check for an unused wait queue. An empty queue keeps its watch for a while, because a worker
/// usually blocks again soon.
const LINGER: Duration = Duration::from_secs(3);
const BACKOFF: Duration = Duration::from_millis(200);

pub(super) async fn run(store: Arc<Store>, row: Bytes, after: Timestamp, due: Due) {
    tokio::select! {
        _ = closed(&store) => {}
        () = idle(&store, &row) => {}
        () = follow(&store, &row, after) => {}
        () = serve(&store, &row, &due) => {}
    }
}

async fn idle(store: &Store, row: &Bytes) {
    while !store.wait_queues.lock().close_if_idle(row) {
        sleep(LINGER).await;
    }
}

async fn follow(store: &Store, row: &Bytes, after: Timestamp) {
    let mut after = Some(after);
    loop {
        if let Err(error) = watch(store, row, after.take()).await {
            tracing::debug!(%error, "the watch of a waiting command starts again");
        }
        sleep(BACKOFF).await;
    }
}

/// Reports the row's changes to its wait queue. Without `after`, the watch starts now, and assumes that it has missed a
/// change.
async fn watch(store: &Store, row: &Bytes, after: Option<Timestamp>) -> Result<()> {
    let mut request = WatchRequest::key(row.clone());
    request.keyspace = store.attachment().id();
    request.after = after.filter(|_| guards::on(Guard::WaitFromSnapshot));
    let mut updates = Box::pin(store.background.open_watch(request, None)).await?;
    let mut has_gap = after.is_none();
    while let Some((update, _charge)) = updates.try_next().await? {
        let written = update.events.last().filter(|event| event.version.is_some()).map(|event| event.position.ts);
        if let Some(at) = written.max(std::mem::take(&mut has_gap).then_some(update.resolved)) {
            store.wait_queues.lock().changed(row, at);
        } else if let Some(event) = update.events.last() {
            store.wait_queues.lock().deleted(row, event.position.ts);
        }
    }
    Ok(())
}

async fn serve(store: &Arc<Store>, row: &Bytes, due: &Due) {
    loop {
        due.notified().await;
        while store.wait_queues.lock().has_waiters(row) {
            if store.is_forwarded(row) && forwarded::serve(store, row).await {
                break;
            }
            // The job only declares the row. Its batch runs the waiters.
            let job = Job::from_fn(Vec::new(), vec![row.clone()], |_| Box::pin(async { Ok(()) }));
            if store.run_one(&store.background, job).await.is_ok() {
                break;
            }
            sleep(BACKOFF).await;
        }
    }
}
