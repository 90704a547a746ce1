//! Reads a group's log from the cache, falling back to the engine.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use drover_rafttypes::{Entry, Payload, TypeConfig, Vote};
use drover_seams::blocking;
use futures::Stream;
use openraft::OptionalSend;
use openraft::storage::RaftLogReader;

use crate::error::LogError;
use crate::group_state::GroupCell;
use crate::node_log::Shared;
use crate::stats::add;

/// A command above this many bytes counts as large. The 2,048 entries that openraft reads ahead then hold 32 MiB at most.
const LARGE_COMMAND: usize = 16 << 10;

/// Reads one group's log and vote. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GroupLogReader {
    pub(crate) shared: Arc<Shared>,
    pub(crate) cell: Arc<GroupCell>,
    /// See [`crate::GroupLog::omit_large_commands`].
    pub(crate) omits_commands: bool,
}

/// The result of one read step under the group's state lock.
enum Step {
    /// The read is complete.
    Done,
    /// Entries were removed after the read started.
    Restart,
    /// These entries are not cached.
    FromEngine(Range<u64>),
}

impl GroupLogReader {
    /// Returns the index of the last entry that is followed by at least `bytes` of log, or zero if there is none.
    /// Entries from before the node's start count only if the log was then over twice `reclaim_bytes`.
    pub fn followed_by(&self, bytes: u64) -> u64 {
        self.cell.state.lock().sizes.followed_by(bytes)
    }

    /// Waits until this group's old entries keep the node from reclaiming log files. Unless they are purged soon, the
    /// engine rewrites them along with all of the group's other data in the older files. Returns the approximate size
    /// of the group's log in bytes, counted as for [`GroupLogReader::followed_by`].
    ///
    /// While the condition lasts, one caller is woken about once per file written or purged. Cancel safe.
    pub async fn wait_until_blocking_reclaim(&self) -> u64 {
        self.cell.blocks_reclaim.notified().await;
        self.cell.state.lock().sizes.held()
    }

    /// Sets whether the group keeps its entries for a replica that is behind. The node reclaims no files while such
    /// entries are over half of its log, because it would rewrite more than it frees.
    pub fn set_held(&self, is_held: bool) {
        self.cell.state.lock().is_held = is_held;
    }

    /// Waits until the log has an entry after `index`. The entry may not be durable yet.
    pub async fn wait_for_entry_after(&self, index: u64) {
        loop {
            let appended = self.cell.appended.notified();
            if self.cell.state.lock().last.is_some_and(|last| last.index > index) {
                return;
            }
            appended.await;
        }
    }

    /// Whether the node's log is currently reclaiming files. Reclamation deletes many files at a time and rewrites
    /// their live entries, which may delay log syncs.
    pub fn is_reclaiming(&self) -> bool {
        self.shared.is_reclaiming()
    }

    /// Evicts durable entries up to `index` from the cache. They remain readable from disk.
    pub fn evict(&self, index: u64) {
        self.cell.state.lock().cache.evict(index);
    }

    /// Reads the entries in `range`, stopping once they reach `max_bytes`. Returns at least one entry if there are any.
    /// The result is consistent, because a concurrent purge or truncation restarts the read.
    pub(crate) async fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        self.shared.check()?;
        'again: loop {
            let (generation, range) = {
                let state = self.cell.state.lock();
                if state.removed {
                    return Err(LogError::Removed(self.cell.id));
                }
                let present = state.range();
                (state.generation, range.start.max(present.start)..range.end.min(present.end))
            };
            let mut entries = Vec::new();
            let mut bytes = 0;
            loop {
                match self.step(generation, &range, max_bytes, &mut bytes, &mut entries) {
                    Step::Done => return Ok(entries),
                    Step::Restart => continue 'again,
                    Step::FromEngine(missing) => {
                        let read = self.read_engine(missing, max_bytes - bytes).await;
                        if self.cell.state.lock().generation != generation {
                            continue 'again;
                        }
                        if let Err(error @ LogError::Corrupt { .. }) = &read {
                            self.shared.damage.lock().get_or_insert_with(|| Arc::new(error.clone()));
                        }
                        for entry in read? {
                            bytes += crate::record::weight(&entry);
                            entries.push(entry);
                        }
                    }
                }
            }
        }
    }

    fn step(
        &self,
        generation: u64,
        range: &Range<u64>,
        max_bytes: usize,
        bytes: &mut usize,
        entries: &mut Vec<Entry>,
    ) -> Step {
        let next = entries.last().map_or(range.start, |entry| entry.log_id.index + 1);
        if next >= range.end || *bytes >= max_bytes {
            return Step::Done;
        }
        let state = self.cell.state.lock();
        if state.generation != generation {
            return Step::Restart;
        }
        match state.cache.first_index() {
            Some(first) if first <= next => {
                *bytes += state.cache.copy(next, range.end, max_bytes - *bytes, entries);
                Step::Done
            }
            Some(first) => Step::FromEngine(next..first.min(range.end)),
            None => Step::FromEngine(next..range.end),
        }
    }

    async fn read_engine(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let reader = self.clone();
        let read = move || reader.shared.with_engine(|engine| engine.read(reader.cell.id, range, max_bytes));
        let entries = blocking::aside(read).await.map_err(|_| LogError::Closed)??;
        add(&self.shared.counters.engine_reads, entries.len() as u64);
        Ok(entries)
    }
}

fn omit_large_command(entry: &mut Entry) {
    if let Payload::Normal(command) = &mut entry.payload
        && command.0.len() > LARGE_COMMAND
    {
        command.0 = bytes::Bytes::new();
    }
}

/// Converts any range to the form `start..end`.
fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for GroupLogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.read(bounds(&range), usize::MAX).await?)
    }

    /// Streams in chunks of [`crate::LogOptions::read_bytes`], so omitted commands are never all in memory.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let chunks = futures::stream::try_unfold((self.clone(), bounds(&range)), |(reader, rest)| async move {
            let mut chunk = reader.read(rest.clone(), reader.shared.options.read_bytes).await?;
            if reader.omits_commands {
                chunk.iter_mut().for_each(omit_large_command);
            }
            let Some(last) = chunk.last() else { return Ok::<_, io::Error>(None) };
            let rest = last.log_id.index + 1..rest.end;
            Ok(Some((futures::stream::iter(chunk.into_iter().map(Ok)), (reader, rest))))
        });
        Box::pin(futures::TryStreamExt::try_flatten(chunks))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.shared.check()?;
        Ok(self.cell.state.lock().vote)
    }

    /// Reads at least one entry from `start`, stopping at [`crate::LogOptions::read_bytes`].
    ///
    /// Returns no entries if the entry at `start` was removed, and openraft then sends a heartbeat. This only happens
    /// to a deposed leader's replication task. Returning the later entries would leave a gap in the follower's log, and
    /// an error would stop the group.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read(start..end, self.shared.options.read_bytes).await?;
        if entries.first().is_some_and(|first| first.log_id.index != start) {
            entries.clear();
        }
        Ok(entries)
    }
}
