//! A number of bytes that messages share.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use drover_types::Error;
use tokio::sync::{Mutex, Notify, Semaphore};

use super::overloaded;
use super::reservation::RecentSizes;

/// The largest message in a pool's first lane.
pub const SMALL_BYTES: usize = 16 << 10;
/// The largest message in the second lane. It covers a session's batch of small calls.
const MEDIUM_BYTES: usize = 512 << 10;
/// Maximum messages that wait for a pool, since each keeps a task.
const MAX_WAITING: usize = 16_384;

/// The capacity for one class of sizes. It admits a message of any size unless it is full, so none is too large for it,
/// and it exceeds its capacity by at most one admitted message.
#[derive(Default)]
struct Lane {
    capacity: usize,
    used: AtomicUsize,
    /// Held by the first waiter. The mutex is fair.
    turn: Mutex<()>,
    waiting: AtomicUsize,
    released: Notify,
}

/// Counts a waiter until it is served or cancelled.
struct Waiter<'a>(&'a Lane);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

impl Lane {
    fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, ..Self::default() })
    }

    /// Takes `bytes` unless the lane is full, not counting the caller's `own` bytes.
    fn take(self: &Arc<Self>, bytes: usize, own: usize) -> Option<Taken> {
        self.used.try_update(SeqCst, SeqCst, |used| (used - own < self.capacity).then_some(used + bytes)).ok()?;
        Some(Taken { lane: Arc::clone(self), bytes })
    }

    fn take_in_turn(self: &Arc<Self>, bytes: usize) -> Option<Taken> {
        if self.waiting.load(SeqCst) == 0 { self.take(bytes, 0) } else { None }
    }

    fn force(self: &Arc<Self>, bytes: usize) -> Taken {
        self.used.fetch_add(bytes, SeqCst);
        Taken { lane: Arc::clone(self), bytes }
    }

    async fn wait(self: &Arc<Self>, bytes: usize) -> Taken {
        self.waiting.fetch_add(1, SeqCst);
        let _waiter = Waiter(self);
        let _turn = self.turn.lock().await;
        loop {
            match self.take(bytes, 0) {
                Some(taken) => return taken,
                None => self.released.notified().await,
            }
        }
    }
}

struct Taken {
    lane: Arc<Lane>,
    bytes: usize,
}

impl Taken {
    fn shrink(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.lane.used.fetch_sub(self.bytes - bytes, SeqCst);
            self.bytes = bytes;
            if self.lane.waiting.load(SeqCst) > 0 {
                self.lane.released.notify_one();
            }
        }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

/// Bytes taken from a pool, and returned on drop.
pub struct Charge {
    node: Taken,
    share: Option<Taken>,
}

impl Charge {
    pub(super) fn bytes(&self) -> usize {
        self.node.bytes
    }

    pub(super) fn shrink(&mut self, bytes: usize) {
        self.node.shrink(bytes);
        if let Some(share) = &mut self.share {
            share.shrink(bytes);
        }
    }
}

struct Shared {
    lanes: [Arc<Lane>; 3],
    waiters: Semaphore,
    refused: AtomicU64,
    sizes: RecentSizes,
}

/// A pool of the node, or a share of one. A message uses the lane for its size, or free capacity of a lane for larger
/// messages.
pub struct Pool {
    node: Arc<Shared>,
    share: Option<[Arc<Lane>; 3]>,
}

fn lane_of(bytes: usize) -> usize {
    usize::from(bytes > SMALL_BYTES) + usize::from(bytes > MEDIUM_BYTES)
}

impl Pool {
    /// Creates a pool of `bytes`.
    pub fn new(bytes: usize) -> Self {
        let lanes = [bytes / 8, bytes / 8, bytes / 4 * 3].map(Lane::new);
        let waiters = Semaphore::new(MAX_WAITING);
        let sizes = RecentSizes::default();
        Self { node: Arc::new(Shared { lanes, waiters, refused: AtomicU64::new(0), sizes }), share: None }
    }

    /// A pool that draws on this one, up to one part in `parts`.
    pub(super) fn share(&self, parts: usize) -> Self {
        let share = self.node.lanes.each_ref().map(|lane| Lane::new(lane.capacity / parts));
        Self { node: Arc::clone(&self.node), share: Some(share) }
    }

    /// The node's capacity.
    pub(crate) fn capacity(&self) -> usize {
        self.node.lanes.iter().map(|lane| lane.capacity).sum()
    }

    /// The node's capacity for the largest messages.
    pub(crate) fn large_capacity(&self) -> usize {
        self.node.lanes[lane_of(usize::MAX)].capacity
    }

    /// Charges `bytes` if that needs no wait.
    pub fn try_charge(&self, bytes: usize) -> Option<Charge> {
        (lane_of(bytes)..self.node.lanes.len()).find_map(|lane| {
            let share = match &self.share {
                Some(share) => Some(share[lane].take_in_turn(bytes)?),
                None => None,
            };
            Some(Charge { node: self.node.lanes[lane].take_in_turn(bytes)?, share })
        })
    }

    /// Charges `bytes` more for a message that holds `held` on the node's pool. Does not fail because of `held` itself.
    pub fn try_charge_more(&self, held: &Charge, bytes: usize) -> Option<Charge> {
        self.node.lanes[lane_of(bytes)..].iter().find_map(|lane| {
            let own = if Arc::ptr_eq(lane, &held.node.lane) { held.bytes() } else { 0 };
            Some(Charge { node: lane.take(bytes, own)?, share: None })
        })
    }

    /// Charges `bytes`, after earlier waiters of a similar size. Returns `None` if too many are waiting.
    pub async fn charge(&self, bytes: usize) -> Option<Charge> {
        if let Some(charge) = self.try_charge(bytes) {
            return Some(charge);
        }
        let _waiting = self.node.waiters.try_acquire().ok()?;
        let lane = lane_of(bytes);
        let share = match &self.share {
            Some(share) => Some(share[lane].wait(bytes).await),
            None => None,
        };
        Some(Charge { node: self.node.lanes[lane].wait(bytes).await, share })
    }

    /// Charges a message that can neither wait nor be refused, even if the pool is full.
    pub fn force(&self, bytes: usize) -> Charge {
        let lane = lane_of(bytes);
        Charge {
            node: self.node.lanes[lane].force(bytes),
            share: self.share.as_ref().map(|share| share[lane].force(bytes)),
        }
    }

    /// Counts a message that did not fit, and returns its error.
    pub fn refuse(&self) -> Error {
        self.node.refused.fetch_add(1, SeqCst);
        overloaded()
    }

    /// Whether any lane of the node's pool is full.
    pub fn is_exhausted(&self) -> bool {
        self.node.lanes.iter().any(|lane| lane.used.load(SeqCst) >= lane.capacity)
    }

    /// Bytes charged on the node.
    pub fn used_bytes(&self) -> usize {
        self.node.lanes.iter().map(|lane| lane.used.load(SeqCst)).sum()
    }

    /// Messages waiting on the node.
    pub fn waiting(&self) -> usize {
        MAX_WAITING - self.node.waiters.available_permits()
    }

    /// Messages refused so far.
    pub fn refused(&self) -> u64 {
        self.node.refused.load(SeqCst)
    }

    pub(super) fn sizes(&self) -> &RecentSizes {
        &self.node.sizes
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn large_messages_wait_in_order_while_small_ones_pass() {
        let pool = Pool::new(8 * MIB);
        let oversized = pool.try_charge(100 * MIB).unwrap();
        assert!(pool.try_charge_more(&oversized, MIB).is_some());
        let [mut cancelled, mut first, mut second] = [(); 3].map(|()| Box::pin(pool.charge(6 * MIB)));
        for waiter in [&mut cancelled, &mut first, &mut second] {
            assert!(poll!(waiter).is_pending());
        }
        assert!(pool.try_charge(100).is_some() && pool.try_charge(MEDIUM_BYTES).is_some());
        drop((oversized, cancelled));
        assert!(pool.try_charge(MIB).is_none() && poll!(&mut second).is_pending());
        drop(first.await.unwrap());
        drop(second.await.unwrap());
        assert_eq!((pool.used_bytes(), pool.waiting()), (0, 0));
    }

    #[test]
    fn a_share_leaves_the_rest_of_the_pool_to_others() {
        let pool = Pool::new(8 * MIB);
        let share = pool.share(4);
        let held: Vec<Charge> = std::iter::from_fn(|| share.try_charge(1 << 10)).collect();
        assert_eq!((held.len(), pool.used_bytes(), pool.is_exhausted()), (2 << 10, 2 * MIB, false));
    }
}
