//! What a transaction needs from the cluster.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Entry, Error, Limits, Reservation, Timestamp, TxnId, Versioned};
use drover_wire::ScanPageRequest;
use futures::future::BoxFuture;

use crate::Commit;

/// The result of a call to a [`Backend`].
pub type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// One user's access to one keyspace. Each call ends within its `timeout`, which may be zero, and retries transient
/// failures itself. Only a commit may fail with an unknown outcome.
pub trait Backend: Debug + Send + Sync {
    /// The time allowed for all of [`run()`](crate::run()), or for each call of any other transaction.
    fn timeout(&self) -> Duration;

    /// The id of a new transaction, which must be unique.
    fn new_id(&self) -> TxnId {
        TxnId(rand::random())
    }

    /// Limits to check before a commit makes any call. The cluster enforces its own in any case.
    fn limits(&self) -> Option<&Limits> {
        None
    }

    /// Reads `keys` at `at`, or at a new snapshot. Returns one item per key, in order, and the snapshot's timestamp.
    fn read_keys(
        &self,
        keys: Vec<Bytes>,
        at: Option<Timestamp>,
        timeout: Duration,
    ) -> Reply<'_, (Vec<Option<Versioned>>, Timestamp)>;

    /// Reads one page of a scan. A cursor continues at the snapshot of the page that returned it.
    fn read_page(&self, request: ScanPageRequest, timeout: Duration) -> Reply<'_, ScanPage>;

    /// Returns a new timestamp, for a transaction that commits without having read.
    fn fresh_timestamp(&self, timeout: Duration) -> Reply<'_, Timestamp>;

    /// Commits, and returns the commit timestamp. Every attempt must be recorded in [`Commit::attempts`] before it is
    /// sent, and an error is definite only if none of the recorded attempts can apply. [`Commit::send_once`] ensures both.
    fn commit(&self, commit: Commit, timeout: Duration) -> Reply<'_, Timestamp>;

    /// Takes or releases a reservation.
    fn reserve(&self, reservation: Reservation, timeout: Duration) -> Reply<'_, ()>;
}

/// One page of a scan.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScanPage {
    pub(crate) entries: Vec<Entry>,
    pub(crate) cursor: Option<Bytes>,
    pub(crate) read_ts: Timestamp,
}

impl ScanPage {
    /// `entries` are in scan order, and may be empty. `cursor` is `None` on the last page.
    pub fn new(entries: Vec<Entry>, cursor: Option<Bytes>, read_ts: Timestamp) -> Self {
        Self { entries, cursor, read_ts }
    }
}
