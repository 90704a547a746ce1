//! A log engine backed by TiKV's raft-engine.
//!
//! Each group maps to the raft-engine region with the same id. The vote and window are that region's key-value pairs
//! `v` and `w`. Each batch is one raft-engine log batch, written and synced before it is acknowledged.
//!
//! This crate works around the following limitations of raft-engine:
//!
//! - It has no truncation, and removed entries may reappear after files are rewritten. The window, which is written
//!   with every batch and never deleted, therefore defines the log's contents.
//! - It panics on a gap, including a gap after entries that reappeared. The writer therefore issues a purge before the
//!   first entry of an empty log.
//! - A restart may undo the deletion of a key-value pair, so pairs are only ever overwritten.
//! - It panics on a failed fsync and on unexpected corruption, so this module catches panics. After a panic in a write,
//!   it leaks the engine, because closing it would write again.
//! - It drops everything after a corrupt batch in its newest file: see `torn.rs` and `marked.rs`.
//! - It ignores the files before a gap in their numbers, and does not sync what it recovers: see `files.rs`.
//! - It syncs too rarely while it reclaims space, and discards details of OS errors: see `file_system.rs`.
//! - A read may hit a file that is being reclaimed, so a failed read is retried with reclamation locked out.
//! - It only frees disk space when [`RaftEngineLog::reclaim`] is called.
//! - Its size limit cannot change while it is open, so it gets the lowest, and this module applies the real one.

use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use drover_rafttypes::Entry;
use drover_types::GroupId;
use parking_lot::Mutex;
use protobuf2::reflect::MessageDescriptor;
use protobuf2::{Clear, CodedInputStream, CodedOutputStream, Message, ProtobufError, ProtobufResult, UnknownFields};
use raft_engine::internals::{FilePipeLog, LogQueue};
use raft_engine::{Command, Config, Engine, LogBatch, MessageExt, ReadableSize, RecoveryMode};

use super::file_system::CheckedFileSystem;
use super::files::{check_consecutive, sync_newest};
use super::mark::RewrittenEnd;
use super::torn::{check_newest_files, first_damage, newest_end};
use super::written::{LogFile, WrittenFiles};
use super::{Change, Recovered, check_read};
use crate::error::{LogError, Place};
use crate::options::LogOptions;
use crate::record::{entry_from_record, vote_from_record, vote_to_record, window_from_record, window_to_record};

const VOTE: &[u8] = b"v";
const WINDOW: &[u8] = b"w";
/// Key of the last batch number, which is stored in a reserved region.
const BATCH: &[u8] = b"b";

type FileEngine = Engine<CheckedFileSystem, FilePipeLog<CheckedFileSystem>>;

/// The reserved group id under which the last batch number is stored. Real group ids start at one.
const META_GROUP: GroupId = GroupId(0);

/// A log engine backed by raft-engine.
pub struct RaftEngineLog {
    /// `None` only during drop.
    engine: Option<FileEngine>,
    dir: PathBuf,
    written: WrittenFiles,
    /// The previous batch, now empty. The next write reuses its buffers to avoid growing new ones.
    spare_batch: Mutex<Option<LogBatch>>,
    reclaiming: Mutex<()>,
    broken: AtomicBool,
    /// The number of files above which space is reclaimed, unless `is_short_of_space`.
    max_files: u64,
    is_short_of_space: AtomicBool,
}

impl RaftEngineLog {
    /// Opens or creates the log in `dir`.
    ///
    /// # Errors
    /// If the log is corrupt, unreadable or open elsewhere.
    pub fn open(dir: &Path, options: &LogOptions) -> Result<Self, LogError> {
        let path = dir.to_str().ok_or_else(|| LogError::engine(Place::file(dir), "open", "the path is not UTF-8"))?;
        check_consecutive(dir)?;
        check_newest_files(dir)?;
        let file_bytes = options.file_bytes.min(options.reclaim_bytes);
        let config = Config {
            dir: path.to_owned(),
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            recovery_threads: 2,
            target_file_size: ReadableSize(file_bytes),
            purge_threshold: ReadableSize(file_bytes),
            // A recycled file has stale batches past its end, which would look like corruption.
            enable_log_recycle: false,
            ..Config::default()
        };
        super::create_dir(dir)?;
        let file_system = Arc::new(CheckedFileSystem::new(dir)?);
        let written = Arc::clone(&file_system.written);
        let engine =
            guarded(Place::file(dir), "open", || Engine::open_with_file_system(config, Arc::clone(&file_system)));
        let engine = engine.map_err(|error| match error {
            LogError::Corrupt { place, detail } if file_system.has_failed_read() => {
                LogError::engine(place, "read", detail)
            }
            LogError::Corrupt { place, detail } => {
                LogError::Corrupt { place: first_damage(dir).unwrap_or(place), detail }
            }
            other => other,
        })?;
        let log = Self {
            engine: Some(engine),
            dir: dir.to_owned(),
            written,
            spare_batch: Mutex::new(None),
            reclaiming: Mutex::new(()),
            broken: AtomicBool::new(false),
            max_files: options.reclaim_bytes / file_bytes.max(1),
            is_short_of_space: AtomicBool::new(false),
        };
        let opened = file_system.finish_recovery().map_err(|error| LogError::io(Place::file(dir), "open", error));
        opened.and_then(|()| sync_newest(dir)).inspect_err(|_| log.broken.store(true, Ordering::Release))?;
        Ok(log)
    }

    fn engine(&self) -> &FileEngine {
        self.engine.as_ref().expect("the engine is only taken in drop")
    }

    fn place(&self, group: GroupId) -> Place {
        Place { group: Some(group), file: Some(self.dir.clone()), offset: None }
    }

    fn fetch(&self, group: GroupId, range: &Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let mut slots = Vec::new();
        guarded(self.place(group), "read", || {
            self.engine().fetch_entries_to::<Slot>(group.0, range.start, range.end, Some(max_bytes), &mut slots)
        })?;
        let entries: Vec<Entry> = slots.into_iter().filter_map(|slot| slot.entry).collect();
        check_read(group, range, &entries)?;
        Ok(entries)
    }

    /// Looks for damage behind an error that raft-engine does not call corruption, as with a wrong compression flag.
    fn diagnose(&self, error: LogError) -> LogError {
        let check = |file: &LogFile| {
            let damage = file.check_content(&std::fs::read(&file.path).ok()?).err()?;
            Some(LogError::corrupt(Place::file(&file.path), damage))
        };
        let LogError::Engine { .. } = error else { return error };
        self.files().iter().find_map(check).unwrap_or(error)
    }
}

impl Drop for RaftEngineLog {
    fn drop(&mut self) {
        let engine = self.engine.take();
        if self.broken.load(Ordering::Acquire) {
            std::mem::forget(engine);
        } else if catch_unwind(AssertUnwindSafe(|| drop(engine))).is_err() {
            tracing::error!(dir = %self.dir.display(), "closing the log store failed; acknowledged writes remain durable");
        }
    }
}

/// Calls into raft-engine and converts its errors and panics to [`LogError`].
fn guarded<T>(place: Place, doing: &'static str, call: impl FnOnce() -> raft_engine::Result<T>) -> Result<T, LogError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(convert(place, doing, error)),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            Err(LogError::engine(place, doing, text.unwrap_or("raft-engine panicked")))
        }
    }
}

fn convert(place: Place, doing: &'static str, error: raft_engine::Error) -> LogError {
    use raft_engine::Error;
    match error {
        Error::Io(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => LogError::corrupt(place, e),
        Error::Io(e) => LogError::io(place, doing, e),
        Error::Corruption(_) | Error::Codec(_) | Error::Protobuf(_) | Error::EntryCompacted | Error::EntryNotFound => {
            LogError::corrupt(place, error)
        }
        Error::InvalidArgument(_) | Error::TryAgain(_) | Error::Full | Error::Other(_) => {
            LogError::engine(place, doing, error)
        }
    }
}

fn add(batch: &mut LogBatch, group: GroupId, change: &Change) -> raft_engine::Result<()> {
    match change {
        Change::Append(records) => {
            let slots: Vec<Slot> =
                records.iter().map(|(index, record)| Slot { index, record, ..Slot::default() }).collect();
            batch.add_entries::<Slot>(group.0, &slots)?;
        }
        Change::Purge { through } => batch.add_command(group.0, Command::Compact { index: through + 1 }),
        Change::Window(window) => batch.put(group.0, WINDOW.to_vec(), window_to_record(window))?,
        Change::Vote(vote) => batch.put(group.0, VOTE.to_vec(), vote_to_record(vote))?,
        Change::Remove => batch.add_command(group.0, Command::Clean),
    }
    Ok(())
}

/// A method that [`super::LogEngine`] also has follows that trait's contract.
impl RaftEngineLog {
    /// Also stores the batch `number`.
    pub(super) fn write(&self, changes: &[(GroupId, Change)], number: u64) -> Result<u64, LogError> {
        let written = guarded(Place::file(&self.dir), "write", || {
            let mut batch = self.spare_batch.lock().take().unwrap_or_default();
            for (group, change) in changes {
                add(&mut batch, *group, change)?;
            }
            batch.put(META_GROUP.0, BATCH.to_vec(), number.to_le_bytes().to_vec())?;
            let written = self.engine().write(&mut batch, true)?;
            *self.spare_batch.lock() = Some(batch);
            Ok(written)
        });
        Ok(written.inspect_err(|_| self.broken.store(true, Ordering::Release))? as u64)
    }

    pub(super) fn read(&self, group: GroupId, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        self.fetch(group, &range, max_bytes).or_else(|_| {
            let _reclaim_lock = self.reclaiming.lock();
            self.fetch(group, &range, max_bytes).map_err(|error| self.diagnose(error))
        })
    }

    pub(super) fn groups(&self) -> Result<Vec<GroupId>, LogError> {
        let known = |id: &u64| [VOTE, WINDOW].iter().any(|key| self.engine().get(*id, key).is_some());
        Ok(self.engine().raft_groups().into_iter().filter(known).map(GroupId).collect())
    }

    pub(super) fn recover(&self, group: GroupId) -> Result<Recovered, LogError> {
        let corrupt = |e| LogError::corrupt(self.place(group), e);
        let get = |key| self.engine().get(group.0, key).map(Bytes::from);
        let vote = get(VOTE).map(vote_from_record).transpose().map_err(corrupt)?;
        let window = get(WINDOW).map(window_from_record).transpose().map_err(corrupt)?.unwrap_or_default();
        Ok(Recovered { vote, window })
    }

    pub(super) fn reclaim(&self) -> Result<Vec<GroupId>, LogError> {
        let _reclaiming = self.reclaiming.lock();
        let (first, last) = self.engine().file_span(LogQueue::Append);
        if last - first < self.max_files && !self.is_short_of_space.load(Ordering::Relaxed) {
            return Ok(Vec::new());
        }
        // raft-engine returns the groups that keep old files alive. It rewrites a group's entries after returning it
        // nine times.
        let blocking_groups = guarded(Place::file(&self.dir), "reclaim", || self.engine().purge_expired_files());
        Ok(blocking_groups.map_err(|error| self.diagnose(error))?.into_iter().map(GroupId).collect())
    }

    pub(super) fn set_short_of_space(&self, is_short: bool) {
        self.is_short_of_space.store(is_short, Ordering::Relaxed);
    }

    pub(super) fn files(&self) -> Vec<LogFile> {
        self.written.lock().values().cloned().collect()
    }

    /// Returns the number of the last stored batch, or zero if there is none.
    pub(super) fn last_batch(&self) -> Result<u64, LogError> {
        let Some(record) = self.engine().get(META_GROUP.0, BATCH) else { return Ok(0) };
        let invalid = |_| LogError::corrupt(Place::file(&self.dir), "invalid batch number");
        record.try_into().map(u64::from_le_bytes).map_err(invalid)
    }

    /// Returns the location of the end of the last batch.
    pub(super) fn end(&self) -> Place {
        newest_end(&self.dir, ".raftlog")
            .ok()
            .flatten()
            .map_or_else(|| Place::file(&self.dir), |(_, path, end)| Place::at(&path, end))
    }

    /// Returns the end of the rewrite files in `dir`. They must not be written to during the call.
    pub(super) fn rewritten_end(dir: &Path) -> Result<RewrittenEnd, LogError> {
        let newest = newest_end(dir, ".rewrite")?;
        Ok(newest.map_or_else(RewrittenEnd::default, |(file, _, offset)| RewrittenEnd { file, offset }))
    }
}

/// Adapts an entry to the rust-protobuf message that raft-engine requires. It serializes to exactly the record's bytes.
#[derive(Clone, Default, PartialEq)]
struct Slot {
    index: u64,
    record: Bytes,
    entry: Option<Entry>,
    unknown: UnknownFields,
}

impl MessageExt for Slot {
    type Entry = Slot;

    fn index(slot: &Slot) -> u64 {
        slot.index
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Slot({})", self.index)
    }
}

impl Clear for Slot {
    fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Message for Slot {
    fn descriptor(&self) -> &'static MessageDescriptor {
        unimplemented!("raft-engine does not use reflection")
    }

    fn is_initialized(&self) -> bool {
        true
    }

    fn merge_from(&mut self, stream: &mut CodedInputStream<'_>) -> ProtobufResult<()> {
        let mut record = Vec::new();
        std::io::Read::read_to_end(stream, &mut record)?;
        let entry = entry_from_record(record.into())
            .map_err(|e| ProtobufError::IoError(std::io::Error::new(std::io::ErrorKind::InvalidData, e.to_string())))?;
        self.index = entry.log_id.index;
        self.entry = Some(entry);
        Ok(())
    }

    fn write_to_with_cached_sizes(&self, stream: &mut CodedOutputStream<'_>) -> ProtobufResult<()> {
        stream.write_raw_bytes(&self.record)
    }

    fn compute_size(&self) -> u32 {
        u32::try_from(self.record.len()).unwrap_or(u32::MAX)
    }

    fn get_cached_size(&self) -> u32 {
        self.compute_size()
    }

    fn get_unknown_fields(&self) -> &UnknownFields {
        &self.unknown
    }

    fn mut_unknown_fields(&mut self) -> &mut UnknownFields {
        &mut self.unknown
    }

    fn as_any(&self) -> &dyn std::any::Any {
        self
    }

    fn new() -> Self {
        Self::default()
    }

    fn default_instance() -> &'static Self {
        static DEFAULT: std::sync::OnceLock<Slot> = std::sync::OnceLock::new();
        DEFAULT.get_or_init(Slot::default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_engine_panic_becomes_an_error_with_its_message() {
        let place = Place::file(Path::new("x"));
        let error = guarded::<()>(place, "write", || panic!("pipe::sync(): {}", "no")).unwrap_err();
        std::assert_matches!(&error, LogError::Engine { detail, .. } if detail == "pipe::sync(): no");
    }

    #[test]
    fn invalid_record_fails_to_parse() {
        assert!(<Slot as Message>::parse_from_bytes(&[]).is_err());
        assert!(<Slot as Message>::parse_from_bytes(&[7, 7, 7]).is_err());
    }
}
