//! The read path that batches and snapshots share. It reads either the latest state or a RocksDB snapshot.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_seams::blocking;
use drover_types::Timestamp;
use parking_lot::Mutex;
use rocksdb::{ReadOptions, ReadTier};

use crate::bounds::PhysicalRange;
use crate::cursor::Cursor;
use crate::derived::Sequence;
use crate::engine::{Db, Family, RawIter, Snapshot, handle};
use crate::error::StoreError;
use crate::scan::{decode_value, version_key};
use crate::tier::look_up;
use crate::value::Stored;

/// Whether a scan adds the blocks it reads to the block cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caching {
    Fill,
    /// For large scans, which would evict the blocks that point reads need.
    Bypass,
}

/// A read view of a database.
pub(crate) struct View<'a> {
    /// Lazily created iterators that point reads reuse: one reads only the cache, and one also the disk. Declared first
    /// because they refer to the snapshot and must be dropped before it.
    point: [Mutex<Option<RawIter<'a>>>; 2],
    /// The options that lookups of exact keys reuse.
    exact: Mutex<Option<ReadOptions>>,
    snapshot: Option<Snapshot<'a>>,
    db: &'a Db,
}

impl<'a> View<'a> {
    /// Creates a snapshot view that ignores later commits.
    pub fn frozen(db: &'a Db) -> Self {
        let snapshot = guards::on(Guard::SnapshotsHeld).then(|| db.snapshot());
        Self { point: Default::default(), exact: Mutex::default(), snapshot, db }
    }

    /// Creates a view of the latest state. Its reads are only consistent if there are no concurrent writes.
    pub fn latest(db: &'a Db) -> Self {
        Self { point: Default::default(), exact: Mutex::default(), snapshot: None, db }
    }

    /// The last write that the view contains.
    pub fn sequence(&self) -> Sequence {
        Sequence(self.snapshot.as_ref().map_or_else(|| self.db.latest_sequence_number(), Snapshot::sequence_number))
    }

    /// The last write to the database, which the view may lack.
    pub fn last_write(&self) -> Sequence {
        Sequence(self.db.latest_sequence_number())
    }

    fn read_options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        if let Some(snapshot) = &self.snapshot {
            options.set_snapshot(snapshot);
        }
        options
    }

    /// Reads a row by its exact physical key.
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get_with(family, key, Caching::Fill)
    }

    /// Like [`View::get`]. A caller that reads many rows once each should bypass the block cache.
    pub fn get_with(&self, family: Family, key: &[u8], caching: Caching) -> Result<Option<Bytes>, StoreError> {
        look_up(|tier| {
            let mut options = self.exact.lock().take().unwrap_or_else(|| self.read_options());
            options.set_read_tier(tier);
            options.fill_cache(caching == Caching::Fill);
            let found = self.db.get_pinned_cf_opt(handle(self.db, family), key, &options)?;
            *self.exact.lock() = Some(options);
            Ok(found.map(|value| Bytes::copy_from_slice(&value)))
        })
    }

    /// The newest version at or below `at` of the row whose versions start with `prefix`.
    pub fn version(&self, prefix: &[u8], at: Timestamp) -> Result<Option<(Timestamp, Stored)>, StoreError> {
        self.decoded_version(prefix, at, decode_value)
    }

    /// Like [`View::version`], with any decoder.
    pub fn decoded_version<V>(
        &self,
        prefix: &[u8],
        at: Timestamp,
        decode: impl FnOnce(&[u8], &[u8]) -> Result<V, StoreError>,
    ) -> Result<Option<(Timestamp, V)>, StoreError> {
        let target = version_key(prefix, at);
        let (slot, rows) = look_up(|tier| {
            let slot = &self.point[usize::from(matches!(tier, ReadTier::All))];
            let kept = slot.lock().take();
            let mut rows = kept.unwrap_or_else(|| self.point_iterator(tier));
            rows.seek(&target);
            // An iterator that has missed or failed is not reused.
            rows.status().map(|()| (slot, rows))
        })?;
        let found = match rows.item() {
            Some((key, value)) if key.len() == target.len() && key.starts_with(prefix) => {
                let (_, commit_ts) = crate::scan::split(key)?;
                Some((commit_ts, decode(key, value)?))
            }
            Some(_) | None => None,
        };
        *slot.lock() = Some(rows);
        Ok(found)
    }

    /// Creates an iterator over the versions of one row at a time. It uses the prefix Bloom filters and stops after the
    /// row's last version.
    fn point_iterator(&self, tier: ReadTier) -> RawIter<'a> {
        let mut options = self.read_options();
        options.set_read_tier(tier);
        options.set_prefix_same_as_start(true);
        self.db.raw_iterator_cf_opt(handle(self.db, Family::Data), options)
    }

    /// Creates an iterator over all rows in `range`, in key order. It waits for the disk, so no runtime worker may use it.
    pub fn rows(&self, family: Family, range: &PhysicalRange, caching: Caching) -> RawIter<'a> {
        let mut options = self.read_options();
        options.set_total_order_seek(true);
        options.set_iterate_lower_bound(range.lower.clone());
        if let Some(upper) = &range.upper {
            options.set_iterate_upper_bound(upper.clone());
        }
        options.fill_cache(caching == Caching::Fill);
        self.db.raw_iterator_cf_opt(handle(self.db, family), options)
    }

    /// Visits every row in `range` until `visit` breaks or fails.
    pub fn each<B>(
        &self,
        family: Family,
        range: &PhysicalRange,
        caching: Caching,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<std::ops::ControlFlow<B>, StoreError>,
    ) -> Result<Option<B>, StoreError> {
        blocking::anywhere(|| {
            let mut rows = self.rows(family, range, caching);
            rows.seek_to_first();
            while let Some((key, value)) = rows.entry() {
                if let std::ops::ControlFlow::Break(result) = visit(key, value)? {
                    return Ok(Some(result));
                }
                rows.next();
            }
            rows.status()?;
            Ok(None)
        })
    }
}
