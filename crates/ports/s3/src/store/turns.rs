//! Shares memory among the uploads of a node, or among its downloads.
//!
//! A *turn* is the memory of one chunk. A transfer queues for each turn, so any number of them advance in rotation. A
//! slow client keeps its turn for seconds, so part of the memory is reserved for smaller transfers, which therefore
//! never wait for a much larger one.
//!
//! # Invariants
//!
//! - While a transfer waits, its earlier turns end without its help: their chunks are being stored or sent.
//! - A copy takes its turn as an upload before its turn as a download, and never the other way round.
//! - Only a transfer that has not had a turn yet is refused.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use drover_types::Reason;
use futures::future::select_all;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::{CHUNK_BYTES, Error, Result};

/// For each lane, the size that its transfers are below, and its percentage of the memory. A transfer may use every
/// lane that it fits.
const LANES: [(u64, usize); 4] = [(u64::MAX, 72), (16 << 20, 12), (2 << 20, 12), (64 << 10, 4)];
/// The memory of a chunk besides its data. It also keeps full chunks out of the part of the node's budget that is
/// reserved for messages of up to 512 KiB.
const OVERHEAD_BYTES: usize = 256;
/// Each lane admits one transfer of several chunks for this much of the whole memory. That bounds the wait for a turn,
/// and the HTTP buffers of the waiting connections.
const BYTES_PER_TRANSFER: usize = 24 << 10;
const MIN_TRANSFERS: usize = 128;
/// The most reads or writes in flight for transfers of at least [`BULK_BYTES`]. Further ones would only lengthen the
/// queues of the Raft log and the store, in which a small object waits too.
const BULK_REQUESTS: usize = 8;
const BULK_BYTES: u64 = 2 << 20;
/// How long a transfer waits before stalled clients lose their turns.
const STARVED_AFTER: Duration = Duration::from_secs(5);
/// How long a transfer waits for its first turn. AWS's SDKs give up after 60 s.
const START_TIMEOUT: Duration = Duration::from_secs(45);

/// The memory for the transfers in one direction.
pub(crate) struct Turns {
    lanes: [Lane; LANES.len()],
    bulk_requests: Semaphore,
    /// Each starved transfer holds a clone.
    starved: Arc<()>,
}

struct Lane {
    capacity: usize,
    /// One permit per byte. The semaphore is fair.
    memory: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
}

/// One upload or download.
pub(super) struct Transfer {
    turns: Arc<Turns>,
    /// It may use the lanes up to this one.
    lane: usize,
    has_started: AtomicBool,
    _admitted: OwnedSemaphorePermit,
}

/// The memory of one chunk, and its charge `C` to the node's budget.
pub(super) struct Turn<C> {
    _charge: C,
    _permit: OwnedSemaphorePermit,
}

impl Turns {
    pub(super) fn new(bytes: usize) -> Arc<Self> {
        let semaphore = |permits: usize| Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
        let transfers = (bytes / BYTES_PER_TRANSFER).max(MIN_TRANSFERS);
        let lanes = LANES.map(|(_, percent)| {
            let capacity = (bytes / 100 * percent).max(CHUNK_BYTES + OVERHEAD_BYTES);
            Lane { capacity, memory: semaphore(capacity), transfers: semaphore(transfers) }
        });
        Arc::new(Self { lanes, bulk_requests: Semaphore::new(BULK_REQUESTS), starved: Arc::default() })
    }

    /// Admits a transfer of `size` bytes, without waiting.
    pub(super) fn admit(self: &Arc<Self>, size: u64) -> Result<Transfer> {
        let lane = LANES.iter().rposition(|(limit, _)| size < *limit).unwrap_or(0);
        let count = u32::from(size > CHUNK_BYTES as u64);
        let admitted = Arc::clone(&self.lanes[lane].transfers).try_acquire_many_owned(count).map_err(|_| too_many())?;
        Ok(Transfer { turns: Arc::clone(self), lane, has_started: false.into(), _admitted: admitted })
    }

    /// Waits until a transfer of `size` bytes may send a request to the cluster.
    pub(super) async fn request_permit(&self, size: u64) -> Option<SemaphorePermit<'_>> {
        if size < BULK_BYTES { None } else { self.bulk_requests.acquire().await.ok() }
    }

    /// Whether a transfer has waited so long that stalled clients must give up their turns.
    pub fn is_starved(&self) -> bool {
        Arc::strong_count(&self.starved) > 1
    }
}

impl Transfer {
    /// Waits for the turn of a chunk of `bytes`, and then for `charge` to take its memory from the node's budget.
    pub async fn turn<C, F>(&self, bytes: usize, charge: impl FnOnce(usize) -> F) -> Result<Turn<C>>
    where
        F: Future<Output = Option<C>>,
    {
        let bytes = bytes + OVERHEAD_BYTES;
        let has_started = self.has_started.swap(true, Relaxed);
        let queue = |lane: usize| Box::pin(Arc::clone(&self.turns.lanes[lane].memory).acquire_many_owned(bytes as u32));
        let first = select_all((0..=self.lane).map(queue));
        let mut waiting = pin!(async {
            // This statement also leaves the queues of the other lanes.
            let permit = first.await.0.expect("a lane is never closed");
            charge(bytes).await.map(|charge| Turn { _charge: charge, _permit: permit }).ok_or_else(too_many)
        });
        if let Ok(turn) = timeout(STARVED_AFTER, &mut waiting).await {
            return turn;
        }
        let _starved = Arc::clone(&self.turns.starved);
        if has_started {
            return waiting.await;
        }
        timeout(START_TIMEOUT - STARVED_AFTER, waiting).await.map_err(|_| too_many())?
    }

    /// Takes a further turn, with which to work ahead, if more than half of the first lane is free.
    pub fn spare_turn<C>(&self, bytes: usize, charge: impl FnOnce(usize) -> Option<C>) -> Option<Turn<C>> {
        let bytes = bytes + OVERHEAD_BYTES;
        let lane = &self.turns.lanes[0];
        if lane.memory.available_permits() <= lane.capacity / 2 {
            return None;
        }
        let permit = Arc::clone(&lane.memory).try_acquire_many_owned(bytes as u32).ok()?;
        Some(Turn { _charge: charge(bytes)?, _permit: permit })
    }
}

fn too_many() -> Error {
    let message = "this node has no memory for more transfers (limits.inflight_bytes); nothing was changed; try again";
    drover_types::Error::definite(Reason::Overloaded, message).into()
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    async fn turn(transfer: &Transfer) -> Turn<()> {
        transfer.turn(CHUNK_BYTES, |_| async { Some(()) }).await.unwrap()
    }

    #[tokio::test]
    async fn large_transfers_rotate_and_a_small_one_passes_them() {
        let turns = Turns::new(0);
        let [first, second, small] = [1 << 30, 1 << 30, 1 << 20].map(|size| turns.admit(size).unwrap());
        let held = turn(&first).await;
        let mut next = pin!(turn(&second));
        let mut again = pin!(turn(&first));
        assert!(poll!(&mut next).is_pending() && poll!(&mut again).is_pending());
        assert!(poll!(Box::pin(turn(&small))).is_ready());
        drop(held);
        assert!(first.spare_turn(1, Some).is_none() && poll!(&mut again).is_pending());
        assert!(poll!(next).is_ready() && poll!(again).is_ready());
        assert!(first.spare_turn(1, Some).is_some());
    }

    #[test]
    fn too_many_large_transfers_are_refused_without_affecting_small_ones() {
        let turns = Turns::new(0);
        let mut admitted: Vec<_> = (0..MIN_TRANSFERS).map(|_| turns.admit(1 << 30).unwrap()).collect();
        assert!(turns.admit(1 << 30).is_err() && turns.admit(1 << 20).is_ok());
        admitted.pop();
        assert!(turns.admit(1 << 30).is_ok());
    }
}
