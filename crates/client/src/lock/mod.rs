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
mod turn;
mod waiter;

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Timestamp, Versioned};
use futures::FutureExt;
use futures::future::BoxFuture;

pub use self::guard::LockGuard;
pub use self::observer::Observer;
pub use self::options::LockOptions;
pub use self::record::Holder;
use self::waiter::Waiter;
use crate::Client;

/// Delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Client {
    /// Waits for the lock in the key `name`, and holds it with a TTL of 15 s. Waiters have no order, but a holder
    /// that locks again cannot starve them. Locks are not reentrant.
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
    /// `FAILED_PRECONDITION` if the key has a value that is not a lock. `INVALID_ARGUMENT` for the TTL.
    /// After an unknown outcome, the lock may be blocked for one TTL.
    pub async fn lock_with(&self, name: impl Into<Bytes>, options: LockOptions) -> Result<Option<LockGuard>, Error> {
        options.validate()?;
        self.acquire(name.into(), options).await
    }

    fn acquire(&self, name: Bytes, options: LockOptions) -> BoxFuture<'static, Result<Option<LockGuard>, Error>> {
        Waiter::new(self.pinned(), name, options).acquire().boxed()
    }

    /// Returns the holder of a lock or the leader of an election, if there is one.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the key has a value that is not a lock. Always definite.
    pub async fn holder(&self, name: impl Into<Bytes>) -> Result<Option<Holder>, Error> {
        let name = name.into();
        self.pinned().read_lock(&name).await?.0.map(|version| Holder::of(&name, &version)).transpose()
    }

    /// Returns the key's version and the snapshot. It also learns the cluster time, for idempotency keys.
    async fn read_lock(&self, name: &Bytes) -> Result<(Option<Versioned>, Timestamp), Error> {
        let mut got = self.batch_get(vec![name.clone()], None).await?;
        self.inner.set_cluster_time(got.read_ts);
        Ok((got.versions.pop().flatten(), got.read_ts))
    }
}

/// The cluster time from `start` to `end`, or zero if that is negative.
fn between(start: Timestamp, end: Timestamp) -> Duration {
    Duration::from_millis(end.physical().unix_ms().saturating_sub(start.physical().unix_ms()))
}
