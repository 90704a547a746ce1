use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Expectation, Interval, Reason, ScanLimits, Timestamp, TxnId, Update, Versioned};
use drover_wire::{ReadOptions, ScanPageRequest};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::buffer::Buffer;
use crate::merge::{Merge, page_rows};
use crate::{Backend, CommitAttempts};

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
}

/// A transaction's reads and writes so far, for inspection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionContents {
    /// The snapshot timestamp, once chosen.
    pub start_ts: Option<Timestamp>,
    /// The buffered writes, in order of first write. The first key is the primary.
    /// A [`Transaction::put_until`] appears as a put without a TTL.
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

impl Transaction {
    pub(crate) fn new(backend: Arc<dyn Backend>, start_ts: Option<Timestamp>, due: Option<Instant>) -> Self {
        let inner = Arc::new(Mutex::new(Buffer { start_ts, ..Buffer::default() }));
        let (first_read, committing, sent) = Default::default();
        Self { id: backend.new_id(), backend, due, inner, first_read, committing, sent }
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
        TransactionContents {
            start_ts: inner.start_ts,
            writes: inner.order.iter().map(|key| (key.clone(), inner.writes[key].clone())).collect(),
            read_keys: inner.read_keys.iter().cloned().collect(),
            read_intervals: inner.read_intervals.clone(),
        }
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

    /// Reads a key from the transaction's own writes, or else from the snapshot.
    ///
    /// # Errors
    /// Always definite.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        let mut values = self.batch_get([key.into()]).await?;
        Ok(values.pop().flatten())
    }

    /// Reads several keys and returns their values in the same order.
    ///
    /// # Errors
    /// Always definite.
    pub async fn batch_get(
        &self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<Bytes> = keys.into_iter().map(Into::into).collect();
        let mut found: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
        {
            let inner = self.inner.lock();
            for key in &keys {
                if let Some(update) = inner.writes.get(key) {
                    found.insert(key.clone(), value_of(update));
                }
            }
        }
        let unbuffered: Vec<Bytes> = keys.iter().filter(|key| !found.contains_key(*key)).cloned().collect();
        if !unbuffered.is_empty() {
            let versions = self.read_snapshot(&unbuffered).await?;
            for (key, version) in unbuffered.into_iter().zip(versions) {
                found.insert(key, version.map(|version| version.value));
            }
        }
        Ok(keys.into_iter().map(|key| found.get(&key).cloned().flatten()).collect())
    }

    /// Scans up to `limit` rows (zero for all) in ascending or descending key order, including the transaction's own
    /// writes.
    ///
    /// # Errors
    /// Always definite.
    pub async fn scan(&self, interval: Interval, reverse: bool, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let (start_ts, _snapshot_lock) = self.read_at().await;
        let own = {
            let inner = self.inner.lock();
            let own = inner.writes.iter().filter(|(key, _)| interval.contains(key));
            let mut own: Vec<(Bytes, Option<Bytes>)> =
                own.map(|(key, update)| (key.clone(), value_of(update))).collect();
            if reverse {
                own.reverse();
            }
            own
        };
        // Fetch extra rows, because each buffered write may delete one.
        let rows = if limit > 0 { page_rows(limit, own.len()) } else { 0 };
        let mut request = ScanPageRequest {
            interval: interval.clone(),
            reverse,
            keys_only: false,
            count_only: false,
            prefixes_only: false,
            limits: ScanLimits { rows, bytes: 0 },
            cursor: None,
            options: ReadOptions { read_ts: start_ts, timeout_ms: None },
        };
        let page_timeout = self.timeout();
        let mut merge = Merge { own: own.into(), rows: Vec::new(), reverse, limit };
        while !merge.is_full() {
            let page = self.record_failure(self.backend.read_page(request.clone(), page_timeout).await)?;
            self.inner.lock().start_ts.get_or_insert(page.read_ts);
            for entry in page.entries {
                merge.row(entry.key, entry.version.value);
            }
            request.cursor = page.cursor;
            if request.cursor.is_none() {
                merge.finish();
                break;
            }
        }
        let seen = merge.seen(&interval);
        self.inner.lock().read_interval(seen);
        Ok(merge.rows)
    }

    /// Adds `interval` to the read set without reading it, so that a change there since the snapshot is a conflict. Use
    /// it with `Client::begin_at` for rows that `Client::scan` read at the same timestamp.
    pub fn add_read_range(&self, interval: Interval) {
        self.inner.lock().read_interval(interval);
    }

    /// Like [`Transaction::add_read_range`], for one key.
    #[doc(hidden)]
    pub fn add_read_key(&self, key: &Bytes) {
        self.inner.lock().read_key(key);
    }

    /// Buffers a put until the commit.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.inner.lock().write(key.into(), Update::Put { value: value.into(), ttl_ms: None });
    }

    /// Buffers a put that expires `ttl` after the commit. `ttl` is rounded down to milliseconds, with a minimum of one.
    pub fn put_ttl(&self, key: impl Into<Bytes>, value: impl Into<Bytes>, ttl: Duration) {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1);
        self.inner.lock().write(key.into(), Update::Put { value: value.into(), ttl_ms: Some(ttl_ms) });
    }

    /// Buffers a put that expires at the cluster time `expire_at`. If that time has come by the commit, the key is
    /// deleted. The commit is refused if `expire_at` is zero or after the year 4199.
    pub fn put_until(&self, key: impl Into<Bytes>, value: impl Into<Bytes>, expire_at: Timestamp) {
        let (key, mut inner) = (key.into(), self.inner.lock());
        inner.write(key.clone(), Update::Put { value: value.into(), ttl_ms: None });
        inner.expiries.insert(key, expire_at);
    }

    /// Buffers a put or a delete until the commit.
    pub fn write(&self, key: impl Into<Bytes>, update: Update) {
        self.inner.lock().write(key.into(), update);
    }

    /// Buffers a delete until the commit.
    pub fn delete(&self, key: impl Into<Bytes>) {
        self.inner.lock().write(key.into(), Update::Delete);
    }

    /// Discards all buffered writes.
    pub fn discard(&self) {
        let mut inner = self.inner.lock();
        inner.writes.clear();
        inner.expiries.clear();
        inner.order.clear();
    }

    /// Buffers a write if the expectation holds, and returns whether it held. The key counts as read.
    ///
    /// # Errors
    /// Definite. [`Expectation::Version`] is refused for a key that this transaction wrote, which has no version yet.
    pub async fn update_if(&self, key: impl Into<Bytes>, expect: Expectation, update: Update) -> Result<bool, Error> {
        let key = key.into();
        let own = self.inner.lock().writes.get(&key).map(value_of);
        let holds = match (&expect, own) {
            (Expectation::Version(_), Some(_)) => {
                let message = "a key that the transaction has written has no version yet; nothing was changed";
                return Err(Error::definite(Reason::InvalidArgument, message));
            }
            (Expectation::Version(wanted), None) => {
                self.version(&key).await?.is_some_and(|version| version.commit_ts == *wanted)
            }
            (Expectation::Absent, own) => self.or_get(own, &key).await?.is_none(),
            (Expectation::Present, own) => self.or_get(own, &key).await?.is_some(),
            (Expectation::Value(wanted), own) => self.or_get(own, &key).await?.as_ref() == Some(wanted),
        };
        if holds {
            self.inner.lock().write(key, update);
        }
        Ok(holds)
    }

    async fn or_get(&self, own: Option<Option<Bytes>>, key: &Bytes) -> Result<Option<Bytes>, Error> {
        match own {
            Some(value) => Ok(value),
            None => self.get(key.clone()).await,
        }
    }

    /// Reads a key's version in the snapshot, ignoring the transaction's own writes.
    #[doc(hidden)]
    pub async fn version(&self, key: &Bytes) -> Result<Option<Versioned>, Error> {
        Ok(self.read_snapshot(std::slice::from_ref(key)).await?.pop().flatten())
    }

    /// Reads `keys` from the snapshot and adds them to the read set.
    async fn read_snapshot(&self, keys: &[Bytes]) -> Result<Vec<Option<Versioned>>, Error> {
        let (start_ts, _snapshot_lock) = self.read_at().await;
        let read = self.backend.read_keys(keys.to_vec(), start_ts, self.timeout());
        let (versions, read_ts) = self.record_failure(read.await)?;
        let mut inner = self.inner.lock();
        inner.start_ts.get_or_insert(read_ts);
        keys.iter().for_each(|key| inner.read_key(key));
        Ok(versions)
    }

    /// Records the failures that the retry loop acts on. It cannot inspect the caller's own error type.
    fn record_failure<T>(&self, read: Result<T, Error>) -> Result<T, Error> {
        read.inspect_err(|error| match error.reason {
            Reason::SnapshotTooOld => self.inner.lock().stale = Some(error.clone()),
            Reason::Timeout => self.inner.lock().timed_out = true,
            _ => {}
        })
    }
}

fn value_of(update: &Update) -> Option<Bytes> {
    match update {
        Update::Put { value, .. } => Some(value.clone()),
        Update::Delete => None,
    }
}
