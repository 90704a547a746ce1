//! The node's one large transaction (`docs/internals/design/0008-transactions.md#large-transactions`).

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::Version;
use drover_datadir::disk::DiskUse;
use drover_hlc::Timestamp;
use drover_kv::{Error, Limits};
use drover_wire::CommitRequest;
use tokio::sync::OwnedSemaphorePermit;

use super::Attachment;

/// The release whose nodes can finish a transaction that commits in chunks.
const CHUNKS_SINCE: Version = Version::new(0, 5);
/// The limits, as multiples of those of a request.
const ROWS_FACTOR: usize = 10;
const BYTES_FACTOR: usize = 8;
const DEADLINE_FACTOR: u32 = 4;
/// The memory is this many times the bytes that it may write, because it also holds what it read, and a reply.
const MEMORY_FACTOR: usize = 4;

/// The right to exceed the limits of a request, with memory outside `limits.inflight_bytes`. It ends on drop.
#[non_exhaustive]
pub struct Large {
    attachment: Attachment,
    limits: Limits,
    _permit: OwnedSemaphorePermit,
}

impl Attachment {
    /// Waits until the node has no other large transaction.
    ///
    /// # Errors
    /// If the cluster version must be read, and the catalog is unavailable.
    pub async fn large(&self) -> Result<Large, Error> {
        let mut limits = *self.limits();
        if self.has_version(CHUNKS_SINCE).await? {
            limits.txn_mutations *= ROWS_FACTOR;
            limits.txn_reads *= ROWS_FACTOR;
            limits.batch_bytes *= BYTES_FACTOR;
        }
        let turn = Arc::clone(&self.background().memory().ingress().budget().large).acquire_owned();
        Ok(Large { attachment: self.clone(), limits, _permit: turn.await.expect("the semaphore is never closed") })
    }
}

impl Large {
    /// The size limits. Below cluster version 0.5, they are those of a request.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether the cluster version is at least 0.5, so that all nodes can wait for a long transaction.
    pub fn may_delay_others(&self) -> bool {
        self.limits != *self.attachment.limits()
    }

    /// The memory that the transaction may hold.
    pub fn memory_bytes(&self) -> usize {
        self.attachment.limits().batch_bytes * BYTES_FACTOR * MEMORY_FACTOR
    }

    /// Commits with the rights of [`Attachment::background`]. The caller has checked that the disks have space.
    /// Poll the future to completion.
    ///
    /// # Errors
    /// As [`Session::commit_by`](crate::Session::commit_by).
    pub async fn commit(&self, commit: CommitRequest, not_after: Option<Timestamp>) -> Result<Timestamp, Error> {
        let (front, scope) = (self.attachment.front(), (self.attachment.sender(), self.attachment.id()));
        let (_permit, timer) = (front.admit(DiskUse::Negligible)?, front.metrics().requests.start("Commit"));
        let deadline = Instant::now() + front.max_commit() * DEADLINE_FACTOR;
        let result = front.coordinator().commit_large(scope, commit, not_after, self.limits, deadline).await;
        timer.finish(result.as_ref().map(drop).map_err(|error| error.reason));
        result
    }
}
