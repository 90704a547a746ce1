//! Returns popped elements that their client may not have received (`docs/internals/design/0038-redelivery.md`).
//!
//! # Model
//!
//! A pop from a list that matches `redis.redeliver` also stores each element in a *record*. The client *confirms* the
//! record by its next command or by a clean close. A node that stops gracefully confirms what its clients have received.
//!
//! A node is *active* in a database while it keeps a lease there. By default, that begins with its first pop from a
//! queue, so a database without workers costs no writes.
//!
//! | file | job |
//! |---|---|
//! | `coverage` | decides which pops are recorded |
//! | `libraries` | the queues that the default covers |
//! | `layout` | the stored form |
//! | `records` | the parts of transactions that write, void and return records |
//! | `deliveries` | decides which records a connection has confirmed |
//! | `celery` | recognizes Celery's tasks, and remembers those that workers have stored |
//! | `task` | decides whether Celery still had its last task when a connection ended |
//! | `clear` | deletes confirmed records in batches |
//! | `reclaim` | keeps the node's lease, and returns the records of ended connections and dead nodes |
//!
//! # Invariants
//!
//! - If no node, connection or command has failed, nothing returns.
//! - A record is deleted or overwritten only if it is confirmed or void, or by the transaction that returns it.
//! - Leases and timers decide only when an element returns. A wrong guess repeats a job, and loses none.

mod celery;
mod clear;
mod coverage;
mod deliveries;
pub(crate) mod layout;
mod libraries;
mod reclaim;
mod records;
pub(crate) mod task;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub(crate) use clear::run;
use coverage::Coverage;
pub(crate) use deliveries::{Deliveries, Ending, claim};
use drover_config::Config;
use drover_front::metrics::Metrics;
use drover_front::trace::RequestResult;
use drover_kit::adapter::{Job, Purpose, Result, Store, Txn};
use futures::future::BoxFuture;
use parking_lot::Mutex;
pub(crate) use reclaim::{restore_index, void_all};
pub(crate) use records::{Claim, Recording};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Error;

/// How often a node renews its lease, and checks those of the others.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
const LEASE: Duration = Duration::from_secs(6);
/// How many lists the background tasks work on at once.
const PARALLEL: usize = 64;

/// The state of one node.
pub(crate) struct Redelivery {
    coverage: Coverage,
    /// The [owners](Redelivery::owner) of the databases in which a pop has had a claim.
    claimed: watch::Sender<HashSet<u64>>,
    /// Differs for each process, so that a restarted node does not take over its old lease.
    incarnation: RandomState,
    /// The connections whose records must not return. One stays here until its confirmed records are deleted.
    connections: Mutex<HashSet<u64>>,
    confirmed: Mutex<Vec<deliveries::Record>>,
    /// Signals that a connection has left unconfirmed records.
    orphaned: watch::Sender<()>,
    renewed_at: Mutex<Instant>,
    /// When an outage last failed a client's command.
    failed_at: Mutex<Option<Instant>>,
    /// When the node last refused a transaction or cut a connection off for any reason, or else when it started.
    refused_at: Mutex<Instant>,
    pub stored_tags: celery::StoredTags,
    metrics: Arc<Metrics>,
}

impl Redelivery {
    pub fn new(config: &Config, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            coverage: Coverage::new(config.redis.redeliver.iter()),
            claimed: watch::Sender::default(),
            incarnation: RandomState::new(),
            connections: Mutex::default(),
            confirmed: Mutex::default(),
            orphaned: watch::Sender::new(()),
            renewed_at: Mutex::new(Instant::now()),
            failed_at: Mutex::default(),
            refused_at: Mutex::new(Instant::now()),
            stored_tags: celery::StoredTags::default(),
            metrics,
        })
    }

    pub fn is_on(&self) -> bool {
        self.coverage.is_auto() || self.coverage.has_patterns()
    }

    fn is_active(&self, store: &Store) -> bool {
        self.coverage.has_patterns() || self.claimed.borrow().contains(&self.owner(store))
    }

    /// Takes note of a pop that may record its elements.
    fn activate(&self, store: &Store) {
        self.claimed.send_if_modified(|claimed| {
            // No renewal was due so far, so none is late.
            if claimed.is_empty() && !self.coverage.has_patterns() {
                *self.renewed_at.lock() = Instant::now();
            }
            claimed.insert(self.owner(store))
        });
    }

    /// Waits until the node is active in the database.
    async fn activated(&self, store: &Store) {
        let is_active = |claimed: &HashSet<u64>| self.coverage.has_patterns() || claimed.contains(&self.owner(store));
        let _ = self.claimed.subscribe().wait_for(is_active).await;
    }

    async fn any_claimed(&self) {
        let _ = self.claimed.subscribe().wait_for(|claimed| !claimed.is_empty()).await;
    }

    /// This process's id in a database. It changes with each attachment, so restored records have a dead owner.
    fn owner(&self, store: &Store) -> u64 {
        let attachment = store.attachment();
        self.incarnation.hash_one((attachment.id().0, attachment.served().epoch)).max(layout::SEALED + 1)
    }

    /// Takes note of a command's error, if it indicates an outage or a full disk.
    pub fn note_failure(&self, error: &Error) {
        if self.is_on() && error.result() == RequestResult::ServerError {
            *self.failed_at.lock() = Some(Instant::now());
        }
    }

    /// Takes note that the node has refused a transaction, or a connection that may have carried one.
    pub fn note_refusal(&self) {
        *self.refused_at.lock() = Instant::now();
    }

    /// The latest time at which a client may have failed to run a transaction here.
    fn last_failure(&self) -> Instant {
        let refused_at = *self.refused_at.lock();
        self.failed_at.lock().map_or(refused_at, |at| at.max(refused_at))
    }

    /// Whether the node is in an outage, or has just left one, that showed after `since`.
    fn has_outage_after(&self, since: Instant) -> bool {
        let overdue_at = *self.renewed_at.lock() + 2 * RENEWAL_INTERVAL;
        (since..Instant::now()).contains(&overdue_at)
            || self.failed_at.lock().is_some_and(|at| since < at && at.elapsed() < LEASE)
    }
}

/// Runs a job with the node's own rights. A full disk admits it for as long as it admits anything, because these jobs
/// only move or delete what a pop has stored.
async fn run_job<T, F>(store: &Arc<Store>, writes: Vec<Bytes>, command: F) -> Result<T>
where
    T: Send + Sync + 'static,
    F: for<'a> Fn(&'a mut Txn) -> BoxFuture<'a, Result<T>> + Send + Sync + 'static,
{
    let job = Job::from_fn(Vec::new(), writes, move |txn| {
        txn.admit_as(Purpose::Finishes);
        command(txn)
    });
    Ok(store.run_one(&store.attachment().background(), job).await?.output)
}
