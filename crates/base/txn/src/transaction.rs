use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Expectation, Interval, Reason, Timestamp, TxnId, TxnUpdate, Update};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::buffer::Buffer;
use crate::{Backend, CommitAttempts, FeedToken, ScanOptions, Snapshot};

/// An open transaction. Clones refer to the same transaction.
///
/// Its writes are visible only to its own reads and scans until it commits. If data that it read changes before the
/// commit, the commit fails and the transaction must run again.
#[derive(Debug, Clone)]
pub struct Transaction {
    pub(crate) backend: Arc<dyn Backend>,
    /// Deadline for the whole transaction. If `None`, the backend's timeout applies to each call.
    pub(crate) due: Option<Instant>,
    pub(crate) id: TxnId,
    pub(crate) inner: Arc<Mutex<Buffer>>,
    /// Held by the read that takes the snapshot.
    pub(crate) first_read: Arc<tokio::sync::Mutex<()>>,
    /// Serializes commits. Clones may commit concurrently, or again after an unknown outcome.
    pub(crate) committing: Arc<tokio::sync::Mutex<()>>,
    /// The commit attempts of all clones.
    pub(crate) sent: Arc<CommitAttempts>,
    /// Whether the reads through this handle enter the read set.
    pub(crate) validates_reads: bool,
}

/// A transaction's reads and writes so far, for inspection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionContents {
    /// The snapshot timestamp, once chosen.
    pub start_ts: Option<Timestamp>,
    /// The buffered puts and deletes, in order of first write. A [`Transaction::put_until`] appears as a put without a
    /// TTL, and [`Transaction::increments`] has the other writes.
    pub writes: Vec<(Bytes, Update)>,
    /// The keys read.
    pub read_keys: Vec<Bytes>,
    /// The ranges read, in read order.
    pub read_intervals: Vec<Interval>,
}

/// Begins a transaction that the caller commits. It reads at `start_ts`, or at the timestamp of its first read.
pub fn begin(backend: Arc<dyn Backend>, start_ts: Option<Timestamp>) -> Transaction {
    Transaction::new(backend, start_ts, None)
}

fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1)
}

impl Transaction {
    pub(crate) fn new(backend: Arc<dyn Backend>, start_ts: Option<Timestamp>, due: Option<Instant>) -> Self {
        let inner = Arc::new(Mutex::new(Buffer { start_ts, ..Buffer::default() }));
        let (first_read, committing, sent) = Default::default();
        Self { id: backend.new_id(), backend, due, inner, first_read, committing, sent, validates_reads: true }
    }

    /// The time allowed for a call that starts now.
    pub(crate) fn timeout(&self) -> Duration {
        self.due.map_or_else(|| self.backend.timeout(), |due| due.saturating_duration_since(Instant::now()))
    }

    /// Returns the snapshot timestamp. If there is none yet, one caller gets the lock and takes the snapshot with its
    /// read while the others wait.
    pub(crate) async fn read_at(&self) -> (Option<Timestamp>, Option<OwnedMutexGuard<()>>) {
        if let Some(start_ts) = self.start_ts() {
            return (Some(start_ts), None);
        }
        let snapshot_lock = Arc::clone(&self.first_read).lock_owned().await;
        match self.start_ts() {
            Some(start_ts) => (Some(start_ts), None),
            None => (None, Some(snapshot_lock)),
        }
    }

    /// The transaction id, for `Client::transaction_status` after a commit with an unknown outcome.
    pub fn id(&self) -> TxnId {
        self.id
    }

    /// Returns the reads and writes so far.
    pub fn contents(&self) -> TransactionContents {
        let inner = self.inner.lock();
        let write = |key: &Bytes| match inner.writes[key].clone() {
            TxnUpdate::Put { value, ttl_ms } => Some((key.clone(), Update::Put { value, ttl_ms })),
            TxnUpdate::PutUntil { value, .. } => Some((key.clone(), Update::Put { value, ttl_ms: None })),
            TxnUpdate::Delete => Some((key.clone(), Update::Delete)),
            TxnUpdate::Atomic(_) => None,
        };
        TransactionContents {
            start_ts: inner.start_ts,
            writes: inner.order.iter().filter_map(write).collect(),
            read_keys: inner.read_keys.iter().cloned().collect(),
            read_intervals: inner.read_intervals.clone(),
        }
    }

    /// Returns the buffered increments, in order of first write.
    pub fn increments(&self) -> Vec<(Bytes, i64)> {
        let inner = self.inner.lock();
        inner.order.iter().filter_map(|key| Some((key.clone(), inner.writes[key].increments_by()?))).collect()
    }

    /// The time to live in the buffered put or increment of `key`.
    pub fn buffered_ttl(&self, key: &Bytes) -> Option<Duration> {
        self.inner.lock().writes.get(key)?.ttl_ms().map(Duration::from_millis)
    }

    /// The number of keys with a buffered write.
    pub fn written_keys(&self) -> usize {
        self.inner.lock().order.len()
    }

    /// The snapshot timestamp, once the first read or the commit has chosen it.
    pub fn start_ts(&self) -> Option<Timestamp> {
        self.inner.lock().start_ts
    }

    /// Chooses the snapshot. It has no effect after the first read.
    #[doc(hidden)]
    pub fn start_at(&self, start_ts: Timestamp) {
        self.inner.lock().start_ts.get_or_insert(start_ts);
    }

    /// The commit timestamp, once a clone has committed writes.
    #[doc(hidden)]
    pub fn commit_ts(&self) -> Option<Timestamp> {
        self.inner.lock().commit_ts
    }

    /// The key of the first write, under which the outcome is recorded.
    pub fn primary(&self) -> Option<Bytes> {
        self.inner.lock().order.first().cloned()
    }

    /// Returns a view whose reads add nothing to the read set, so that a change of what they saw is no conflict. It has
    /// the transaction's snapshot, and shows its writes.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(self.unvalidated())
    }

    pub(crate) fn unvalidated(&self) -> Self {
        Self { validates_reads: false, ..self.clone() }
    }

    /// Buffers a put until the commit.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.write(key, Update::Put { value: value.into(), ttl_ms: None });
    }

    /// Buffers a put that expires `ttl` after the commit. `ttl` is rounded down to milliseconds, with a minimum of one.
    pub fn put_ttl(&self, key: impl Into<Bytes>, value: impl Into<Bytes>, ttl: Duration) {
        self.write(key, Update::Put { value: value.into(), ttl_ms: Some(ttl_ms(ttl)) });
    }

    /// Buffers a put that expires at the cluster time `expire_at`. If that time has come by the commit, the key is
    /// deleted. The commit is refused if `expire_at` is zero or after the year 4199.
    pub fn put_until(&self, key: impl Into<Bytes>, value: impl Into<Bytes>, expire_at: Timestamp) {
        self.inner.lock().write(key.into(), TxnUpdate::PutUntil { value: value.into(), expire_at });
    }

    /// Buffers a put or a delete until the commit.
    pub fn write(&self, key: impl Into<Bytes>, update: Update) {
        self.inner.lock().write(key.into(), update.into());
    }

    /// Buffers a delete until the commit.
    pub fn delete(&self, key: impl Into<Bytes>) {
        self.write(key, Update::Delete);
    }

    /// Adds to a counter at the commit, as `Client::increment` does. It reads nothing, so the key causes no conflict
    /// unless the transaction also reads it. The commit fails if the value is not a counter, or the sum overflows.
    ///
    /// # Errors
    /// The same `FAILED_PRECONDITION`, if the transaction's own write of the key already shows that.
    pub fn increment(&self, key: impl Into<Bytes>, by: i64) -> Result<(), Error> {
        let key = key.into();
        self.inner.lock().increment(key.clone(), by, None).map_err(|error| error.naming(&key))
    }

    /// Like [`Transaction::increment`]. If this increment creates the key, it expires `ttl` after the commit, rounded as
    /// in [`Transaction::put_ttl`]. An existing key keeps its expiry. The commit needs cluster version 0.9.
    ///
    /// # Errors
    /// As [`Transaction::increment`].
    pub fn increment_ttl(&self, key: impl Into<Bytes>, by: i64, ttl: Duration) -> Result<(), Error> {
        let key = key.into();
        self.inner.lock().increment(key.clone(), by, Some(ttl_ms(ttl))).map_err(|error| error.naming(&key))
    }

    /// Buffers a delete of each key in `interval`, and returns their number. The interval counts as read.
    ///
    /// # Errors
    /// Always definite. `BATCH_TOO_LARGE` if it has more keys than a transaction may write.
    pub async fn delete_range(&self, interval: Interval) -> Result<usize, Error> {
        // The cluster's limits may differ from the defaults, but no request is larger than this.
        const MAX_BYTES: usize = 256 << 20;
        let rows = self.backend.limits().map_or(0, |limits| limits.txn_mutations + 1);
        let options = ScanOptions { reverse: false, keys_only: true, rows, bytes: MAX_BYTES };
        let (rows, rest) = self.scan_part(interval, options).await?;
        if rest.is_some() {
            let message = "the range has more keys than a transaction may write; nothing was changed; delete a part \
                           at a time, or outside a transaction";
            return Err(Error::definite(Reason::BatchTooLarge, message));
        }
        let mut inner = self.inner.lock();
        rows.iter().for_each(|(key, _)| inner.write(key.clone(), TxnUpdate::Delete));
        Ok(rows.len())
    }

    /// Acknowledges the batch of a feed that came with `token`, if and only if the transaction commits. The commit fails
    /// with `FEED_TAKEN_OVER` if the feed has another consumer, and with `FEED_ACKNOWLEDGED` if it would apply a batch twice.
    ///
    /// If the transaction ends without a confirmed commit, the feed that returned the token delivers its events again.
    pub fn ack_feed(&self, token: impl Into<FeedToken>) {
        let token = token.into();
        token.report_open(&self.inner);
        self.inner.lock().feed_acks.push(token);
    }

    /// The first token that it acknowledges. Without writes, the outcome is recorded with that feed's position.
    #[doc(hidden)]
    pub fn first_feed_ack(&self) -> Option<Bytes> {
        self.inner.lock().feed_acks.first().cloned().map(Bytes::from)
    }

    /// Discards all buffered writes and acknowledgements.
    pub fn discard(&self) {
        self.inner.lock().discard();
    }

    /// Buffers a write if the expectation holds, and returns whether it held. The key counts as read.
    ///
    /// # Errors
    /// Definite. [`Expectation::Version`] is refused for a key that this transaction wrote, which has no version yet.
    pub async fn update_if(&self, key: impl Into<Bytes>, expect: Expectation, update: Update) -> Result<bool, Error> {
        let key = key.into();
        let is_written = self.inner.lock().writes.contains_key(&key);
        let holds = match &expect {
            Expectation::Version(_) if is_written => {
                let message = "a key that the transaction has written has no version yet; nothing was changed";
                return Err(Error::definite(Reason::InvalidArgument, message));
            }
            Expectation::Version(wanted) => self.version(&key).await?.is_some_and(|found| found.commit_ts == *wanted),
            Expectation::Absent => self.get(key.clone()).await?.is_none(),
            Expectation::Present => self.get(key.clone()).await?.is_some(),
            Expectation::Value(wanted) => self.get(key.clone()).await?.as_ref() == Some(wanted),
        };
        if holds {
            self.write(key, update);
        }
        Ok(holds)
    }
}
