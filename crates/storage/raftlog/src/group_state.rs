//! The in-memory state of one group's log.

use std::ops::Range;

use drover_rafttypes::{Entry, LogId, Vote};
use drover_types::GroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cache::EntryCache;
use crate::engine::Recovered;
use crate::error::LogError;
use crate::sizes::Sizes;

/// One group's log as its handles see it, including changes that are not durable yet.
#[derive(Debug)]
pub struct GroupState {
    /// The last durable vote.
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    /// Index of the first entry, if there is one.
    pub first: u64,
    /// The last entry, or `purged`.
    pub last: Option<LogId>,
    /// The most recently saved committed log id, which may not be written yet.
    pub committed: Option<LogId>,
    pub cache: EntryCache,
    pub sizes: Sizes,
    /// See [`crate::GroupLogReader::set_held`].
    pub is_held: bool,
    /// Incremented whenever entries are removed, so a multi-step read can detect the removal.
    pub generation: u64,
    /// Whether the group was removed from this node, which invalidates its handles.
    pub removed: bool,
}

impl GroupState {
    pub fn new(recovered: &Recovered, cache_bytes: usize) -> Self {
        Self {
            vote: recovered.vote,
            purged: recovered.window.purged,
            first: recovered.window.first,
            last: recovered.window.last,
            committed: recovered.window.committed,
            cache: EntryCache::new(cache_bytes),
            sizes: Sizes::default(),
            is_held: false,
            generation: 0,
            removed: false,
        }
    }

    /// Returns the range of indexes in the log.
    pub fn range(&self) -> Range<u64> {
        match self.last {
            Some(last) if self.last != self.purged => self.first..last.index + 1,
            _ => 0..0,
        }
    }

    /// Appends entries. A log that never had an entry may start at any index.
    ///
    /// # Errors
    /// If the entries would leave a gap. Nothing is appended in that case.
    pub fn append(&mut self, group: GroupId, entries: Vec<Entry>, write: u64) -> Result<(), LogError> {
        let first = entries.first().map_or(0, |entry| entry.log_id.index);
        let expected = self.last.map_or(first, |id| id.index + 1);
        let wrong = entries.iter().zip(expected..).find(|(entry, index)| entry.log_id.index != *index);
        if let Some((entry, expected)) = wrong {
            return Err(LogError::Hole { group, expected, got: entry.log_id.index });
        }
        if self.last == self.purged {
            self.first = first;
        }
        for entry in entries {
            let index = entry.log_id.index;
            self.last = Some(entry.log_id);
            self.sizes.push(index, self.cache.push(entry, write));
        }
        Ok(())
    }

    /// Drops the entries after `last`. Returns whether there were any.
    ///
    /// # Errors
    /// If the truncation reaches into purged entries.
    pub fn truncate_after(&mut self, group: GroupId, last: Option<LogId>) -> Result<bool, LogError> {
        let keep = last.map(|id| id.index);
        let purged = self.purged.map(|id| id.index);
        if keep >= self.last.map(|id| id.index) {
            return Ok(false);
        }
        if keep < purged {
            return Err(LogError::Purged { group, index: purged.unwrap_or_default() });
        }
        self.last = last;
        self.cache.truncate_after(keep);
        self.sizes.truncate_after(keep);
        self.generation += 1;
        Ok(true)
    }

    /// Drops the entries up to `upto`, which may be past the end of the log. Returns whether the purge point advanced.
    pub fn purge(&mut self, upto: LogId) -> bool {
        if Some(upto.index) <= self.purged.map(|id| id.index) {
            return false;
        }
        self.purged = Some(upto);
        self.first = upto.index + 1;
        if self.last.is_none_or(|last| last.index <= upto.index) {
            self.last = Some(upto);
        }
        self.cache.purge(upto.index);
        self.sizes.purge(upto.index);
        self.generation += 1;
        true
    }
}

/// One group's log, shared by its handles and the writer.
#[derive(Debug)]
pub struct GroupCell {
    pub id: GroupId,
    pub state: Mutex<GroupState>,
    /// Notified when the group's old entries keep the engine from reclaiming files.
    pub blocks_reclaim: Notify,
    /// Notified after each append.
    pub appended: Notify,
}
