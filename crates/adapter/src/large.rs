//! What the node's one large transaction does for the jobs that it delays.
//!
//! It can hold its rows for minutes, and a job must not time out just because of that. It therefore keeps a *notice*, an
//! internal row that soon expires. A job on any node that is out of time continues to wait if it finds the notice.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_kv::{Error, Reason, Reservation};
use drover_txn::is_conflict;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::{Store, Version};

/// No job waits or reads for longer.
pub(crate) const LONGEST: Duration = Duration::from_secs(300);
const NOTICE_KEY: Bytes = Bytes::from_static(b"\0\0l");
const NOTICE_SINCE: Version = Version::new(0, 5);
const NOTICE_TTL: Duration = Duration::from_secs(10);
/// Short, because it delays the error of every job while the cluster is unavailable.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
const RENEWAL_PERIOD: Duration = Duration::from_secs(1);

impl Store {
    /// Runs `transaction` while it renews the reservation and the notice.
    pub(crate) async fn run_large(self: &Arc<Self>, reservation: Option<Reservation>, transaction: impl Future) {
        let store = Arc::clone(self);
        // A task of their own, because one step of the transaction can outlast a lease.
        let _renewals = AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::join!(store.renew(reservation), store.post_notices());
        }));
        // Such a step must not hold up the thread's other tasks, which include Raft's.
        let mut transaction = pin!(transaction);
        poll_fn(|context| drover_seams::blocking::here(|| transaction.as_mut().poll(context))).await;
        *self.large_ended.lock() = Some(Instant::now());
    }

    async fn renew(&self, reservation: Option<Reservation>) {
        while let Some(reservation) = &reservation {
            sleep(RENEWAL_PERIOD).await;
            let _ =
                self.background.reserve(self.attachment().id(), reservation.clone(), Some(RENEWAL_PERIOD * 2)).await;
        }
    }

    async fn post_notices(&self) {
        loop {
            sleep(RENEWAL_PERIOD).await;
            if self.attachment().has_version(NOTICE_SINCE).await == Ok(true)
                && let Err(error) =
                    self.put(&self.background, NOTICE_KEY, Bytes::new(), Some(NOTICE_TTL.as_millis() as u64)).await
            {
                tracing::debug!(%error, "failed to announce a large transaction; other nodes' commands may time out");
            }
        }
    }

    /// Whether a large transaction runs in the keyspace on any node, or has just ended.
    pub(crate) async fn has_large(&self) -> bool {
        self.large_ended.lock().is_some_and(|ended| ended.elapsed() < NOTICE_TTL)
            || matches!(Box::pin(self.reader(Some(LOOKUP_TIMEOUT)).get(NOTICE_KEY)).await, Ok(Some(_)))
    }

    /// Whether to try again after `error`, for a job that `arrived` then.
    pub(crate) async fn is_delayed_by_large(&self, error: &Error, arrived: Instant) -> bool {
        let is_late = !error.is_unknown() && (error.reason == Reason::Timeout || is_conflict(error.reason));
        // An error that comes at once has another cause, and would come again at once.
        let waited = self.attachment().default_timeout() / 2..LONGEST;
        is_late && waited.contains(&arrived.elapsed()) && self.has_large().await
    }
}
