//! Limits the total size of the large requests in flight. Each waits for a permit before its body is read.
//!
//! A request's transaction draws on the same memory pool as its body. Without this limit, a few large bodies could fill
//! the pool, so that all their transactions fail, and their retries would fill it again.

use std::time::Duration;

use drover_front::Memory;
use drover_types::{Error, Reason};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// A request of up to this size needs no permit, because small requests have their own part of the memory budget.
const LARGE_BYTES: usize = 256 << 10;
/// The semaphore's capacity. It represents half of the memory for large requests.
const SHARES: usize = 1024;

pub(crate) struct LargeBodyLimiter {
    shares: Semaphore,
    timeout: Duration,
}

impl LargeBodyLimiter {
    pub fn new(timeout: Duration) -> Self {
        Self { shares: Semaphore::new(SHARES), timeout }
    }

    /// Waits for a permit for a body of `bytes`. The permit covers twice that, to allow for the parsed form.
    pub async fn wait(&self, bytes: usize, memory: &Memory) -> Result<Option<SemaphorePermit<'_>>, Error> {
        if bytes <= LARGE_BYTES {
            return Ok(None);
        }
        let shares = (2 * bytes).div_ceil(memory.request_capacity() / 2 / SHARES).min(SHARES);
        let permit = timeout(self.timeout, self.shares.acquire_many(shares as u32)).await.map_err(|_| {
            let message = "other large requests take this node's memory (limits.inflight_bytes); nothing was changed, try \
                           again later";
            Error::definite(Reason::Overloaded, message)
        })?;
        Ok(Some(permit.expect("the semaphore is never closed")))
    }
}
