//! Keeps jobs from timing out behind a large transaction.
//!
//! A job that exceeds the ordinary limits runs again in a *large transaction*, of which a node runs one at a time. That
//! can block its rows for minutes. It therefore keeps renewing a *notice*, an internal row with a short TTL. A job on
//! any node that reaches its deadline continues to wait if it finds the notice.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::Large;
use drover_txn::is_conflict;
use drover_types::{Error, Reason, Reservation};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::adapter::Store;

/// The longest that a job waits behind a large transaction, and that a large transaction may spend on reads.
pub(crate) const MAX_LARGE_TIME: Duration = Duration::from_secs(300);
const NOTICE_KEY: Bytes = Bytes::from_static(b"\0\0l");
const NOTICE_TTL: Duration = Duration::from_secs(10);
/// The timeout for reading the notice. It is short, because it delays every job's error while the cluster is
/// unavailable.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
pub(crate) const RENEWAL_PERIOD: Duration = Duration::from_secs(1);

impl Store {
    /// Runs `transaction` while it renews the reservation and the notice.
    pub(crate) async fn run_large(
        self: &Arc<Self>,
        large: &Large,
        reservation: Option<Reservation>,
        transaction: impl Future,
    ) {
        let store = Arc::clone(self);
        let _notices = AbortOnDropHandle::new(tokio::spawn(async move { store.post_notices().await }));
        large.run(reservation, transaction).await;
        *self.large_seen.lock() = Some(Instant::now());
    }

    pub(crate) async fn post_notices(&self) {
        loop {
            sleep(RENEWAL_PERIOD).await;
            if let Err(error) =
                self.put(&self.background, NOTICE_KEY, Bytes::new(), Some(NOTICE_TTL.as_millis() as u64)).await
            {
                tracing::debug!(%error, "failed to announce a large transaction; other nodes' commands may time out");
            }
        }
    }

    /// Whether a large transaction runs in the keyspace on any node, or has just ended.
    pub(crate) async fn has_large(&self) -> bool {
        let age = self.large_seen.lock().map(|seen| seen.elapsed()).unwrap_or(Duration::MAX);
        if age < NOTICE_TTL {
            return true;
        }
        // If a notice was seen recently, allow the default timeout: a slow read is probably queued behind the chunks of
        // the large commit.
        let timeout = (age > 3 * NOTICE_TTL).then_some(LOOKUP_TIMEOUT);
        let is_found = matches!(Box::pin(self.reader(timeout).get(NOTICE_KEY)).await, Ok(Some(_)));
        if is_found {
            *self.large_seen.lock() = Some(Instant::now());
        }
        is_found
    }

    /// Whether a large transaction probably caused `error`, so that the job, which began at `arrived`, should be
    /// retried.
    pub(crate) async fn is_delayed_by_large(&self, error: &Error, arrived: Instant) -> bool {
        let is_late = !error.is_unknown() && (error.reason == Reason::Timeout || is_conflict(error.reason));
        // An early error has another cause, and retrying it would spin.
        let waited = self.attachment().default_timeout() / 2..MAX_LARGE_TIME;
        is_late && waited.contains(&arrived.elapsed()) && self.has_large().await
    }
}
