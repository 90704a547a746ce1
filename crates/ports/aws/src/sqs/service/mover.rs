//! Drives the message move tasks that this node has started, and those that another has abandoned.

use std::sync::Arc;
use std::time::Duration;

use drover_kit::adapter::{Job, Result, Store};
use drover_types::Interval;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::lift_cluster_error;
use crate::sqs::name::Name;
use crate::sqs::queue::{NextStep, Queue};
use crate::sqs::rows::{self, MOVING, Token};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
const MAX_REST: Duration = Duration::from_secs(1);
/// The steps that a node runs concurrently.
const MAX_STEPS: usize = 4;

/// Runs until it is dropped. `started` reports a new task.
pub(super) async fn run(store: &Arc<Store>, started: &Notify) {
    let poll = || async {
        _ = timeout(POLL_INTERVAL, started.notified()).await;
        let failed = |error: &drover_types::Error| tracing::debug!(%error, "failed to list the message move tasks");
        sources(store).await.inspect_err(failed).unwrap_or_default()
    };
    let steps = &Semaphore::new(MAX_STEPS);
    let mut polling = Box::pin(poll());
    let mut running = FuturesUnordered::new();
    let mut active = Vec::<Name>::new();
    loop {
        tokio::select! {
            mut names = &mut polling => {
                polling.set(poll());
                names.retain(|name| !active.contains(name));
                active.extend_from_slice(&names);
                names.into_iter().for_each(|name| running.push(drive(store, steps, name)));
            }
            Some(ended) = running.next() => active.retain(|name| *name != ended),
        }
    }
}

async fn sources(store: &Arc<Store>) -> Result<Vec<Name>> {
    let job = Job::from_fn(Vec::new(), Vec::new(), |txn| Box::pin(txn.keys(Interval::prefix(MOVING), usize::MAX)));
    let keys = store.run_one(&store.attachment().background(), job).await?.output;
    Ok(keys.iter().filter_map(|key| rows::name_of(&key[MOVING.len()..])).collect())
}

async fn drive(store: &Arc<Store>, steps: &Semaphore, name: Name) -> Name {
    let mut stamp = None;
    loop {
        let permit = steps.acquire().await;
        let started = Instant::now();
        let next = step(store, name.clone(), stamp).await.unwrap_or_else(|error| {
            tracing::info!(queue = name.as_str(), %error, "a message move task was interrupted, and will continue");
            None
        });
        drop(permit);
        let Some(next) = next else { return name };
        let took = started.elapsed();
        stamp = Some(next.stamp);
        // Keep to the task's rate, and also pause for about as long as the step took, to leave capacity for clients.
        sleep(Duration::from_millis(next.wait_ms).saturating_sub(took).max(took.min(MAX_REST))).await;
    }
}

/// Runs one step. The job declares no write, so no request queues behind a step whose destination is unavailable.
async fn step(store: &Arc<Store>, name: Name, stamp: Option<Token>) -> crate::Result<Option<NextStep>> {
    let job = Job::from_fn(vec![rows::meta_key(&name), rows::tasks_key(&name)], Vec::new(), move |txn| {
        let name = name.clone();
        Box::pin(async move { lift_cluster_error(Queue::continue_task(txn, name, stamp).await) })
    });
    store.run_one(&store.attachment().background(), job).await?.output
}
