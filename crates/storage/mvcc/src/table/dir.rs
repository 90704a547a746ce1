//! The table files of one replica.
//!
//! ```text
//! CHECKSUM-BYTES.sst    a verified and durable file; the store shares it through a hard link
//! *.part                a file being received or ingested; startup removes these
//! ```
//!
//! A file must outlive every log entry that names it. A follower knows the entry's index in advance
//! ([`TableDir::keep_through`]). A leader does not, and neither does a replica that has restarted. Their files are
//! *unplaced* until the owner reads the end of the log, and keeps them through that index.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard, Place, crash_point};
use drover_types::{Interval, Timestamp};
use parking_lot::Mutex;
use rocksdb::IngestExternalFileOptions;
use xxhash_rust::xxh3::Xxh3;

use super::{NewRows, TableId, TableSummary, file};
use crate::bounds::PhysicalRange;
use crate::engine::{Family, handle, strip_stamp};
use crate::error::StoreError;
use crate::install::parent;
use crate::row::with_shard;
use crate::scan::after_version;
use crate::spans::Span;
use crate::store::GroupStore;
use crate::view::View;

const PART: &str = "part";

/// A directory of table files. The methods that can fail block on the disk.
pub struct TableDir {
    path: PathBuf,
    /// Never locked during I/O.
    files: Mutex<BTreeMap<TableId, FileState>>,
    /// The running checksums of partial files. Its lock serializes writes and removals.
    partial: Mutex<BTreeMap<TableId, Xxh3>>,
}

#[derive(Default)]
struct FileState {
    /// Equals the file's size only once it is verified and durable.
    received: u64,
    /// Whether an earlier process received the file, so that this one has not seen its content.
    is_inherited: bool,
    is_unplaced: bool,
    needed_through: u64,
    holds: Arc<()>,
}

/// Keeps a file unplaced while its entry may still be proposed.
pub struct TableHold {
    _count: Arc<()>,
}

impl TableDir {
    /// Opens the directory. The first write creates it.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        if path.try_exists()? {
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                if let Some(id) = entry.file_name().to_str().and_then(TableId::from_file_name) {
                    let state = FileState { is_inherited: true, is_unplaced: true, ..FileState::default() };
                    files.insert(id, FileState { received: id.bytes, ..state });
                } else if entry.path().extension().is_some_and(|extension| extension == PART) {
                    fs::remove_file(entry.path())?;
                }
            }
            // A killed process may have renamed a file without a sync.
            file::sync(&path)?;
        }
        Ok(Self { path, files: Mutex::new(files), partial: Mutex::default() })
    }

    fn path_of(&self, id: TableId) -> PathBuf {
        self.path.join(id.to_string())
    }

    fn update<T>(&self, id: TableId, change: impl FnOnce(&mut FileState) -> T) -> T {
        change(self.files.lock().entry(id).or_default())
    }

    /// Appends `data` if the file ends at `offset`, and returns the offset to continue from. If that is the file's
    /// size, the file is verified and durable. Several senders may take turns.
    ///
    /// # Errors
    /// If the disk fails or the content does not match `id`. The file must then be sent from its start.
    pub fn append(&self, id: TableId, offset: u64, data: &[u8]) -> io::Result<u64> {
        let mut partial = self.partial.lock();
        let received = self.update(id, |state| {
            state.is_unplaced = true;
            state.received
        });
        if offset != received || received == id.bytes {
            return Ok(received);
        }
        let written = self.write(id, offset, data, partial.entry(id).or_default());
        let received = if written.is_ok() { offset + data.len() as u64 } else { 0 };
        if received == 0 || received == id.bytes {
            partial.remove(&id);
        }
        self.update(id, |state| state.received = received);
        written.map(|()| received)
    }

    fn write(&self, id: TableId, offset: u64, data: &[u8], checksum: &mut Xxh3) -> io::Result<()> {
        let part = self.path_of(id).with_extension(PART);
        let end = offset + data.len() as u64;
        checksum.update(data);
        let differs = end == id.bytes && checksum.digest128() != id.checksum && guards::on(Guard::TableVerified);
        if differs || end > id.bytes || data.is_empty() {
            return Err(mismatch());
        }
        if offset == 0 && !self.path.try_exists()? {
            fs::create_dir(&self.path)?;
            file::sync(parent(&self.path))?;
        }
        file::write_at(&part, offset, data)?;
        if end == id.bytes {
            crash_point(Place::TableReceived);
            file::sync(&part)?;
            fs::rename(&part, self.path_of(id))?;
            file::sync(&self.path)?;
        }
        Ok(())
    }

    /// Reads up to `max_bytes` from `offset`. A read from the start verifies the whole file.
    ///
    /// # Errors
    /// If the file is missing, damaged or unreadable.
    pub fn read(&self, id: TableId, offset: u64, max_bytes: u64) -> io::Result<Bytes> {
        if offset == 0 {
            self.verify(id)?;
        }
        let mut data = vec![0; id.bytes.saturating_sub(offset).min(max_bytes) as usize];
        File::open(self.path_of(id))?.read_exact_at(&mut data, offset)?;
        Ok(data.into())
    }

    fn verify(&self, id: TableId) -> io::Result<()> {
        if TableId::of(&fs::read(self.path_of(id))?) == id { Ok(()) } else { Err(mismatch()) }
    }

    /// Whether a file is complete and intact. One that is not can be received again.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn check(&self, id: TableId) -> io::Result<bool> {
        let _no_writes = self.partial.lock();
        let is_intact = match self.verify(id) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => false,
            verified => verified.map(|()| true)?,
        };
        self.update(id, |state| match is_intact {
            true => state.is_inherited = false,
            false => state.received = 0,
        });
        Ok(is_intact)
    }

    /// Durably adds a file's versions to `store`, and keeps the file. Repeating this changes no row.
    ///
    /// # Errors
    /// [`StoreError::Corruption`] if the file is missing or damaged, or a disk error.
    pub fn ingest(&self, id: TableId, store: &GroupStore) -> Result<(), StoreError> {
        self.ingest_range(id, store, PhysicalRange::ALL, Span::UNKNOWN)
    }

    /// Like [`TableDir::ingest`], for the rows of `interval` between two cursors of an export; `to` is `None` at its
    /// end. [`crate::StoreSnapshot::scan_unlisted`] can then skip the file.
    ///
    /// # Errors
    /// See [`TableDir::ingest`].
    pub fn ingest_between(
        &self,
        id: TableId,
        store: &GroupStore,
        rows: &TableSummary,
        interval: &Interval,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        let mut span = Span { newest: rows.highest, bytes: rows.span_bytes(), ..Span::EMPTY };
        // The range has no safe point until the move ends. A sweep then finds its garbage, and cuts it into spans.
        span.expect_garbage(Timestamp::ZERO);
        self.ingest_range(id, store, between(rows, interval, from, to), span)
    }

    /// Like [`TableDir::ingest_between`], if the store has no other rows between the two cursors. No sweep reads the
    /// file until it is written to, or the safe point reaches its [`super::TableBuilder::garbage_from`].
    ///
    /// # Errors
    /// See [`TableDir::ingest`].
    pub fn ingest_copy(
        &self,
        id: TableId,
        store: &GroupStore,
        rows: &TableSummary,
        interval: &Interval,
        (from, to): (&[u8], Option<&[u8]>),
        garbage_from: Timestamp,
    ) -> Result<(), StoreError> {
        let range = between(rows, interval, from, to);
        // A cursor may lie between two versions of a key, but a span's boundary must not.
        let after_key = |cursor: &[u8]| after_version(strip_stamp(&with_shard(rows.shard, cursor)), Timestamp::ZERO);
        let lower = if from.is_empty() { Vec::new() } else { after_key(from) };
        let keys =
            PhysicalRange::new(rows.shard, interval).intersection(&PhysicalRange { lower, upper: to.map(after_key) });
        if let Some(keys) = &keys {
            store.spans().isolate(keys);
        }
        self.ingest_range(id, store, range.clone(), Span { newest: rows.highest, ..Span::EMPTY })?;
        let mut counted = Span { bytes: rows.span_bytes(), ..Span::EMPTY };
        counted.expect_garbage(garbage_from);
        store.spans().add(&keys.unwrap_or(range), counted);
        Ok(())
    }

    /// Like [`TableDir::ingest`], for an `interval` that clients read, and that had no live rows. A batch must follow
    /// that [announces](crate::Batch::add_table) the file. `is_repeated` says that the store has its rows already.
    ///
    /// # Errors
    /// See [`TableDir::ingest`].
    pub fn ingest_new(
        &self,
        rows: &NewRows,
        store: &GroupStore,
        interval: &Interval,
        is_repeated: bool,
    ) -> Result<(), StoreError> {
        // A count that met the rows before it was told of them would have them twice.
        let _no_count = store.counting.lock();
        self.link(rows.file, store, rows.row_bytes)?;
        let range = PhysicalRange::new(rows.shard, interval);
        let usage = &mut store.derived().usage;
        match is_repeated {
            true => usage.restart(&range),
            false => usage.filled(&range),
        }
        Ok(())
    }

    fn ingest_range(
        &self,
        id: TableId,
        store: &GroupStore,
        range: PhysicalRange,
        span: Span,
    ) -> Result<(), StoreError> {
        self.link(id, store, span.bytes)?;
        // No client reads the range before a later entry activates it, so the ingestion need not hold the lock.
        // The bound is saved with this entry. A crash may lose both and keep the file, but the entry is then replayed.
        store.spans().add(&range, span);
        let mut derived = store.derived();
        let sequence = View::latest(store.db()).sequence();
        derived.usage.restart(&range);
        derived.ingested(range, span.newest, sequence);
        store.rows.clear();
        Ok(())
    }

    /// Hands the file to RocksDB, which puts it into the lowest level that has none of its keys above it.
    fn link(&self, id: TableId, store: &GroupStore, row_bytes: u64) -> Result<(), StoreError> {
        let path = self.path_of(id);
        let link = self.path.join("ingest").with_extension(PART);
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::InvalidData => {
                StoreError::Corruption { message: format!("table file {}: {error}", path.display()) }
            }
            _ => StoreError::io("ingesting", &path, &error),
        };
        if self.update(id, |state| state.is_inherited) {
            self.verify(id).map_err(failed)?;
        }
        // The pace counts uncompressed bytes, but a file without a summary has only its own size.
        store.count_ingested(row_bytes.max(id.bytes));
        // RocksDB removes the name that it is given.
        fs::hard_link(&path, &link).map_err(failed)?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        store.db().ingest_external_file_cf_opts(handle(store.db(), Family::Data), &options, vec![&link])?;
        crash_point(Place::TableIngested);
        Ok(())
    }

    /// Keeps a file, even one that has yet to arrive, until the log is purged through `index`. Returns how many of its
    /// bytes are here.
    pub fn keep_through(&self, id: TableId, index: u64) -> u64 {
        self.update(id, |state| {
            state.needed_through = state.needed_through.max(index);
            state.received
        })
    }

    /// Holds a file for a proposal. Returns `None` unless the file is complete.
    pub fn hold(&self, id: TableId) -> Option<TableHold> {
        let mut files = self.files.lock();
        let state = files.get_mut(&id).filter(|state| state.received == id.bytes)?;
        state.is_unplaced = true;
        Some(TableHold { _count: Arc::clone(&state.holds) })
    }

    /// Takes the unplaced files that are not held. Before it removes any file, the caller must read the end of the log
    /// and keep these through that index.
    pub fn take_unplaced(&self) -> Vec<TableId> {
        let take = |(id, state): (&TableId, &mut FileState)| {
            (Arc::strong_count(&state.holds) == 1 && std::mem::take(&mut state.is_unplaced)).then_some(*id)
        };
        self.files.lock().iter_mut().filter_map(take).collect()
    }

    /// Whether the directory has no files and expects none.
    pub fn is_empty(&self) -> bool {
        self.files.lock().is_empty()
    }

    /// The index through which the log must be purged to leave at most `bytes` of files, or zero.
    pub fn excess_through(&self, bytes: u64) -> u64 {
        let mut files: Vec<_> =
            self.files.lock().values().map(|state| (state.needed_through, state.received)).collect();
        files.sort_unstable();
        let mut kept = 0;
        let excess = files.into_iter().rfind(|(_, size)| {
            kept += size;
            kept > bytes
        });
        excess.map_or(0, |(index, _)| index)
    }

    /// Removes one file that no entry after index `purged` needs. Returns whether there was one.
    ///
    /// # Errors
    /// If the disk fails. The file then stays until a restart.
    pub fn remove_one(&self, purged: u64) -> io::Result<bool> {
        let is_needed = |state: &FileState| {
            (state.is_unplaced || state.needed_through > purged) && guards::on(Guard::TableOutlivesEntry)
        };
        let mut partial = self.partial.lock();
        let mut files = self.files.lock();
        let Some((&id, _)) = files.iter().find(|(_, state)| !is_needed(state)) else { return Ok(false) };
        files.remove(&id);
        drop(files);
        partial.remove(&id);
        file::remove(&self.path_of(id).with_extension(PART))?;
        file::remove(&self.path_of(id)).map(|()| true)
    }
}

/// The physical keys between two cursors of an export.
fn between(rows: &TableSummary, interval: &Interval, from: &[u8], to: Option<&[u8]>) -> PhysicalRange {
    let whole = PhysicalRange::new(rows.shard, interval);
    let upper = to.map(|to| with_shard(rows.shard, &[to, &[0]].concat()));
    whole.intersection(&PhysicalRange { lower: with_shard(rows.shard, from), upper }).unwrap_or(whole)
}

fn mismatch() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the content does not match its size and checksum")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(root: &tempfile::TempDir) -> TableDir {
        TableDir::open(root.path().join("tables")).unwrap()
    }

    fn staged(tables: &TableDir, content: &[u8]) -> TableId {
        let id = TableId::of(content);
        assert_eq!(tables.append(id, 0, content).unwrap(), id.bytes);
        id
    }

    #[test]
    fn senders_take_turns_and_a_restart_keeps_only_complete_files() {
        let root = tempfile::tempdir().unwrap();
        let content: Vec<u8> = (0..200_000_u32).flat_map(u32::to_be_bytes).collect();
        let id = TableId::of(&content);
        let cut = 300 << 10;
        let tables = open(&root);
        for _sender in 0..2 {
            assert_eq!(tables.append(id, 0, &content[..cut]).unwrap(), cut as u64);
        }
        assert!(tables.hold(id).is_none());
        let tables = open(&root);
        assert_eq!(fs::read_dir(&tables.path).unwrap().count(), 0);
        assert_eq!(tables.append(id, cut as u64, &content[cut..]).unwrap(), 0);
        tables.append(id, 0, &content[..cut]).unwrap();
        assert_eq!(tables.append(id, cut as u64, &content[cut..]).unwrap(), id.bytes);
        assert!(open(&root).hold(id).is_some());
        assert_eq!(tables.read(id, 0, u64::MAX).unwrap(), content);
        assert_eq!(tables.read(id, 7, 9).unwrap(), content[7..16]);
    }

    #[test]
    fn damaged_content_is_neither_accepted_nor_served() {
        let root = tempfile::tempdir().unwrap();
        let id = TableId::of(b"hello");
        let tables = open(&root);
        for rest in ["LO", "lo!", ""] {
            tables.append(id, 0, b"hel").unwrap();
            assert_eq!(tables.append(id, 3, rest.as_bytes()).unwrap_err().kind(), ErrorKind::InvalidData);
            assert_eq!(tables.keep_through(id, 0), 0);
        }
        fs::write(tables.path_of(staged(&tables, b"hello")), "hellO").unwrap();
        assert_eq!(tables.read(id, 0, 1).unwrap_err().kind(), ErrorKind::InvalidData);
    }

    #[test]
    fn a_file_stays_until_every_entry_that_may_name_it_is_purged() {
        let root = tempfile::tempdir().unwrap();
        let id = staged(&open(&root), b"inherited");
        let tables = open(&root);
        assert!(!tables.remove_one(99).unwrap());
        assert_eq!(tables.take_unplaced(), [id]);
        let hold = tables.hold(id);
        assert!(tables.take_unplaced().is_empty() && !tables.remove_one(99).unwrap());
        drop(hold);
        assert_eq!(tables.take_unplaced(), [id]);
        tables.keep_through(id, 7);
        tables.keep_through(id, 5);
        assert!(!tables.remove_one(6).unwrap() && tables.remove_one(7).unwrap());
        assert!(tables.is_empty() && open(&root).is_empty());
    }

    #[test]
    fn the_oldest_files_are_the_excess() {
        let root = tempfile::tempdir().unwrap();
        let tables = open(&root);
        for (content, index) in [(b"aaa", 9), (b"bbb", 4), (b"ccc", 6)] {
            tables.keep_through(staged(&tables, content), index);
        }
        assert_eq!([0, 3, 8, 9].map(|bytes| tables.excess_through(bytes)), [9, 6, 4, 0]);
    }
}
