use std::sync::Arc;
use std::time::Duration;

use drover_types::{Error, Reason, escape};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::RETRY_DELAY;
use super::claim::Claim;
use super::lease::{Lease, uptime};
use crate::Transaction;

/// Timers stop while the machine is suspended, so no wait is longer than this.
const CLOCK_POLL: Duration = Duration::from_millis(250);
/// Timeout for deleting the key of a lost lock, which is about to expire anyway.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A held lock or leadership, which a background task renews.
///
/// Dropping it releases the lock in the background. Call [`LockGuard::release`] before the runtime ends, or the lock
/// stays until its TTL has passed.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct LockGuard {
    held: Arc<Held>,
    /// The task releases the lock when this is dropped.
    release: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

#[derive(Debug)]
struct Held {
    claim: Claim,
    lease: watch::Sender<Lease>,
}

impl LockGuard {
    pub(super) fn keep(claim: Claim, lease: Lease) -> Self {
        let held = Arc::new(Held { claim, lease: watch::Sender::new(lease) });
        let (release, released) = oneshot::channel();
        Self { task: tokio::spawn(held.clone().run(released)), held, release }
    }

    /// The fencing token, which is higher than that of every earlier holder. Send it with each request to a resource
    /// outside Drover, which must reject tokens below the highest that it has seen.
    pub fn token(&self) -> u64 {
        self.held.claim.token()
    }

    /// Whether the key is known to be gone or replaced, or two thirds of the TTL have passed without a renewal. A loss
    /// is final. `false` proves nothing, because the process may pause right afterwards.
    pub fn is_lost(&self) -> bool {
        self.held.check_lease().is_err()
    }

    /// Waits until [`LockGuard::is_lost`], and returns the cause as a `FAILED_PRECONDITION`.
    pub async fn lost(&self) -> Error {
        self.held.lost().await
    }

    /// Makes `txn`, which must use the lock's keyspace, commit only while this guard holds the lock. The transaction
    /// reads the lock's key, so a renewal between its snapshot and its commit is a conflict.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the guard does not hold the lock at the snapshot, or a read error. Always definite. Do
    /// not commit after an error.
    pub async fn check(&self, txn: &Transaction) -> Result<(), Error> {
        let claim = &self.held.claim;
        if claim.owns(txn.version(&claim.name).await?.as_ref()) && claim.client.inner.check_current().is_ok() {
            return Ok(());
        }
        let message = format!(
            "token {} does not hold the lock {} in this transaction's snapshot and keyspace; nothing was changed; \
             acquire the lock again, then begin a new transaction",
            claim.token(),
            escape(&claim.name)
        );
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    /// Releases the lock. It never deletes the key of another holder.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the lock was lost. After any other error, it expires within its TTL.
    pub async fn release(self) -> Result<(), Error> {
        drop(self.release);
        let stopped = |why| Error::unknown(Reason::Internal, format!("{why}; the lock expires within its TTL"));
        self.task.await.map_err(stopped)?
    }
}

impl Held {
    async fn run(self: Arc<Self>, mut released: oneshot::Receiver<()>) -> Result<(), Error> {
        tokio::select! {
            biased;
            _ = &mut released => {}
            // Deleting the key now would admit the next holder while this one is still stopping.
            _ = self.lost() => released.await.unwrap_or_default(),
            _ = async { tokio::join!(self.renew(), self.watch_key()) } => {}
        }
        if let Err(lost) = self.check_lease() {
            if let Err(error) = self.claim.delete(CLEANUP_TIMEOUT).await {
                tracing::debug!(%error, "a lost lock was not deleted, and will expire");
            }
            return Err(lost);
        }
        if self.claim.delete(Duration::MAX).await? {
            return Ok(());
        }
        self.lease.send_modify(Lease::revoke);
        self.check_lease()
    }

    /// Never returns.
    async fn renew(&self) {
        loop {
            let sent = uptime();
            let mut pause = self.lease.borrow().until_renewal(sent);
            if pause.is_zero() {
                let result = self.claim.renew().await;
                self.lease.send_modify(|lease| lease.record(sent, result, uptime()));
                pause = RETRY_DELAY;
            }
            sleep(pause.min(CLOCK_POLL)).await;
        }
    }

    async fn watch_key(&self) {
        match self.claim.replaced().await {
            Ok(()) => self.lease.send_modify(Lease::revoke),
            Err(error) => tracing::debug!(%error, "cannot watch a lock; only renewals will detect its loss"),
        }
    }

    fn check_lease(&self) -> Result<(), Error> {
        let replaced = self.claim.client.inner.check_current().err().map(|_| "its cluster was replaced".to_owned());
        let Some(cause) = replaced.or_else(|| self.lease.borrow().loss(uptime())) else { return Ok(()) };
        let name = escape(&self.claim.name);
        let message = format!("the lock {name} is lost: {cause}; another client may hold it; acquire it again");
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    async fn lost(&self) -> Error {
        let mut changes = self.lease.subscribe();
        loop {
            if let Err(lost) = self.check_lease() {
                return lost;
            }
            let remaining = self.lease.borrow().remaining(uptime());
            // A change and a timeout both lead to another check.
            let _ = timeout(remaining.min(CLOCK_POLL), changes.changed()).await;
        }
    }
}
