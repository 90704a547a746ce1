//! Decides when a batch [rewrites](crate::adapter::rewrite) expiries, and how far ahead.

use std::time::Duration;

use drover_types::{Reservation, TxnId};
use tokio::time::Instant;

use super::{Batch, MAX_RUN};
use crate::adapter::Txn;
use crate::adapter::rewrite::{Direction, MAX_WINDOW};

/// The least windows. Nothing predicts how long the first large run takes, and it is expensive to repeat.
const MIN_WINDOW: Duration = Duration::from_secs(2);
const MIN_LARGE_WINDOW: Duration = Duration::from_secs(60);
/// This many rewrites restart the jobs' timeouts. Further conflicts probably have another cause than expiry.
const MAX_EXTENSIONS: u32 = 3;
/// After this many rewrites, the jobs probably read other keys in each run, so all reserved rows are postponed.
const NARROW_REWRITES: u32 = 2;

impl Batch {
    /// How far ahead expiries are postponed. It doubles with each rewrite that did not suffice.
    fn window(&self) -> Duration {
        let least = if self.needs_large { MIN_LARGE_WINDOW } else { MIN_WINDOW };
        (least + 4 * self.took).saturating_mul(2u32.saturating_pow(self.rewrites)).min(MAX_WINDOW)
    }

    /// Plans the rewrite for a job that has outgrown `txn`.
    pub(super) fn plan_for_large(&mut self, txn: &mut Txn) {
        self.rewrite = txn.take_postponement(MAX_WINDOW);
        self.footprint.extend(self.rewrite.iter().flat_map(|rewrite| txn.reservable(rewrite)));
    }

    /// Plans the rewrite after a conflict of `txn`, which had `size` jobs and waiters.
    pub(super) fn plan_after_conflict(&mut self, txn: &mut Txn, size: usize) {
        self.rewrite = txn.take_restore();
        if self.rewrite.is_none() && (self.needs_large || self.rewrites > 0) {
            self.rewrite = txn.take_postponement(self.window());
            // A run that outlasts its reservation loses to every reader of an overdue row. Only a large one renews it.
            self.needs_large |= self.rewrite.is_some() && size == 1 && self.took > Reservation::MAX_LEASE;
        } else if self.rewrite.is_none() && (self.conflicts > 1 || self.took > MAX_RUN) {
            // A short run is cheaper to repeat once, which suffices if a single key has expired.
            self.rewrite = txn.take_postponement(2 * self.took);
        }
        if self.rewrite.is_some() && self.rewrites < MAX_EXTENSIONS {
            let deadline = Instant::now() + self.store.attachment().default_timeout();
            self.pipelines.iter_mut().for_each(|pipeline| pipeline.deadline = deadline);
        }
    }

    /// Runs the planned rewrite. `reservation` keeps clients from adding further expiries before transaction `id` commits.
    pub(super) async fn rewrite_expiries(&mut self, id: TxnId, reservation: Option<&Reservation>) {
        let Some(mut rewrite) = self.rewrite.take() else { return };
        if rewrite.direction == Direction::Postpone {
            // The last run may not have reached these rows, and a client may have written them since.
            for job in self.pipelines[0].jobs.iter().take(if self.needs_large { 1 } else { self.max_jobs }) {
                rewrite.keys.extend(job.writes.iter().chain(&job.reads).cloned());
            }
            if let Some(reservation) = reservation.filter(|_| self.rewrites >= NARROW_REWRITES) {
                rewrite.ranges.extend_from_slice(reservation.intervals());
            }
        }
        if let Err(error) = rewrite.run(&self.store, id, self.window(), self.needs_large).await {
            tracing::debug!(%error, "failed to rewrite expiries; the next run may conflict");
        }
        self.rewrites += 1;
        // Give the run the whole lease.
        if let Some(reservation) = reservation {
            self.reserve(reservation.clone()).await;
        }
    }
}
