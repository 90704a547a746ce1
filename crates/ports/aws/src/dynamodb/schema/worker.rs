//! Finishes the changes that this node has begun, and those that a client or another node has abandoned.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use bytes::Bytes;
use drover_kit::adapter::Job;
use drover_types::{Interval, Reason};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Effect;
use super::backfill::{self, Progress, STEP_ITEMS, Step};
use super::change::Change;
use crate::Result;
use crate::dynamodb::database::Database;
use crate::dynamodb::rows::TASKS;
use crate::dynamodb::table::Table;

/// The shortest time between two polls of the task rows. A task that has not changed between two polls counts as
/// abandoned.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The tables that a node works on concurrently.
const MAX_TABLES: usize = 4;

/// The tables that wait for this node's worker.
#[derive(Default)]
pub(crate) struct PendingTables {
    names: Mutex<BTreeSet<String>>,
    pushed: Notify,
}

impl PendingTables {
    pub(super) fn push(&self, name: String) {
        self.names.lock().insert(name);
        self.pushed.notify_one();
    }

    fn pop_except(&self, active: &HashSet<String>) -> Option<String> {
        let mut names = self.names.lock();
        let name = names.iter().find(|name| !active.contains(*name))?.clone();
        names.take(&name)
    }
}

/// Runs until it is dropped.
pub(crate) async fn finish_changes(db: &Database) {
    tokio::join!(find_abandoned(db), work(db));
}

async fn find_abandoned(db: &Database) {
    let mut previous = HashSet::new();
    loop {
        match tasks(db).await {
            Ok(current) => {
                for (key, _) in current.intersection(&previous) {
                    db.pending_tables.push(String::from_utf8_lossy(&key[TASKS.len()..]).into());
                }
                previous = current;
            }
            Err(error) => tracing::debug!(%error, "failed to list the unfinished table changes"),
        }
        sleep(POLL_INTERVAL.mul_f64(rand::random_range(1.0..1.5))).await;
    }
}

async fn tasks(db: &Database) -> Result<HashSet<(Bytes, Bytes)>> {
    let job =
        Job::from_fn(Vec::new(), Vec::new(), |txn| Box::pin(txn.scan(Interval::prefix(TASKS), false, usize::MAX)));
    let rows = db.store.run_one(&db.store.attachment().background(), job).await?.output;
    Ok(rows.into_iter().map(|(key, row)| (key, row.value)).collect())
}

async fn work(db: &Database) {
    let mut running = FuturesUnordered::new();
    let mut active = HashSet::new();
    loop {
        while active.len() < MAX_TABLES
            && let Some(name) = db.pending_tables.pop_except(&active)
        {
            active.insert(name.clone());
            running.push(async move { (finish(db, &name).await, name) });
        }
        let (result, table) = tokio::select! {
            () = db.pending_tables.pushed.notified() => continue,
            Some(ended) = running.next() => ended,
        };
        active.remove(&table);
        if let Err(error) = result {
            tracing::info!(table, %error, "a table's change was interrupted; any remaining work will be retried");
        }
    }
}

async fn finish(db: &Database, name: &str) -> Result<()> {
    let session = db.store.attachment().background();
    let resume_leases = |table: &mut Table| {
        table.suspension = None;
        Ok(Effect::Settings)
    };
    Change::new(name, resume_leases).drive(db, &session).await?;
    let mut step = Step::first(name);
    loop {
        let started = Instant::now();
        match step.commit(db).await {
            Ok(Progress::More(stamp)) => {
                step.after = Some(stamp);
                step.max_items = STEP_ITEMS.min(step.max_items * 2);
                // Pause for as long as the step took, to leave capacity for clients, but not so long that the task
                // looks abandoned.
                sleep(started.elapsed().min(POLL_INTERVAL / 4)).await;
            }
            Ok(Progress::Complete(table)) => return backfill::completion(*table).drive(db, &session).await.map(drop),
            Ok(Progress::Stopped) => return Ok(()),
            // Retry with fewer items, which conflict less and fit smaller transaction limits.
            Err(error) if step.max_items > 1 && matches!(error.reason, Reason::Timeout | Reason::BatchTooLarge) => {
                step.max_items = step.max_items.div_ceil(8);
            }
            Err(error) => return Err(error.into()),
        }
    }
}
