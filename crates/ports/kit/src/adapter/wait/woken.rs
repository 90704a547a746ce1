//! The waiters that take part in one transaction.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_txn::is_conflict;
use drover_types::{Error, Reason};

use super::{Attempt, WaiterId};
use crate::adapter::job::Committed;
use crate::adapter::{Result, Store, Txn};

/// The pause before a wait queue is served again after a failure.
const BACKOFF: Duration = Duration::from_millis(100);

/// The waiters that one transaction has run or has yet to run. The batch must call [`Woken::finish`].
pub(crate) struct Woken {
    store: Arc<Store>,
    /// The rows whose wait queues are yet to be served.
    rows: VecDeque<Bytes>,
    /// The waiters whose effects are in the transaction.
    served: Vec<(WaiterId, Box<dyn Attempt>)>,
    /// The rows whose wait queues were served.
    visited: BTreeSet<Bytes>,
    /// Whether a waiter has had a temporary failure.
    has_failed: bool,
}

impl Woken {
    pub fn new(store: &Arc<Store>) -> Self {
        Self {
            store: Arc::clone(store),
            rows: VecDeque::new(),
            served: Vec::new(),
            visited: BTreeSet::new(),
            has_failed: false,
        }
    }

    pub fn count(&self) -> usize {
        self.served.len()
    }

    /// Records rows that may have new data, so that [`Woken::serve`] runs their waiters.
    pub fn note<'a>(&mut self, rows: impl Iterator<Item = &'a Bytes>) {
        let wait_queues = self.store.wait_queues.lock();
        self.rows.extend(rows.filter(|row| wait_queues.has_waiters(row)).cloned());
    }

    /// Runs the waiters of the noted rows, and of the rows that those write. `jobs` have run before, and `is_full` gets
    /// the number of jobs and waiters so far. This changes the transaction's user, so call [`Txn::act_for`] before the
    /// next job.
    pub async fn serve(&mut self, txn: &mut Txn, jobs: usize, is_full: &(impl Fn(&Txn, usize) -> bool + Sync)) {
        while let Some(row) = self.rows.pop_front() {
            let mut place = WaiterId::default();
            while !txn.is_known_absent(&row) || self.store.wait_queues.lock().has_group_members(&row) {
                if txn.is_known_absent(&row) {
                    place = place.max(WaiterId::BEFORE_GROUPS);
                }
                if is_full(txn, jobs + self.count()) {
                    self.store.wait_queues.lock().retry(&row);
                    break;
                }
                let Some((id, attempt)) = self.store.wait_queues.lock().claim(&row, place, txn.now()) else { break };
                if txn.known_commit(&row).is_some_and(|written| self.store.wait_queues.lock().has_seen(id, written)) {
                    self.store.put_back(id, attempt);
                    place = id.end_of_class();
                    continue;
                }
                place = Box::pin(self.run(txn, id, attempt, jobs + self.count() == 0)).await;
            }
            self.visited.insert(row);
        }
    }

    /// Runs one waiter, and returns the queue position after which to continue.
    async fn run(&mut self, txn: &mut Txn, id: WaiterId, mut attempt: Box<dyn Attempt>, is_first: bool) -> WaiterId {
        let savepoint = txn.savepoint();
        let result = attempt.run(txn).await;
        if result == Ok(false) {
            txn.rollback(savepoint);
            self.store.put_back(id, attempt);
            return id.end_of_class();
        }
        self.note(txn.written_since(&savepoint));
        match txn.end_job(savepoint, result.map(drop)).await {
            Ok(()) => self.served.push((id, attempt)),
            Err(error) if is_temporary(&error) || (error.reason == Reason::BatchTooLarge && !is_first) => {
                self.has_failed = true;
                self.store.put_back(id, attempt);
                return id.end_of_class();
            }
            Err(error) => self.store.answer_waiter(id, attempt, Err(error)),
        }
        id
    }

    /// Whether a served waiter has since timed out or left. The transaction must then not commit what that waiter took.
    pub fn is_withdrawn(&self) -> bool {
        self.served.iter().any(|(id, _)| !self.store.wait_queues.lock().contains(*id))
    }

    /// Answers the served waiters. They wait again if the transaction was abandoned (`None`) or failed temporarily.
    pub fn finish(mut self, outcome: Option<&Result<Committed>>) {
        for (id, attempt) in std::mem::take(&mut self.served) {
            match outcome.filter(|outcome| !outcome.as_ref().is_err_and(is_temporary)) {
                Some(outcome) => self.store.answer_waiter(id, attempt, outcome.clone()),
                None => self.store.put_back(id, attempt),
            }
        }
        // After a failure, the data that the waiters wanted is still there, but no new write may come to wake them.
        // Schedule a retry.
        if !self.visited.is_empty() && (self.has_failed || !matches!(outcome, Some(Ok(_)))) {
            tokio::spawn(async move {
                tokio::time::sleep(BACKOFF).await;
                self.visited.iter().for_each(|row| self.store.wait_queues.lock().retry(row));
            });
        }
    }
}

fn is_temporary(error: &Error) -> bool {
    !error.is_unknown() && (error.is_transient() || is_conflict(error.reason) || error.reason == Reason::Timeout)
}
