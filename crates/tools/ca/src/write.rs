//! Writes certificates and keys.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use drover_tls::FileError;
use tempfile::NamedTempFile;

/// What to do if a file exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// Fail without changing anything.
    Refuse,
    /// Replace it, and keep its owner.
    Replace,
}

/// A complete file that is not in its place yet. Staging a pair first keeps a full disk from leaving half of it.
pub(crate) struct Staged<'a> {
    path: &'a Path,
    file: NamedTempFile,
}

impl<'a> Staged<'a> {
    pub fn certificates<'d>(path: &'a Path, all: impl IntoIterator<Item = &'d [u8]>) -> Result<Self, FileError> {
        Self::sections(path, "CERTIFICATE", all)
    }

    pub fn sections<'d>(
        path: &'a Path,
        kind: &str,
        all: impl IntoIterator<Item = &'d [u8]>,
    ) -> Result<Self, FileError> {
        let sections = all.into_iter().map(|der| {
            let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
            format!("-----BEGIN {kind}-----\n{lines}-----END {kind}-----\n")
        });
        Self::new(path, &sections.collect::<String>(), 0o644)
    }

    pub fn key(path: &'a Path, key: &rcgen::KeyPair) -> Result<Self, FileError> {
        Self::new(path, &key.serialize_pem(), 0o600)
    }

    pub fn cluster_key(path: &'a Path) -> Result<Self, FileError> {
        // The thread's generator is cryptographic, and seeded by the operating system.
        let [high, low] = rand::random::<[u128; 2]>();
        Self::new(path, &format!("{high:032x}{low:032x}\n"), 0o600)
    }

    fn new(path: &'a Path, text: &str, mode: u32) -> Result<Self, FileError> {
        let write = || {
            fs::create_dir_all(parent(path))?;
            let mut file = NamedTempFile::new_in(parent(path))?;
            file.write_all(text.as_bytes())?;
            file.as_file().set_permissions(Permissions::from_mode(mode))?;
            // A node must still be able to read a key that root has renewed.
            if let Ok(old) = fs::metadata(path) {
                fchown(file.as_file(), Some(old.uid()), None)?;
            }
            file.as_file().sync_all()?;
            Ok(Self { path, file })
        };
        write().map_err(|error: io::Error| {
            FileError::new(path, format!("cannot be written: {error}; nothing was changed"))
        })
    }
}

/// Moves the files to their places in quick succession, then makes that durable.
pub(crate) fn commit<const N: usize>(files: [Staged<'_>; N], existing: Existing) -> Result<(), FileError> {
    let failed = |path, error| FileError::new(path, format!("cannot be written: {error}; see `drover cert list`"));
    let paths = files.each_ref().map(|staged| staged.path);
    for Staged { path, file } in files {
        let moved = if existing == Existing::Replace { file.persist(path) } else { file.persist_noclobber(path) };
        moved.map_err(|error| failed(path, error.error))?;
    }
    let sync = |path| File::open(parent(path)).and_then(|dir| dir.sync_all()).map_err(|error| failed(path, error));
    paths.into_iter().try_for_each(sync)
}

pub(crate) fn refuse_existing<const N: usize>(paths: [&Path; N], advice: &str) -> Result<(), FileError> {
    match paths.into_iter().find(|path| path.symlink_metadata().is_ok()) {
        Some(path) => Err(FileError::new(path, format!("already exists; nothing was changed. {advice}"))),
        None => Ok(()),
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
