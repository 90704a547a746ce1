use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_seams::files::sync_and_evict;
use parking_lot::Mutex;

use super::manifest::{Content, ManifestFile, checksum};

const CONTENT: &str = "content-";
const INSTALL: &str = "install-";

/// Why a received snapshot cannot be installed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StagingError {
    /// The disk failed.
    #[error("the staging directory cannot be used: {0}")]
    Io(#[from] io::Error),
    /// A file does not match the offer. It has been removed and will be sent again.
    #[error("{0} does not match its offered checksum; it will be sent again")]
    Damaged(PathBuf),
    /// A file is incomplete.
    #[error("{0} is incomplete")]
    Incomplete(PathBuf),
}

/// The directory that receives one group's snapshots. All methods block.
#[derive(Debug, Clone)]
pub(super) struct Staging {
    dir: PathBuf,
    /// Files whose checksums were verified when they became complete.
    checked: Checked,
}

type Checked = Arc<Mutex<BTreeSet<Content>>>;

/// Bytes written between fsyncs. One large fsync would stall the Raft log, which is on the same disk.
const SYNC_BYTES: u64 = 2 << 20;

impl Staging {
    /// Opens the directory. With `fresh`, removes installation directories left by an earlier process.
    pub(super) fn open(dir: PathBuf, fresh: bool) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let staging = Self { dir, checked: Checked::default() };
        if fresh {
            for path in staging.entries(INSTALL)? {
                fs::remove_dir_all(path)?;
            }
        }
        Ok(staging)
    }

    fn entries(&self, prefix: &str) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(prefix) {
                paths.push(entry.path());
            }
        }
        Ok(paths)
    }

    pub(super) fn path_of(&self, content: Content) -> PathBuf {
        self.dir.join(format!("{CONTENT}{:032x}-{}", content.checksum, content.bytes))
    }

    /// Removes all staged content that is not in `files`. Content that has the size of an unread file may be that file,
    /// so it stays. Returns the number of bytes that stay for this reason.
    pub(super) fn keep_only(&self, files: &[ManifestFile]) -> io::Result<u64> {
        let keep: BTreeSet<PathBuf> = files.iter().map(|file| self.path_of(file.content)).collect();
        let unread = files.iter().map(|file| file.content).filter(|content| content.is_unread());
        let sizes: BTreeSet<String> = unread.map(|content| content.bytes.to_string()).collect();
        let mut undecided_bytes = 0;
        for path in self.entries(CONTENT)? {
            if keep.contains(&path) {
                continue;
            }
            if path.to_string_lossy().rsplit_once('-').is_some_and(|(_, size)| sizes.contains(size)) {
                undecided_bytes += fs::metadata(&path)?.len();
            } else {
                fs::remove_file(&path)?;
            }
        }
        Ok(undecided_bytes)
    }

    /// Returns how many bytes of `content` are staged. Removes a staged file that is too long.
    pub(super) fn have_bytes(&self, content: Content) -> io::Result<u64> {
        let path = self.path_of(content);
        match fs::metadata(&path) {
            Ok(metadata) if metadata.len() <= content.bytes => Ok(metadata.len()),
            Ok(_) => {
                fs::remove_file(&path)?;
                Ok(0)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Opens the staged file of `content` for appending.
    pub(super) fn append_to(&self, content: Content) -> io::Result<PartFile> {
        let file = OpenOptions::new().create(true).append(true).open(self.path_of(content))?;
        let length = file.metadata()?.len();
        // A sync of an earlier attempt may have failed. The checksum must then see the hole that it left.
        if length > 0 {
            sync_and_evict(&file)?;
        }
        let path = self.path_of(content);
        let checked = Arc::clone(&self.checked);
        Ok(PartFile { file, path, length, content, synced: length, checked })
    }

    /// Hard-links the files into a new directory under their real names. Verifies any checksum that has not been
    /// verified yet.
    pub(super) fn assemble(&self, files: &[ManifestFile]) -> Result<PathBuf, StagingError> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let target = self.dir.join(format!("{INSTALL}{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir(&target)?;
        let result = self.assemble_in(&target, files);
        if result.is_err() {
            fs::remove_dir_all(&target)?;
        }
        result.map(|()| target)
    }

    fn assemble_in(&self, target: &Path, files: &[ManifestFile]) -> Result<(), StagingError> {
        let mut directories = BTreeSet::from([target.to_owned()]);
        for file in files {
            let source = self.path_of(file.content);
            if file.content.bytes == 0 {
                File::create(&source)?;
            }
            if self.have_bytes(file.content)? < file.content.bytes {
                return Err(StagingError::Incomplete(file.name.clone()));
            }
            if !self.checked.lock().contains(&file.content) {
                sync_and_evict(&File::open(&source)?)?;
                if checksum(&source)? != file.content {
                    fs::remove_file(&source)?;
                    return Err(StagingError::Damaged(file.name.clone()));
                }
            }
            let path = target.join(&file.name);
            if let Some(parent) = path.parent() {
                fs::create_dir_all(parent)?;
                directories.insert(parent.to_owned());
            }
            fs::hard_link(&source, &path)?;
        }
        for directory in directories {
            File::open(directory)?.sync_all()?;
        }
        Ok(())
    }
}

/// A partly received file.
#[derive(Debug)]
pub(super) struct PartFile {
    file: File,
    path: PathBuf,
    pub(super) length: u64,
    pub(super) content: Content,
    /// The number of bytes that are durable.
    synced: u64,
    checked: Checked,
}

impl PartFile {
    /// Appends `data`. Syncs and verifies each file as soon as it is complete, because doing so for all files at the
    /// end would starve other work of disk and CPU.
    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.file.write_all(data)?;
        self.length += data.len() as u64;
        let complete = self.length == self.content.bytes;
        if complete || self.length - self.synced >= SYNC_BYTES {
            self.file.sync_all()?;
            self.synced = self.length;
        }
        if complete && checksum(&self.path)? != self.content {
            fs::remove_file(&self.path)?;
            return Err(io::Error::new(io::ErrorKind::InvalidData, StagingError::Damaged(self.path.clone())));
        }
        if complete {
            self.checked.lock().insert(self.content);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    fn file(name: &str, data: &[u8]) -> ManifestFile {
        let content = Content { checksum: xxh3_128(data), bytes: data.len() as u64 };
        ManifestFile { name: name.into(), content }
    }

    #[test]
    fn only_complete_and_undamaged_files_are_assembled() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::open(dir.path().join("s"), true).unwrap();
        let files = [file("a", b"hello"), file("sub/same", b"hello"), file("empty", b"")];
        let mut part = staging.append_to(files[0].content).unwrap();
        part.write(b"hel").unwrap();
        std::assert_matches!(staging.assemble(&files), Err(StagingError::Incomplete(_)));
        drop(part);
        assert_eq!(staging.have_bytes(files[0].content).unwrap(), 3);
        let mut part = staging.append_to(files[0].content).unwrap();
        let error = part.write(b"LO").unwrap_err();
        assert!(error.to_string().contains("sent again"), "{error}");
        assert_eq!(staging.have_bytes(files[0].content).unwrap(), 0);
        // A file left by an earlier process is verified during assembly.
        fs::write(staging.path_of(files[0].content), b"helLO").unwrap();
        std::assert_matches!(staging.assemble(&files), Err(StagingError::Damaged(_)));
        assert_eq!(staging.have_bytes(files[0].content).unwrap(), 0, "a damaged file is sent again");
        staging.append_to(files[0].content).unwrap().write(b"hello").unwrap();
        let directory = staging.assemble(&files).unwrap();
        assert_eq!(fs::read(directory.join("a")).unwrap(), b"hello");
        assert_eq!(fs::read(directory.join("sub/same")).unwrap(), b"hello");
        assert_eq!(fs::read(directory.join("empty")).unwrap(), b"");
        assert_eq!(staging.entries(INSTALL).unwrap(), [directory], "failed attempts leave nothing");
    }

    #[test]
    fn stale_content_and_old_installations_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::open(dir.path().to_owned(), true).unwrap();
        let old = file("old", b"old");
        let kept = file("kept", b"kept");
        staging.append_to(old.content).unwrap().write(b"old").unwrap();
        staging.append_to(kept.content).unwrap().write(b"ke").unwrap();
        fs::create_dir(dir.path().join("install-77")).unwrap();
        let again = Staging::open(dir.path().to_owned(), false).unwrap();
        assert!(dir.path().join("install-77").exists(), "another transfer of this process may be using it");
        again.keep_only(std::slice::from_ref(&kept)).unwrap();
        assert_eq!(again.have_bytes(old.content).unwrap(), 0);
        assert_eq!(again.have_bytes(kept.content).unwrap(), 2);
        Staging::open(dir.path().to_owned(), true).unwrap();
        assert!(!dir.path().join("install-77").exists());
    }
}
