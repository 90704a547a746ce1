//! Verifies the Raft log and the replicas' files in the background, and reports what fails.
//!
//! No store or file stays open between two steps, so a pass delays no compaction, snapshot or removal. A failure is
//! reported only if it repeats, and the file is still in use afterwards. The replica or the log's monitor then decides.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use drover_datadir::{DataDir, durable};
use drover_front::metrics::Metrics;
use drover_fsm::FsmHandle;
use drover_mvcc::scrub::disk;
use drover_mvcc::scrub::schedule::{Progress, bytes_per_second};
use drover_mvcc::scrub::table::Table;
use drover_raftlog::{LogFile, NodeLog};
use drover_seams::is_simulated;
use drover_types::GroupId;
use drover_types::healing::Grade;
use futures::future::join;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::NodeView;
use super::member::Member;
use super::replicas::check::{Failure, verify_control_files};
use super::trust::SuspectLogFile;

/// Holds the progress as JSON. It is only a hint: without it, every replica counts as new.
const FILE: &str = "scrub";
/// The key of the log's progress. Group ids start at one.
const LOG: u64 = 0;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after each pass, whose syncs the pace does not count.
const PAUSE: Duration = Duration::from_millis(100);

/// Verifies one node's files.
pub struct Scrubber {
    /// Zero turns verification off.
    pub interval_ms: u64,
    pub view: NodeView,
    pub data: Arc<DataDir>,
    pub log: Arc<NodeLog>,
    /// Hands a damaged log file to the log's monitor.
    pub suspect: SuspectLogFile,
    pub member: Arc<Member>,
    pub metrics: Arc<Metrics>,
    /// By group.
    pub progress: Mutex<BTreeMap<u64, Progress>>,
}

impl Scrubber {
    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        if self.interval_ms > 0 {
            join(self.track(), self.verify()).await;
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

    /// Resumes a failed pass, and reports a failure that repeats. Returns whether the pass is complete.
    async fn confirm(self: &Arc<Self>, group: u64, replica: u64, first: Failure) -> bool {
        sleep(POLL_INTERVAL).await;
        match self.pass(group, replica).await {
            Ok(is_complete) => return is_complete,
            Err(failure) if group != LOG && failure.path == first.path && failure.grade() > Grade::Shortage => {
                self.with_replica(group, replica, move |fsm| failure.report(fsm)).await;
            }
            Err(Failure { path, error }) => {
                tracing::warn!(path = %path.display(), %error, "cannot verify a file; will retry");
            }
        }
        false
    }

    fn most_overdue(&self) -> Option<(u64, u64)> {
        let all = self.progress.lock();
        let now_ms = self.now_ms();
        let due = all.iter().filter_map(|(group, one)| Some((one.due(self.interval_ms, now_ms)?, *group, one.replica)));
        let is_ready = |group| if group == LOG { !is_simulated() } else { self.sound(group).is_some() };
        due.filter(|(_, group, _)| is_ready(*group)).min().map(|(_, group, replica)| (group, replica))
    }

    /// Starts or resumes a pass. Returns `false` if the replica has stopped or installed a snapshot meanwhile.
    async fn pass(self: &Arc<Self>, group: u64, replica: u64) -> Result<bool, Failure> {
        if group == LOG {
            return self.verify_log().await;
        }
        let list = |fsm: &FsmHandle| fsm.with_store(|store| (store.dir().to_owned(), store.table_files()));
        let Some((dir, Ok(mut tables))) = self.with_replica(group, replica, list).await else { return Ok(false) };
        self.update(group, replica, |progress| tables.retain(|path, _| !progress.has_passed(path)));
        for (path, bytes) in tables {
            if let Err(error) = self.verify_table(path.clone(), bytes).await {
                let Some((_, Ok(live))) = self.with_replica(group, replica, list).await else { return Ok(false) };
                if live.contains_key(&path) {
                    return Err(Failure { path, error });
                }
            }
            self.update(group, replica, |progress| progress.cursor = Some(path));
        }
        let finish = move |fsm: &FsmHandle| verify_control_files(fsm, &fsm.scratch_path()).map(|live| live == dir);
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

    /// Returns `false` if a file has failed. The log's monitor reads that one again.
    async fn verify_log(self: &Arc<Self>) -> Result<bool, Failure> {
        let (rewrites, files) = self.aside(|this| (this.log.rewrites(), this.log.files())).await;
        for file in files {
            let is_in_use = {
                let path = file.path.clone();
                move |this: &Self| this.log.files().iter().any(|one| one.path == path)
            };
            if self.verify_log_file(file.clone()).await.is_err() && self.aside(is_in_use).await {
                *self.suspect.lock() = Some((file, rewrites));
                return Ok(false);
            }
        }
        self.aside(Self::refresh_node_files).await.map(|()| true)
    }

    async fn verify_log_file(self: &Arc<Self>, file: LogFile) -> io::Result<()> {
        let mut content = Vec::with_capacity(file.bytes);
        while content.len() < file.bytes {
            let path = file.path.clone();
            let range = content.len()..file.bytes.min(content.len() + disk::READ_BYTES);
            self.pace(range.len()).await;
            content.extend(self.aside(move |_| disk::read(&path, range)).await?);
        }
        self.aside(move |_| file.check_content(&content)).await
    }

    /// Covers the small files that a start needs. Those that the node holds in memory are simply written again.
    fn refresh_node_files(&self) -> Result<(), Failure> {
        disk::evict_control_files(&self.data.raftlog());
        let rewritten = self
            .data
            .check_ownership()
            .and_then(|()| self.data.rewrite_identity().and(self.view.records.rewrite()).and(self.member.rewrite()));
        rewritten.map_err(|error| Failure { path: self.data.root().to_owned(), error: io::Error::other(error) })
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
        super::aside(move || work(&this)).await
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
