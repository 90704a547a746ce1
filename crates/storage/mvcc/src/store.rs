//! The store of one group replica.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_seams::blocking;
use drover_types::{Interval, ShardId, Timestamp};
use parking_lot::{Mutex, MutexGuard, Once};
use rocksdb::{FlushOptions, WriteBatch, properties};

use crate::batch::Batch;
use crate::bounds::PhysicalRange;
use crate::checkpoint;
use crate::derived::{Derived, Sequence};
use crate::dropped::DroppedRanges;
use crate::engine::{self, Db, Family, handle};
use crate::env::{EnvResources, OpenDir};
use crate::error::StoreError;
use crate::format;
use crate::gc::{GcHold, GcRules, GcState};
use crate::install::{parent, sync_dir};
use crate::kept::KeptHistory;
use crate::memtables::{self, Registration};
use crate::meta::{APPLIED_KEY, COMPARISON_KEY, FORMAT_KEY, KEPT_KEY, MetaKey};
use crate::row_cache::RowCache;
use crate::snapshot::StoreSnapshot;
use crate::spans::{Span, Spans};
use crate::stats::{IntervalSize, StoreStats};
use crate::sweep::{SweepProgress, Sweeper};
use crate::view::{Caching, View};

/// How long a runtime worker waits for a lock whose holder may be reading the disk.
const SHORT_WAIT: Duration = Duration::from_micros(100);
/// A flush that would write and free less than this can wait.
const SMALL_FLUSH_BYTES: u64 = 1 << 20;

/// The RocksDB database that holds one group replica's state. It closes when the last handle or snapshot is dropped.
/// Closing discards unflushed writes, just like a crash.
pub struct GroupStore {
    /// Shared only with the sweeper's compaction thread and the memtable budget, until their fields are dropped.
    db: Arc<Db>,
    _memtables: Registration,
    gc: Arc<GcState>,
    sweeper: Sweeper,
    pub(crate) dropped: DroppedRanges,
    derived: Mutex<Derived>,
    /// Held by each step of a usage count, and while a table file enters a counted range. Taken before `derived`.
    pub(crate) counting: Mutex<()>,
    pub(crate) rows: RowCache,
    spans: Mutex<Spans>,
    /// The applied state as of the last explicit flush.
    durable: Mutex<Option<Bytes>>,
    /// Number of committed batches, and how many of them are known to be flushed.
    commits: AtomicU64,
    durable_commits: AtomicU64,
    scanned_keys: AtomicU64,
    /// How many calls of [`GroupStore::keeping_files`] have left file deletions off, because the store had failed.
    unresumed_deletions: AtomicU64,
    flushing: Mutex<()>,
    writing: AtomicBool,
    tables_opened: Once,
    resources: Arc<EnvResources>,
    /// Declared last, so the directory is released after all other fields are dropped.
    dir: OpenDir,
}

impl std::fmt::Debug for GroupStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupStore").field("dir", &self.dir.path()).finish_non_exhaustive()
    }
}

impl Drop for GroupStore {
    fn drop(&mut self) {
        // The sweeper would otherwise wait for its compaction to finish, and the memtable budget for a flush to start.
        self.db.cancel_all_background_work(false);
    }
}

impl GroupStore {
    pub(crate) fn open(dir: OpenDir, resources: &Arc<EnvResources>) -> Result<Arc<Self>, StoreError> {
        let path = dir.path();
        if !format::has_store(path)? {
            std::fs::create_dir_all(path).map_err(|e| StoreError::io("creating", path, &e))?;
            sync_dir(parent(path))?;
            format::write(path)?;
        }
        let gc = Arc::new(GcState::default());
        let db = Arc::new(engine::open(path, resources, &gc).map_err(|e| locked_elsewhere(path, e))?);
        let store = Self {
            spans: Mutex::new(Spans::load(&db)?),
            rows: RowCache::new(resources.rows.clone(), Sequence(db.latest_sequence_number())),
            _memtables: resources.memtables.register(&db),
            db,
            gc,
            sweeper: Sweeper::default(),
            dropped: DroppedRanges::default(),
            derived: Mutex::new(Derived::new(&resources.derived)),
            counting: Mutex::new(()),
            durable: Mutex::new(None),
            commits: AtomicU64::new(0),
            durable_commits: AtomicU64::new(0),
            scanned_keys: AtomicU64::new(0),
            unresumed_deletions: AtomicU64::new(0),
            flushing: Mutex::new(()),
            writing: AtomicBool::new(false),
            tables_opened: Once::new(),
            resources: resources.clone(),
            dir,
        };
        store.check_stored_format()?;
        let kept = KeptHistory::decode(&store.meta_row(KEPT_KEY)?.unwrap_or_default());
        store.publish_kept(Arc::new(kept.map_err(|why| StoreError::bad_row(Family::Meta.name(), KEPT_KEY, why))?));
        *store.durable.lock() = store.applied_state()?;
        Ok(Arc::new(store))
    }

    /// Validates the format version stored in the database, or writes it if the database is new.
    fn check_stored_format(&self) -> Result<(), StoreError> {
        match self.meta_row(FORMAT_KEY)? {
            Some(bytes) => checkpoint::check_format(self.dir.path(), &bytes),
            None if self.applied_state()?.is_some() => Err(StoreError::Corruption {
                message: "the format version is missing from the meta column family".to_owned(),
            }),
            None => {
                let mut batch = WriteBatch::default();
                batch.put_cf(handle(&self.db, Family::Meta), FORMAT_KEY, format::CURRENT.to_be_bytes());
                self.write(batch, |_, _| ())?;
                self.flush().map(|_| ())
            }
        }
    }

    /// Returns the store's directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Declares that the store had no version above `max_commit_ts` when it was opened. Without this,
    /// [`StoreSnapshot::scan_unlisted`] skips nothing.
    pub fn set_opened_at(&self, max_commit_ts: Timestamp) {
        self.derived().recent.inherited = max_commit_ts;
    }

    /// Takes a snapshot of the committed state. This is cheap, but a long-lived snapshot keeps old files on disk.
    pub fn snapshot(self: &Arc<Self>) -> StoreSnapshot {
        StoreSnapshot::new(self.clone())
    }

    /// Starts a batch that sees its own writes. Nothing is written before [`Batch::commit`].
    ///
    /// # Panics
    /// If another batch of this store exists: apply is the only writer.
    pub fn batch(&self) -> Batch<'_> {
        assert!(!self.writing.swap(true, Ordering::Acquire), "a store allows only one batch at a time");
        Batch::new(self)
    }

    /// Returns the committed value of a control row.
    ///
    /// # Errors
    /// If the read from disk fails.
    pub fn meta(&self, key: MetaKey) -> Result<Option<Bytes>, StoreError> {
        self.meta_row(&key.to_bytes())
    }

    /// Returns the encoded `Comparison`, or a disk error.
    pub fn comparison(&self) -> Result<Option<Bytes>, StoreError> {
        self.meta_row(COMPARISON_KEY)
    }

    /// Returns the history that the committed state keeps below the safe points.
    pub fn kept(&self) -> Arc<KeptHistory> {
        self.gc.kept.load_full()
    }

    pub(crate) fn publish_kept(&self, kept: Arc<KeptHistory>) {
        self.gc.kept.store(kept);
    }

    /// Returns all committed catalog rows as `(name, value)` pairs, sorted by name.
    ///
    /// # Errors
    /// If the read from disk fails.
    pub fn catalog_rows(&self) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let mut rows = Vec::new();
        View::frozen(self.db()).each(Family::Meta, &PhysicalRange::catalog(), Caching::Bypass, |key, value| {
            rows.push((Bytes::copy_from_slice(&key[1..]), Bytes::copy_from_slice(value)));
            Ok(ControlFlow::<()>::Continue(()))
        })?;
        Ok(rows)
    }

    /// Returns the committed, encoded `AppliedState`, or `None` if nothing was applied.
    ///
    /// # Errors
    /// If the read from disk fails.
    pub fn applied_state(&self) -> Result<Option<Bytes>, StoreError> {
        self.meta_row(APPLIED_KEY)
    }

    /// Returns the encoded `AppliedState` that is known to survive a crash: the state as of the last
    /// [`GroupStore::flush`], or as of opening the store. The state on disk may be newer, but never older.
    pub fn durable_applied_state(&self) -> Option<Bytes> {
        self.durable.lock().clone()
    }

    /// Atomically flushes all column families and returns the applied state that is now durable. Activates the garbage
    /// collection rules set so far, and deletes the table files of deleted ranges. Blocks on disk I/O, but commits may
    /// run concurrently.
    ///
    /// # Errors
    /// If the disk fails. Data that was already durable remains so.
    pub fn flush(&self) -> Result<Option<Bytes>, StoreError> {
        let one_at_a_time = self.flushing.lock();
        // Gives each open span its own bound on disk.
        self.update_spans(|span| std::mem::take(&mut span.is_open))?;
        // Read these first, because the flush may or may not cover concurrent commits.
        let commits = self.commits.load(Ordering::Acquire);
        let rules = self.gc.latest();
        let applied = self.applied_state()?;
        let flushed = View::latest(&self.db).sequence();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        match self.resources.options.in_step {
            // A combined flush numbers its files in memory address order, which is not deterministic. Separate flushes
            // are safe in this mode because nothing runs between them.
            true => Family::ALL
                .into_iter()
                .try_for_each(|family| self.db.flush_cf_opt(handle(&self.db, family), &options))?,
            false => self.db.flush_cfs_opt(&Family::ALL.map(|family| handle(&self.db, family)), &options)?,
        }
        self.durable_commits.store(commits, Ordering::Release);
        self.gc.activate(rules);
        self.durable.lock().clone_from(&applied);
        drop(one_at_a_time);
        self.resume_deletions(0)?;
        self.dropped.delete_files(self, flushed)?;
        if self.resources.options.in_step {
            let _manual = self.dropped.begin_manual_compaction();
            engine::compact_due(&self.db);
        }
        Ok(applied)
    }

    /// Visits all spans in key order, each with its lower bound. Commits run between the steps.
    pub(crate) fn visit_spans(&self, mut visit: impl FnMut(&[u8], &Span)) {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            next = self.step_spans(|spans| spans.visit_step(&from, &mut visit));
        }
    }

    /// Changes all spans, and writes those for which `change` returns true. Also writes what sweeps have found since the
    /// last commit. Commits run between the steps.
    pub(crate) fn update_spans(&self, change: impl Fn(&mut Span) -> bool) -> Result<(), StoreError> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let commits = self.lock_for_write()?;
            next = self.step_spans(|spans| spans.update_step(&from, &change));
            let has_unsaved = self.spans().has_unsaved();
            if has_unsaved {
                self.write(WriteBatch::default(), |_, _| ())?;
            }
            MutexGuard::unlock_fair(commits);
        }
        Ok(())
    }

    /// Creates a checkpoint in `dir` using hard links. `dir` must not exist, and its parent must exist on the same file
    /// system. Returns the checkpoint's applied state, which is at or above that of the last flush.
    ///
    /// Flushes only if no applied state is durable yet, because RocksDB delays a flush for as long as compactions are
    /// behind.
    ///
    /// # Errors
    /// If the disk fails. `dir` may then exist but is not a valid store.
    pub fn checkpoint(&self, dir: &Path) -> Result<Option<Bytes>, StoreError> {
        if self.durable_applied_state().is_none() {
            self.flush()?;
        }
        checkpoint::create(&self.db, dir, &self.resources)
    }

    /// Like [`GroupStore::checkpoint`], but neither flushes the store nor opens the checkpoint.
    pub fn link_into(&self, dir: &Path) -> Result<(), StoreError> {
        checkpoint::link(&self.db, dir)
    }

    /// Returns the table files in use, and the size that each should have.
    pub fn table_files(&self) -> Result<BTreeMap<PathBuf, usize>, StoreError> {
        let files = self.db.live_files()?.into_iter();
        Ok(files.map(|file| (self.dir().join(file.name.trim_start_matches('/')), file.size)).collect())
    }

    /// Whether writes are stalled because flushes or compactions cannot keep up.
    pub fn is_write_stalled(&self) -> bool {
        let is_nonzero = |name| engine::property(&self.db, Family::Data, name) != 0;
        is_nonzero(properties::IS_WRITE_STOPPED)
            || is_nonzero(properties::ACTUAL_DELAYED_WRITE_RATE)
            || self.resources.memtables.is_exceeded_by(&self.db)
    }

    /// Whether a flush or compaction is running. A compaction counts until its input files are deleted.
    pub fn is_busy(&self) -> bool {
        let is_nonzero = |name| engine::property(&self.db, Family::Data, name) != 0;
        // In deterministic mode, nothing may depend on timing, and RocksDB's threads decrement these counters only
        // after waking their waiters.
        !self.resources.options.in_step
            && (is_nonzero(properties::NUM_RUNNING_FLUSHES) || is_nonzero(properties::NUM_RUNNING_COMPACTIONS))
    }

    /// Waits out any stall that RocksDB would impose on the next write, so that write can proceed immediately.
    ///
    /// # Errors
    /// Disk errors from a background flush.
    pub fn wait_until_writable(&self) -> Result<(), StoreError> {
        if self.resources.memtables.is_exceeded_by(&self.db) {
            memtables::start_flush(&self.db);
        }
        // RocksDB delays a write by the size of the previous one, so an empty write absorbs the delay.
        Ok(self.db.write_opt(WriteBatch::default(), &engine::without_wal())?)
    }

    /// Replaces the garbage collection rules. The rules must derive from committed state and take effect once that
    /// state is flushed. Pinning an interval or omitting its rule immediately applies to all compactions that start
    /// later.
    ///
    /// # Panics
    /// If intervals overlap.
    pub fn set_gc(&self, rules: GcRules) {
        let durable = self.durable_commits.load(Ordering::Acquire) == self.commits.load(Ordering::Acquire);
        self.gc.publish(&rules, durable || !guards::on(Guard::CollectBehindFlush));
    }

    /// Keeps later rules from taking effect until the hold is dropped and the store is flushed again. A snapshot of the
    /// current state can then be read in steps, without an iterator that keeps replaced files on the disk.
    pub fn hold_gc(&self) -> GcHold {
        self.gc.hold()
    }

    /// Whether the latest garbage collection rules need another flush to take effect. This can be true even if all
    /// commits are durable: a flush that starts between a commit and its [`GroupStore::set_gc`] covers the commit but
    /// not the rules. It is also true if a restart would have to repeat a sweep, or files await a flush to be deleted.
    pub fn gc_awaits_flush(&self) -> bool {
        self.gc.awaits_flush()
            || self.drop_awaits_flush()
            || self.unresumed_deletions.load(Ordering::Acquire) > 0
            || self.spans().has_unsaved()
    }

    /// Whether the next flush will delete the table files of a deleted range. Compactions and sweeps are paused until
    /// then, so the caller should flush soon. Reads only memory.
    pub fn drop_awaits_flush(&self) -> bool {
        self.dropped.is_pausing()
    }

    /// Whether a flush would write few rows, and would let a sweep at `safe_point` free few. Reads only memory.
    pub fn can_defer_flush(&self, safe_point: Timestamp) -> bool {
        let mut bytes = memtables::row_bytes(&self.db) as u64;
        self.visit_spans(|_, span| match span.due {
            // The size of a span that is due at zero is unknown, as after a range deletion.
            Timestamp::ZERO => bytes += SMALL_FLUSH_BYTES,
            due if due <= safe_point => bytes += span.bytes,
            _ => {}
        });
        self.resources.defers_small_flushes.load(Ordering::Relaxed)
            && !self.spans().is_urgent
            && bytes < SMALL_FLUSH_BYTES
    }

    /// Whether a sweep would have rows to read if all rules had this safe point. Ignores the ranges that are pinned or
    /// keep history. Reads only memory.
    pub fn has_garbage_at(&self, safe_point: Timestamp) -> bool {
        let rules = self.gc.effective();
        let follows_rule = |lower: &[u8]| rules.of(lower).is_some() && rules.kept_range(lower).is_none();
        let mut found = false;
        self.visit_spans(|lower, span| found = found || (span.due <= safe_point && follows_rule(lower)));
        found
    }

    /// Scans about `bytes` of rows from where the previous call stopped, and removes deleted and expired keys as the
    /// rules permit. If the scan finds much garbage, further calls compact it away. Calls are serialized, but commits
    /// may run concurrently.
    ///
    /// # Errors
    /// [`StoreError::Corruption`] or a disk error. Earlier removals are kept, and the next call restarts the sweep.
    pub fn sweep(&self, bytes: usize) -> Result<SweepProgress, StoreError> {
        if self.resources.is_paused(self.dir()) || self.drop_awaits_flush() {
            return Ok(SweepProgress::default());
        }
        self.open_tables();
        self.derived().trim(&self.gc.effective());
        self.sweeper.advance(self, &self.gc, bytes)
    }

    /// Applies [`crate::StoreEnv::pause_compactions`] to this open store.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn update_compactions(&self) -> Result<(), StoreError> {
        self.dropped.update_compactions(self)
    }

    /// Turns a column family's automatic compactions off if there is a reason to, and otherwise on. The caller holds the
    /// lock of the dropped ranges, within [`GroupStore::keeping_files`].
    pub(crate) fn set_auto_compactions(&self, family: Family) -> Result<(), StoreError> {
        let awaits_flush =
            family == Family::Data && self.drop_awaits_flush() && guards::on(Guard::DropPausesCompactions);
        let is_off = (self.is_deterministic() || self.resources.is_paused(self.dir()) || awaits_flush).to_string();
        Ok(self.db.set_options_cf(handle(&self.db, family), &[("disable_auto_compactions", &*is_off)])?)
    }

    /// Runs `work`, and only then unlinks the files that have become obsolete.
    ///
    /// After a failed sync of the manifest, RocksDB protects the tables that it may name. Setting an option ends that
    /// protection, so deletions resume only if the store has not failed. RocksDB recovers from a full disk by itself,
    /// and the next flush then resumes them.
    pub(crate) fn keeping_files(&self, work: impl FnOnce() -> Result<(), StoreError>) -> Result<(), StoreError> {
        self.db.disable_file_deletions()?;
        let result = work();
        self.resume_deletions(1)?;
        result
    }

    /// Undoes the caller's `own` calls of `disable_file_deletions`, and those that earlier callers could not undo.
    fn resume_deletions(&self, own: u64) -> Result<(), StoreError> {
        let calls = own + self.unresumed_deletions.swap(0, Ordering::AcqRel);
        if calls == 0 {
            return Ok(());
        }
        if let Err(error) = self.wait_until_writable() {
            self.unresumed_deletions.fetch_add(calls, Ordering::AcqRel);
            return Err(error);
        }
        for _ in 0..calls {
            self.db.enable_file_deletions()?;
        }
        Ok(())
    }

    /// Makes sweeps compact as soon as there are `garbage_bytes`, however much they must rewrite, but only if the new
    /// files are likely to fit `free_bytes`. `u64::MAX` lifts a limit.
    pub fn limit_space(&self, garbage_bytes: u64, free_bytes: u64) {
        self.sweeper.limit_space(self, garbage_bytes, free_bytes);
    }

    /// Removes all garbage that the rules permit and rewrites the remaining rows. Blocks until the whole store is
    /// rewritten.
    ///
    /// # Errors
    /// See [`GroupStore::flush`] and [`GroupStore::sweep`]. A failed compaction appears in [`GroupStore::stats`] and
    /// causes later commits to fail.
    pub fn compact(&self) -> Result<(), StoreError> {
        self.flush()?;
        while self.sweep(usize::MAX)?.more {}
        let _manual = self.dropped.begin_manual_compaction();
        engine::compact(&self.db);
        self.rows.clear();
        Ok(())
    }

    /// Estimates the size of an interval's versions, excluding memtables.
    pub fn approximate_size(&self, shard: ShardId, interval: &Interval) -> IntervalSize {
        self.open_tables();
        let file_bytes = engine::file_bytes(&self.db, Family::Data, &PhysicalRange::new(shard, interval));
        IntervalSize::of(file_bytes, &engine::table_properties(&self.db, Family::Data))
    }

    /// Opens the table files that the store started with. Call it before asking for table properties: RocksDB reads
    /// those of a closed file under the mutex that every snapshot takes, and leaves the file closed.
    pub(crate) fn open_tables(&self) {
        self.tables_opened.call_once(|| {
            // If a file cannot be opened, reads of it report the error.
            for file in self.db.live_files().unwrap_or_default() {
                if let (Some(family), Some(first)) = (self.db.cf_handle(&file.column_family_name), file.start_key) {
                    // Measuring a part of a file opens it.
                    let next = [&first[..], &[0]].concat();
                    self.db.get_approximate_sizes_cf(family, &[rocksdb::Range::new(&first, &next)]);
                }
            }
        });
    }

    /// Returns statistics for metrics.
    pub fn stats(&self) -> StoreStats {
        StoreStats::of(&self.db)
    }

    /// See [`crate::StoreEnvOptions::in_step`].
    pub(crate) fn is_deterministic(&self) -> bool {
        self.resources.options.in_step
    }

    pub(crate) fn max_open_files(&self) -> usize {
        self.resources.options.max_open_files as usize
    }

    pub(crate) fn derived(&self) -> MutexGuard<'_, Derived> {
        self.derived.try_lock_for(SHORT_WAIT).unwrap_or_else(|| blocking::anywhere(|| self.derived.lock()))
    }

    /// Excludes commits. Readers take the same lock, so this first waits out a write stall.
    pub(crate) fn lock_for_write(&self) -> Result<MutexGuard<'_, Derived>, StoreError> {
        if self.is_write_stalled() {
            self.wait_until_writable()?;
        }
        Ok(self.derived())
    }

    pub(crate) fn spans(&self) -> MutexGuard<'_, Spans> {
        let mut spans = self.spans.lock();
        if self.resources.persists_spans.load(Ordering::Relaxed) {
            spans.persist();
        }
        spans
    }

    /// Runs one step of a walk over the spans, and hands their lock to a thread that waits for it.
    ///
    /// Every lock that a walk takes for each step needs such a fair unlock. After a plain one, the walk takes the lock
    /// again before the waiter has woken, and commits wait until the walk ends.
    pub(crate) fn step_spans<T>(&self, step: impl FnOnce(&mut Spans) -> T) -> T {
        let mut spans = self.spans();
        let result = step(&mut spans);
        MutexGuard::unlock_fair(spans);
        result
    }

    /// The keys that scans of rows have read since the store was opened, including the dead ones that they could not
    /// skip.
    pub fn scanned_keys(&self) -> u64 {
        self.scanned_keys.load(Ordering::Relaxed)
    }

    pub(crate) fn count_scanned(&self, keys: u64) {
        self.scanned_keys.fetch_add(keys, Ordering::Relaxed);
    }

    /// Lets compactions keep up with a table file, as with a write.
    pub(crate) fn count_ingested(&self, bytes: u64) {
        self.resources.memtables.pace.count_written(bytes);
    }

    pub(crate) fn db(&self) -> &Arc<Db> {
        &self.db
    }

    /// Writes a batch and the changed spans without making them durable. The caller excludes other commits.
    /// `record` must tell the row cache of every version that the batch changes.
    pub(crate) fn write(
        &self,
        mut batch: WriteBatch,
        record: impl FnOnce(&RowCache, Sequence),
    ) -> Result<(), StoreError> {
        self.spans().save(&self.db, &mut batch);
        self.resources.memtables.write(&self.db, batch).inspect_err(|_| self.spans().save_failed())?;
        let sequence = View::latest(&self.db).sequence();
        record(&self.rows, sequence);
        self.rows.advance(sequence);
        // Increment after the write, so a flush covers every commit that it has counted.
        self.commits.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Allows a new batch after the current one is dropped.
    pub(crate) fn writer_done(&self) {
        self.writing.store(false, Ordering::Release);
    }

    fn meta_row(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        View::latest(&self.db).get(Family::Meta, key)
    }
}

/// Maps a refusal of RocksDB's lock to [`StoreError::InUse`]. Another process holds the lock, or this one does
/// outside of an environment.
fn locked_elsewhere(path: &Path, error: StoreError) -> StoreError {
    let refusals = ["/LOCK: Resource temporarily unavailable", "lock hold by current process"];
    match error {
        StoreError::Io { message } if refusals.iter().any(|text| message.contains(text)) => {
            StoreError::InUse { path: path.to_owned() }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{Interval, LogicalKey, ShardId, Timestamp};

    use super::*;
    use crate::{GcRule, StoreEnv, StoreEnvOptions, Stored};

    #[test]
    fn a_disk_error_on_the_lock_file_stays_a_disk_error() {
        let error = StoreError::Io { message: "while open a file for lock: /d/LOCK: Input/output error".to_owned() };
        assert_eq!(locked_elsewhere(Path::new("/d"), error.clone()), error);
    }

    /// Starts a commit in the first step of `walk`, which calls its argument for each span. Returns whether the commit
    /// ended before the last step.
    fn commits_during(walk: impl FnOnce(&GroupStore, &dyn Fn())) -> bool {
        const SPANS: u64 = 4_096;
        let root = tempfile::tempdir().unwrap();
        let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
        let store = env.open(&root.path().join("live")).unwrap();
        let from = |number: u64| PhysicalRange { lower: number.to_be_bytes().to_vec(), upper: None };
        store.spans().align(&Vec::from_iter((1..SPANS).map(from)));

        let committer = std::cell::OnceCell::<std::thread::JoinHandle<()>>::new();
        let commit = |store: Arc<GroupStore>| {
            let mut batch = store.batch();
            batch.put_version(ShardId(1), &LogicalKey::plain("k"), Timestamp::from_raw(1), &Stored::Tombstone).unwrap();
            batch.commit().unwrap();
        };
        let has_ended = std::cell::Cell::new(false);
        walk(&store, &|| {
            let committer = committer.get_or_init(|| {
                let store = Arc::clone(&store);
                std::thread::spawn(move || commit(store))
            });
            has_ended.set(committer.is_finished());
            if !has_ended.get() {
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        committer.into_inner().unwrap().join().unwrap();
        has_ended.get()
    }

    #[test]
    fn a_commit_runs_between_the_steps_of_a_walk() {
        assert!(commits_during(|store, on_span| store.visit_spans(|_, _| on_span())));
        assert!(commits_during(|store, on_span| {
            let change = |_: &mut Span| {
                on_span();
                false
            };
            store.update_spans(change).unwrap();
        }));
    }

    #[test]
    fn a_flush_resumes_the_deletions_that_a_full_disk_has_left_off() {
        let root = tempfile::tempdir().unwrap();
        let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
        let store = env.open(&root.path().join("live")).unwrap();
        for at in [1, 2].map(Timestamp::from_raw) {
            let mut batch = store.batch();
            batch.put_version(ShardId(1), &LogicalKey::plain("k"), at, &Stored::Tombstone).unwrap();
            batch.commit().unwrap();
            store.flush().unwrap();
        }
        let mut replaced = store.table_files().unwrap();
        // The state after `keeping_files` has twice found the store unwritable.
        for _ in 0..2 {
            store.db.disable_file_deletions().unwrap();
            store.unresumed_deletions.fetch_add(1, Ordering::AcqRel);
        }
        engine::compact(&store.db);
        let live = store.table_files().unwrap();
        replaced.retain(|path, _| !live.contains_key(path));
        assert!(!replaced.is_empty() && replaced.keys().all(|path| path.exists()));
        assert!(store.gc_awaits_flush());

        store.flush().unwrap();
        assert!(!store.gc_awaits_flush());
        // A thread of RocksDB may still hold the replaced files when the flush returns.
        let deadline = std::time::Instant::now() + Duration::from_secs(30);
        while replaced.keys().any(|path| path.exists()) {
            assert!(std::time::Instant::now() < deadline, "{replaced:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn gc_waits_for_an_explicit_flush_of_the_safe_point() {
        let root = tempfile::tempdir().unwrap();
        let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
        let store = env.open(&root.path().join("live")).unwrap();
        let shard = ShardId(1);
        let key = LogicalKey::plain("k");
        let oldest = || store.snapshot().visible(shard, &key, Timestamp::from_raw(1)).unwrap();
        let mut batch = store.batch();
        for at in 1..=3 {
            batch.put_version(shard, &key, Timestamp::from_raw(at), &Stored::Tombstone).unwrap();
        }
        batch.commit().unwrap();
        let safe_point = Timestamp::from_raw(3);
        store.set_gc(GcRules(vec![GcRule { shard, interval: Interval::all(), safe_point, pinned: false }]));
        engine::compact(&store.db);
        assert!(oldest().is_some(), "the safe point is not durable yet");
        store.flush().unwrap();
        engine::compact(&store.db);
        assert_eq!(oldest(), None);
    }

    #[test]
    fn deterministic_stores_compact_on_flush_and_produce_identical_files() {
        let root = tempfile::tempdir().unwrap();
        let env = StoreEnv::new(StoreEnvOptions { in_step: true, ..StoreEnvOptions::default() }).unwrap();
        let stores = ["one", "other"].map(|name| env.open(&root.path().join(name)).unwrap());
        let mut rewritten = false;
        for at in 1..=20_u64 {
            let files = stores.each_ref().map(|store| {
                let mut batch = store.batch();
                for key in 0..at {
                    let key = LogicalKey::plain(format!("{key}"));
                    batch.put_version(ShardId(1), &key, Timestamp::from_raw(at), &Stored::Tombstone).unwrap();
                }
                batch.commit().unwrap();
                store.flush().unwrap();
                let is_due = |family| engine::flushed_files(&store.db, family) >= engine::COMPACTION_FILES;
                assert!(!Family::ALL.into_iter().any(is_due));
                let files = store.db.live_files().unwrap();
                rewritten |= files.iter().any(|file| file.level > 0);
                let mut files: Vec<_> = files.into_iter().map(|file| (file.name, file.size)).collect();
                files.sort();
                files
            });
            assert_eq!(files[0], files[1], "flush {at}");
        }
        assert!(rewritten);
    }
}
