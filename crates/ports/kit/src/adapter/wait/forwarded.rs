//! Runs the waiters of a row on the node that leads it.
//!
//! The waiters stay queued on this node, which forwards one attempt at a time. If they were queued on the leader and
//! this node died, each would still pop an element that no client receives.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::pause;
use drover_types::Timestamp;

use super::{Attempt, WaiterId};
use crate::adapter::forward::{Outcome, Outgoing};
use crate::adapter::job::Committed;
use crate::adapter::{Result, Store};

/// The waiters in the first request. Each further one has twice as many, up to the maximum.
const FIRST_WAITERS: usize = 16;
const MAX_WAITERS: usize = 256;

/// Forwards attempts for the waiters of `row`. Returns false if a batch on this node must run them instead.
pub(super) async fn serve(store: &Arc<Store>, row: &Bytes) -> bool {
    let mut place = WaiterId::default();
    let mut count = FIRST_WAITERS;
    loop {
        pause::caught_up().await;
        let mut attempts = Attempts { store: Arc::clone(store), claimed: Vec::new() };
        let row = row.clone();
        attempts.claim(&row, place, count);
        if attempts.claimed.is_empty() {
            return true;
        }
        // A separate task delivers the outcomes even if the wait queue's task is dropped.
        let request = tokio::spawn(async move {
            let (outcomes, committed) =
                attempts.store.exchange(&row, &attempts.outgoing(), &|| attempts.is_abandoned()).await;
            attempts.finish(outcomes, &committed)
        });
        let Ok(Some(next)) = request.await else { return false };
        place = next;
        count = MAX_WAITERS.min(2 * count);
    }
}

/// The waiters in one request, each with the row that woke it. Must end with [`Attempts::finish`].
pub(crate) struct Attempts {
    store: Arc<Store>,
    claimed: Vec<(Bytes, WaiterId, Box<dyn Attempt>)>,
}

impl Attempts {
    /// Claims one waiter for each forwarded write of its row, to send in the same request. A push and the pop that it
    /// enables then share a commit.
    pub fn after<'a>(store: &Arc<Store>, writes: impl Iterator<Item = &'a Bytes>) -> Self {
        let mut attempts = Self { store: Arc::clone(store), claimed: Vec::new() };
        let mut counts = BTreeMap::new();
        for row in writes.filter(|row| store.wait_queues.lock().has_waiters(row)) {
            *counts.entry(row).or_default() += 1;
        }
        counts.into_iter().for_each(|(row, count)| attempts.claim(row, WaiterId::BEFORE_CLASSES, count));
        attempts
    }

    fn claim(&mut self, row: &Bytes, mut place: WaiterId, count: usize) {
        let mut wait_queues = self.store.wait_queues.lock();
        // The executor's snapshot will be later than any that a waiter has seen.
        let free = std::iter::from_fn(|| wait_queues.claim(row, place, Timestamp::MAX).inspect(|(id, _)| place = *id));
        self.claimed.extend(free.take(count).map(|(id, attempt)| (row.clone(), id, attempt)));
    }

    pub fn outgoing(&self) -> Vec<Vec<Outgoing<'_>>> {
        let commands =
            self.claimed.iter().map_while(|(row, _, attempt)| Some((slice::from_ref(row), attempt.forwardable()?)));
        commands.map(|(writes, command)| vec![Outgoing { command, reads: &[], writes }]).collect()
    }

    pub fn is_abandoned(&self) -> bool {
        self.claimed.iter().any(|(_, _, attempt)| attempt.is_abandoned())
    }

    /// Answers the waiters that have a result, and requeues the others. Returns the queue position after which to
    /// continue, or `None` if a waiter must run on this node.
    pub fn finish(self, outcomes: Vec<Outcome>, committed: &Result<Committed>) -> Option<WaiterId> {
        let last =
            self.claimed.iter().zip(&outcomes).next_back().filter(|_| !outcomes.iter().any(Outcome::is_returned));
        let place = last.map(|((_, id, _), outcome)| if outcome.found_nothing { id.end_of_class() } else { *id });
        let mut outcomes = outcomes.into_iter();
        for (_, id, mut attempt) in self.claimed {
            match outcomes.next().map(|mut outcome| outcome.outputs.pop()) {
                Some(Some(output)) => {
                    let outcome = attempt.read_output(output).and(committed.clone());
                    self.store.answer_waiter(id, attempt, outcome);
                }
                Some(None) if committed.is_err() => self.store.answer_waiter(id, attempt, committed.clone()),
                _ => self.store.put_back(id, attempt),
            }
        }
        place
    }
}
