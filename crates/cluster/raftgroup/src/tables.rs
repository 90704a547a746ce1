//! The table files that a replica's log entries name.
//!
//! A file is part of its entry: a replica has the file on disk before it appends the entry, and until it has purged it.
//! Raft's guarantees for entries therefore hold for files too.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use drover_fsm::moving::MoveStep;
use drover_mvcc::{TableDir, TableHold, TableId};
use drover_seams::blocking;
use drover_types::{Error, Reason};
use openraft::async_runtime::WatchReceiver;

use crate::duties::index;
use crate::group::Group;

/// The most bytes that a follower fetches per request.
const READ_BYTES: u64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Freeing many files at once can stall the log's syncs.
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);
/// How many polls a file outlasts its last part, even if the whole log is purged.
const GRACE_POLLS: usize = 5;

/// For each recent poll that placed files, the end of the log at that time.
///
/// A file arrives before its entry. If the log is purged through its end, as in an idle group, the next poll would
/// otherwise remove the file under its sender.
#[derive(Default)]
struct RecentPlacements(VecDeque<Option<u64>>);

impl RecentPlacements {
    /// Records a poll, and returns the index through which files may be removed.
    fn removable_through(&mut self, placed_at: Option<u64>, purged: u64) -> u64 {
        self.0.push_front(placed_at);
        self.0.truncate(GRACE_POLLS);
        self.0.iter().flatten().map(|last| last.saturating_sub(1)).fold(purged, u64::min)
    }
}

impl Group {
    /// Stores part of a table file, as [`TableDir::append`] does.
    ///
    /// # Errors
    /// If the disk fails or the file is damaged. The sender must start the file again.
    pub async fn write_table_part(&self, id: TableId, offset: u64, data: Bytes) -> Result<u64, Error> {
        if offset == 0 {
            // The flush runs while the file arrives. If it fails, apply repeats it and reports the error.
            let fsm = self.fsm.clone();
            tokio::spawn(async move { fsm.prepare_ingestion().await });
        }
        let written = self.with_tables(move |tables| tables.append(id, offset, &data)).await;
        written.map_err(|error| self.table_error("store", id, &error))
    }

    /// Reads part of the file that the entry at `entry_index` names, for a follower.
    ///
    /// # Errors
    /// If the file is unreadable. If it is lost, this purges the entry, so that the follower gets a snapshot instead.
    pub async fn read_table_part(&self, id: TableId, offset: u64, entry_index: u64) -> Result<Bytes, Error> {
        let read = self.with_tables(move |tables| tables.read(id, offset, READ_BYTES)).await;
        if let Err(error) = &read
            && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
            && entry_index > self.purged()
            && self.purge_now(entry_index).await
        {
            tracing::warn!(group = %self.id, file = %id, %error, "a table file is lost; the follower will get a snapshot");
        }
        read.map_err(|error| self.table_error("read", id, &error))
    }

    /// Holds the file that `step` names, if any. Keep the hold until the proposal is queued.
    pub(crate) fn hold_table(&self, step: &MoveStep) -> Result<Option<TableHold>, Error> {
        let MoveStep::ImportTable(table) = step else { return Ok(None) };
        self.fsm.tables().hold(table.file).map(Some).ok_or_else(|| {
            let message = format!("the leader lacks table file {}; nothing was changed; send it again", table.file);
            Error::definite(Reason::FailedPrecondition, message)
        })
    }

    /// Removes the files of purged entries, and those that no entry came to name.
    pub(crate) async fn table_removal_loop(&self) {
        let tables = self.fsm.tables();
        let mut applied = self.fsm.applied_log_id();
        let mut recent = RecentPlacements::default();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if tables.is_empty() {
                // An entry precedes or follows almost every file, so an idle replica can poll rarely.
                let _ = tokio::time::timeout(10 * POLL_INTERVAL, applied.changed()).await;
                continue;
            }
            let unplaced = tables.take_unplaced();
            let Some(last) = self.last_queued_index().await else { return };
            for id in &unplaced {
                tables.keep_through(*id, last);
            }
            let placed_at = (!unplaced.is_empty()).then_some(last);
            let through = recent.removable_through(placed_at, self.purged());
            if let Err(error) = self.remove_tables(through).await {
                tracing::warn!(group = %self.id, %error, "failed to remove a table file; will retry after a restart");
            }
        }
    }

    async fn remove_tables(&self, purged: u64) -> io::Result<()> {
        while self.with_tables(move |tables| tables.remove_one(purged)).await? {
            tokio::time::sleep(REMOVAL_PAUSE).await;
        }
        Ok(())
    }

    fn purged(&self) -> u64 {
        index(self.raft.metrics().borrow_watched().purged)
    }

    /// The work keeps the store open, so the replica's directory is not removed under it.
    async fn with_tables<T: Send + 'static>(
        &self,
        work: impl FnOnce(&TableDir) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let fsm = self.fsm.clone();
        blocking::aside(move || work(fsm.tables())).await.map_err(io::Error::other)?
    }

    fn table_error(&self, verb: &str, id: TableId, error: &io::Error) -> Error {
        let message = format!("node {} cannot {verb} table file {id}: {error}; no row was changed", self.node);
        Error::definite(Reason::Unavailable, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_arriving_stays_although_the_whole_log_is_purged() {
        let mut recent = RecentPlacements::default();
        assert_eq!(recent.removable_through(Some(7), 7), 6);
        for _ in 1..GRACE_POLLS {
            assert_eq!(recent.removable_through(None, 7), 6);
        }
        assert_eq!(recent.removable_through(None, 7), 7);
        assert_eq!(recent.removable_through(Some(20), 9), 9);
    }
}
