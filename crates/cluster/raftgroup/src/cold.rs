//! Runs reads of keys: on the runtime's worker if their blocks are cached, and otherwise on a bounded number of threads.
//!
//! A read that misses starts over with a new view. That equals a pause between its admission and its view, which any
//! read must tolerate. A queued read thus holds no snapshot that garbage collection could overtake.

use std::sync::LazyLock;
use std::time::Instant;

use drover_fsm::{FsmHandle, ReadError};
use drover_mvcc::cached_only;
use drover_seams::blocking;
use drover_types::{Error, Reason};
use tokio::sync::Semaphore;

use crate::fair::{Keyed, Tenant};
use crate::group::Group;
use crate::read::MAX_INLINE_KEYS;
use crate::readers;

/// Limits the reads of this process that wait for the disk. Each may take a thread, and builds an uncharged response.
pub(crate) static TURNS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new((4 * cores).clamp(32, 256))
});

/// How many keys and intervals a read looks up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadSize {
    pub keys: usize,
    pub intervals: usize,
}

impl Group {
    /// Runs `read`, which looks up a few keys and has no side effects. Clones `request` only if it needs the disk.
    pub(crate) async fn read_keys<R: Keyed + Clone + Send + Sync + 'static, T: Send + 'static>(
        &self,
        request: &R,
        deadline: Instant,
        read: impl Fn(&FsmHandle, &R) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        if let Some(result) = cached_only(|| read(&self.fsm, request)) {
            return result.map_err(|error| self.read_error(error));
        }
        let tenant = self.tenant(request);
        let request = request.clone();
        // Boxed, so that it does not enlarge every request's future.
        Box::pin(self.read_disk(tenant, deadline, move |fsm| read(fsm, &request))).await
    }

    /// Like [`Group::read_keys`], for any number of keys and intervals. A long read is always blocking work, which
    /// the caller limits.
    pub(crate) async fn read_sized<R: Keyed + Clone + Send + Sync + 'static, T: Send + 'static>(
        &self,
        size: ReadSize,
        request: &R,
        deadline: Instant,
        read: impl Fn(&FsmHandle, &R) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        if size.keys <= MAX_INLINE_KEYS && size.intervals == 0 {
            return self.read_keys(request, deadline, read).await;
        }
        blocking::here(|| read(&self.fsm, request)).map_err(|error| self.read_error(error))
    }

    async fn read_disk<T: Send + 'static>(
        &self,
        tenant: Tenant,
        deadline: Instant,
        read: impl FnOnce(&FsmHandle) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let turn = self.sharing.disk_reads.wait(tenant, TURNS.acquire());
        // The wait ends with the leadership, so the queue does not keep a closed replica's store open.
        let turn = self.require_leader()?.wait_for(deadline, turn).await?.expect("the semaphore is never closed");
        let fsm = self.fsm.clone();
        let reading = readers::run(move || {
            // The thread keeps the turn even if the client leaves.
            let _turn = turn;
            read(&fsm)
        });
        match reading.await {
            Some(result) => result.map_err(|error| self.read_error(error)),
            None => Err(Error::definite(Reason::Internal, "a read panicked; nothing happened")),
        }
    }
}
