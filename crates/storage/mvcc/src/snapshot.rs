//! Consistent point-in-time reads of a store.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drover_seams::blocking;
use drover_types::{Interval, JobId, KeyFamily, LogicalKey, ShardId, Timestamp, key_prefix};
use self_cell::self_cell;

use crate::bounds::PhysicalRange;
use crate::derived::{HeadScan, LiveScan, VisitHead};
use crate::digest::{self, Digest, DigestScope};
use crate::engine::Family;
use crate::error::StoreError;
use crate::export::{self, ChecksumScan, ExportBudget, ExportChunk, TrackedChunk, VersionSelector};
use crate::kept::KeptHistory;
use crate::lock::{LockVisit, each_lock, visit_lock};
use crate::marks::CopyMarks;
use crate::meta::{APPLIED_KEY, KEPT_KEY, MetaKey};
use crate::record::{RecordKind, RecordPosition, RecordRow, decode_kept_key, record_key};
use crate::row::{RowChecksum, RowKind};
use crate::scan::{self, Visit, VisitKey, VisitRow};
use crate::store::GroupStore;
use crate::strays;
use crate::value::Stored;
use crate::view::{Caching, View};

/// The commit timestamps in `(after, through]`.
#[derive(Debug, Clone, Copy)]
pub struct CommitRange {
    /// The exclusive lower bound.
    pub after: Timestamp,
    /// The inclusive upper bound.
    pub through: Timestamp,
}

/// What [`StoreSnapshot::scan_live`] reads.
#[derive(Debug, Clone, Copy)]
pub struct LiveRead {
    /// The read timestamp.
    pub at: Timestamp,
    /// Keys that are deleted or expired by this time may be skipped. At most `at`. If a version at or below it is
    /// written after the snapshot, its key may be skipped too.
    pub dead_by: Timestamp,
    /// Whether to visit the keys in descending order.
    pub reverse: bool,
}

self_cell!(
    struct OwnedView {
        owner: Arc<GroupStore>,
        #[not_covariant]
        dependent: View,
    }
);

/// A view of exactly the batches that were committed when the snapshot was taken. Keeps the store open.
///
/// Garbage collection ignores snapshots. After reading at a timestamp, check it against the *current* safe point again.
///
/// All methods may block on disk I/O, and may fail with [`StoreError::Corruption`] or a disk error.
pub struct StoreSnapshot {
    view: OwnedView,
    kept: Arc<KeptHistory>,
}

impl std::fmt::Debug for StoreSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoreSnapshot").field("store", self.view.borrow_owner()).finish_non_exhaustive()
    }
}

impl StoreSnapshot {
    pub(crate) fn new(store: Arc<GroupStore>) -> Self {
        Self { kept: store.kept(), view: OwnedView::new(store, |store| View::frozen(store.db())) }
    }

    /// The history that is kept below the safe points. Exports, checksums and digests include it.
    pub fn kept(&self) -> &KeptHistory {
        &self.kept
    }

    /// Reads the kept history from the snapshot itself. If that was taken during a commit, the list lags by one batch.
    pub fn with_stored_kept(self) -> Result<Self, StoreError> {
        let kept = KeptHistory::decode(&self.view(|view| view.get(Family::Meta, KEPT_KEY))?.unwrap_or_default());
        let kept = kept.map_err(|why| StoreError::bad_row(Family::Meta.name(), KEPT_KEY, why))?;
        Ok(Self { kept: Arc::new(kept), ..self })
    }

    pub(crate) fn store(&self) -> &GroupStore {
        self.view.borrow_owner()
    }

    pub(crate) fn view<R>(&self, read: impl for<'a> FnOnce(&View<'a>) -> R) -> R {
        self.view.with_dependent(|_, view| read(view))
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
        self.view(|view| self.view.borrow_owner().rows.version(view, view.sequence(), &key_prefix(shard, key), at))
    }

    /// Visits the newest version at or below `at` of each plain key in `interval`, in ascending order (descending with
    /// `reverse`), until `visit` breaks. Includes tombstones and expired versions.
    pub fn scan(
        &self,
        shard: ShardId,
        interval: &Interval,
        at: Timestamp,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        self.scan_keys(shard, interval, at, reverse, &mut |key, version| scan::visit_version(visit, key, version))
    }

    /// Like [`StoreSnapshot::scan`], but also visits keys whose versions are all above `at`, passing `None`. This lets
    /// `visit` limit the number of keys scanned.
    pub fn scan_keys(
        &self,
        shard: ShardId,
        interval: &Interval,
        at: Timestamp,
        reverse: bool,
        visit: &mut VisitKey<'_>,
    ) -> Result<(), StoreError> {
        let store = self.view.borrow_owner();
        let range = PhysicalRange::new(shard, interval);
        let visit = &mut |key, version| {
            store.count_scanned(1);
            visit(key, version)
        };
        self.view(|view| {
            let mut rows = view.rows(Family::Data, &range, Caching::Fill);
            if reverse {
                scan::reverse(&mut rows, at, scan::decode_value, visit)
            } else {
                scan::forward(&mut rows, &range, at, scan::decode_value, visit)
            }
        })
    }

    /// Like [`StoreSnapshot::scan_keys`], with the head of each version. The store caches the heads of large values, so
    /// later scans read only the keys that were written after `at`. Newer keys may appear, with `None`.
    pub fn scan_heads(
        &self,
        shard: ShardId,
        interval: &Interval,
        at: Timestamp,
        reverse: bool,
        visit: &mut VisitHead<'_>,
    ) -> Result<(), StoreError> {
        let store = self.view.borrow_owner();
        let range = PhysicalRange::new(shard, interval);
        let visit: &mut VisitHead<'_> = &mut |key, version, read_bytes| {
            store.count_scanned(1);
            visit(key, version, read_bytes)
        };
        self.view(|view| HeadScan { store, view, shard, at, reverse }.run(range, visit))
    }

    /// Like [`StoreSnapshot::scan_keys`], but may skip any key that is deleted or expired at `read.dead_by`, and has no
    /// later version. The store remembers where such keys lie, so a repeated scan costs only as much as the others.
    pub fn scan_live(
        &self,
        shard: ShardId,
        interval: &Interval,
        read: LiveRead,
        visit: &mut VisitKey<'_>,
    ) -> Result<(), StoreError> {
        let store = self.view.borrow_owner();
        let range = PhysicalRange::new(shard, interval);
        let LiveRead { at, dead_by, reverse } = read;
        self.view(|view| LiveScan { store, view, shard, at, dead_by, reverse }.values(range, visit))
    }

    /// Like [`StoreSnapshot::scan_heads`], but skips keys as [`StoreSnapshot::scan_live`] does.
    pub fn scan_live_heads(
        &self,
        shard: ShardId,
        interval: &Interval,
        at: Timestamp,
        reverse: bool,
        visit: &mut VisitHead<'_>,
    ) -> Result<(), StoreError> {
        let store = self.view.borrow_owner();
        let range = PhysicalRange::new(shard, interval);
        self.view(|view| LiveScan { store, view, shard, at, dead_by: at, reverse }.heads(range, visit))
    }

    /// Visits the versions above `after` of the plain keys in `interval` that the store lists, in any order and
    /// possibly twice. Returns false if the snapshot is too old for that list.
    pub fn list_recent(
        &self,
        shard: ShardId,
        interval: &Interval,
        after: Timestamp,
        visit: &mut dyn FnMut(Bytes, Timestamp),
    ) -> Result<bool, StoreError> {
        let range = PhysicalRange::new(shard, interval);
        let own = self.view(|view| view.sequence());
        let blocks = match &self.view.borrow_owner().derived().recent {
            recent if recent.reaches(own) => recent.blocks(after),
            _ => return Ok(false),
        };
        for (key, sequence) in blocks.iter().flat_map(|block| block.iter()) {
            let (prefix, commit_ts) = scan::split(key)?;
            if commit_ts > after && sequence <= own && range.contains(key) {
                let row = scan::RowPrefix::decode(prefix)?;
                if row.family == KeyFamily::PLAIN {
                    visit(row.route_key.into(), commit_ts);
                }
            }
        }
        Ok(true)
    }

    /// Like [`StoreSnapshot::scan_versions`], but skips the ranges in which an earlier, successful
    /// [`StoreSnapshot::list_recent`] has found all versions of its snapshot above `commits.after`.
    pub fn scan_unlisted(
        &self,
        shard: ShardId,
        interval: &Interval,
        commits: CommitRange,
        resume: Option<(&Bytes, Timestamp)>,
        visit: &mut VisitRow<'_>,
    ) -> Result<(), StoreError> {
        let parts =
            self.view.borrow_owner().derived().recent.unlisted(PhysicalRange::new(shard, interval), commits.after);
        for part in parts {
            if self.versions(shard, part, commits, resume, false, visit)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Visits the versions in `commits` of the plain keys in `interval`, in key order and newest first, until
    /// `visit` breaks. Starts after the key and timestamp in `resume`. Also visits up to two other rows per key, with
    /// `None`, so that `visit` can limit the work. Skips the spans that have no version above `commits.after`.
    pub fn scan_versions(
        &self,
        shard: ShardId,
        interval: &Interval,
        commits: CommitRange,
        resume: Option<(&Bytes, Timestamp)>,
        visit: &mut VisitRow<'_>,
    ) -> Result<(), StoreError> {
        self.versions(shard, PhysicalRange::new(shard, interval), commits, resume, false, visit).map(drop)
    }

    /// Like [`StoreSnapshot::scan_versions`], but also passes each key's newest version at or below `commits.after`.
    /// `resume` must not be that version, or an older one would take its place.
    pub fn scan_history(
        &self,
        shard: ShardId,
        interval: &Interval,
        commits: CommitRange,
        resume: Option<(&Bytes, Timestamp)>,
        visit: &mut VisitRow<'_>,
    ) -> Result<(), StoreError> {
        self.versions(shard, PhysicalRange::new(shard, interval), commits, resume, true, visit).map(drop)
    }

    fn versions(
        &self,
        shard: ShardId,
        range: PhysicalRange,
        commits: CommitRange,
        resume: Option<(&Bytes, Timestamp)>,
        with_base: bool,
        visit: &mut VisitRow<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let CommitRange { after, through } = commits;
        let start = resume.map_or_else(Vec::new, |(key, commit_ts)| {
            scan::after_version(&key_prefix(shard, &LogicalKey::plain(key.clone())), commit_ts)
        });
        let store = self.view.borrow_owner();
        self.view(|view| {
            let next_part = |lower: Option<Vec<u8>>| {
                let rest = range.intersection(&PhysicalRange { lower: lower?, upper: None })?;
                if with_base { Some(rest) } else { store.spans().next_changed(&rest, after, view.sequence()) }
            };
            let mut lower = Some(start);
            while let Some(part) = next_part(lower) {
                let mut rows = view.rows(Family::Data, &part, Caching::Bypass);
                rows.seek(&part.lower);
                if scan::between(&mut rows, after, through, with_base, visit)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                lower = part.upper;
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Returns the lock on a row.
    pub fn lock(&self, shard: ShardId, key: &LogicalKey) -> Result<Option<Bytes>, StoreError> {
        self.view(|view| view.get(Family::Locks, &key_prefix(shard, key)))
    }

    /// Visits the locks on rows whose route key is in `interval`, in key order, until `visit` breaks.
    pub fn scan_locks(&self, shard: ShardId, interval: &Interval, visit: &mut LockVisit<'_>) -> Result<(), StoreError> {
        let range = PhysicalRange::new(shard, interval);
        let on_row = |key: &[u8], value: &[u8]| visit_lock(key, Some(Bytes::copy_from_slice(value)), visit);
        self.view(|view| each_lock(self.view.borrow_owner(), view, &range, on_row)).map(|_| ())
    }

    /// Returns the record with this kind and name.
    pub fn record(
        &self,
        shard: ShardId,
        route_key: &[u8],
        kind: RecordKind,
        name: &[u8],
    ) -> Result<Option<Bytes>, StoreError> {
        self.view(|view| view.get(Family::Records, &record_key(shard, route_key, kind, name)))
    }

    /// Visits the records whose route key is in `interval`, in `(route key, kind, name)` order, until `visit` breaks.
    /// Starts at `from` (inclusive) if it is given.
    pub fn scan_records(
        &self,
        shard: ShardId,
        interval: &Interval,
        from: Option<&RecordPosition>,
        visit: &mut dyn FnMut(RecordRow) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let mut range = PhysicalRange::new(shard, interval);
        if let Some(RecordPosition { route_key, kind, name }) = from {
            range.lower = range.lower.max(record_key(shard, route_key, *kind, name));
        }
        self.view(|view| {
            view.each(Family::Records, &range, Caching::Bypass, |key, value| {
                if decode_kept_key(key).is_some() {
                    return Ok(ControlFlow::Continue(()));
                }
                let row = RecordRow::decode(key, Bytes::copy_from_slice(value));
                Ok(visit(row.map_err(|e| StoreError::bad_row(Family::Records.name(), key, e))?))
            })
        })?;
        Ok(())
    }

    /// Exports the stored rows of one kind in `interval` that follow `after` (from the start if it is empty), until the
    /// budget is exhausted. Omits versions that no read at or above `safe_point` can see, so the exported rows do not
    /// depend on the replica's garbage collection progress.
    pub fn export(
        &self,
        kind: RowKind,
        shard: ShardId,
        interval: &Interval,
        safe_point: Timestamp,
        after: &[u8],
        budget: ExportBudget,
    ) -> Result<ExportChunk, StoreError> {
        let selector = VersionSelector::new(shard, safe_point, &self.kept);
        self.view(|view| export::chunk(view, kind, shard, interval, selector, after, budget))
    }

    /// Exports the current values of the rows written since a job's tracker was armed, starting at tracker entry
    /// `from`. Skips entries that `marks` show were already copied.
    pub fn export_tracked(
        &self,
        shard: ShardId,
        job: JobId,
        from: u64,
        marks: &CopyMarks,
        budget: ExportBudget,
    ) -> Result<TrackedChunk, StoreError> {
        self.view(|view| export::tracked(view, shard, job, from, marks, budget))
    }

    /// Returns the checksum of all rows that [`StoreSnapshot::export`] yields for an interval. Reads the whole
    /// interval.
    pub fn checksum(
        &self,
        shard: ShardId,
        interval: &Interval,
        safe_point: Timestamp,
    ) -> Result<RowChecksum, StoreError> {
        let mut checksum_scan = ChecksumScan::new(shard, interval, safe_point);
        loop {
            if let Some(checksum) = self.advance_checksum(&mut checksum_scan, usize::MAX)? {
                return Ok(checksum);
            }
        }
    }

    /// Advances an incremental checksum by about `bytes`. Returns the checksum once it is complete.
    pub fn advance_checksum(
        &self,
        checksum_scan: &mut ChecksumScan,
        bytes: usize,
    ) -> Result<Option<RowChecksum>, StoreError> {
        self.view(|view| checksum_scan.advance(view, &self.kept, bytes))
    }

    /// Returns a control row.
    pub fn meta(&self, key: MetaKey) -> Result<Option<Bytes>, StoreError> {
        self.view(|view| view.get(Family::Meta, &key.to_bytes()))
    }

    /// The encoded `AppliedState`; `None` if nothing was applied.
    pub fn applied_state(&self) -> Result<Option<Bytes>, StoreError> {
        self.view(|view| view.get(Family::Meta, APPLIED_KEY))
    }

    /// Counts the key spans that contain orphaned rows: rows outside the `kept` intervals and the given `trackers`.
    /// This is cheap, as it only reads a few rows per interval.
    pub fn strays(&self, kept: &[(ShardId, Interval)], trackers: &[(ShardId, JobId)]) -> Result<u64, StoreError> {
        self.view(|view| strays::count(view, kept, trackers))
    }

    /// Returns the hash and count of all logical rows: data, locks, records, trackers, the catalog, and the control
    /// rows in `meta`. Reads the whole store.
    ///
    /// Replicas that applied the same entries have the same digest, regardless of their garbage collection progress.
    /// Within `scopes`, the digest ignores versions that are collectable at the scope's safe point. Elsewhere it
    /// includes all versions.
    ///
    /// # Panics
    /// If intervals of `scopes` overlap.
    pub fn digest(&self, scopes: &[DigestScope], meta: &[MetaKey]) -> Result<Digest, StoreError> {
        Ok(self.digest_span(scopes, meta, &[], usize::MAX, &mut || ())?.0)
    }

    /// Like [`StoreSnapshot::digest`], for the span of about `budget_bytes` that follows `cursor`. Also returns
    /// the next cursor. The first and the last cursor are empty.
    ///
    /// If the span has versions, calls `on_pinned` once no later compaction can affect them.
    pub fn digest_span(
        &self,
        scopes: &[DigestScope],
        meta: &[MetaKey],
        cursor: &[u8],
        budget_bytes: usize,
        on_pinned: &mut dyn FnMut(),
    ) -> Result<(Digest, Vec<u8>), StoreError> {
        blocking::anywhere(|| {
            self.view(|view| digest::compute(view, scopes, &self.kept, meta, cursor, budget_bytes, on_pinned))
        })
    }
}
