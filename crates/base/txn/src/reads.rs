//! A transaction's reads, which show its snapshot with its own writes on top.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_types::{Error, Interval, Reason, ScanLimits, TxnUpdate, Versioned};
use drover_wire::{ReadOptions, ScanPageRequest};

use crate::Transaction;
use crate::buffer::value_after;
use crate::merge::Merge;

/// Above this size, a scan takes the pages that the cluster chooses.
const PAGE_BYTES: usize = 1 << 20;

/// What [`Transaction::scan_part`] reads.
#[derive(Debug, Clone, Copy, Default)]
pub struct ScanOptions {
    /// Whether keys descend.
    pub reverse: bool,
    /// Whether stored values are left empty.
    pub keys_only: bool,
    /// The maximum number of rows, or zero for no limit.
    pub rows: usize,
    /// The scan stops once its rows have this size, counting 64 bytes besides each key and value. Zero means no limit.
    pub bytes: usize,
}

impl Transaction {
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
        let own: Vec<Option<TxnUpdate>> = {
            let inner = self.inner.lock();
            keys.iter().map(|key| inner.writes.get(key).cloned()).collect()
        };
        let needs_stored = |own: &Option<TxnUpdate>| own.as_ref().is_none_or(|own| own.increments_by().is_some());
        let wanted = keys.iter().zip(&own).filter(|(_, own)| needs_stored(own)).map(|(key, _)| key.clone());
        let stored = self.stored_values(wanted.collect()).await?;
        let value = |(key, own): (&Bytes, Option<TxnUpdate>)| match own {
            Some(update) => value_after(key, &update, stored.get(key)),
            None => Ok(stored.get(key).cloned()),
        };
        keys.iter().zip(own).map(value).collect()
    }

    /// Scans up to `limit` rows (zero for all) in ascending or descending key order, including the transaction's own
    /// writes.
    ///
    /// # Errors
    /// Always definite.
    pub async fn scan(&self, interval: Interval, reverse: bool, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let options = ScanOptions { reverse, rows: limit, ..ScanOptions::default() };
        Ok(self.scan_part(interval, options).await?.0)
    }

    /// Like [`Transaction::scan`]. If a limit stops the scan, also returns the part of `interval` that it has not read.
    ///
    /// # Errors
    /// Always definite.
    pub async fn scan_part(
        &self,
        interval: Interval,
        options: ScanOptions,
    ) -> Result<(Vec<(Bytes, Bytes)>, Option<Interval>), Error> {
        let ScanOptions { reverse, keys_only, rows, bytes } = options;
        let (start_ts, _snapshot_lock) = self.read_at().await;
        let stored = self.inner.lock().stored_part(&interval, reverse);
        // Fetch extra rows if the range begins with a buffered delete. The caller is probably scanning and deleting in
        // a loop, so more of the stored rows will be hidden.
        let rows = if rows > 0 && stored != interval { rows.saturating_mul(2).saturating_add(1) } else { rows };
        let mut request = ScanPageRequest {
            interval: stored,
            reverse,
            keys_only,
            count_only: false,
            prefixes_only: false,
            limits: ScanLimits { rows: rows as u64, bytes: if bytes <= PAGE_BYTES { bytes as u64 } else { 0 } },
            cursor: None,
            options: ReadOptions { read_ts: start_ts, timeout_ms: None },
        };
        let page_timeout = self.timeout();
        let mut merge = Merge::new(interval, options);
        loop {
            let page = self.record_failure(self.backend.read_page(request.clone(), page_timeout).await)?;
            let mut inner = self.inner.lock();
            inner.start_ts.get_or_insert(page.read_ts);
            let stored = page.entries.into_iter().map(|entry| (entry.key, entry.version.value));
            merge.page(&mut inner, stored, page.cursor.is_none())?;
            if merge.is_full() || page.cursor.is_none() {
                break;
            }
            request.cursor = page.cursor;
            // Buffered deletes may have hidden the page's rows, and may hide many more.
            request.limits.rows = request.limits.rows.saturating_mul(2);
        }
        let (seen, rest) = merge.split();
        self.add_read_range(seen);
        Ok((merge.rows, rest))
    }

    /// Adds `interval` to the read set without reading it, so that a change there since the snapshot is a conflict. Use
    /// it with `Client::begin_at` for rows that `Client::scan` read at the same timestamp.
    pub fn add_read_range(&self, interval: Interval) {
        if self.validates_reads {
            self.inner.lock().read_intervals.push(interval);
        }
    }

    /// Like [`Transaction::add_read_range`], for one key.
    #[doc(hidden)]
    pub fn add_read_key(&self, key: &Bytes) {
        if self.validates_reads {
            self.inner.lock().read_keys.insert(key.clone());
        }
    }

    /// Reads a key's version in the snapshot, ignoring the transaction's own writes.
    #[doc(hidden)]
    pub async fn version(&self, key: &Bytes) -> Result<Option<Versioned>, Error> {
        Ok(self.read_snapshot(std::slice::from_ref(key)).await?.pop().flatten())
    }

    /// The values of those `keys` that have one in the snapshot.
    async fn stored_values(&self, keys: Vec<Bytes>) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        let versions = if keys.is_empty() { Vec::new() } else { self.read_snapshot(&keys).await? };
        Ok(keys.into_iter().zip(versions).filter_map(|(key, version)| Some((key, version?.value))).collect())
    }

    /// Reads `keys` from the snapshot and adds them to the read set.
    async fn read_snapshot(&self, keys: &[Bytes]) -> Result<Vec<Option<Versioned>>, Error> {
        let (start_ts, _snapshot_lock) = self.read_at().await;
        let read = self.backend.read_keys(keys.to_vec(), start_ts, self.timeout());
        let (versions, read_ts) = self.record_failure(read.await)?;
        self.inner.lock().start_ts.get_or_insert(read_ts);
        keys.iter().for_each(|key| self.add_read_key(key));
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
