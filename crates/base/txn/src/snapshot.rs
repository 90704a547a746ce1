use std::sync::Arc;

use bytes::Bytes;
use drover_types::{Error, Interval, Timestamp};

use crate::{Backend, ScanOptions, Transaction, begin};

/// A read-only view at one timestamp.
#[derive(Debug, Clone)]
pub struct Snapshot(pub(crate) Transaction);

/// Returns a read-only view at `at`, or at the timestamp of its first read. It keeps no read set.
pub fn snapshot(backend: Arc<dyn Backend>, at: Option<Timestamp>) -> Snapshot {
    begin(backend, at).snapshot()
}

impl Snapshot {
    /// The snapshot timestamp, once chosen.
    pub fn read_ts(&self) -> Option<Timestamp> {
        self.0.start_ts()
    }

    /// See [`Transaction::get`].
    ///
    /// # Errors
    /// `SNAPSHOT_TOO_OLD`, `TIMESTAMP_IN_FUTURE`; definite.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        self.0.get(key).await
    }

    /// See [`Transaction::batch_get`].
    ///
    /// # Errors
    /// See [`Snapshot::get`].
    pub async fn batch_get(
        &self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.0.batch_get(keys).await
    }

    /// See [`Transaction::scan`].
    ///
    /// # Errors
    /// See [`Snapshot::get`].
    pub async fn scan(&self, interval: Interval, reverse: bool, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.0.scan(interval, reverse, limit).await
    }

    /// See [`Transaction::scan_part`].
    ///
    /// # Errors
    /// See [`Snapshot::get`].
    pub async fn scan_part(
        &self,
        interval: Interval,
        options: ScanOptions,
    ) -> Result<(Vec<(Bytes, Bytes)>, Option<Interval>), Error> {
        self.0.scan_part(interval, options).await
    }
}
