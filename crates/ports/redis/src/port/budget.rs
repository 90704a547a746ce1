//! Charges a connection's buffered input to the node's `backlog` memory pool.
//!
//! A command does not declare its size, so its charge grows as it arrives. Incomplete commands could thus fill the pool
//! and wait for each other. One connection at a time may therefore overdraw the pool, to complete one command.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use drover_front::Memory;
use drover_front::budget::Charge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The input that needs no charge. It holds a read, and the largest command of an unauthenticated client.
const FREE_BYTES: usize = 40 << 10;
/// The least by which a charge grows.
const STEP_BYTES: usize = 128 << 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct InputBudget {
    memory: Memory,
    charges: Vec<Charge>,
    covered: usize,
    overdraft: Arc<Semaphore>,
    overdrawn: Option<OwnedSemaphorePermit>,
}

impl InputBudget {
    pub fn new(memory: Memory, overdraft: Arc<Semaphore>) -> Self {
        Self { memory, charges: Vec::new(), covered: FREE_BYTES, overdraft, overdrawn: None }
    }

    pub fn is_charged(&self) -> bool {
        !self.charges.is_empty()
    }

    pub fn blocks_others(&self) -> bool {
        self.is_charged() && self.memory.backlog().waiting() > 0
    }

    /// Raises the charge to cover `bytes` in total, without waiting. Returns whether it could.
    pub fn try_cover(&mut self, bytes: usize) -> bool {
        self.lacking(bytes).is_none_or(|step| self.add(step, self.memory.backlog().try_charge(step)))
    }

    /// Waits until the pool covers `bytes`. Fails if too many wait already.
    pub async fn cover(&mut self, bytes: usize) -> bool {
        let Some(step) = self.lacking(bytes) else { return true };
        // Poll as well as wait. The pool has separate lanes for small and large charges, and only the lane for `step`
        // wakes this waiter, although most of the memory is in the lane for larger ones.
        let charge = {
            let mut waiting = pin!(self.memory.backlog().charge(step));
            loop {
                match timeout(RETRY_INTERVAL, &mut waiting).await.map_err(|_| self.memory.backlog().try_charge(step)) {
                    Ok(charge) | Err(charge @ Some(_)) => break charge,
                    Err(None) => {}
                }
            }
        };
        self.add(step, charge)
    }

    /// Like [`InputBudget::cover`], but overdraws the pool when it is this connection's turn.
    pub async fn cover_command(&mut self, bytes: usize) -> bool {
        if self.overdrawn.is_none() {
            let turn = Arc::clone(&self.overdraft).acquire_owned();
            tokio::select! {
                biased;
                is_covered = self.cover(bytes) => return is_covered,
                Ok(permit) = turn => self.overdrawn = Some(permit),
            }
        }
        self.force(bytes);
        true
    }

    /// Reduces the charge to the `bytes` that remain in memory.
    pub fn shrink(&mut self, bytes: usize) {
        if self.is_charged() {
            // Take the new charge before releasing the old, so that no waiter gets memory that is still in use.
            let _previous = (std::mem::take(&mut self.charges), self.overdrawn.take());
            self.covered = FREE_BYTES;
            self.force(bytes);
        }
    }

    /// Counts a command that found no memory, and returns its error.
    pub fn refuse(&self) -> drover_types::Error {
        self.memory.backlog().refuse()
    }

    fn force(&mut self, bytes: usize) {
        if let Some(step) = self.lacking(bytes) {
            self.add(step, Some(self.memory.backlog().force(step)));
        }
    }

    fn lacking(&self, bytes: usize) -> Option<usize> {
        (bytes > self.covered).then(|| STEP_BYTES.max(bytes - self.covered))
    }

    fn add(&mut self, bytes: usize, charge: Option<Charge>) -> bool {
        let Some(charge) = charge else { return false };
        self.charges.push(charge);
        self.covered += bytes;
        true
    }
}
