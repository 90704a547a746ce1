//! The node's one large transaction (`docs/internals/design/0008-transactions.md#large-transactions`).

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::{CommitPart, OtherKeyspaces};
use drover_datadir::disk::DiskUse;
use drover_types::{Error, Limits, Reservation, Timestamp};
use drover_wire::CommitRequest;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;

use super::Attachment;
use crate::trace::{self, Phase};

/// The limits, as multiples of those of a request.
const ROWS_FACTOR: usize = 10;
const BYTES_FACTOR: usize = 8;
const DEADLINE_FACTOR: u32 = 4;
/// The memory is this many times the bytes that it may write, because it also holds what it read, and a reply.
const MEMORY_FACTOR: usize = 4;
const RENEWAL_PERIOD: Duration = Duration::from_secs(1);

/// The right to exceed the limits of a request, with memory outside `limits.inflight_bytes`. It ends on drop.
pub struct Large {
    attachment: Attachment,
    limits: Limits,
    _permit: OwnedSemaphorePermit,
}

impl Attachment {
    /// Waits until the node has no other large transaction.
    ///
    /// # Errors
    /// `OVERLOADED` if unread responses fill the node's memory.
    pub async fn large(&self) -> Result<Large, Error> {
        let mut limits = *self.limits();
        limits.txn_mutations *= ROWS_FACTOR;
        limits.txn_reads *= ROWS_FACTOR;
        limits.batch_bytes *= BYTES_FACTOR;
        let _span = trace::span(Phase::Queue);
        let memory = self.background().memory().clone();
        let turn = Arc::clone(&memory.ingress().budget().large).acquire_owned();
        let permit = turn.await.expect("the semaphore is never closed");
        // A response outlives its turn, so the turn alone would not bound those that no client reads.
        memory.admit_uncharged()?;
        Ok(Large { attachment: self.clone(), limits, _permit: permit })
    }
}

impl Large {
    /// The size limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The memory that the transaction may hold.
    pub fn memory_bytes(&self) -> usize {
        self.attachment.limits().batch_bytes * BYTES_FACTOR * MEMORY_FACTOR
    }

    /// Runs `transaction`, and meanwhile renews a reservation that [`Attachment::background`] holds.
    pub async fn run<T>(&self, reservation: Option<Reservation>, transaction: impl Future<Output = T>) -> T {
        // A task of its own, because one step of the transaction can outlast a lease.
        let mut renewals = JoinSet::new();
        if let Some(reservation) = reservation {
            renewals.spawn(renew(self.attachment.clone(), reservation));
        }
        // Such a step must not hold up the thread's other tasks, which include Raft's.
        let mut transaction = pin!(transaction);
        poll_fn(|context| drover_seams::blocking::here(|| transaction.as_mut().poll(context))).await
    }

    /// Checks that no keyspace has one of these names.
    ///
    /// # Errors
    /// `TXN_CONFLICT` if one exists. Also if the catalog is unavailable.
    pub async fn check_missing(&self, names: &[String]) -> Result<(), Error> {
        let front = self.attachment.front();
        front.coordinator().check_missing(names, front.deadline(0, None)).await
    }

    /// Commits with the rights of [`Attachment::background`]. The caller has checked that the disks have space.
    /// Poll the future to completion.
    ///
    /// # Errors
    /// As [`Session::commit`](crate::Session::commit_by).
    pub async fn commit(&self, commit: CommitRequest, not_after: Option<Timestamp>) -> Result<Timestamp, Error> {
        self.commit_across((&self.attachment, commit), Vec::new(), Vec::new(), not_after).await
    }

    /// Like [`Large::commit`], for a transaction with parts in several keyspaces. The first part must write. It
    /// conflicts if one of the `missing` keyspaces exists at its commit.
    ///
    /// # Errors
    /// As [`Large::commit`].
    pub async fn commit_across(
        &self,
        (first, commit): (&Attachment, CommitRequest),
        others: Vec<(&Attachment, CommitRequest)>,
        missing: Vec<String>,
        not_after: Option<Timestamp>,
    ) -> Result<Timestamp, Error> {
        let front = self.attachment.front();
        let part = |attachment: &Attachment, request| CommitPart {
            sender: attachment.sender(),
            keyspace: attachment.id(),
            request,
        };
        let parts = others.into_iter().map(|(attachment, request)| part(attachment, request)).collect();
        let others = OtherKeyspaces { parts, missing };
        let _permit = front.admit(DiskUse::Negligible)?;
        let timer = front.metrics().requests.start("Commit");
        let deadline = Instant::now() + front.max_commit() * DEADLINE_FACTOR;
        let _span = trace::span(Phase::Commit);
        let result =
            front.coordinator().commit_large(part(first, commit), others, not_after, self.limits, deadline).await;
        timer.finish(result.as_ref().map(drop).map_err(|error| error.reason));
        result
    }
}

async fn renew(attachment: Attachment, reservation: Reservation) {
    loop {
        tokio::time::sleep(RENEWAL_PERIOD).await;
        let _ = attachment
            .background()
            .reserve_ranges(attachment.id(), reservation.clone(), Some(RENEWAL_PERIOD * 2))
            .await;
    }
}
