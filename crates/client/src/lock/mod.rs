//! Locks and elections. `docs/using/locks.md` defines the protocol, which other clients share.
//!
//! A lock is an ordinary key with a TTL, and an election is a lock with a value. The commit timestamp of the write that
//! creates the key is the *fencing token*. Nodes know nothing of either.
//!
//! Two processes can both believe that they hold a lock, because a process can pause and cluster time can jump. Only
//! the token and [`LockGuard::check`] are safe. The lease merely makes an overlap unlikely.

mod claim;
mod guard;
mod lease;
mod observer;
mod options;
pub(crate) mod record;

use std::time::Duration;

use bytes::Bytes;
use drover_kv::{Error, Reason};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use self::claim::Claim;
pub use self::guard::LockGuard;
use self::lease::{Lease, uptime};
pub use self::observer::Observer;
pub use self::options::LockOptions;
pub use self::record::Holder;
use crate::Client;
use crate::retry::is_temporary;

/// Waiters spread their attempts over this time, so that most find the new holder and write nothing.
const MAX_JITTER: Duration = Duration::from_millis(50);
/// Delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Client {
    /// Waits for the lock in the key `name`, and holds it with a TTL of 15 s. Locks are neither fair nor reentrant.
    ///
    /// # Errors
    /// See [`Client::lock_with`].
    pub async fn lock(&self, name: impl Into<Bytes>) -> Result<LockGuard, Error> {
        self.elect(name, Bytes::new()).await
    }

    /// Like [`Client::lock`], and shows `value` to [observers](Client::observe) while this caller leads.
    ///
    /// # Errors
    /// See [`Client::lock_with`].
    pub async fn elect(&self, name: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<LockGuard, Error> {
        let guard = self.lock_with(name, LockOptions::default().value(value)).await?;
        Ok(guard.expect("the default wait has no limit"))
    }

    /// Acquires a lock, or returns `None` if [the wait](LockOptions::wait) runs out. A caller that has begun to wait
    /// outlasts outages. If the call is cancelled, a lock that it was acquiring is released.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the key has a value that is not a lock, or if the caller has to wait below cluster
    /// version 0.3. `INVALID_ARGUMENT` for the TTL. After an unknown outcome, the lock may be blocked for one TTL.
    pub async fn lock_with(&self, name: impl Into<Bytes>, options: LockOptions) -> Result<Option<LockGuard>, Error> {
        options.validate()?;
        let (name, began, mut observer) = (name.into(), Instant::now(), None);
        let left = || options.wait.saturating_sub(began.elapsed());
        loop {
            match self.spawn_attempt(&name, &options).await {
                Ok(None) if !left().is_zero() => {}
                Err(error) if observer.is_some() && is_temporary(&error) && !left().is_zero() => {
                    tracing::debug!(%error, "a lock was not acquired; retrying");
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                done => return done,
            }
            let observer = observer.get_or_insert_with(|| Observer::new(self.clone(), name.clone()));
            // When the wait runs out, a last attempt tells a held lock from an unreachable cluster.
            if let Ok(vacant) = timeout(left(), observer.vacancy()).await {
                vacant?;
                sleep(MAX_JITTER.mul_f64(rand::random())).await;
            }
        }
    }

    /// Returns the holder of a lock or the leader of an election, if there is one.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the key has a value that is not a lock. Always definite.
    pub async fn holder(&self, name: impl Into<Bytes>) -> Result<Option<Holder>, Error> {
        let name = name.into();
        let mut got = self.batch_get(vec![name.clone()], None).await?;
        self.inner.set_cluster_time(got.read_ts);
        got.versions.pop().flatten().map(|version| Holder::of(&name, &version)).transpose()
    }

    /// The task outlives a cancelled caller, and then drops its guard, which releases the lock.
    fn spawn_attempt(&self, name: &Bytes, options: &LockOptions) -> BoxFuture<'_, Result<Option<LockGuard>, Error>> {
        let task = tokio::spawn(attempt(self.clone(), name.clone(), options.clone()));
        let stopped = |why| Error::unknown(Reason::Internal, format!("{why}; the lock may be blocked for one TTL"));
        task.map(move |done| done.map_err(stopped)?).boxed()
    }
}

async fn attempt(client: Client, name: Bytes, options: LockOptions) -> Result<Option<LockGuard>, Error> {
    // The read also learns the cluster time, for the write's idempotency key.
    if client.holder(name.clone()).await?.is_some() {
        return Ok(None);
    }
    let mut lease = Lease::new(options.ttl, uptime());
    let Some(claim) = Claim::create(client, name, &options).await? else { return Ok(None) };
    if lease.until_renewal(uptime()).is_zero() {
        // The write was slow. The caller has not relied on its lease yet, so a new one can replace it.
        lease = Lease::new(options.ttl, uptime());
        if !claim.renew().await? {
            return Ok(None);
        }
    }
    Ok(Some(LockGuard::keep(claim, lease)))
}
