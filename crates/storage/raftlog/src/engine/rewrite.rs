//! Replaces the files of a log with a copy of what is live in them.
//!
//! The copy is a complete log in a subdirectory, whose name says how far the replacement is:
//!
//! | subdirectory | state | after a crash |
//! |---|---|---|
//! | `rewrite.partial` | being written | It is deleted |
//! | `rewrite.complete` | durable | It is deleted if the old log still has its `DURABLE` file. Otherwise the old files are |
//! | `rewrite.moving` | the old files are gone | Its files move up, `DURABLE` last |
//!
//! Removing the old `DURABLE` is the commit point. An older release without rewrite support therefore sees either a
//! complete log or a missing one. If it continues with the old log, the copy is never used.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use drover_guards::{Place, crash_point};

use super::files::{SUFFIXES, numbered_files};
use super::{Change, LogEngine, mark, open};
use crate::error::{self, LogError};
use crate::options::LogOptions;
use crate::record::Records;

const PARTIAL: &str = "rewrite.partial";
const COMPLETE: &str = "rewrite.complete";
const MOVING: &str = "rewrite.moving";
/// How many bytes of entries one batch copies.
const BATCH_BYTES: usize = 4 << 20;

/// Writes the copy of `old`, which must not change meanwhile. A start ignores the copy until [`commit`].
pub fn copy(old: &dyn LogEngine, dir: &Path, options: &LogOptions) -> Result<(), LogError> {
    let partial = dir.join(PARTIAL);
    remove_tree(&partial).map_err(failed(dir))?;
    let copied = open(&partial, options).and_then(|new| copy_groups(old, &*new));
    // The disk may be full. A later attempt or start removes what this cannot.
    copied.inspect_err(|_| drop(remove_tree(&partial)))
}

fn copy_groups(old: &dyn LogEngine, new: &dyn LogEngine) -> Result<(), LogError> {
    let mut changes = Vec::new();
    let mut bytes = 0;
    for group in old.groups()? {
        let state = old.recover(group)?;
        let end = state.window.last.filter(|_| !state.window.is_empty()).map_or(0, |last| last.index + 1);
        let mut next = state.window.first;
        while next < end {
            let entries = old.read(group, next..end, BATCH_BYTES).map_err(|error| error.with_group(group))?;
            let records = Records::encode(&entries);
            next += entries.len() as u64;
            bytes += records.bytes();
            changes.push((group, Change::Append(records)));
            if bytes >= BATCH_BYTES {
                new.write(&std::mem::take(&mut changes))?;
                bytes = 0;
            }
        }
        changes.extend(state.vote.map(|vote| (group, Change::Vote(vote))));
        changes.push((group, Change::Window(state.window)));
    }
    new.write(&changes).map(drop)
}

/// Commits the rewrite, so that the copy replaces the log. [`finish`] moves the files once the old engine is closed.
pub fn commit(dir: &Path) -> Result<(), LogError> {
    let steps = || {
        fs::rename(dir.join(PARTIAL), dir.join(COMPLETE))?;
        sync(dir)?;
        crash_point(Place::LogRewriteCopied);
        absent_is_ok(fs::remove_file(dir.join(mark::NAME)))?;
        sync(dir)
    };
    steps().map_err(failed(dir))
}

/// Removes the copy after a failed [`commit`]. Returns whether the old log is still usable.
pub fn abandon(dir: &Path) -> bool {
    dir.join(mark::NAME).exists() && finish(dir).is_ok()
}

/// Whether `dir` has a copy that takes the place of a missing `DURABLE` file.
pub fn is_staged(dir: &Path) -> Result<bool, LogError> {
    let exists = |name| dir.join(name).try_exists().map_err(failed(dir));
    Ok(exists(COMPLETE)? || exists(MOVING)?)
}

/// Completes a committed rewrite, or removes the remains of any other. It can be repeated after a crash at any point.
pub fn finish(dir: &Path) -> Result<(), LogError> {
    let complete = dir.join(COMPLETE);
    let moving = dir.join(MOVING);
    let steps = || {
        remove_tree(&dir.join(PARTIAL))?;
        if dir.join(mark::NAME).try_exists()? {
            // Rename first, because a partly deleted copy must never look complete.
            for stale in [&complete, &moving] {
                if stale.try_exists()? {
                    fs::rename(stale, dir.join(PARTIAL))?;
                    sync(dir)?;
                    remove_tree(&dir.join(PARTIAL))?;
                }
            }
            return Ok(());
        }
        if complete.try_exists()? {
            for_each_file(dir, |path| fs::remove_file(path))?;
            sync(dir)?;
            crash_point(Place::LogRewriteCleared);
            fs::rename(&complete, &moving)?;
            sync(dir)?;
        }
        if moving.try_exists()? {
            for_each_file(&moving, |path| fs::rename(path, dir.join(path.file_name().unwrap_or_default())))?;
            sync(dir)?;
            crash_point(Place::LogRewriteMoved);
            fs::rename(moving.join(mark::NAME), dir.join(mark::NAME))?;
            sync(dir)?;
            remove_tree(&moving)?;
        }
        Ok(())
    };
    steps().map_err(failed(dir))
}

fn for_each_file(dir: &Path, step: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    SUFFIXES.iter().try_for_each(|suffix| numbered_files(dir, suffix)?.iter().try_for_each(|(_, path)| step(path)))
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    if dir.try_exists()? { fs::remove_dir_all(dir) } else { Ok(()) }
}

fn absent_is_ok(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn failed(dir: &Path) -> impl Fn(io::Error) -> LogError {
    move |error| LogError::io(error::Place::file(dir), "rewrite", error)
}
