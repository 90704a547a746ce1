//! The handle through which the rest of the node accesses a state machine.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use drover_catalog::Catalog;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{Digest, GcRule, GcRules, GroupStore, StoreError, SweepProgress, TableDir, TableId};
use drover_rafttypes::{Entry, LogId};
use drover_seams::blocking::aside;
use drover_types::healing::Grade;
use drover_types::{Error, GroupId, Interval, JobId, Reason, ShardId, Step};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::apply::AcceptedIngestion;
use crate::cell::StateCell;
use crate::codec::applied::Applied;
use crate::codec::table;
use crate::comparison::Compared;
use crate::digest::DigestCache;
use crate::durable_imports::DurableImports;
use crate::error::{ApplyError, ReadError, Severity};
use crate::group_dir::GroupDir;
use crate::links::Links;
use crate::moving::TableChunk;
use crate::state::GroupState;
use crate::watch::WatchIndex;

/// State shared by the driver, the handles and background tasks.
pub(crate) struct Shared {
    pub(crate) group: GroupId,
    pub(crate) dir: GroupDir,
    pub(crate) tables: Arc<TableDir>,
    pub(crate) durable_imports: Mutex<DurableImports>,
    pub(crate) links: Links,
    pub(crate) cell: StateCell,
    pub(crate) digests: DigestCache,
    pub(crate) compared: Mutex<Compared>,
    pub(crate) apply_time: Mutex<Duration>,
    pub(crate) verification: Mutex<(u64, u64)>,
    pub(crate) catalog: watch::Sender<Arc<Catalog>>,
    pub(crate) applied: watch::Sender<Option<LogId>>,
    pub(crate) flushed: watch::Sender<Option<LogId>>,
    /// The reason for `grade`, if a failure has been reported.
    pub(crate) failure: watch::Sender<Option<String>>,
    /// The strongest evidence among the failures since `failure` was last cleared.
    pub(crate) grade: Mutex<Grade>,
    /// The worst failure beyond [`Severity::Files`].
    pub(crate) fatal: watch::Sender<Option<(Severity, String)>>,
    /// The evidence that the store's rows differ from those of a majority.
    pub(crate) divergence: watch::Sender<Option<String>>,
}

/// A handle for reading from a state machine and watching its progress. Clones are cheap.
#[derive(Clone)]
pub struct FsmHandle {
    pub(crate) shared: Arc<Shared>,
}

impl FsmHandle {
    /// Returns the group id.
    pub fn group(&self) -> GroupId {
        self.shared.group
    }

    /// Returns the state after the last applied batch.
    pub fn state(&self) -> Arc<GroupState> {
        self.shared.cell.state()
    }

    /// Watches the catalog as of the last applied batch. It is empty except in the default group.
    pub fn catalog(&self) -> watch::Receiver<Arc<Catalog>> {
        self.shared.catalog.subscribe()
    }

    /// The oracle's step according to the applied catalog.
    pub fn timestamp_step(&self) -> Step {
        let catalog = self.shared.catalog.borrow();
        catalog.keyspace_registry().and_then(|registry| registry.timestamp_step).unwrap_or(Step::ONE)
    }

    /// Watches the last applied log id. A view taken after it reaches an index includes that entry's effects.
    pub fn applied_log_id(&self) -> watch::Receiver<Option<LogId>> {
        self.shared.applied.subscribe()
    }

    /// Watches the last log id whose effects are known to be durable. The log may be purged up to it, never past it.
    pub fn flushed_log_id(&self) -> watch::Receiver<Option<LogId>> {
        self.shared.flushed.subscribe()
    }

    /// Returns the time spent applying entries since the replica was opened, including waits for the disk.
    pub fn apply_time(&self) -> Duration {
        *self.shared.apply_time.lock()
    }

    /// Returns the index of watched spans.
    pub fn watch_index(&self) -> &Arc<WatchIndex> {
        &self.shared.cell.watch
    }

    /// Returns the live store, for metrics and tests. Installing a snapshot may replace it at any time.
    pub fn store(&self) -> Arc<GroupStore> {
        Arc::clone(self.shared.cell.load().home.store())
    }

    /// Runs `work` on the live store. If a snapshot replaces that store, its files remain until `work` returns.
    pub fn with_store<T>(&self, work: impl FnOnce(&GroupStore) -> T) -> T {
        work(self.shared.cell.load().home.store())
    }

    /// Checks the file that names the live store. Blocks.
    pub fn check_active(&self) -> io::Result<()> {
        self.shared.dir.active()?.map(drop).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "ACTIVE is missing"))
    }

    /// Returns a fixed path for a temporary checkpoint. Startup removes it.
    pub fn scratch_path(&self) -> PathBuf {
        self.shared.dir.snapshot_path().with_file_name("scratch")
    }

    /// Returns when the files were last verified and when that is overdue, in Unix milliseconds. Zero means never.
    pub fn verification(&self) -> (u64, u64) {
        *self.shared.verification.lock()
    }

    /// Sets [`FsmHandle::verification`].
    pub fn set_verification(&self, verified_ms: u64, deadline_ms: u64) {
        *self.shared.verification.lock() = (verified_ms, deadline_ms);
    }

    /// Returns the table files that the replica's log entries name.
    pub fn tables(&self) -> &Arc<TableDir> {
        &self.shared.tables
    }

    /// Keeps the file that `entry` names until the entry is purged. Returns the file if a follower must fetch it before
    /// it appends the entry.
    pub fn missing_table(&self, entry: &Entry) -> Option<TableId> {
        let id = table::named_by(entry)?;
        let received = self.shared.tables.keep_through(id, entry.log_id.index);
        (received < id.bytes && guards::on(Guard::TableBeforeEntry)).then_some(id)
    }

    /// Returns the intervals and trackers for which the store should hold rows.
    pub fn expected_contents(&self) -> ExpectedContents {
        ExpectedContents::of(&self.state())
    }

    /// Returns the store's expected contents and the number of other key spans that hold rows. The group neither owns
    /// nor imports those rows; a move left them behind. Blocks while it reads a few rows per interval from disk.
    ///
    /// # Errors
    /// If the store fails.
    pub fn strays(&self) -> Result<(ExpectedContents, u64), StoreError> {
        let view = self.shared.cell.view();
        let expected = ExpectedContents::of(&view.state);
        let strays = view.snapshot.strays(&expected.intervals, &expected.lists)?;
        Ok((expected, strays))
    }

    /// Watches for a store or apply failure. If a read or a digest detects the failure, the caller must check the
    /// store, or have the replica replaced. An apply failure stops Raft by itself, but Raft may not report the cause.
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.shared.failure.subscribe()
    }

    /// Watches for a failure beyond [`Severity::Files`]. The caller must then stop the replica.
    pub fn fatal_failure(&self) -> watch::Receiver<Option<(Severity, String)>> {
        self.shared.fatal.subscribe()
    }

    /// The strongest evidence among the reported failures.
    pub fn failure_grade(&self) -> Grade {
        *self.shared.grade.lock()
    }

    /// Forgets the reported failure, because the store has been verified since.
    pub fn clear_failure(&self) {
        *self.shared.grade.lock() = Grade::Shortage;
        self.shared.failure.send_replace(None);
    }

    /// Watches for evidence that the store's rows are wrong. The caller must then stop the replica for good.
    pub fn divergence(&self) -> watch::Receiver<Option<String>> {
        self.shared.divergence.subscribe()
    }

    /// Reports proof that the store is damaged.
    pub fn report_failure(&self, why: &str) {
        self.report_evidence(Grade::Proof, why);
    }

    /// Reports that a file of the store has failed. The first reason of the highest grade is kept.
    pub fn report_evidence(&self, grade: Grade, why: &str) {
        self.shared.report_failure(Severity::Files(grade), why);
    }

    /// Reports the store's failure, if that is why a read failed.
    pub fn report_read_error(&self, error: &ReadError) {
        if let ReadError::Store { severity, why } = error {
            self.shared.report_failure(*severity, why);
        }
    }

    /// Waits until the entry at `index` is applied and returns its digest. Waits forever if the index is
    /// never applied, so the caller must set a deadline.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if no digest was taken at that entry, or later ones have replaced it;
    /// [`Reason::SnapshotTooOld`] if garbage collection may have overtaken it.
    pub async fn digest(&self, index: u64) -> Result<Digest, Error> {
        let mut applied = self.applied_log_id();
        let reached = applied.wait_for(|applied| applied.is_some_and(|id| id.index >= index)).await;
        reached.map_err(|_| Error::definite(Reason::ShuttingDown, "the replica is closing"))?;
        match self.span_digest(index).await {
            Some((digest, _)) => Ok(digest),
            None => self.shared.digests.wait(index).await,
        }
    }

    /// Makes everything applied so far durable and returns the last durable log id. Runs on a blocking thread.
    ///
    /// # Errors
    /// If the store fails. The replica must then stop, unless the disk is merely full.
    pub async fn flush(&self) -> io::Result<Option<LogId>> {
        self.run_maintenance(|shared| shared.flush().map(|applied| applied.log_id)).await
    }

    /// Flushes now if the ingestion of a move's table file would have to. In apply, that flush delays every later entry.
    ///
    /// # Errors
    /// See [`FsmHandle::flush`].
    pub async fn prepare_ingestion(&self) -> io::Result<()> {
        self.run_maintenance(Shared::flush_imports).await
    }

    /// Scans the next `bytes` of rows and permanently removes deleted and expired keys. Runs on a blocking thread.
    ///
    /// # Errors
    /// If the store fails. The replica must then stop, unless the disk is merely full.
    pub async fn sweep(&self, bytes: usize) -> io::Result<SweepProgress> {
        self.run_maintenance(move |shared| Ok(shared.cell.load().home.store().sweep(bytes)?)).await
    }

    /// Runs store maintenance that can be retried later.
    pub(crate) async fn run_maintenance<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<T, ApplyError> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(&self.shared);
        blocking(move || {
            let done = work(&shared);
            // A full disk is not fatal: it may have free space by the next attempt.
            if let Err(error) = &done
                && !error.is_no_space()
            {
                shared.report_failure(Severity::of(error), &error.to_string());
            }
            done
        })
        .await
    }
}

/// The intervals and trackers for which a store should hold rows. While this value is unchanged, no entry adds or
/// removes rows outside them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedContents {
    /// The intervals that the group owns or is importing.
    pub intervals: Vec<(ShardId, Interval)>,
    /// The write trackers of outgoing moves.
    pub lists: Vec<(ShardId, JobId)>,
}

impl ExpectedContents {
    fn of(state: &GroupState) -> Self {
        let owned = state.owned.iter().map(|owned| (owned.shard, owned.interval.clone()));
        let imports = state.moves.imports.iter().map(|import| (import.shard, import.interval.clone()));
        let lists = state.moves.sources.iter().map(|source| (source.shard, source.job));
        Self { intervals: owned.chain(imports).collect(), lists: lists.collect() }
    }
}

impl Shared {
    /// Flushes the live store and returns the applied state that is now durable.
    pub(crate) fn flush(&self) -> Result<Applied, ApplyError> {
        let current = self.cell.load();
        let durable = current.home.store().flush()?;
        let durable = Applied::decode(self.group, durable.as_deref())?;
        self.raise_flushed(durable.log_id);
        Ok(durable)
    }

    /// Ingests a table file into the live store.
    pub(crate) fn ingest(&self, table: &TableChunk, interval: &Interval) -> Result<(), ApplyError> {
        if guards::on(Guard::FlushBeforeIngest) {
            self.flush_imports()?;
        }
        let current = self.cell.load();
        let to = (!table.to.done).then_some(&table.to.cursor[..]);
        let store = current.home.store();
        Ok(match table.garbage_from {
            Some(at) => self.tables.ingest_copy(table.file, store, &table.rows, interval, (&table.from[..], to), at),
            None => self.tables.ingest_between(table.file, store, &table.rows, interval, &table.from, to),
        }?)
    }

    /// Like [`Shared::ingest`], for a client's rows. Any earlier entry may have read their interval, so it always
    /// flushes.
    pub(crate) fn ingest_new(&self, accepted: &AcceptedIngestion) -> Result<(), ApplyError> {
        if guards::on(Guard::FlushBeforeIngest) {
            self.flush()?;
        }
        let AcceptedIngestion { ingestion, is_repeated } = accepted;
        let current = self.cell.load();
        Ok(self.tables.ingest_new(&ingestion.rows, current.home.store(), &ingestion.interval, *is_repeated)?)
    }

    /// Reports the error in `done`, if any, before it stops Raft.
    pub(crate) fn report_if_failed<T>(&self, done: io::Result<T>) -> io::Result<T> {
        done.inspect_err(|error| self.report_failure(Severity::of(error), &error.to_string()))
    }

    pub(crate) fn report_divergence(&self, why: &str) {
        self.divergence.send_replace(Some(why.to_owned()));
    }

    pub(crate) fn report_failure(&self, severity: Severity, why: &str) {
        // In this order, no watcher takes a fatal failure for damage.
        send_if(&self.fatal, Some((severity, why.to_owned())), |known| {
            severity > known.as_ref().map_or(Severity::Files(Grade::Proof), |(worst, _)| *worst)
        });
        let mut grade = self.grade.lock();
        let is_stronger = severity.grade() > *grade;
        *grade = severity.grade().max(*grade);
        send_if(&self.failure, Some(why.to_owned()), |known| known.is_none() || is_stronger);
    }

    /// Publishes the catalog to watchers if it has changed.
    pub(crate) fn publish_catalog(&self, next: &Arc<Catalog>) {
        send_if(&self.catalog, Arc::clone(next), |catalog| !Arc::ptr_eq(catalog, next));
    }

    pub(crate) fn raise_flushed(&self, to: Option<LogId>) {
        send_if(&self.flushed, to, |flushed| to > *flushed);
    }
}

/// Atomically replaces a watched value with `next` if `is_outdated` holds for it.
fn send_if<T>(sender: &watch::Sender<T>, next: T, is_outdated: impl FnOnce(&T) -> bool) {
    sender.send_if_modified(|value| {
        let replaces = is_outdated(value);
        if replaces {
            *value = next;
        }
        replaces
    });
}

/// Returns the garbage collection rules that take effect once a flush has made `state` durable.
pub fn gc_rules(state: &GroupState) -> GcRules {
    let rule = |owned: &crate::state::OwnedInterval| GcRule {
        shard: owned.shard,
        interval: owned.interval.clone(),
        safe_point: owned.safe_point,
        pinned: state.moves.is_pinned(&owned.interval) && guards::on(Guard::MovingIsPinned),
    };
    GcRules(state.owned.iter().map(rule).collect())
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static, E: Into<io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> io::Result<T> {
    aside(work).await.map_err(io::Error::other)?.map_err(Into::into)
}
