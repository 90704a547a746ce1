//! Bounds the bodies of connections that have not sent a valid signature yet.
//!
//! A signature covers the body, and the id of an access key is public. Without a bound, anyone who has seen a presigned
//! URL could take the node's memory and its turns from all other clients.

use std::time::Duration;

use drover_kv::{Error, Reason};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// Larger bodies are read one at a time.
const LARGE_BYTES: usize = 64 << 10;
/// The limit for all smaller bodies together.
const SMALL_TOTAL_BYTES: usize = 2 << 20;
/// For the wait and the upload together.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Strangers {
    small: Semaphore,
    large: Semaphore,
}

impl Strangers {
    pub fn new() -> Self {
        Self { small: Semaphore::new(SMALL_TOTAL_BYTES), large: Semaphore::new(1) }
    }

    /// Runs `reading` once there is space for a body of `bytes`, or of an unknown size.
    pub async fn read<T>(
        &self,
        bytes: Option<usize>,
        reading: impl Future<Output = T>,
    ) -> Result<(SemaphorePermit<'_>, T), Error> {
        let space = match bytes {
            Some(bytes @ ..=LARGE_BYTES) => self.small.acquire_many(bytes as u32),
            _ => self.large.acquire_many(1),
        };
        let read = async { (space.await.expect("the semaphores are never closed"), reading.await) };
        timeout(TIMEOUT, read).await.map_err(|_| {
            let message = "the connection's first signed request was not read in 30 s; nothing was changed, try again";
            Error::definite(Reason::Overloaded, message)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_large_body_and_a_few_small_ones_are_read_at_a_time() {
        let strangers = Strangers::new();
        let admit = |bytes| Vec::from_iter((0..40).filter_map(|_| strangers.read(bytes, async {}).now_or_never()));
        let admitted = [None, Some(LARGE_BYTES + 1), Some(LARGE_BYTES)].map(admit);
        assert_eq!(admitted.map(|permits| permits.len()), [1, 0, 32]);
    }
}
