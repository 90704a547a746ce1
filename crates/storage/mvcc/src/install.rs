//! Atomic replacement and removal of stores. A crash at any point leaves either the old store or the new one.
//!
//! ```text
//! replace:  LIVE -> LIVE.old;  CHECKPOINT -> LIVE;  remove LIVE.old
//! remove:   LIVE -> LIVE.gone; remove LIVE.gone
//! ```
//!
//! Each arrow is a rename followed by an fsync of the parent directory. [`recover`] runs before any other operation on
//! a directory. If it finds `LIVE.old` without `LIVE`, the new store was never moved into place, so it restores the old
//! one.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::error::StoreError;
use crate::format;

/// A point between two durable steps at which a crash can interrupt [`replace`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// The checkpoint's files are on disk.
    Synced,
    /// The old store has been renamed, and no store has the live name.
    OldAside,
    /// The new store has the live name.
    NewInPlace,
}

/// Completes or rolls back an operation that a crash interrupted.
pub(crate) fn recover(live: &Path) -> Result<(), StoreError> {
    remove_tree(&sibling(live, "gone"))?;
    let old = sibling(live, "old");
    if !exists(&old)? {
        return Ok(());
    }
    if exists(live)? { remove_tree(&old) } else { rename(&old, live) }
}

/// Replaces `live` with `checkpoint`. Calls `reached` after each step and stops if it returns an error.
pub(crate) fn replace(
    checkpoint: &Path,
    live: &Path,
    mut reached: impl FnMut(Step) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    recover(live)?;
    format::require_store(checkpoint)?;
    sync_tree(checkpoint)?;
    reached(Step::Synced)?;
    let old = sibling(live, "old");
    if exists(live)? {
        rename(live, &old)?;
        reached(Step::OldAside)?;
    }
    rename(checkpoint, live)?;
    reached(Step::NewInPlace)?;
    remove_tree(&old)
}

/// Removes the store at `live`, if there is one.
pub(crate) fn remove(live: &Path) -> Result<(), StoreError> {
    recover(live)?;
    if exists(live)? {
        let gone = sibling(live, "gone");
        rename(live, &gone)?;
        remove_tree(&gone)?;
    }
    Ok(())
}

/// Makes the directory entries of `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), StoreError> {
    File::open(dir).and_then(|d| d.sync_all()).map_err(|e| StoreError::io("syncing", dir, &e))
}

/// Returns the directory that contains `path`.
pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn sibling(live: &Path, suffix: &str) -> PathBuf {
    let mut name = live.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    name.into()
}

fn exists(path: &Path) -> Result<bool, StoreError> {
    path.try_exists().map_err(|e| StoreError::io("checking", path, &e))
}

fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).map_err(|e| StoreError::io("renaming", from, &e))?;
    sync_dir(parent(to))?;
    if parent(from) == parent(to) { Ok(()) } else { sync_dir(parent(from)) }
}

fn remove_tree(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(StoreError::io("removing", path, &e)),
        _ => Ok(()),
    }
}

/// Makes the files of a flat directory durable.
fn sync_tree(dir: &Path) -> Result<(), StoreError> {
    let failed = |e| StoreError::io("syncing", dir, &e);
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        File::open(&path).and_then(|f| f.sync_all()).map_err(|e| StoreError::io("syncing", &path, &e))?;
    }
    sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a fake store labelled with `name`.
    fn store(path: &Path, name: &str) {
        fs::create_dir(path).unwrap();
        fs::write(path.join("CURRENT"), name).unwrap();
        format::write(path).unwrap();
    }

    fn name_of(path: &Path) -> Option<String> {
        fs::read_to_string(path.join("CURRENT")).ok()
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn interrupted_replacement_recovers_to_the_old_or_new_store() {
        let table = [(Step::Synced, "old"), (Step::OldAside, "old"), (Step::NewInPlace, "new")];
        for (stop, expect) in table {
            let root = tempfile::tempdir().unwrap();
            let live = root.path().join("live");
            let checkpoint = root.path().join("received");
            store(&live, "old");
            store(&checkpoint, "new");
            let crash = StoreError::Engine { message: "crash".into() };
            let got = replace(&checkpoint, &live, |step| if step == stop { Err(crash.clone()) } else { Ok(()) });
            assert_eq!(got, Err(crash), "{stop:?}");
            recover(&live).unwrap();
            assert_eq!(name_of(&live).as_deref(), Some(expect), "{stop:?}");
            // An incomplete replacement can be retried.
            if expect == "old" {
                replace(&checkpoint, &live, |_| Ok(())).unwrap();
            }
            assert_eq!(name_of(&live).as_deref(), Some("new"));
            assert_eq!(names(root.path()), ["live"]);
        }
    }

    #[test]
    fn invalid_checkpoint_does_not_replace_the_store() {
        let root = tempfile::tempdir().unwrap();
        let live = root.path().join("live");
        let checkpoint = root.path().join("received");
        store(&live, "old");
        fs::create_dir(&checkpoint).unwrap();
        std::assert_matches!(replace(&checkpoint, &live, |_| Ok(())), Err(StoreError::NotAStore { .. }));
        assert_eq!(name_of(&live).as_deref(), Some("old"));
    }

    #[test]
    fn interrupted_removal_does_not_restore_the_store() {
        let root = tempfile::tempdir().unwrap();
        let live = root.path().join("live");
        store(&root.path().join("live.gone"), "old");
        recover(&live).unwrap();
        assert_eq!(names(root.path()), [""; 0]);
        store(&live, "x");
        remove(&live).unwrap();
        remove(&live).unwrap();
        assert_eq!(names(root.path()), [""; 0]);
    }
}
