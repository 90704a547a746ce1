//! The write interface of one group's log.

use std::io;

use drover_guards::{Place, crash_point};
use drover_rafttypes::{Entry, LogId, TypeConfig, Vote};
use drover_types::GroupId;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use tokio::sync::oneshot;

use crate::error::LogError;
use crate::group_state::GroupState;
use crate::queue::{Request, Work};
use crate::reader::GroupLogReader;
use crate::record::Records;

/// One group's log and vote. Implements openraft's log storage.
///
/// After a write fails for any group, every fallible method returns a [`LogError`] wrapped in an [`io::Error`].
#[derive(Debug)]
pub struct GroupLog {
    pub(crate) reader: GroupLogReader,
}

impl GroupLog {
    /// Returns the group's id.
    pub fn id(&self) -> GroupId {
        self.reader.cell.id
    }

    /// Bounds the memory of the entries that openraft reads ahead of apply: in readers created from now on,
    /// `entries_stream` replaces large commands with empty ones. The state machine must read those entries itself.
    pub fn omit_large_commands(&mut self) {
        self.reader.omits_commands = true;
    }

    /// Applies `change` and queues the work it returns under one lock, so the queue order matches the order of state
    /// changes.
    fn change(&self, change: impl FnOnce(&mut GroupState) -> Result<Option<Work>, LogError>) -> Result<(), LogError> {
        self.reader.shared.check()?;
        let mut state = self.reader.cell.state.lock();
        if state.removed {
            return Err(LogError::Removed(self.id()));
        }
        match change(&mut state)? {
            Some(work) => self.reader.shared.submit(Request { group: self.reader.cell.clone(), work }),
            None => Ok(()),
        }
    }
}

impl RaftLogStorage<TypeConfig> for GroupLog {
    type LogReader = GroupLogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        self.reader.shared.check()?;
        let state = self.reader.cell.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> GroupLogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.reader.shared.votes.count();
        let (done, saved) = oneshot::channel();
        self.change(|_| Ok(Some(Work::Vote { vote: *vote, done })))?;
        Ok(self.reader.shared.outcome(saved).await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.change(|state| {
            state.committed = committed;
            Ok(None)
        })?;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.reader.shared.check()?;
        Ok(self.reader.cell.state.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let records = Records::encode(&entries);
        let permit = self.reader.shared.reserve(records.bytes()).await?;
        let last = entries.last().map(|entry| entry.log_id);
        self.change(|state| {
            let write = self.reader.shared.next_write();
            state.append(self.reader.cell.id, entries, write)?;
            Ok(Some(Work::Append { records, last, write, flushed, permit }))
        })?;
        self.reader.cell.appended.notify_waiters();
        Ok(())
    }

    /// Returns once the truncation is durable. The replacement entries may be committed right afterwards. After a
    /// crash, the old entries must never coexist with that commit or with a state machine flush that follows it.
    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let (done, truncated) = oneshot::channel();
        let mut changed = false;
        self.change(|state| {
            changed = state.truncate_after(self.reader.cell.id, last)?;
            Ok(changed.then_some(Work::Truncate { last, done }))
        })?;
        if changed {
            self.reader.shared.outcome(truncated).await?;
            let group = self.reader.cell.id;
            let last_index = last.map_or(0, |last| last.index);
            tracing::info!(%group, last_index, "truncated uncommitted log entries");
            crash_point(Place::LogTruncated);
        }
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.change(|state| Ok(state.purge(upto).then_some(Work::Purge { upto })))?;
        Ok(())
    }
}
