//! Read-modify-write of one key.
//!
//! Each run reads the key, calls the callback, and writes on condition that the key is unchanged, so no update is lost.
//! The next run starts only when the previous write can no longer apply, so none is repeated.

mod edit;
mod write;

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Reason, Timestamp, Versioned};
pub use edit::Edit;
use tokio::time::Instant;
use write::ConditionalWrite;
pub use write::WriteId;

use crate::{Client, TransactionOptions};

/// The result of [`Client::update`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Updated {
    /// What the callback saw in its last run.
    pub previous: Option<Versioned>,
    /// The value after the update.
    pub value: Option<Bytes>,
    /// `None` if nothing had to be written.
    pub commit_ts: Option<Timestamp>,
}

impl Client {
    /// Atomically changes a key as `edit` decides from its current version. If another writer gets there first, `edit`
    /// runs again, and only its last run counts. The deadline applies to all runs together.
    ///
    /// # Errors
    /// An error from `edit`, in which case nothing is written; a definite `TIMEOUT` if conflicts use up the deadline; or
    /// any write error. The outcome is unknown only if it could not be settled in time, and the message then identifies
    /// the write.
    pub async fn update<E: From<Error>>(
        &self,
        key: impl Into<Bytes>,
        edit: impl FnMut(Option<&Versioned>) -> Result<Edit, E>,
    ) -> Result<Updated, E> {
        self.update_with(key, edit, |_| {}).await
    }

    /// Like [`Client::update`], and calls `before_write` with the id of each write. The last id settles an update that
    /// was cancelled or has an unknown outcome.
    ///
    /// # Errors
    /// See [`Client::update`].
    pub async fn update_with<E: From<Error>>(
        &self,
        key: impl Into<Bytes>,
        mut edit: impl FnMut(Option<&Versioned>) -> Result<Edit, E>,
        mut before_write: impl FnMut(&WriteId),
    ) -> Result<Updated, E> {
        let this = &self.pinned();
        let key = key.into();
        let due = this.due();
        let mut runs = 0;
        let remaining = || due.saturating_duration_since(Instant::now());
        loop {
            let mut read = this.with_deadline(remaining()).batch_get(vec![key.clone()], None).await?;
            this.inner.observe_timestamp(read.read_ts);
            let previous = read.versions.pop().flatten();
            let edit = edit(previous.as_ref())?;
            let value = match &edit {
                Edit::Put(value) | Edit::PutTtl(value, _) => Some(value.clone()),
                Edit::Delete => None,
                Edit::Keep => previous.as_ref().map(|version| version.value.clone()),
            };
            // The rest of the time is for settling.
            let writer = this.with_deadline(remaining() * 3 / 4);
            let Some(write) = ConditionalWrite::new(writer, &key, previous.as_ref(), read.read_ts, edit) else {
                return Ok(Updated { previous, value, commit_ts: None });
            };
            let id = write.id();
            before_write(&id);
            let commit_ts = match write.send().await {
                Err(error) if error.is_unknown() => id.settle(&this.with_deadline(remaining()), &key, error).await?,
                definite => definite?,
            };
            if commit_ts.is_some() {
                return Ok(Updated { previous, value, commit_ts });
            }
            runs += 1;
            this.pause_after(runs, remaining()).await?;
        }
    }

    /// Backs off after `runs` runs that changed nothing, or gives up.
    pub(crate) async fn pause_after(&self, runs: u32, remaining: Duration) -> Result<(), Error> {
        let pause = TransactionOptions::default().backoff(runs, rand::random());
        // A write that starts just before the deadline is likely to end unknown.
        if remaining <= pause + self.deadline() / 8 {
            let message = format!(
                "the update ran out of time after {runs} run(s); nothing was changed; \
                 use a longer deadline or fewer concurrent writers"
            );
            return Err(Error::definite(Reason::Timeout, message));
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Rewrites a key so that it expires after `ttl`, or never. Returns the commit timestamp, or `None` if the key has
    /// no value.
    ///
    /// # Errors
    /// See [`Client::update`].
    pub async fn touch(&self, key: impl Into<Bytes>, ttl: Option<Duration>) -> Result<Option<Timestamp>, Error> {
        self.update(key, |current| Ok(Edit::touch(current, ttl))).await.map(|updated| updated.commit_ts)
    }
}
