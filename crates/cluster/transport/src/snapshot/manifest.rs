use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use drover_wire::proto::v1;
use xxhash_rust::xxh3::Xxh3;

/// Maximum length of a path within a snapshot, in bytes.
const NAME_BYTES: usize = 512;
/// Maximum number of components in such a path.
const DEPTH: usize = 4;
/// Maximum number of files in a snapshot.
const FILES: usize = 1_000_000;

/// Identifies a file by its content, regardless of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Content {
    /// XXH3-128.
    pub(super) checksum: u128,
    pub(super) bytes: u64,
}

impl Content {
    /// Stands for a file that the sender has not read yet. It is offered with a checksum of zero.
    pub(super) fn unread(bytes: u64) -> Self {
        Self { checksum: 0, bytes }
    }

    pub(super) fn is_unread(self) -> bool {
        self.checksum == 0
    }
}

/// Whether `name` is that of a table file, which never changes.
pub(super) fn is_table(name: &Path) -> bool {
    name.extension().is_some_and(|extension| extension == "sst")
}

/// One file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ManifestFile {
    /// The path relative to the snapshot directory, with only normal components.
    pub(super) name: PathBuf,
    pub(super) content: Content,
}

/// Decodes the untrusted file list of an offer.
///
/// # Errors
/// If a name could escape the directory or occurs twice, or a field is malformed.
pub(super) fn decode(files: Vec<v1::SnapshotFile>) -> Result<Vec<ManifestFile>, String> {
    if files.len() > FILES {
        return Err(format!("the snapshot has {} files; the limit is {FILES}", files.len()));
    }
    let mut names = BTreeSet::new();
    let mut total: u64 = 0;
    let mut decoded = Vec::with_capacity(files.len());
    for file in files {
        let name = plain_path(&file.name)?;
        if !names.insert(name.clone()) {
            return Err(format!("the file {:?} is listed twice", file.name));
        }
        let checksum: [u8; 16] =
            file.checksum.as_ref().try_into().map_err(|_| format!("the checksum of {:?} is malformed", file.name))?;
        total = total.checked_add(file.bytes).ok_or("the total file size overflows 64 bits")?;
        let content = Content { checksum: u128::from_be_bytes(checksum), bytes: file.bytes };
        decoded.push(ManifestFile { name, content });
    }
    Ok(decoded)
}

/// Encodes the file list of an offer.
pub(super) fn encode(files: &[ManifestFile]) -> Vec<v1::SnapshotFile> {
    let file = |file: &ManifestFile| v1::SnapshotFile {
        name: file.name.to_string_lossy().into_owned(),
        bytes: file.content.bytes,
        checksum: bytes::Bytes::copy_from_slice(&file.content.checksum.to_be_bytes()),
    };
    files.iter().map(file).collect()
}

/// Parses a relative path that has only normal components.
fn plain_path(name: &str) -> Result<PathBuf, String> {
    let plain = |part: &str| {
        !part.is_empty() && part != "." && part != ".." && part.len() <= 255 && !part.contains(['\\', '\0'])
    };
    if name.len() > NAME_BYTES || name.split('/').count() > DEPTH || !name.split('/').all(plain) {
        return Err(format!("{:?} is not a valid snapshot file name", &name[..name.floor_char_boundary(NAME_BYTES)]));
    }
    Ok(name.split('/').collect())
}

/// Lists the files under `dir`, sorted by name.
///
/// # Errors
/// If a file cannot be read or is not a regular file. A snapshot contains no symlinks or devices.
pub(super) fn list(dir: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let mut files = Vec::new();
    walk(dir, Path::new(""), &mut files)?;
    files.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(files)
}

fn walk(root: &Path, below: &Path, files: &mut Vec<(PathBuf, Metadata)>) -> io::Result<()> {
    for entry in fs::read_dir(root.join(below))? {
        let entry = entry?;
        let name = below.join(entry.file_name());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            walk(root, &name, files)?;
        } else if kind.is_file() && name.to_str().is_some_and(|name| plain_path(name).is_ok()) {
            files.push((name, entry.metadata()?));
        } else {
            return Err(io::Error::other(format!("{} cannot be part of a snapshot", name.display())));
        }
    }
    Ok(())
}

/// Reads a whole file and returns its checksum and size.
pub(super) fn checksum(path: &Path) -> io::Result<Content> {
    let mut file = File::open(path)?;
    let mut hasher = Xxh3::new();
    let mut buffer = vec![0; 256 << 10];
    let mut bytes = 0;
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(Content { checksum: hasher.digest128(), bytes }),
            n => {
                hasher.update(&buffer[..n]);
                bytes += n as u64;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn file(name: &str) -> v1::SnapshotFile {
        v1::SnapshotFile { name: name.to_owned(), bytes: 1, checksum: vec![0; 16].into() }
    }

    #[test]
    fn names_that_could_escape_the_directory_are_refused() {
        for good in ["a", "000012.sst", "db/CURRENT", "a b/ü", "...", "a/b/c/d"] {
            assert!(decode(vec![file(good)]).is_ok(), "{good}");
        }
        let long = "x".repeat(256);
        let bad = [
            "",
            "/",
            "/etc/passwd",
            "..",
            ".",
            "../x",
            "a/../../x",
            "a/./b",
            "a//b",
            "a/",
            "a\\..\\b",
            "a\0b",
            "a/b/c/d/e",
            &long,
        ];
        for bad in bad {
            assert!(decode(vec![file(bad)]).is_err(), "{bad:?}");
        }
        assert!(decode(vec![file("a"), file("a")]).is_err());
        assert!(decode(vec![v1::SnapshotFile { checksum: vec![0; 15].into(), ..file("a") }]).is_err());
        let huge = |name| v1::SnapshotFile { bytes: u64::MAX, ..file(name) };
        assert!(decode(vec![huge("a"), huge("b")]).is_err());
    }

    #[test]
    fn a_directory_is_listed_by_name_with_checksums() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("b")).unwrap();
        fs::write(dir.path().join("b/x"), "").unwrap();
        fs::write(dir.path().join("a"), "content").unwrap();
        let file = |name: PathBuf| ManifestFile { content: checksum(&dir.path().join(&name)).unwrap(), name };
        let files: Vec<_> = list(dir.path()).unwrap().into_iter().map(|(name, _)| file(name)).collect();
        let known = Content { checksum: xxhash_rust::xxh3::xxh3_128(b"content"), bytes: 7 };
        assert_eq!(files[0], ManifestFile { name: "a".into(), content: known });
        assert_eq!((files[1].name.as_path(), files[1].content.bytes), (Path::new("b/x"), 0));
        assert_eq!(decode(encode(&files)), Ok(files));
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("link")).unwrap();
        assert!(list(dir.path()).is_err(), "a link is not followed");
    }

    proptest! {
        #[test]
        fn no_name_escapes_the_directory(name in "[a./\\\\]{0,8}|.{0,20}") {
            if let Ok(path) = plain_path(&name) {
                let plain = |part: std::path::Component<'_>| matches!(part, std::path::Component::Normal(_));
                prop_assert!(path.components().all(plain) && path.components().count() >= 1);
            }
        }
    }
}
