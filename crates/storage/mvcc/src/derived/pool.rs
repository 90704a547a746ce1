//! Accounts for memory that a node's stores share. Each store frees only its own.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The pools of a node. They add to the block cache, and grow with it.
pub(crate) struct Pools {
    pub(super) heads: Arc<Pool>,
    pub(super) runs: Arc<Pool>,
    pub(super) recent: Arc<Pool>,
}

impl Pools {
    pub fn new(block_cache_bytes: usize) -> Self {
        let pool = |limit| Arc::new(Pool { limit, used: 0.into(), shares: 0.into() });
        let sixteenth = block_cache_bytes / 16;
        Self { heads: pool(7 * sixteenth), runs: pool(sixteenth), recent: pool(2 * sixteenth) }
    }
}

pub(super) struct Pool {
    limit: usize,
    used: AtomicUsize,
    shares: AtomicUsize,
}

impl Pool {
    pub fn share(self: &Arc<Self>) -> Share {
        self.shares.fetch_add(1, Relaxed);
        Share { pool: Arc::clone(self), bytes: 0 }
    }
}

/// The part of a pool that one store uses.
pub(super) struct Share {
    pool: Arc<Pool>,
    bytes: usize,
}

impl Share {
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.pool.used.fetch_add(bytes, Relaxed);
    }

    pub fn free(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.pool.used.fetch_sub(bytes, Relaxed);
    }

    /// Whether all stores together use more than `percent` of the pool.
    pub fn is_pool_above(&self, percent: usize) -> bool {
        self.pool.used.load(Relaxed) > self.pool.limit / 100 * percent
    }

    /// Whether the pool is full, and this store has more than an equal part of it.
    pub fn is_excessive(&self) -> bool {
        self.is_pool_above(100) && self.bytes > self.pool.limit / self.pool.shares.load(Relaxed)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.free(self.bytes);
        self.pool.shares.fetch_sub(1, Relaxed);
    }
}
