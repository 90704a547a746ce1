//! Watches the files of the open Raft log, and rewrites the log if one of them is damaged.
//!
//! A running node has its votes in memory, and its stores have the effects of most entries. So it can usually replace
//! the files without leaving any group. It gives the log up only if an entry that it still needs is unreadable.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::Replica;
use drover_datadir::{DataDir, log_reset};
use drover_mvcc::scrub::disk;
use drover_raftlog::{LogDir, LogError, LogFile, NodeLog};
use drover_seams::files::Displaced;
use drover_types::GroupId;
use drover_types::healing::{Action, Finding, Grade, Subject, decide};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::Reporter;
use super::table::{Evidence, Verdict};
use crate::node::{aside, purge, rejoin};
use crate::status::{Nodes, index};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a rewrite that has failed.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The node distrusts the log only after this many rewrites in a row fail on an unreadable, unapplied entry. The entry
/// may be applied meanwhile, and a purge then removes it.
const REWRITE_ATTEMPTS: u32 = 5;
/// The key of the warning in the node's status.
const TOPIC: &str = "log";

/// A log file that has failed its verification, with the value of [`NodeLog::rewrites`] when it was listed.
pub type SuspectLogFile = Arc<Mutex<Option<(LogFile, u64)>>>;

/// Watches one node's log.
pub struct LogMonitor {
    pub log: Arc<NodeLog>,
    pub data: Arc<DataDir>,
    /// An open handle to the log's directory, which stays valid if the directory is moved.
    pub held: Arc<File>,
    pub nodes: Arc<Nodes>,
    pub reporter: Reporter,
    pub suspect: SuspectLogFile,
}

impl LogMonitor {
    /// Runs until the node must stop, or until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let started = Instant::now();
        let mut directory = Finding::default();
        let mut files = Finding::default();
        let mut has_new_id = false;
        loop {
            sleep(POLL_INTERVAL).await;
            if let Err(displaced) = self.aside(|this| this.log.check_directory()).await {
                let grade = if matches!(displaced, Displaced::Deleted) { Grade::Proof } else { Grade::Suspicion };
                // Give the log a new id, so that the next start rejects any copy at the old path. Writes still go to
                // the moved files and the stamps do not advance, so nothing else would show that the copy lacks them.
                has_new_id = has_new_id || self.aside(Self::outdate_copies).await.is_ok();
                directory.observe(grade, started.elapsed());
                let why = describe(&self.data.raftlog(), &displaced.into(), grade);
                let evidence = Evidence::LogDisplaced { finding: directory, has_new_id };
                if self.reporter.report(evidence, &why) != Verdict::Continue {
                    return;
                }
                self.nodes.repairs.warn(TOPIC, Some(format!("{why}; put it back, or the node stops in seconds")));
                continue;
            }
            directory.clear();
            has_new_id = false;
            let Err((grade, why)) = self.aside(Self::check_files).await else {
                files.clear();
                self.nodes.repairs.warn(TOPIC, None);
                continue;
            };
            files.observe(grade, started.elapsed());
            self.nodes.repairs.warn(TOPIC, Some(why.clone()));
            if decide(Subject::LogFile, &files) == Action::RewriteLog {
                if self.rewrite(&why, grade).await != Verdict::Continue {
                    return;
                }
                files.clear();
            }
        }
    }

    fn outdate_copies(&self) -> io::Result<()> {
        let held = PathBuf::from(format!("/proc/self/fd/{}", self.held.as_raw_fd()));
        log_reset::outdate_copies(self.data.root(), self.data.identity().cluster, &held)
    }

    /// Purges and rewrites the log until that succeeds, the suspected files pass a check, or the node must stop.
    async fn rewrite(self: &Arc<Self>, why: &str, grade: Grade) -> Verdict {
        let started = Instant::now();
        let mut entries = Finding::default();
        let mut attempts = 0;
        let mut unreadable = BTreeSet::new();
        loop {
            let is_purged = self.purge_all(&unreadable).await;
            let error = match self.aside(|this| this.log.rewrite()).await {
                Ok(()) => {
                    tracing::warn!(%why, "rewrote the Raft log into new files; check the disk");
                    return Verdict::Continue;
                }
                Err(error) => error,
            };
            let failure = Grade::of(&error.clone().into());
            if let LogError::Corrupt { place, .. } | LogError::Io { place, .. } = &error {
                unreadable.extend(place.group.filter(|_| failure != Grade::Shortage));
            }
            attempts = if is_purged { attempts + 1 } else { 0 };
            let is_final = attempts >= REWRITE_ATTEMPTS;
            entries.observe(if is_final { failure } else { failure.min(Grade::Suspicion) }, started.elapsed());
            self.nodes.repairs.warn(TOPIC, Some(format!("{why}; it cannot be rewritten yet: {error}")));
            let verdict = self.reporter.report(Evidence::LogUnreadable(entries), why);
            let has_changed = move |this: &Self| {
                this.log.check_directory().is_err() || (grade != Grade::Proof && this.check_files().is_ok())
            };
            if verdict != Verdict::Continue || self.aside(has_changed).await {
                return verdict;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Flushes and purges every running replica. Entries that a lagging follower needs are kept, except in the
    /// `unreadable` groups. Returns whether those groups now hold only unapplied entries.
    async fn purge_all(&self, unreadable: &BTreeSet<GroupId>) -> bool {
        let sending = self.nodes.local(false).await.snapshots;
        let mut is_complete = !unreadable.is_empty();
        for (id, replica) in self.nodes.view().directory.replicas() {
            // Skip a stopped replica. Its entries are purged when it opens again, or deleted when it is replaced.
            let mut is_purged = false;
            if let Replica::Running(group) = replica {
                let applied = index(*group.fsm().applied_log_id().borrow());
                // Keep the followers' entries while a snapshot is in transit, or its receiver would need a second one.
                let leaves_followers = unreadable.contains(&id) && sending.iter().all(|one| one.group_id != id.0);
                let through = if leaves_followers { applied } else { purge::unneeded(&group, applied) };
                is_purged = purge::flush_and_purge(&group, through).await && through == applied;
            }
            is_complete &= is_purged || !unreadable.contains(&id);
        }
        is_complete
    }

    /// Checks that every file is present, and reads the suspect again. Blocks.
    fn check_files(&self) -> Result<(), (Grade, String)> {
        let failed = |path: &Path, error: io::Error| {
            let grade = Grade::of(&error);
            (grade, describe(path, &error, grade))
        };
        if let Some(error) = self.log.failure().filter(|_| !self.log.has_stopped()) {
            let found = rejoin::without_advice(&error);
            return Err(failed(&self.data.raftlog(), io::Error::new(ErrorKind::InvalidData, found)));
        }
        // Ignore the failure of a file that was purged meanwhile. The log unlists a file before it deletes it.
        let unless_purged = |file: &LogFile, checked: io::Result<()>| match checked {
            Err(error) if self.log.files().iter().any(|one| one.path == file.path) => Err(failed(&file.path, error)),
            Ok(()) | Err(_) => Ok(()),
        };
        let suspect = self.suspect.lock().clone();
        if let Some((file, _)) = suspect.filter(|(_, rewrites)| *rewrites == self.log.rewrites()) {
            unless_purged(&file, disk::read(&file.path, 0..file.bytes).and_then(|bytes| file.check_content(&bytes)))?;
            *self.suspect.lock() = None;
        }
        self.log.files().iter().try_for_each(|file| unless_purged(file, file.check_present()))?;
        let mark = self.data.raftlog().join("DURABLE");
        match NodeLog::inspect(&self.data.raftlog()) {
            Ok(LogDir::Unused | LogDir::Used) => Ok(()),
            Ok(LogDir::Nothing) => Err(failed(&mark, ErrorKind::NotFound.into())),
            Err(error) => Err(failed(&mark, error.into())),
        }
    }

    async fn aside<T: Send + 'static>(self: &Arc<Self>, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let this = Arc::clone(self);
        aside(move || work(&this)).await
    }
}

fn describe(path: &Path, error: &io::Error, grade: Grade) -> String {
    let state = if grade == Grade::Proof { "is damaged" } else { "cannot be read" };
    format!("the Raft log {state}: {}: {error}", path.display())
}
