//! Expires partial snapshots left from before a restart.
//!
//! The node keeps them at startup so that a transfer can resume. Normally the next snapshot offer removes unneeded
//! files, but no offer comes if the replica catches up from the log.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use drover_seams::blocking;

/// The file names in a directory, with their sizes.
type Listing = BTreeMap<OsString, u64>;

/// Lists the subdirectories of `snapshots` at once. The returned task empties those that are still unchanged after `keep`.
pub fn expire(snapshots: &Path, keep: Duration) -> impl Future<Output = ()> + use<> {
    let found = scan(snapshots);
    async move {
        if found.is_empty() {
            return;
        }
        tokio::time::sleep(keep).await;
        // The only possible error is a panic, which the panic hook reports.
        let _ = blocking::aside(move || remove_untouched(&found)).await;
    }
}

/// Lists the non-empty staging directories. Deletes interrupted installations, which must start over.
fn scan(snapshots: &Path) -> BTreeMap<PathBuf, Listing> {
    let Ok(directories) = fs::read_dir(snapshots) else { return BTreeMap::new() };
    let left = |directory: PathBuf| {
        for path in fs::read_dir(&directory).ok()?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()) {
            report(&path, fs::remove_dir_all(&path));
        }
        let listing = list(&directory).ok().filter(|listing| !listing.is_empty())?;
        Some((directory, listing))
    };
    directories.flatten().filter_map(|directory| left(directory.path())).collect()
}

fn list(directory: &Path) -> io::Result<Listing> {
    let size =
        |entry: io::Result<fs::DirEntry>| entry.and_then(|entry| Ok((entry.file_name(), entry.metadata()?.len())));
    fs::read_dir(directory)?.map(size).collect()
}

/// Empties the unchanged directories. The snapshot receiver cleans up the others.
fn remove_untouched(found: &BTreeMap<PathBuf, Listing>) {
    for (directory, left) in found.iter().filter(|(directory, left)| list(directory).is_ok_and(|now| now == **left)) {
        for path in left.keys().map(|name| directory.join(name)) {
            report(&path, fs::remove_file(&path));
        }
    }
}

fn report(path: &Path, removed: io::Result<()>) {
    if let Err(error) = removed {
        tracing::warn!(path = %path.display(), %error, "cannot remove a partial snapshot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_partial_snapshots_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, content).unwrap();
            path
        };
        let installing = write("1/install-1/a", "half");
        let left = write("1/content-a", "half");
        let grown = write("2/content-b", "half");
        let needed = write("3/content-c", "whole");
        let found = scan(dir.path());
        assert!(!installing.exists(), "an installation starts over");
        assert!(left.exists(), "a transfer may resume");
        write("2/content-b", "whole");
        write("3/install-1/c", "whole");
        remove_untouched(&found);
        assert_eq!([left, grown, needed].map(|path| path.exists()), [false, true, true]);
    }
}
