//! Increment, append and swap, which the cluster evaluates, so that concurrent ones do not conflict.
//!
//! As in an update, a new write starts only when the previous one can no longer apply.

mod operation;

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Idempotency, Reason, Versioned};
use operation::unexpected;
pub use operation::{Atomic, AtomicAnswer};
use tokio::time::Instant;

use crate::drive::PendingCall;
use crate::{Class, Client, WriteId};

impl Client {
    /// Adds `by` to a counter and returns the sum. A counter is a decimal `i64` in ASCII, and an absent key counts as
    /// zero. The key keeps its expiry.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` for any other value or an overflow. See also [`Client::atomic`].
    pub async fn increment(&self, key: impl Into<Bytes>, by: i64) -> Result<i64, Error> {
        self.add(key.into(), by, None).await
    }

    /// Like [`Client::increment`]. If this call creates the counter, it expires after `ttl`.
    ///
    /// # Errors
    /// See [`Client::increment`].
    pub async fn increment_ttl(&self, key: impl Into<Bytes>, by: i64, ttl: Duration) -> Result<i64, Error> {
        self.add(key.into(), by, Some(ttl)).await
    }

    async fn add(&self, key: Bytes, by: i64, ttl: Option<Duration>) -> Result<i64, Error> {
        match self.atomic(key, Atomic::Increment { by, ttl }).await? {
            AtomicAnswer::Incremented { count, .. } => Ok(count),
            _ => Err(unexpected()),
        }
    }

    /// Adds bytes to the end of a value and returns its new length. An absent key counts as empty. The key keeps its
    /// expiry.
    ///
    /// # Errors
    /// `VALUE_TOO_LARGE` if the whole value would be. See also [`Client::atomic`].
    pub async fn append(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, Error> {
        match self.atomic(key, Atomic::Append { value: value.into(), ttl: None }).await? {
            AtomicAnswer::Appended { length, .. } => Ok(length),
            _ => Err(unexpected()),
        }
    }

    /// Writes a key without an expiry, and returns the version that it replaced.
    ///
    /// # Errors
    /// See [`Client::atomic`].
    pub async fn swap(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Option<Versioned>, Error> {
        match self.atomic(key, Atomic::Swap { value: value.into(), ttl: None }).await? {
            AtomicAnswer::Swapped { previous, .. } => Ok(previous),
            _ => Err(unexpected()),
        }
    }

    /// Applies any atomic operation exactly once.
    ///
    /// # Errors
    /// Any write error. The outcome is unknown only if it could not be settled in time, and the message then identifies
    /// the write.
    pub async fn atomic(&self, key: impl Into<Bytes>, op: Atomic) -> Result<AtomicAnswer, Error> {
        self.atomic_with(key, op, |_| {}).await
    }

    /// Like [`Client::atomic`], and calls `before_write` as [`Client::update_with`] does.
    ///
    /// # Errors
    /// See [`Client::atomic`].
    pub async fn atomic_with(
        &self,
        key: impl Into<Bytes>,
        op: Atomic,
        mut before_write: impl FnMut(&WriteId),
    ) -> Result<AtomicAnswer, Error> {
        let this = &self.pinned();
        let key = key.into();
        let due = this.due();
        let mut runs = 0;
        this.check(|limits| op.check(&key, limits))?;
        let remaining = || due.saturating_duration_since(Instant::now());
        let rest = || this.with_deadline(remaining());
        if !this.inner.knows_cluster_time() {
            Box::pin(this.wait_for_timestamp()).await?;
        }
        loop {
            // The rest of the time is for settling.
            let writer = this.with_deadline(remaining() * 3 / 4);
            let idempotency = writer.new_idempotency();
            let id = WriteId::Idempotency(idempotency.clone());
            before_write(&id);
            match writer.send_atomic(&key, &op, &idempotency, false).await {
                Err(error) if error.is_unknown() => {
                    if Box::pin(id.settle(&rest(), &key, error)).await?.is_some() {
                        // A retry returns the recorded result.
                        let recorded = rest().send_atomic(&key, &op, &idempotency, true).await;
                        return recorded.map_err(|error| result_lost(&id, &error));
                    }
                }
                Err(error) if error.reason == Reason::IdempotencyExpired => {
                    Box::pin(rest().wait_for_timestamp()).await?;
                }
                result => return result.inspect(|answer| this.inner.observe_timestamp(answer.commit_ts())),
            }
            runs += 1;
            this.pause_after(runs, remaining()).await?;
        }
    }

    /// Sends an atomic operation with the caller's idempotency key. A later call with the same arguments changes
    /// nothing and returns the original result.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn write_atomic(
        &self,
        key: impl Into<Bytes>,
        op: Atomic,
        idempotency: &Idempotency,
    ) -> Result<AtomicAnswer, Error> {
        let this = &self.pinned();
        let key = key.into();
        this.check(|limits| op.check(&key, limits))?;
        this.inner.check_id(&idempotency.key)?;
        this.send_atomic(&key, &op, idempotency, true).await
    }

    async fn send_atomic(
        &self,
        key: &Bytes,
        op: &Atomic,
        idempotency: &Idempotency,
        foreign_key: bool,
    ) -> Result<AtomicAnswer, Error> {
        let call = op.call(key.clone(), idempotency);
        let pending = PendingCall { call, key: key.clone(), class: Class::NamedWrite, foreign_key, sent: None };
        AtomicAnswer::decode(self.inner.drive(self.in_keyspace(pending), self.due()).await?)
    }
}

/// A definite error would tell the caller that nothing was changed.
fn result_lost(id: &WriteId, error: &Error) -> Error {
    let message =
        format!("the write ({id}) was applied, but fetching its result failed with {}; read the key", error.name());
    Error::unknown(Reason::TimeoutIndefinite, message)
}
