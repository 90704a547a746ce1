//! Makes large requests take turns before their bodies are read.
//!
//! A request's transaction draws on the same memory as its body. Without turns, a few bodies would leave none for any
//! transaction, and their retries would keep it so.

use std::time::Duration;

use drover_front::Memory;
use drover_kv::{Error, Reason};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// Smaller requests have their own part of the budget.
const LARGE_BYTES: usize = 256 << 10;
/// Together, these stand for half of the memory for large messages.
const SHARES: usize = 1024;

pub(crate) struct Turns {
    shares: Semaphore,
    timeout: Duration,
}

impl Turns {
    pub fn new(timeout: Duration) -> Self {
        Self { shares: Semaphore::new(SHARES), timeout }
    }

    /// Waits for the turn of a body of `bytes`, which takes twice that once it is parsed.
    pub async fn wait(&self, bytes: usize, memory: &Memory) -> Result<Option<SemaphorePermit<'_>>, Error> {
        if bytes <= LARGE_BYTES {
            return Ok(None);
        }
        let shares = (2 * bytes).div_ceil(memory.request_capacity() / 2 / SHARES).min(SHARES);
        let turn = timeout(self.timeout, self.shares.acquire_many(shares as u32)).await.map_err(|_| {
            let message = "other large requests take this node's memory (limits.inflight_bytes); nothing was changed, try \
                           again later";
            Error::definite(Reason::Overloaded, message)
        })?;
        Ok(Some(turn.expect("the semaphore is never closed")))
    }
}
