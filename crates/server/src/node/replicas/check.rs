//! Verifies a store's files on disk, to confirm or clear a suspected fault, or before a snapshot is sent.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use drover_fsm::FsmHandle;
use drover_guards::{self as guards, Guard};
use drover_mvcc::scrub::table::Table;
use drover_mvcc::scrub::{disk, manifest};
use drover_raftgroup::Group;
use drover_types::healing::Grade;

use crate::node::aside;

/// Leaves part of the disk's bandwidth to the Raft log.
const BYTES_PER_SECOND: f64 = 512e6;

/// A failed check of a file or directory.
pub(in crate::node) struct Failure {
    pub path: PathBuf,
    pub error: io::Error,
}

impl Failure {
    pub fn grade(&self) -> Grade {
        Grade::of(&self.error)
    }

    /// Reports it as a failure of the store.
    pub fn report(&self, fsm: &FsmHandle) -> String {
        let state = if self.grade() == Grade::Proof { "store is corrupt" } else { "store cannot be read" };
        let why = format!("{state}: {}: {}", self.path.display(), self.error);
        fsm.report_evidence(self.grade(), &why);
        why
    }
}

/// Verifies the live SST files that the error message `why` mentions, and then all others if `reads_all`.
pub(super) async fn verify_tables(fsm: &FsmHandle, why: &str, reads_all: bool) -> Result<(), Failure> {
    // Hold the store only to list its files. Holding it while they are read would delay the replica's removal.
    let list = || {
        let fsm = fsm.clone();
        aside(move || {
            fsm.with_store(|store| {
                let failed = |error| Failure { path: store.dir().to_owned(), error: io::Error::other(error) };
                store.table_files().map_err(failed)
            })
        })
    };
    loop {
        let tables = choose_tables(Vec::from_iter(list().await?), why, reads_all);
        let mut has_passed = tables.is_empty();
        for (path, bytes) in tables {
            let file = path.clone();
            match aside(move || verify_table(&file, bytes)).await {
                Ok(()) => has_passed = true,
                Err(error) if list().await?.contains_key(&path) => return Err(Failure { path, error }),
                // A compaction has deleted the file.
                Err(_) => {}
            }
        }
        if has_passed {
            return Ok(());
        }
    }
}

/// Selects and orders the files for [`verify_tables`]. If compactions have replaced all those that `why` mentions, it
/// selects the smallest file. A check that read nothing would clear a fault that still affects the whole disk.
fn choose_tables(mut tables: Vec<(PathBuf, usize)>, why: &str, reads_all: bool) -> Vec<(PathBuf, usize)> {
    let is_named = |path: &Path| path.file_name().is_some_and(|name| why.contains(&*name.to_string_lossy()));
    tables.sort_by_key(|(path, bytes)| (!is_named(path), *bytes));
    if !reads_all {
        let named = tables.partition_point(|(path, _)| is_named(path));
        tables.truncate(named.max(1));
    }
    tables
}

/// Verifies the live store's small files through a checkpoint in `scratch`, and returns its directory. Blocks.
pub(in crate::node) fn verify_control_files(fsm: &FsmHandle, scratch: &Path) -> Result<PathBuf, Failure> {
    fsm.with_store(|store| {
        let path = store.dir().to_owned();
        // The replica's directory holds `ACTIVE`.
        path.ancestors().take(2).for_each(disk::evict_control_files);
        match fsm.check_active().and_then(|()| manifest::verify(store, scratch)) {
            Ok(()) => Ok(path),
            Err(error) => Err(Failure { path, error }),
        }
    })
}

/// Verifies a file of a snapshot before it is sent. Otherwise the receiver would fail on damage that this node has not
/// found yet, and be blamed for it.
pub(super) async fn verify_snapshot_file(group: Option<Arc<Group>>, path: PathBuf) -> Result<(), String> {
    if !guards::on(Guard::SnapshotVerifiedAtSource) {
        return Ok(());
    }
    let fsm = group.ok_or("the replica is not running")?.fsm().clone();
    let known = fsm.failure().borrow().clone();
    known.map_or(Ok(()), Err)?;
    if path.extension().is_none_or(|extension| extension != "sst") {
        return Ok(());
    }
    let verify = move || {
        let verified = path.metadata().and_then(|found| verify_table(&path, found.len() as usize));
        verified.map_err(|error| Failure { path, error })
    };
    // Report outside the blocking task. A cancelled caller deletes the directory, and the resulting read error must not
    // count as a store failure.
    aside(verify).await.map_err(|failure| failure.report(&fsm))
}

fn verify_table(path: &Path, bytes: usize) -> io::Result<()> {
    let mut table = Table::open(path, bytes)?;
    while let bytes @ 1.. = table.verify_next()? {
        std::thread::sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_table_is_checked_in_place_of_a_failed_one_that_was_compacted() {
        let choose = |why, reads_all| {
            let live = [("1.sst", 30), ("2.sst", 10), ("3.sst", 20)].map(|(name, bytes)| (PathBuf::from(name), bytes));
            let chosen = choose_tables(live.into(), why, reads_all);
            Vec::from_iter(chosen.into_iter().map(|(path, _)| path.display().to_string()))
        };
        assert_eq!(choose("cannot read 1.sst", false), ["1.sst"]);
        assert_eq!(choose("cannot read 1.sst", true), ["1.sst", "2.sst", "3.sst"]);
        assert_eq!(choose("cannot read 9.sst", false), ["2.sst"]);
    }
}
