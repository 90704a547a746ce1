//! A file system wrapper that adds syncs, preserves OS errors and prevents truncation after a failed read.
//!
//! raft-engine syncs rewritten batches several at a time, and never syncs a deletion. A power loss could then leave a
//! hole in a file or a gap between files, which look like corruption. The wrapper syncs each of these operations.
//!
//! raft-engine only keeps the name of the failed call and the error kind. Most error numbers, including EIO, have no
//! distinct kind. `errno` is still set when the call returns, so the wrapper adds it to the error.
//!
//! During recovery, raft-engine treats any unreadable part of the newest file as a torn tail and truncates it. The
//! wrapper refuses to truncate a file after a read error, so durable data survives a transient disk failure. It also
//! skips a file that it cannot `stat`, and then deletes or overwrites others. The wrapper refuses both.
//!
//! raft-engine panics if a file ends before the entries that it reads. The wrapper returns an error instead.
//!
//! A failure to create or delete a file stops the log. So these wait out a short lack of descriptors, and a directory that
//! is briefly away. They never touch another directory that has taken its path.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use drover_seams::files::Anchor;
use drover_types::healing::{Grade, TOLERANCE};
use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};

use super::files::{SUFFIXES, numbered_files};
use super::written::{LogFile, WrittenFiles};
use crate::error::{LogError, Place};

type DefaultHandle = <DefaultFileSystem as FileSystem>::Handle;
type DefaultReader = <DefaultFileSystem as FileSystem>::Reader;
type DefaultWriter = <DefaultFileSystem as FileSystem>::Writer;

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Wraps raft-engine's default file system.
pub struct CheckedFileSystem {
    pub written: WrittenFiles,
    dir: Anchor,
    /// The files that recovery must open.
    found: Vec<PathBuf>,
    is_recovered: AtomicBool,
    /// Whether a read of any file has failed.
    read_failed: Arc<AtomicBool>,
}

impl CheckedFileSystem {
    pub fn new(dir: &Path) -> Result<Self, LogError> {
        let anchor = Anchor::open(dir).map_err(|error| LogError::io(Place::file(dir), "open", error))?;
        let mut found = Vec::new();
        for suffix in SUFFIXES {
            found.extend(numbered_files(dir, suffix)?.into_iter().map(|(_, path)| path));
        }
        let (written, is_recovered, read_failed) = Default::default();
        Ok(Self { written, dir: anchor, found, is_recovered, read_failed })
    }

    pub fn has_failed_read(&self) -> bool {
        self.read_failed.load(Ordering::Relaxed)
    }

    /// Checks that recovery has seen the whole log.
    pub fn finish_recovery(&self) -> io::Result<()> {
        self.check_none_skipped()?;
        self.dir.check()?;
        self.is_recovered.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn check_none_skipped(&self) -> io::Result<()> {
        let written = self.written.lock();
        match self.found.iter().find(|path| !written.contains_key(*path)) {
            Some(path) => Err(io::Error::other(format!("cannot examine {}", path.display()))),
            None => Ok(()),
        }
    }

    /// Runs a step that adds or removes a name in the directory.
    fn change_directory<T>(&self, step: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if !self.is_recovered.load(Ordering::Relaxed) {
            self.check_none_skipped()?;
        }
        let began = Instant::now();
        loop {
            let error = match self.dir.check().map(|()| step()) {
                Ok(Err(error)) if lacks_descriptors_or_memory(&error) => error,
                Ok(done) => return done,
                Err(displaced) => displaced.into(),
            };
            if began.elapsed() >= TOLERANCE {
                return Err(error);
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }
}

/// A full disk is left out: it does not pass while the log waits.
fn lacks_descriptors_or_memory(error: &io::Error) -> bool {
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    Grade::of(error) == Grade::Shortage && !is_full
}

/// A file writer that preserves OS errors and syncs each write to a rewrite file.
pub struct CheckedWriter {
    writer: DefaultWriter,
    handle: Arc<CheckedFile>,
}

/// A file handle that refuses truncation after a read error.
pub struct CheckedFile {
    file: Arc<DefaultHandle>,
    is_rewrite: bool,
    path: PathBuf,
    written: WrittenFiles,
    /// The end of the last batch that was written, and of the last that was synced.
    end: AtomicUsize,
    synced_end: AtomicUsize,
    read_failed: Arc<AtomicBool>,
}

/// A file reader that records read errors on its handle, and reports a truncated file.
pub struct CheckedReader {
    reader: DefaultReader,
    handle: Arc<CheckedFile>,
}

/// Appends the last OS error to an error that was just derived from it.
fn with_os_error<T>(result: io::Result<T>) -> io::Result<T> {
    result.map_err(|error| {
        let system = io::Error::last_os_error();
        match error.raw_os_error().is_none() && error.kind() == system.kind() {
            true => io::Error::new(error.kind(), format!("{error}: {system}")),
            false => error,
        }
    })
}

impl FileSystem for CheckedFileSystem {
    type Handle = CheckedFile;
    type Reader = CheckedReader;
    type Writer = CheckedWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<Self::Handle> {
        let create = || with_os_error(DefaultFileSystem.create(&path));
        // raft-engine next opens the directory to sync it, and panics if it gets no descriptor.
        let file = self.change_directory(|| File::open(self.dir.path()).and_then(|_spare| create()))?;
        CheckedFile::new(file, path.as_ref(), self)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<Self::Handle> {
        with_os_error(DefaultFileSystem.open(&path, permission))
            .and_then(|file| CheckedFile::new(file, path.as_ref(), self))
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        let dir = self.change_directory(|| File::open(self.dir.path()))?;
        self.written.lock().remove(path.as_ref());
        DefaultFileSystem.delete(&path)?;
        dir.sync_all()
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Reader> {
        DefaultFileSystem.new_reader(Arc::clone(&handle.file)).map(|reader| CheckedReader { reader, handle })
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> io::Result<Self::Writer> {
        DefaultFileSystem.new_writer(Arc::clone(&handle.file)).map(|writer| CheckedWriter { writer, handle })
    }
}

impl CheckedFile {
    fn new(file: DefaultHandle, path: &Path, all: &CheckedFileSystem) -> io::Result<Self> {
        let found = LogFile::of(path)?;
        let [end, synced_end] = [found.bytes; 2].map(AtomicUsize::new);
        all.written.lock().insert(path.to_owned(), found);
        let is_rewrite = path.extension().is_some_and(|kind| kind == "rewrite");
        let written = Arc::clone(&all.written);
        let read_failed = Arc::clone(&all.read_failed);
        Ok(Self { file: Arc::new(file), is_rewrite, path: path.to_owned(), written, end, synced_end, read_failed })
    }

    fn check_read<T>(&self, result: io::Result<T>) -> io::Result<T> {
        with_os_error(result).inspect_err(|_| self.read_failed.store(true, Ordering::Relaxed))
    }

    fn record_end(&self, offset: usize) {
        self.end.store(offset, Ordering::Relaxed);
        self.synced_end.fetch_min(offset, Ordering::Relaxed);
        if let Some(file) = self.written.lock().get_mut(&self.path) {
            file.bytes = offset;
        }
    }
}

impl Handle for CheckedFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        match self.read_failed.load(Ordering::Relaxed) {
            true => Err(io::Error::other("part of the log could not be read; the file was not truncated")),
            false => with_os_error(self.file.truncate(offset)).map(|()| self.record_end(offset)),
        }
    }

    fn file_size(&self) -> io::Result<usize> {
        self.check_read(self.file.file_size())
    }

    fn sync(&self) -> io::Result<()> {
        let end = self.end.load(Ordering::Relaxed);
        with_os_error(self.file.sync()).inspect_err(|_| {
            // The batch was never acknowledged. Until a remount, ext4 may refuse to read the blocks that it failed to
            // write, and the next start could not tell them from durable ones. If this fails too, that start reports it.
            let _ = self.file.truncate(self.synced_end.load(Ordering::Relaxed));
        })?;
        self.synced_end.fetch_max(end, Ordering::Relaxed);
        Ok(())
    }
}

impl Read for CheckedReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        // Take the end first. A batch that is written after the read must not make the file look truncated.
        let end = self.handle.end.load(Ordering::Relaxed) as u64;
        let read = self.handle.check_read(self.reader.read(buf))?;
        if read == 0 && !buf.is_empty() && self.stream_position()? < end {
            let what = format!("{} was truncated", self.handle.path.display());
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, what));
        }
        Ok(read)
    }
}

impl Seek for CheckedReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.handle.check_read(self.reader.seek(to))
    }
}

impl Write for CheckedWriter {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let written = with_os_error(self.writer.write(buf))?;
        if self.handle.is_rewrite {
            self.handle.sync()?;
        }
        // The engine writes a batch in one call.
        if written == buf.len() {
            self.handle.record_end(self.writer.stream_position()? as usize);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        with_os_error(self.writer.flush())
    }
}

impl Seek for CheckedWriter {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        with_os_error(self.writer.seek(to))
    }
}

impl WriteExt for CheckedWriter {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        with_os_error(self.writer.truncate(offset))
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        with_os_error(self.writer.allocate(offset, size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_system() -> CheckedFileSystem {
        CheckedFileSystem::new(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap()
    }

    #[test]
    fn nothing_is_created_or_deleted_after_recovery_has_skipped_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0000000000000001.raftlog");
        std::fs::write(&path, "batches").unwrap();
        let files = CheckedFileSystem::new(dir.path()).unwrap();
        assert!(files.create(&path).is_err() && files.delete(&path).is_err() && files.finish_recovery().is_err());
        files.open(&path, Permission::ReadWrite).unwrap();
        files.finish_recovery().unwrap();
    }

    #[test]
    fn a_read_fails_if_the_file_has_lost_its_end() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "batches").unwrap();
        let handle = Arc::new(file_system().open(&file, Permission::ReadOnly).unwrap());
        let read = || io::read_to_string(file_system().new_reader(Arc::clone(&handle)).unwrap());
        assert_eq!(read().unwrap(), "batches");
        file.as_file().set_len(3).unwrap();
        assert_eq!(read().unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    fn write(path: &Path, permission: Permission) -> io::Error {
        let handle = Arc::new(file_system().open(path, permission).unwrap());
        file_system().new_writer(handle).unwrap().write_all(b"x").unwrap_err()
    }

    #[test]
    fn failed_call_includes_the_os_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let missing = file.path().with_extension("missing");
        let handle = file_system().open(Path::new("/dev/null"), Permission::ReadWrite).unwrap();
        let table = [
            // This error number has no distinct kind.
            (write(file.path(), Permission::ReadOnly), "pwrite: Bad file descriptor (os error 9)"),
            // raft-engine checks the first word to decide whether to try another file.
            (write(Path::new("/dev/full"), Permission::ReadWrite), "nospace: No space left on device (os error 28)"),
            (
                file_system().open(&missing, Permission::ReadOnly).err().unwrap(),
                "open: No such file or directory (os error 2)",
            ),
            (handle.truncate(1).unwrap_err(), "ftruncate: Invalid argument (os error 22)"),
            (file_system().delete(&missing).unwrap_err(), "No such file or directory (os error 2)"),
        ];
        for (error, text) in table {
            assert_eq!(error.to_string(), text);
        }
        let full = write(Path::new("/dev/full"), Permission::ReadWrite);
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn file_is_not_truncated_after_a_read_error() {
        // A directory can be opened, but reading it fails.
        let dir = tempfile::tempdir().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        for (path, readable) in [(dir.path(), false), (file.path(), true)] {
            let permission = if readable { Permission::ReadWrite } else { Permission::ReadOnly };
            let handle = Arc::new(file_system().open(path, permission).unwrap());
            let read = file_system().new_reader(Arc::clone(&handle)).unwrap().read(&mut [0; 8]);
            assert_eq!(read.is_ok(), readable);
            let truncated = handle.truncate(0).map_err(|error| error.to_string());
            assert_eq!(truncated.is_ok(), readable, "{truncated:?}");
            assert!(readable || truncated.unwrap_err().contains("was not truncated"));
        }
    }

    #[test]
    fn non_os_errors_are_unchanged() {
        let error = with_os_error::<()>(Err(io::Error::new(io::ErrorKind::InvalidData, "odd"))).unwrap_err();
        assert_eq!(error.to_string(), "odd");
        assert!(with_os_error(Ok(7)).is_ok());
    }
}
