//! Verifies the Raft log and the replicas' files in the background, and reports damage.
//!
//! No store or file stays open between two steps, so a pass delays no compaction, snapshot or removal. An error counts as
//! damage only if it repeats, and the file is still in use afterwards.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use drover_datadir::{DataDir, durable};
use drover_fsm::FsmHandle;
use drover_keys::GroupId;
use drover_metrics::Metrics;
use drover_raftlog::{LogDir, LogFile, NodeLog};
use drover_scrub::schedule::{Progress, bytes_per_second};
use drover_scrub::table::Table;
use drover_scrub::{disk, manifest};
use drover_seams::{blocking, is_simulated};
use futures::future::join3;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::NodeView;
use super::member::Member;
use super::reversion::Reversion;

/// Holds the progress as JSON. It is only a hint: without it, every replica counts as new.
const FILE: &str = "scrub";
/// The key of the log's progress. Group ids start at one.
const LOG: u64 = 0;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after each pass, whose syncs the pace does not count.
const PAUSE: Duration = Duration::from_millis(100);

/// Verifies one node's files.
pub struct Scrubber {
    /// Zero leaves only the check that the log's files are present.
    pub interval_ms: u64,
    pub view: NodeView,
    pub data: Arc<DataDir>,
    pub log: Arc<NodeLog>,
    /// The log's file `DURABLE`, whose links tell a moved log from a deleted one. A simulated log has none.
    pub log_mark: Option<fs::File>,
    pub member: Arc<Member>,
    pub reversion: Reversion,
    pub metrics: Arc<Metrics>,
    /// By group.
    pub progress: Mutex<BTreeMap<u64, Progress>>,
}

/// A failed check of a file or directory.
type Failure = (PathBuf, io::Error);

impl Scrubber {
    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        match self.interval_ms {
            0 => self.watch_log().await,
            _ => _ = join3(self.watch_log(), self.track(), self.verify()).await,
        }
    }

    async fn watch_log(self: &Arc<Self>) {
        let mut was_lost = false;
        // A simulated log has no files.
        while !is_simulated() {
            sleep(POLL_INTERVAL).await;
            // I/O errors are left to the passes: a short outage of shared storage must not cost every node its log.
            let failure = self.aside(Self::check_log_present).await.err();
            match failure.filter(|(_, error)| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData)) {
                Some(failure) if was_lost => return self.distrust_log(&failure),
                lost => was_lost = lost.is_some(),
            }
        }
    }

    /// Follows the node's replicas, and publishes and saves their progress.
    async fn track(self: &Arc<Self>) {
        let mut saved = self.aside(|this| fs::read(this.data.root().join(FILE))).await.unwrap_or_default();
        *self.progress.lock() = serde_json::from_slice(&saved).unwrap_or_default();
        loop {
            let save = move |this: &Self| {
                let json = serde_json::to_vec(&this.follow_replicas())?;
                if json == saved {
                    Ok(json)
                } else {
                    durable::write(&this.data.root().join(FILE), &json).map(|()| json)
                }
            };
            // A full disk is reported elsewhere. The next poll tries again.
            saved = self.aside(save).await.unwrap_or_default();
            sleep(POLL_INTERVAL).await;
        }
    }

    fn follow_replicas(&self) -> BTreeMap<u64, Progress> {
        let records = self.view.records.here().into_iter();
        let held: BTreeMap<_, _> = records.map(|(group, record)| (group.0, record.id.0)).chain([(LOG, 0)]).collect();
        let mut all = self.progress.lock();
        all.retain(|group, progress| held.get(group) == Some(&progress.replica));
        for (group, replica) in held {
            let progress = all.entry(group).or_insert_with(|| Progress::new(replica, self.now_ms()));
            if let Some(fsm) = self.sound(group) {
                fsm.set_verification(progress.verified_ms, progress.deadline_ms(self.interval_ms));
            }
        }
        all.clone()
    }

    /// Runs the passes that are due, one at a time.
    async fn verify(self: &Arc<Self>) {
        loop {
            let Some((group, replica)) = self.most_overdue() else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let began_ms = self.now_ms();
            let is_complete = match self.pass(group, replica).await {
                Ok(is_complete) => is_complete,
                Err(failure) => self.confirm(group, replica, failure).await,
            };
            self.update(group, replica, |progress| match is_complete {
                true => progress.finish(began_ms, self.now_ms()),
                false => progress.failed_ms = self.now_ms(),
            });
            sleep(PAUSE).await;
        }
    }

    /// Resumes a failed pass, and reports damage that it finds again. Returns whether the pass is complete.
    async fn confirm(self: &Arc<Self>, group: u64, replica: u64, first: Failure) -> bool {
        sleep(POLL_INTERVAL).await;
        match self.pass(group, replica).await {
            Ok(is_complete) => return is_complete,
            Err((path, error)) if path != first.0 || !disk::is_damage(&first.1) || !disk::is_damage(&error) => {
                tracing::warn!(path = %path.display(), %error, "cannot verify a file; will retry");
            }
            Err(failure) if group == LOG => self.distrust_log(&failure),
            Err((path, error)) => {
                let why = format!("store is corrupt: {}: {error}", path.display());
                self.with_replica(group, replica, move |fsm| fsm.report_failure(&why)).await;
            }
        }
        false
    }

    fn most_overdue(&self) -> Option<(u64, u64)> {
        let (all, now_ms) = (self.progress.lock(), self.now_ms());
        let due = all.iter().filter_map(|(group, one)| Some((one.due(self.interval_ms, now_ms)?, *group, one.replica)));
        let is_ready = |group| if group == LOG { !is_simulated() } else { self.sound(group).is_some() };
        due.filter(|(_, group, _)| is_ready(*group)).min().map(|(_, group, replica)| (group, replica))
    }

    /// Starts or resumes a pass. Returns `false` if the replica has stopped or installed a snapshot meanwhile.
    async fn pass(self: &Arc<Self>, group: u64, replica: u64) -> Result<bool, Failure> {
        if group == LOG {
            return self.verify_log().await.map(|()| true);
        }
        let list = |fsm: &FsmHandle| fsm.with_store(|store| (store.dir().to_owned(), store.table_files()));
        let Some((dir, Ok(mut tables))) = self.with_replica(group, replica, list).await else { return Ok(false) };
        self.update(group, replica, |progress| tables.retain(|path, _| !progress.has_passed(path)));
        for (path, bytes) in tables {
            if let Err(error) = self.verify_table(path.clone(), bytes).await {
                let Some((_, Ok(live))) = self.with_replica(group, replica, list).await else { return Ok(false) };
                if live.contains_key(&path) {
                    return Err((path, error));
                }
            }
            self.update(group, replica, |progress| progress.cursor = Some(path));
        }
        let finish = move |fsm: &FsmHandle| verify_control_files(fsm, &dir).map_err(|error| (dir, error));
        self.with_replica(group, replica, finish).await.unwrap_or(Ok(false))
    }

    async fn verify_table(self: &Arc<Self>, path: PathBuf, bytes: usize) -> io::Result<()> {
        let mut table = self.aside(move |_| Table::open(&path, bytes)).await?;
        while let (read @ 1.., rest) = self.aside(move |_| table.verify_next().map(|read| (read, table))).await? {
            table = rest;
            self.pace(read).await;
        }
        Ok(())
    }

    async fn verify_log(self: &Arc<Self>) -> Result<(), Failure> {
        for file in self.log.files() {
            self.unless_purged(&file.path, self.verify_log_file(file.clone()).await)?;
        }
        self.aside(Self::refresh_node_files).await
    }

    async fn verify_log_file(self: &Arc<Self>, file: LogFile) -> io::Result<()> {
        let mut content = Vec::with_capacity(file.bytes);
        while content.len() < file.bytes {
            let (path, range) = (file.path.clone(), content.len()..file.bytes.min(content.len() + disk::READ_BYTES));
            self.pace(range.len()).await;
            content.extend(self.aside(move |_| disk::read(&path, range)).await?);
        }
        self.aside(move |_| file.check_content(&content)).await
    }

    /// Covers the small files that a start needs. Those that the node holds in memory are simply written again.
    fn refresh_node_files(&self) -> Result<(), Failure> {
        disk::evict_control_files(&self.data.raftlog());
        self.check_log_present()?;
        let rewritten = self.data.rewrite_identity().and(self.view.records.rewrite()).and(self.member.rewrite());
        rewritten.map_err(|error| (self.data.root().to_owned(), io::Error::other(error)))
    }

    fn check_log_present(&self) -> Result<(), Failure> {
        self.log.files().iter().try_for_each(|file| self.unless_purged(&file.path, file.check_present()))?;
        let dir = self.data.raftlog();
        match NodeLog::inspect(&dir) {
            Ok(LogDir::Unused | LogDir::Used) => Ok(()),
            Ok(LogDir::Nothing) => Err((dir, io::Error::new(ErrorKind::NotFound, "DURABLE is missing"))),
            Err(error) => Err((dir, error.into())),
        }
    }

    fn unless_purged(&self, path: &Path, checked: io::Result<()>) -> Result<(), Failure> {
        match checked {
            Err(error) if self.log.files().iter().any(|file| file.path == path) => Err((path.to_owned(), error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn distrust_log(&self, (path, error): &Failure) {
        let evidence = format!("the Raft log is damaged: {}: {error}", path.display());
        // Writes follow open files that are renamed or unmounted. A copy of deleted ones would lack the last writes.
        let was_moved = blocking::here(|| {
            matches!(NodeLog::inspect(&self.data.raftlog()), Ok(LogDir::Nothing))
                && self.log_mark.as_ref().is_some_and(|mark| mark.metadata().is_ok_and(|found| found.nlink() > 0))
        });
        match was_moved {
            true => self.reversion.report_moved(evidence),
            false => self.reversion.distrust(evidence),
        }
    }

    /// Waits for as long as reading `bytes` should take.
    async fn pace(&self, bytes: usize) {
        self.metrics.verified_bytes.inc_by(bytes as u64);
        let rate = bytes_per_second(self.view.disk.borrow().used_bytes, self.interval_ms);
        sleep(Duration::from_secs_f64(bytes as f64 / rate as f64)).await;
    }

    /// Returns a group's replica if it runs and has no known damage.
    fn sound(&self, group: u64) -> Option<FsmHandle> {
        Some(self.view.directory.running(GroupId(group))?.fsm().clone()).filter(|fsm| fsm.failure().borrow().is_none())
    }

    /// Runs blocking work on a sound replica. It checks the number, because a replacement has the same paths.
    async fn with_replica<T: Send + 'static>(
        self: &Arc<Self>,
        group: u64,
        replica: u64,
        work: impl FnOnce(&FsmHandle) -> T + Send + 'static,
    ) -> Option<T> {
        let checked = move |this: &Self| {
            let fsm = this.sound(group)?;
            (this.view.records.here().get(&GroupId(group))?.id.0 == replica).then(|| work(&fsm))
        };
        self.aside(checked).await
    }

    async fn aside<T: Send + 'static>(self: &Arc<Self>, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let this = Arc::clone(self);
        // It fails only while the process ends.
        let Ok(done) = blocking::aside(move || work(&this)).await else { return std::future::pending().await };
        done
    }

    fn update(&self, group: u64, replica: u64, change: impl FnOnce(&mut Progress)) {
        if let Some(progress) = self.progress.lock().get_mut(&group).filter(|progress| progress.replica == replica) {
            change(progress);
        }
    }

    fn now_ms(&self) -> u64 {
        self.view.clock.wall().unix_ms()
    }
}

/// Returns whether the live store is still the one in `dir`.
fn verify_control_files(fsm: &FsmHandle, dir: &Path) -> io::Result<bool> {
    // The replica's directory holds `ACTIVE`.
    dir.ancestors().take(2).for_each(disk::evict_control_files);
    fsm.check_active()?;
    fsm.with_store(|store| manifest::verify(store, &fsm.scratch_path()).map(|()| store.dir() == dir))
}
