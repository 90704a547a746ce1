//! Watches the files of the open Raft log, and rewrites the log if one of them is damaged.
//!
//! A running node has its votes in memory, and its stores have the effects of most entries. So it can usually replace
//! the files without leaving any group. It gives the log up only if an entry that it still needs is unreadable.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::Replica;
use drover_healing::{Action, Finding, Grade, Subject, decide};
use drover_raftlog::{LogDir, LogFile, NodeLog};
use drover_scrub::disk;
use drover_seams::files::Displaced;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::purge;
use super::reversion::{Cause, Reversion};
use crate::status::Nodes;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a rewrite that has failed.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How many rewrites must meet an unreadable entry. Meanwhile a replica that stopped at that entry opens again and purges it.
const REWRITE_ATTEMPTS: u32 = 5;
/// The key of the warning in the node's status.
const TOPIC: &str = "log";

/// Watches one node's log.
pub struct LogMonitor {
    pub log: Arc<NodeLog>,
    pub dir: std::path::PathBuf,
    pub nodes: Arc<Nodes>,
    pub reversion: Reversion,
    /// A file that has failed its verification, and [`NodeLog::rewrites`] when it was listed.
    pub suspect: Mutex<Option<(LogFile, u64)>>,
}

impl LogMonitor {
    /// Runs until the node must stop, or until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let (started, mut directory, mut files) = (Instant::now(), Finding::default(), Finding::default());
        loop {
            sleep(POLL_INTERVAL).await;
            if let Err(displaced) = self.aside(|this| this.log.check_directory()).await {
                let grade = if matches!(displaced, Displaced::Deleted) { Grade::Proof } else { Grade::Suspicion };
                directory.observe(grade, started.elapsed());
                let why = describe(&self.dir, &displaced.into(), grade);
                match decide(Subject::LogDirectory, &directory) {
                    Action::DistrustLog => return self.reversion.distrust(why),
                    Action::Restart => return self.reversion.restart(why, Cause::LogMoved),
                    _ => self.nodes.repairs.warn(TOPIC, Some(why)),
                }
                continue;
            }
            directory.clear();
            let Err((grade, why)) = self.aside(Self::check_files).await else {
                files.clear();
                self.nodes.repairs.warn(TOPIC, None);
                continue;
            };
            files.observe(grade, started.elapsed());
            self.nodes.repairs.warn(TOPIC, Some(why.clone()));
            if decide(Subject::LogFile, &files) == Action::RewriteLog {
                match self.rewrite(&why, grade).await {
                    Action::DistrustLog => return self.reversion.distrust(why),
                    _ => files.clear(),
                }
            }
        }
    }

    /// Purges and rewrites the log until that succeeds, or until a suspicion is disproved.
    async fn rewrite(self: &Arc<Self>, why: &str, grade: Grade) -> Action {
        let (started, mut entries, mut unreadable) = (Instant::now(), Finding::default(), 0);
        loop {
            // A follower that is behind keeps its entries, unless they may be the damaged ones.
            let is_purged = self.purge_all(unreadable > 0).await;
            let error = match self.aside(|this| this.log.rewrite()).await {
                Ok(()) => {
                    tracing::warn!(%why, "rewrote the Raft log into new files; check the disk");
                    return Action::RewriteLog;
                }
                Err(error) => io::Error::from(error),
            };
            let failure = Grade::of(&error);
            unreadable += u32::from(failure != Grade::Shortage);
            let is_final = is_purged && unreadable >= REWRITE_ATTEMPTS;
            entries.observe(if is_final { failure } else { failure.min(Grade::Suspicion) }, started.elapsed());
            self.nodes.repairs.warn(TOPIC, Some(format!("{why}; it cannot be rewritten yet: {error}")));
            let action = decide(Subject::LiveEntries, &entries);
            let has_changed = move |this: &Self| {
                this.log.check_directory().is_err() || (grade != Grade::Proof && this.check_files().is_ok())
            };
            if action != Action::Retry || self.aside(has_changed).await {
                return action;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Flushes and purges every running replica. Returns whether that has removed all that can be removed.
    async fn purge_all(&self, leaves_followers: bool) -> bool {
        let mut is_complete = true;
        for (_, replica) in self.nodes.view().directory.replicas() {
            is_complete &= match replica {
                Replica::Running(group) => {
                    let applied = group.fsm().applied_log_id().borrow().map_or(0, |id| id.index);
                    let through = if leaves_followers { applied } else { purge::unneeded(&group, applied) };
                    purge::flush_and_purge(&group, through).await && through == applied
                }
                Replica::Starting => false,
                Replica::Stopped(_) => true,
            };
        }
        is_complete
    }

    /// Checks that every file is present, and reads the suspect again. Blocks.
    fn check_files(&self) -> Result<(), (Grade, String)> {
        let failed = |path: &std::path::Path, error: io::Error| {
            let grade = Grade::of(&error);
            (grade, describe(path, &error, grade))
        };
        if let Some(error) = self.log.failure().filter(|_| !self.log.has_stopped()) {
            let found = super::rejoin::without_advice(&error);
            return Err(failed(&self.dir, io::Error::new(ErrorKind::InvalidData, found)));
        }
        // The log stops listing a file before it deletes it.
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
        let mark = self.dir.join("DURABLE");
        match NodeLog::inspect(&self.dir) {
            Ok(LogDir::Unused | LogDir::Used) => Ok(()),
            Ok(LogDir::Nothing) => Err(failed(&mark, ErrorKind::NotFound.into())),
            Err(error) => Err(failed(&mark, error.into())),
        }
    }

    async fn aside<T: Send + 'static>(self: &Arc<Self>, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let this = Arc::clone(self);
        super::aside(move || work(&this)).await
    }
}

fn describe(path: &std::path::Path, error: &io::Error, grade: Grade) -> String {
    let state = if grade == Grade::Proof { "is damaged" } else { "cannot be read" };
    format!("the Raft log {state}: {}: {error}", path.display())
}
