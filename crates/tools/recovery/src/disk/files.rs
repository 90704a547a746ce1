//! Copies, hashes, syncs and removes directory trees.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use drover_datadir::keyspaces;
use drover_datadir::offline::{GROUPS, IDENTITY, RAFTLOG, REPLICAS, REVERTED};
use xxhash_rust::xxh3::Xxh3;

/// Adds the path to an error.
pub fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// The sorted names in a directory.
pub fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).map_err(at(dir))?;
    let mut names = entries.map(|entry| Ok(entry?.file_name().into())).collect::<io::Result<Vec<PathBuf>>>()?;
    names.sort();
    Ok(names)
}

/// RocksDB never changes a table file.
fn is_immutable(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sst")
}

/// Copies a tree, with hard links for table files where the file system allows them.
pub fn checkpoint(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir_all(to).map_err(at(to))?;
        return list(from)?.iter().try_for_each(|name| checkpoint(&from.join(name), &to.join(name)));
    }
    if !is_immutable(from) || fs::hard_link(from, to).is_err() {
        fs::copy(from, to).map_err(at(from))?;
    }
    Ok(())
}

pub fn sync(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        list(path)?.iter().try_for_each(|name| sync(&path.join(name)))?;
    }
    File::open(path).and_then(|file| file.sync_all()).map_err(at(path))
}

/// Removes a directory if it exists.
pub fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(dir)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Hashes all that an inspection depends on. Ignores file times, so that a copied directory still matches.
pub fn fingerprint(root: &Path) -> u128 {
    let mut hasher = Xxh3::new();
    let mut pending = Vec::from([IDENTITY, REPLICAS, REVERTED, RAFTLOG, GROUPS, keyspaces::FILE].map(PathBuf::from));
    while let Some(name) = pending.pop() {
        let path = root.join(&name);
        hasher.update(name.as_os_str().as_encoded_bytes());
        let read = match path.is_dir() {
            true => list(&path).map(|children| pending.extend(children.iter().map(|child| name.join(child)))),
            false => hash_file(&path, &mut hasher),
        };
        // A missing or unreadable file is part of the state. The replay reports it.
        hasher.update(&[read.is_ok().into()]);
    }
    hasher.digest128()
}

fn hash_file(path: &Path, hasher: &mut Xxh3) -> io::Result<()> {
    let file = File::open(path)?;
    hasher.update(&file.metadata()?.len().to_be_bytes());
    let mut reader = BufReader::with_capacity(1 << 16, file);
    while !is_immutable(path) && !reader.fill_buf()?.is_empty() {
        hasher.update(reader.buffer());
        reader.consume(reader.buffer().len());
    }
    Ok(())
}
