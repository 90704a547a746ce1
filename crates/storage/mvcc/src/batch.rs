//! Write batches: writes are buffered in memory, visible to the batch's own reads, and committed atomically.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_seams::blocking;
use drover_types::{Interval, JobId, KeyFamily, LogicalKey, ShardId, Timestamp, key_prefix, split_versioned_key};
use parking_lot::Mutex;
use rocksdb::WriteBatch;

use crate::bounds::PhysicalRange;
use crate::cursor::{MergedCursor, OverlayCursor};
use crate::derived::{LiveScan, Sequence};
use crate::engine::{Family, handle};
use crate::error::StoreError;
use crate::kept::KeptHistory;
use crate::lock::{LockVisit, each_lock, visit_lock};
use crate::meta::{APPLIED_KEY, COMPARISON_KEY, KEPT_KEY, MetaKey, catalog_key};
use crate::record::{RecordKind, RecordRow, kept_key, record_key};
use crate::row::{RawRow, RowChecksum, RowKind, with_shard, without_shard};
use crate::scan::{self, Visit, decode_value, version_key, version_stamp};
use crate::spans::Span;
use crate::store::GroupStore;
use crate::table::NewRows;
use crate::tracker::{Tracking, encode_entry, tracker_key, tracker_range};
use crate::value::Stored;
use crate::view::{Caching, View};

/// Enough for the control rows of a usual batch, so that its buffer need not grow.
const CONTROL_BYTES: usize = 512;

/// Pending writes to an unversioned column family. `None` is a deletion.
type Overlay = BTreeMap<Vec<u8>, Option<Bytes>>;

/// A table file that a batch announces.
struct AddedTable {
    interval: Interval,
    range: PhysicalRange,
    rows: Span,
}

/// The batch through which Raft apply reads and writes. Reads see the committed state overlaid with the batch's own
/// writes. Dropping the batch without [`Batch::commit`] discards the writes.
///
/// Reads fail with [`StoreError::Corruption`] or a disk error. Writes only touch memory.
pub struct Batch<'a> {
    store: &'a GroupStore,
    base: View<'a>,
    /// The last write before the batch began.
    began_at: Sequence,
    /// Physical key to stored value. Versions are added or overwritten, never deleted.
    data: BTreeMap<Vec<u8>, Vec<u8>>,
    locks: Overlay,
    records: Overlay,
    meta: Overlay,
    tracker: Overlay,
    /// Ranges to delete at commit, before the batch's other writes.
    deleted_ranges: Vec<(Family, PhysicalRange)>,
    /// The deleted ranges of versions, locks and records. Reads ignore the committed rows in them.
    hidden: Vec<PhysicalRange>,
    /// Likewise for versions alone. It includes `hidden`.
    hidden_versions: Vec<PhysicalRange>,
    tracking: Vec<Tracking>,
    table: Option<AddedTable>,
    /// Upper bound on the timestamps of all committed versions.
    max_commit_ts: Timestamp,
    /// Key of the last record that a lookup did not find in the committed state. That record is usually written next,
    /// so this saves a second lookup.
    absent_record: Mutex<Vec<u8>>,
    /// Set if the batch changes the kept history.
    kept: Option<Arc<KeptHistory>>,
    lock_count: Option<u64>,
    bytes: usize,
}

impl std::fmt::Debug for Batch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Batch").field("store", self.store).field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.store.writer_done();
    }
}

impl<'a> Batch<'a> {
    pub(crate) fn new(store: &'a GroupStore) -> Self {
        Self {
            store,
            base: View::latest(store.db()),
            began_at: Sequence(store.db().latest_sequence_number()),
            data: BTreeMap::new(),
            locks: Overlay::new(),
            records: Overlay::new(),
            meta: Overlay::new(),
            tracker: Overlay::new(),
            deleted_ranges: Vec::new(),
            hidden: Vec::new(),
            hidden_versions: Vec::new(),
            tracking: Vec::new(),
            table: None,
            max_commit_ts: Timestamp::MAX,
            absent_record: Mutex::default(),
            kept: None,
            lock_count: None,
            bytes: 0,
        }
    }

    /// Returns the size of the buffered keys and values, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Lists the route key and commit timestamp of each version of a plain key in the batch, however it was added.
    pub fn versions(&self) -> impl Iterator<Item = Result<(Vec<u8>, Timestamp), StoreError>> {
        let decoded = self.data.keys().map(|row| {
            let (prefix, commit_ts) = scan::split(row)?;
            let row = scan::RowPrefix::decode(prefix)?;
            Ok((row.family == KeyFamily::PLAIN).then_some((row.route_key, commit_ts)))
        });
        decoded.filter_map(Result::transpose)
    }

    /// Returns the newest version of a row, even if it is a tombstone or has expired.
    pub fn newest(&self, shard: ShardId, key: &LogicalKey) -> Result<Option<(Timestamp, Stored)>, StoreError> {
        self.visible(shard, key, Timestamp::MAX)
    }

    /// Returns the newest version of a row at or below `at`, even if it is a tombstone or has expired.
    pub fn visible(
        &self,
        shard: ShardId,
        key: &LogicalKey,
        at: Timestamp,
    ) -> Result<Option<(Timestamp, Stored)>, StoreError> {
        let prefix = key_prefix(shard, key);
        let own = self.own_version(&prefix, at)?;
        if own.as_ref().is_some_and(|(commit_ts, _)| *commit_ts == at) || self.is_version_hidden(&prefix) {
            return Ok(own);
        }
        let base = self.store.rows.version(&self.base, self.began_at, &prefix, at)?;
        Ok(match (own, base) {
            (Some(own), Some(base)) => Some(if own.0 >= base.0 { own } else { base }),
            (own, base) => own.or(base),
        })
    }

    fn is_hidden(&self, key: &[u8]) -> bool {
        self.hidden.iter().any(|range| range.contains(key))
    }

    fn is_version_hidden(&self, key: &[u8]) -> bool {
        self.hidden_versions.iter().any(|range| range.contains(key))
    }

    fn own_version(&self, prefix: &[u8], at: Timestamp) -> Result<Option<(Timestamp, Stored)>, StoreError> {
        if self.data.is_empty() {
            return Ok(None);
        }
        let Some((key, value)) = self.data.range(version_key(prefix, at)..).next() else { return Ok(None) };
        match split_versioned_key(key) {
            Ok((head, raw)) if head == prefix => Ok(Some((Timestamp::from_raw(raw), decode_value(key, value)?))),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Visits the newest version at or below `at` of each plain key in `interval`, in ascending order, until `visit`
    /// breaks. Includes tombstones and expired versions.
    pub fn scan_visible(
        &self,
        shard: ShardId,
        interval: &Interval,
        at: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        let range = PhysicalRange::new(shard, interval);
        blocking::anywhere(|| {
            let over = OverlayCursor::new(&self.data);
            let under = self.base.rows(Family::Data, &range, Caching::Fill);
            let mut rows = MergedCursor { over, under, hidden: &self.hidden_versions };
            scan::forward(&mut rows, &range, at, decode_value, &mut |key, version| {
                scan::visit_version(visit, key, version)
            })
        })
    }

    /// Like [`Batch::scan_visible`] for the newest versions, but may skip any key that is deleted or expired at
    /// `dead_by`, and has no later version. Which of them it skips differs between replicas.
    pub fn scan_live(
        &self,
        shard: ShardId,
        interval: &Interval,
        dead_by: Timestamp,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        let range = PhysicalRange::new(shard, interval);
        let at = Timestamp::MAX;
        if self.hidden_versions.iter().any(|hidden| hidden.intersection(&range).is_some()) {
            return self.scan_visible(shard, interval, at, visit);
        }
        // Runs describe only the committed state, so the batch's own keys are merged in afterwards.
        let mut own = VecDeque::new();
        scan::forward(&mut OverlayCursor::new(&self.data), &range, at, |_, _| Ok(()), &mut |key, _| {
            own.push_back(key);
            ControlFlow::Continue(())
        })?;
        let mut visit_through = |next: Option<(Bytes, Option<(Timestamp, Stored)>)>| {
            let mut is_own = false;
            while let Some(key) = own.pop_front_if(|key| next.as_ref().is_none_or(|(next, _)| *key <= *next)) {
                is_own = next.as_ref().is_some_and(|(next, _)| key == *next);
                let version = self.newest(shard, &LogicalKey::plain(key.clone()))?;
                if scan::visit_version(visit, key, version).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            let committed = next.filter(|_| !is_own);
            Ok(committed.map_or(ControlFlow::Continue(()), |(key, version)| scan::visit_version(visit, key, version)))
        };
        blocking::anywhere(|| {
            let mut result: Result<_, StoreError> = Ok(ControlFlow::Continue(()));
            let scan = LiveScan { store: self.store, view: &self.base, shard, at, dead_by, reverse: false };
            scan.values(range, &mut |key, version| {
                result = visit_through(Some((key, version)));
                *result.as_ref().unwrap_or(&ControlFlow::Break(()))
            })?;
            if result?.is_continue() { visit_through(None).map(drop) } else { Ok(()) }
        })
    }

    /// Declares how many locks the store has after this batch. Scans of locks then need not step over removed ones.
    pub fn set_lock_count(&mut self, count: u64) {
        self.lock_count = Some(count);
    }

    /// Declares that no committed version is newer than `max_commit_ts`. A write above it cannot replace a committed
    /// version, so the batch skips that lookup.
    pub fn set_max_commit_ts(&mut self, max_commit_ts: Timestamp) {
        self.max_commit_ts = max_commit_ts;
    }

    /// Adds a version, replacing any version of the same row and timestamp. Reads the store only if the row is tracked
    /// and `at` does not exceed the bound from [`Batch::set_max_commit_ts`].
    pub fn put_version(
        &mut self,
        shard: ShardId,
        key: &LogicalKey,
        at: Timestamp,
        value: &Stored,
    ) -> Result<(), StoreError> {
        let mut row = key_prefix(shard, key);
        row.extend_from_slice(&version_stamp(at));
        let stored = value.encode();
        if self.is_tracked(shard, &key.route_key) {
            let old = match at > self.max_commit_ts {
                true => self.data.get(&row).map(|own| Bytes::copy_from_slice(own)),
                false => self.stored(RowKind::Version, &row)?,
            };
            self.track(shard, &key.route_key, RowKind::Version, &row, old.as_deref(), Some(&stored));
        }
        if !guards::on(Guard::ControlStateApart) {
            self.meta.insert(key.route_key.to_vec(), Some(stored.clone().into()));
        }
        self.put_data(row, stored);
        Ok(())
    }

    fn put_data(&mut self, row: Vec<u8>, stored: Vec<u8>) {
        self.bytes += row.len() + stored.len();
        self.data.insert(row, stored);
    }

    /// Announces a table file whose versions lie in `interval`, at or below `newest`. The caller [ingests
    /// it](crate::TableDir::ingest_new) before the commit, and lets no client read at its timestamps until then. The
    /// batch must write some row too, because the store's caches tell snapshots apart by their last write.
    ///
    /// # Panics
    /// If the batch has a table already.
    pub fn add_table(&mut self, new: &NewRows, interval: &Interval, newest: Timestamp) {
        let mut rows = Span { newest, bytes: new.row_bytes, ..Span::EMPTY };
        rows.expect_garbage(new.first_expiry.unwrap_or(Timestamp::MAX));
        let table = AddedTable { interval: interval.clone(), range: PhysicalRange::new(new.shard, interval), rows };
        assert!(self.table.replace(table).is_none(), "a batch has at most one table file");
    }

    /// Returns the interval and the highest timestamp that [`Batch::add_table`] has announced.
    pub fn table(&self) -> Option<(&Interval, Timestamp)> {
        self.table.as_ref().map(|table| (&table.interval, table.rows.newest))
    }

    /// Tracks all further writes to these intervals. Each tracker resumes from the position in its [`Tracking`].
    pub fn set_tracking(&mut self, tracking: Vec<Tracking>) {
        self.tracking = tracking;
    }

    /// Returns the current state of the trackers.
    pub fn tracking(&self) -> &[Tracking] {
        &self.tracking
    }

    fn is_tracked(&self, shard: ShardId, route_key: &[u8]) -> bool {
        self.tracking.iter().any(|tracking| tracking.covers(shard, route_key))
    }

    /// Appends a row that is about to be written to the tracker of every job whose interval contains it.
    fn track(
        &mut self,
        shard: ShardId,
        route_key: &[u8],
        kind: RowKind,
        row: &[u8],
        old: Option<&[u8]>,
        new: Option<&[u8]>,
    ) {
        let key = without_shard(row);
        let change = RowChecksum::of_change(kind, key, old, new);
        for tracking in self.tracking.iter_mut().filter(|tracking| tracking.covers(shard, route_key)) {
            self.tracker.insert(tracker_key(shard, tracking.job, tracking.rows), Some(encode_entry(kind, key)));
            tracking.rows += 1;
            tracking.bytes += (key.len() + new.map_or(0, <[u8]>::len)) as u64;
            tracking.change = tracking.change.plus(change);
            self.bytes += row.len();
        }
    }

    /// Returns the stored bytes of a row, taking the batch's own writes into account.
    fn stored(&self, kind: RowKind, row: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match kind {
            RowKind::Record => match self.records.get(row) {
                Some(own) => Ok(own.clone()),
                None if *self.absent_record.lock() == row || self.is_hidden(row) => Ok(None),
                None => self.base.get(Family::Records, row),
            },
            RowKind::Version => match self.data.get(row) {
                Some(own) => Ok(Some(Bytes::copy_from_slice(own))),
                None if self.is_version_hidden(row) => Ok(None),
                None => self.base.get(Family::Data, row),
            },
        }
    }

    /// Imports a row verbatim and returns the change to the checksum of the shard's rows. The row must have passed
    /// [`RawRow::check`]. With `is_new`, the caller guarantees that the row does not exist, which saves a lookup.
    pub fn import(&mut self, shard: ShardId, row: &RawRow, is_new: bool) -> Result<RowChecksum, StoreError> {
        let key = with_shard(shard, &row.key);
        let old = if is_new { None } else { self.stored(row.kind, &key)? };
        let change = RowChecksum::of_change(row.kind, &row.key, old.as_deref(), row.value.as_deref());
        match (row.kind, &row.value) {
            (RowKind::Version, Some(value)) => self.put_data(key, value.to_vec()),
            (RowKind::Version, None) => {
                return Err(StoreError::bad_row(Family::Data.name(), &key, "an import cannot delete a version"));
            }
            (RowKind::Record, value) => {
                self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
                self.records.insert(key, value.clone());
            }
        }
        Ok(change)
    }

    /// Deletes all versions, locks and records in an interval, or in the whole shard with [`Interval::all`]. Later
    /// writes to the interval in this batch are kept. The next [`GroupStore::flush`] deletes the table files inside it.
    pub fn delete_range(&mut self, shard: ShardId, interval: &Interval) {
        let range = PhysicalRange::new(shard, interval);
        let is_outside = |key: &Vec<u8>| !range.contains(key);
        self.delete_versions(shard, interval);
        self.locks.retain(|key, _| is_outside(key));
        self.records.retain(|key, _| is_outside(key));
        self.deleted_ranges.extend([Family::Locks, Family::Records].map(|family| (family, range.clone())));
        if guards::on(Guard::BatchSeesDeletes) {
            self.hidden.push(range);
        }
    }

    /// Deletes all versions in an interval, which must not be tracked. Locks and records stay.
    pub fn delete_versions(&mut self, shard: ShardId, interval: &Interval) {
        let range = PhysicalRange::new(shard, interval);
        self.data.retain(|key, _| !range.contains(key));
        self.deleted_ranges.push((Family::Data, range.clone()));
        if guards::on(Guard::BatchSeesDeletes) {
            self.hidden_versions.push(range);
        }
    }

    /// Deletes a job's tracker.
    pub fn delete_tracker(&mut self, shard: ShardId, job: JobId) {
        let range = tracker_range(shard, job, 0);
        self.tracker.retain(|key, _| !range.contains(key));
        self.deleted_ranges.push((Family::Tracker, range));
    }

    /// Returns the lock on a row.
    pub fn lock(&self, shard: ShardId, key: &LogicalKey) -> Result<Option<Bytes>, StoreError> {
        let row = key_prefix(shard, key);
        if !self.locks.contains_key(&row) && !self.is_hidden(&row) {
            let known = &self.store.derived().locks;
            if known.lacks(&row, self.began_at) {
                return Ok(None);
            }
            if let Some(lock) = known.current(&row) {
                return Ok(Some(lock));
            }
        }
        self.get(Family::Locks, &self.locks, &row)
    }

    /// Visits the locks on rows whose route key is in `interval`, in key order, until `visit` breaks.
    pub fn scan_locks(&self, shard: ShardId, interval: &Interval, visit: &mut LockVisit<'_>) -> Result<(), StoreError> {
        let range = PhysicalRange::new(shard, interval);
        let mut own = self.locks.range(range.lower.clone()..).take_while(|(key, _)| range.ends_after(key)).peekable();
        let stopped = each_lock(self.store, &self.base, &range, |key, value| {
            while let Some((key, lock)) = own.next_if(|(own, _)| own.as_slice() < key) {
                if visit_lock(key, lock.clone(), visit)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            // The batch's own writes shadow committed locks.
            match own.peek().is_some_and(|(own, _)| own.as_slice() == key) || self.is_hidden(key) {
                true => Ok(ControlFlow::Continue(())),
                false => visit_lock(key, Some(Bytes::copy_from_slice(value)), visit),
            }
        })?;
        if stopped.is_none() {
            for (key, lock) in own {
                if visit_lock(key, lock.clone(), visit)?.is_break() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Locks a row, or replaces its lock.
    pub fn put_lock(&mut self, shard: ShardId, key: &LogicalKey, lock: Bytes) {
        self.bytes += lock.len();
        self.locks.insert(key_prefix(shard, key), Some(lock));
    }

    /// Unlocks a row.
    pub fn delete_lock(&mut self, shard: ShardId, key: &LogicalKey) {
        self.locks.insert(key_prefix(shard, key), None);
    }

    /// Returns the record with this kind and name.
    pub fn record(
        &self,
        shard: ShardId,
        route_key: &[u8],
        kind: RecordKind,
        name: &[u8],
    ) -> Result<Option<Bytes>, StoreError> {
        let row = record_key(shard, route_key, kind, name);
        let record = self.stored(RowKind::Record, &row)?;
        if record.is_none() && !self.records.contains_key(&row) {
            *self.absent_record.lock() = row;
        }
        Ok(record)
    }

    /// Writes a record, or replaces it.
    pub fn put_record(
        &mut self,
        shard: ShardId,
        route_key: &[u8],
        kind: RecordKind,
        name: &[u8],
        record: Bytes,
    ) -> Result<(), StoreError> {
        self.write_record(shard, route_key, record_key(shard, route_key, kind, name), Some(record))
    }

    /// Deletes a record if it exists.
    pub fn delete_record(
        &mut self,
        shard: ShardId,
        route_key: &[u8],
        kind: RecordKind,
        name: &[u8],
    ) -> Result<(), StoreError> {
        self.write_record(shard, route_key, record_key(shard, route_key, kind, name), None)
    }

    fn write_record(
        &mut self,
        shard: ShardId,
        route_key: &[u8],
        row: Vec<u8>,
        new: Option<Bytes>,
    ) -> Result<(), StoreError> {
        if self.is_tracked(shard, route_key) {
            let old = self.stored(RowKind::Record, &row)?;
            self.track(shard, route_key, RowKind::Record, &row, old.as_deref(), new.as_deref());
        }
        self.bytes += new.as_ref().map_or(0, Bytes::len);
        self.records.insert(row, new);
        Ok(())
    }

    /// Returns the history that is kept below the safe points.
    pub fn kept(&self) -> Arc<KeptHistory> {
        self.kept.clone().unwrap_or_else(|| self.store.kept())
    }

    /// Replaces the kept history. Garbage collection follows with the next [`GroupStore::set_gc`].
    pub fn set_kept(&mut self, kept: KeptHistory) {
        if *self.kept() != kept {
            self.meta.insert(KEPT_KEY.to_vec(), (!kept.is_empty()).then(|| kept.encode()));
            self.kept = Some(Arc::new(kept));
        }
    }

    /// Stores the interval's part of the kept history, if it has any, among the records that `job` will copy. The write
    /// is not tracked, so it belongs in the entry that starts the tracker.
    pub fn pack_kept(&mut self, shard: ShardId, interval: &Interval, job: JobId) {
        let part: KeptHistory = self.kept().within(interval).collect();
        if !part.is_empty() {
            self.records.insert(kept_key(shard, interval.start(), job), Some(part.encode()));
        }
    }

    /// Deletes the record of [`Batch::pack_kept`], and adds it to the kept history.
    pub fn unpack_kept(&mut self, shard: ShardId, interval: &Interval, job: JobId) -> Result<(), StoreError> {
        let key = kept_key(shard, interval.start(), job);
        let Some(value) = self.stored(RowKind::Record, &key)? else { return Ok(()) };
        let part = KeptHistory::decode(&value).map_err(|why| StoreError::bad_row(Family::Records.name(), &key, why))?;
        let mut kept = KeptHistory::clone(&self.kept());
        kept.extend(part.within(interval));
        self.set_kept(kept);
        self.records.insert(key, None);
        Ok(())
    }

    /// Returns a control row.
    pub fn meta(&self, key: MetaKey) -> Result<Option<Bytes>, StoreError> {
        self.get(Family::Meta, &self.meta, &key.to_bytes())
    }

    /// Replaces a control row.
    pub fn put_meta(&mut self, key: MetaKey, value: Bytes) {
        self.meta.insert(key.to_bytes(), Some(value));
    }

    /// Replaces the encoded `Comparison`.
    pub fn put_comparison(&mut self, value: Bytes) {
        self.meta.insert(COMPARISON_KEY.to_vec(), Some(value));
    }

    /// Writes a catalog row, or deletes it if `value` is `None`.
    pub fn put_catalog_row(&mut self, name: &[u8], value: Option<Bytes>) {
        self.bytes += name.len() + value.as_ref().map_or(0, Bytes::len);
        self.meta.insert(catalog_key(name), value);
    }

    /// Sets the encoded `AppliedState`, which is committed with this batch.
    pub fn put_applied_state(&mut self, state: Bytes) {
        self.meta.insert(APPLIED_KEY.to_vec(), Some(state));
    }

    fn get(&self, family: Family, overlay: &Overlay, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match overlay.get(key) {
            Some(own) => Ok(own.clone()),
            None if family == Family::Locks && self.is_hidden(key) => Ok(None),
            None => self.base.get(family, key),
        }
    }

    /// Commits the batch atomically. Its writes are visible to later snapshots and durable after the next flush.
    ///
    /// # Errors
    /// Disk errors from this write or from an earlier background flush. None of the batch's writes become visible.
    pub fn commit(self) -> Result<(), StoreError> {
        self.commit_after(&mut || ()).map(drop)
    }

    /// Like [`Batch::commit`], but calls `before_write` after the last read of the disk. It may lock readers out, and
    /// must not use the store. Returns the written records, and decodes only those that the caller takes. Like a scan,
    /// it skips the record of [`Batch::pack_kept`].
    ///
    /// # Errors
    /// See [`Batch::commit`].
    pub fn commit_after(
        mut self,
        before_write: &mut dyn FnMut(),
    ) -> Result<impl Iterator<Item = RecordRow> + use<>, StoreError> {
        let db = self.store.db();
        let mut batch = WriteBatch::with_capacity_bytes(self.bytes + 64 * self.data.len() + CONTROL_BYTES);
        let data = handle(db, Family::Data);
        for (family, range) in &self.deleted_ranges {
            batch.delete_range_cf(handle(db, *family), &range.lower, &range.end());
        }
        for (key, value) in &self.data {
            batch.put_cf(data, key, value);
        }
        let overlays = [
            (Family::Locks, &self.locks),
            (Family::Records, &self.records),
            (Family::Meta, &self.meta),
            (Family::Tracker, &self.tracker),
        ];
        for (family, overlay) in overlays.into_iter().filter(|(_, overlay)| !overlay.is_empty()) {
            let cf = handle(db, family);
            for (key, value) in overlay {
                match value {
                    Some(value) => batch.put_cf(cf, key, value),
                    None => batch.delete_cf(cf, key),
                }
            }
        }
        let of_versions = self.deleted_ranges.iter().filter(|(family, _)| *family == Family::Data);
        let store = self.store;
        let pending_drop = store.dropped.begin_drop(store, of_versions.map(|(_, range)| range.clone()).collect());
        let mut derived = self.store.derived();
        derived.usage.writing(&self.base, &self.data);
        self.update_spans()?;
        before_write();
        self.store.write(batch, |rows, sequence| {
            if let Some(table) = &self.table {
                rows.add_table(table.range.clone(), sequence);
            }
            match self.deleted_ranges.is_empty() {
                true => self.data.iter().for_each(|(key, value)| rows.update(key, Some(value), sequence)),
                false => rows.clear(),
            }
        })?;
        if let Some(kept) = &self.kept {
            self.store.publish_kept(Arc::clone(kept));
        }
        let sequence = self.base.sequence();
        if let Some(pending_drop) = pending_drop {
            pending_drop.committed(sequence);
        }
        for (_, range) in self.deleted_ranges.iter().filter(|(family, _)| *family == Family::Data) {
            derived.deleted(range, sequence);
            self.store.spans().deleted_at = sequence;
        }
        if let Some(table) = self.table.take() {
            derived.ingested(table.range, table.rows.newest, sequence);
        }
        derived.written(&self.data, sequence);
        if self.deleted_ranges.iter().any(|(family, _)| *family == Family::Locks) {
            derived.locks = Default::default();
        }
        derived.locks.written(&self.locks, self.lock_count, sequence);
        Ok(std::mem::take(&mut self.records)
            .into_iter()
            .filter_map(|(key, value)| RecordRow::decode(&key, value?).ok()))
    }

    fn update_spans(&self) -> Result<(), StoreError> {
        let mut spans = self.store.spans();
        for (_, range) in self.deleted_ranges.iter().filter(|(family, _)| *family == Family::Data) {
            spans.delete(range);
        }
        if let Some(table) = &self.table {
            spans.add_apart(&table.range, table.rows);
        }
        if let Some(Some(applied)) = self.meta.get(APPLIED_KEY) {
            spans.set_applied(applied);
        }
        self.data.iter().try_for_each(|(key, value)| spans.write(key, value))
    }
}
