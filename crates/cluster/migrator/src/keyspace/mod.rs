//! Reserves the marker, adopts prefixes, runs the bootstrap copy, removes dropped keyspaces and fences a standby
//! (`docs/internals/design/0020-adoption.md`).
//!
//! Each task reads the catalog, takes one idempotent step and reads the catalog again. It needs no proof of leadership:
//! the catalog refuses an event for an earlier version of a keyspace, and a group refuses a step with an old map.

mod copy;
mod history;
mod pacing;
mod requests;
mod steps;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Catalog;
use drover_catalog::keyspace::{KeyspaceCommand, KeyspaceRecord, MAX_ERROR_BYTES};
use drover_catalog::lineage::Break;
use drover_raftgroup::Group;
use drover_types::{Error, Reason};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{Semaphore, watch};

use self::steps::Steps;
use crate::MigratorOptions;
use crate::cluster::Cluster;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Marker,
    Keyspace(u32),
    Bootstrap,
    Standby,
    Breaks,
}

impl Task {
    fn is_due(self, catalog: &Catalog) -> bool {
        let is_reserved = catalog.keyspace_registry().is_some_and(|registry| registry.is_reserved);
        match self {
            // The positions of feeds lie under the marker too.
            Task::Marker => {
                !is_reserved
                    && (catalog.keyspaces().next().is_some() || catalog.feeds().any(|feed| feed.broken.is_none()))
            }
            Task::Keyspace(id) => is_reserved && catalog.keyspace(id).is_some_and(|record| record.has_work()),
            Task::Breaks => catalog.routes().is_some_and(|map| map.keyspaces().breaks().iter().any(Break::is_pending)),
            Task::Bootstrap => catalog.is_keyspace_bootstrap_due(),
            Task::Standby => catalog.fence().is_some_and(|fence| fence.is_pending),
        }
    }
}

/// Runs every due task until the future is dropped. `group` is the local replica of the default group.
pub(crate) fn drive<'a>(cluster: &'a Cluster, options: &'a MigratorOptions, group: &Group) -> BoxFuture<'a, ()> {
    let mut catalog = group.fsm().catalog();
    let driver =
        Driver { cluster, options, catalog: catalog.clone(), copies: Semaphore::new(options.jobs_at_once.max(1)) };
    async move {
        let mut running = BTreeSet::new();
        let mut tasks = FuturesUnordered::new();
        loop {
            let known = Arc::clone(&catalog.borrow_and_update());
            let keyspaces = known.keyspaces().map(|record| Task::Keyspace(record.keyspace.id));
            for task in keyspaces.chain([Task::Marker, Task::Bootstrap, Task::Standby, Task::Breaks]) {
                if task.is_due(&known) && running.insert(task) {
                    tasks.push(driver.run(task).boxed());
                }
            }
            tokio::select! {
                changed = catalog.changed() => if changed.is_err() { return },
                Some(task) = tasks.next() => { running.remove(&task); }
            }
        }
    }
    .boxed()
}

struct Driver<'a> {
    cluster: &'a Cluster,
    options: &'a MigratorOptions,
    catalog: watch::Receiver<Arc<Catalog>>,
    /// Limits the chunks in memory, whatever the number of adoptions.
    copies: Semaphore,
}

impl Driver<'_> {
    fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.borrow())
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: times each attempt")]
    async fn run(&self, task: Task) -> Task {
        let mut failures = 0;
        loop {
            let began = Instant::now();
            let Err(error) = self.attempt(task, &mut failures).await else { return task };
            let took = began.elapsed();
            tracing::debug!(?task, %error, "keyspace step failed; retrying");
            // A mismatch means only that an operator or another driver came first.
            if error.reason != Reason::VersionMismatch
                && let Err(error) = self.tried(task, Some(&error.message)).await
            {
                tracing::debug!(?task, %error, "the failure of a keyspace step was not recorded");
            }
            match task {
                Task::Keyspace(id) => self.wait(id, |record| pacing::backoff(failures, took, Some(record))).await,
                Task::Marker | Task::Bootstrap | Task::Standby | Task::Breaks => {
                    tokio::time::sleep(pacing::backoff(failures, took, None)).await
                }
            }
            failures = failures.saturating_add(1);
        }
    }

    /// Takes steps until the task is done or a step fails. Progress resets `failures`.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: times each step")]
    async fn attempt(&self, task: Task, failures: &mut u32) -> Result<(), Error> {
        if task.is_due(&self.catalog()) {
            self.tried(task, None).await?;
        }
        while let Some(catalog) = Some(self.catalog()).filter(|catalog| task.is_due(catalog)) {
            match task {
                Task::Marker => self.reserve_marker(&catalog).boxed().await?,
                Task::Bootstrap => self.bootstrap().await?,
                Task::Standby => self.fence_standby(&catalog).boxed().await?,
                Task::Breaks => self.enforce_breaks(&catalog).boxed().await?,
                Task::Keyspace(id) => {
                    let steps = Steps::new(self, &catalog, id).expect("a due keyspace exists, and so does the marker");
                    if steps.record.tries.last_error.is_empty() {
                        *failures = 0;
                    }
                    steps.take(Instant::now()).boxed().await?;
                }
            }
        }
        Ok(())
    }

    async fn tried(&self, task: Task, error: Option<&str>) -> Result<(), Error> {
        let id = match task {
            Task::Marker | Task::Standby | Task::Breaks => return Ok(()),
            Task::Keyspace(id) => Some(id),
            Task::Bootstrap => None,
        };
        let error = error.map(|error| error[..error.floor_char_boundary(MAX_ERROR_BYTES)].to_owned());
        self.command(KeyspaceCommand::Tried { id, error }).await
    }

    /// Sleeps for the `delay` of a keyspace, or until its state or its limits change.
    async fn wait(&self, id: u32, delay: impl FnOnce(&KeyspaceRecord) -> Duration) {
        let Some(before) = self.catalog().keyspace(id).cloned() else { return };
        let is_same = |now: &Arc<KeyspaceRecord>| now.keyspace == before.keyspace && now.options == before.options;
        let mut catalog = self.catalog.clone();
        let changed = catalog.wait_for(|catalog| !catalog.keyspace(id).is_some_and(is_same));
        let _ = tokio::time::timeout(delay(&before), changed).await;
    }
}
