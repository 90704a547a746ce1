//! The log store's engine interface, with an implementation on disk and an in-memory one for simulations.
//!
//! A [`LogEngine`] stores the entries, the vote and the window of each group. It is synchronous: one thread writes, and
//! any thread reads. [`open`] wraps raft-engine with the durability mark (`mark`), and `conformance` tests
//! both engines.
//!
//! # Invariants
//!
//! - A write is atomic across groups, and durable when it returns. After a failed write, the caller must not write
//!   again.
//! - A read returns consecutive entries or an error.
//! - Opening may drop a torn last batch, but fails if the log ends before the mark.

mod file_system;
mod files;
pub(crate) mod mark;
mod marked;
mod memory;
mod raft_engine;
pub(crate) mod rewrite;
pub(crate) mod torn;
mod written;

#[cfg(test)]
mod conformance;

use std::ops::Range;
use std::path::Path;

use drover_rafttypes::{Entry, Vote};
use drover_types::GroupId;

use self::marked::MarkedEngine;
pub use self::memory::MemoryDisk;
pub use self::raft_engine::RaftEngineLog;
pub use self::written::LogFile;
use crate::error::{LogError, Place};
use crate::options::LogOptions;
use crate::record::{Records, Window};

/// One change to one group.
#[derive(Debug, Clone)]
pub enum Change {
    /// Store entries, replacing existing ones from the first new index onward.
    Append(Records),
    /// Discard entries up to and including this index.
    Purge { through: u64 },
    /// Replace the window.
    Window(Window),
    /// Replace the vote.
    Vote(Vote),
    /// Delete all of the group's data.
    Remove,
}

/// A group's stored state other than its entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovered {
    pub vote: Option<Vote>,
    pub window: Window,
}

/// Synchronous log storage. One thread writes, and any thread may read concurrently.
pub trait LogEngine: Send + Sync {
    /// Applies all changes in order, atomically and durably: once this returns, they survive a power loss. Returns the
    /// number of bytes written.
    ///
    /// # Errors
    /// After an error the engine must not be written to again.
    fn write(&self, changes: &[(GroupId, Change)]) -> Result<u64, LogError>;

    /// Reads consecutive entries from the start of `range`, stopping once they reach `max_bytes`. Returns at least one
    /// entry. The range must be non-empty and within the group's window.
    fn read(&self, group: GroupId, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError>;

    /// Returns the groups that have a vote or a window.
    fn groups(&self) -> Result<Vec<GroupId>, LogError>;

    /// Returns a group's vote and window.
    fn recover(&self, group: GroupId) -> Result<Recovered, LogError>;

    /// Reclaims the disk space of purged entries if enough has accumulated. Returns the groups whose old entries block
    /// reclamation. The engine rewrites those entries unless they are purged soon.
    fn reclaim(&self) -> Result<Vec<GroupId>, LogError> {
        Ok(Vec::new())
    }

    /// See [`crate::NodeLog::files`].
    fn files(&self) -> Vec<LogFile> {
        Vec::new()
    }

    /// Sets whether [`LogEngine::reclaim`] frees what it can even if the log is within its size limit.
    fn set_short_of_space(&self, _is_short: bool) {}
}

/// Opens the log in `dir`, and creates it if there is none.
///
/// # Errors
/// If files are damaged or cannot be read, or another process has the directory open.
pub fn open(dir: &Path, options: &LogOptions) -> Result<Box<dyn LogEngine>, LogError> {
    create_dir(dir)?;
    rewrite::finish(dir)?;
    files::sync_newest(dir)?;
    Ok(Box::new(MarkedEngine::open(dir, options)?))
}

/// Creates `dir` unless it exists.
pub(crate) fn create_dir(dir: &Path) -> Result<(), LogError> {
    match std::fs::create_dir(dir) {
        Err(error) if !dir.is_dir() => Err(LogError::io(Place::file(dir), "create", error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Checks that the log contains the first and last entries of its window.
///
/// # Errors
/// If either entry is missing, is corrupt or does not match the window.
pub fn verify(engine: &dyn LogEngine, group: GroupId, window: &Window) -> Result<(), LogError> {
    let Some(last) = window.last.filter(|_| !window.is_empty()) else { return Ok(()) };
    let tail = engine.read(group, last.index..last.index + 1, 1)?;
    let found = tail.first().map(|entry| entry.log_id);
    if found != Some(last) {
        let detail = format!("the last entry is {found:?}, but {last:?} was written");
        return Err(LogError::corrupt(Place::group(group), detail));
    }
    engine.read(group, window.first..window.first + 1, 1)?;
    Ok(())
}

/// Checks that `entries` is non-empty and consecutive from the start of `range`.
fn check_read(group: GroupId, range: &Range<u64>, entries: &[Entry]) -> Result<(), LogError> {
    let gap = entries.iter().zip(range.start..).find(|(entry, index)| entry.log_id.index != *index);
    if entries.is_empty() || gap.is_some() {
        let missing = gap.map_or(range.start, |(_, index)| index);
        return Err(LogError::corrupt(Place::group(group), format!("entry {missing} is missing")));
    }
    Ok(())
}
