//! Exports the writes on the losing side of a fork from a data directory, and later deletes the forked replicas' files.
//!
//! An export copies the files and runs a recovery on the copy, with this node as the only survivor. The result is a
//! one-node cluster, so every tool and port can read it. The node may keep running during the export, because it never
//! reopens the files of a forked replica.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Duration;

use drover_datadir::offline::{self, GROUPS, IDENTITY, RAFTLOG, REPLICAS};
use drover_datadir::untrusted::Untrusted;
use drover_datadir::{durable, keyspaces};
use drover_types::{GroupId, PhysicalMs, ReplicaId};

use super::{apply, failed, files, inspect, lock};
use crate::error::{RecoveryError, refused};
use crate::plan::Plan;
use crate::planning::{PlanOptions, plan};

/// Creates the data directory `to` from the forked replicas in `root` or, if there are none, from all replicas of that
/// stopped node. Returns the plan that describes it. Blocks while it reads all rows.
///
/// # Errors
/// If `to` exists, no replica is usable, or the disk fails. `root` is never changed.
pub fn export(root: &Path, to: &Path, now: PhysicalMs) -> Result<Plan, RecoveryError> {
    offline::identity(root)?;
    let untrusted = Untrusted::open(root).map_err(failed(root))?;
    let forks = untrusted.forks();
    let _lock = if forks.is_empty() { Some(lock(root)?) } else { None };
    if to.symlink_metadata().is_ok() {
        return Err(refused(format!("{} exists", to.display()), "name a new directory"));
    }
    let inside = fs::canonicalize(root).map_err(failed(root))?;
    if std::path::absolute(to).is_ok_and(|to| [GROUPS, RAFTLOG].iter().any(|name| to.starts_with(inside.join(name)))) {
        return Err(refused(format!("{} is among the files to copy", to.display()), "name another directory"));
    }
    DirBuilder::new().mode(0o700).create(to).map_err(failed(to))?;
    let exported = copy(root, &untrusted, &forks, to).map_err(failed(to)).and_then(|()| recover_alone(to, now));
    if exported.is_err() {
        files::remove(to).map_err(failed(to))?;
    }
    exported
}

fn copy(root: &Path, untrusted: &Untrusted, forks: &[(GroupId, ReplicaId, String)], to: &Path) -> io::Result<()> {
    let mut names = vec![IDENTITY];
    // Skip the node's keyspaces file if the catalog group has forked, because the file may now reflect the winning
    // history.
    names.extend(forks.iter().all(|(group, ..)| *group != GroupId::DEFAULT).then_some(keyspaces::FILE));
    names.extend([REPLICAS, RAFTLOG, GROUPS].into_iter().filter(|_| forks.is_empty()));
    for name in names.into_iter().filter(|name| root.join(name).exists()) {
        files::checkpoint(&root.join(name), &to.join(name))?;
    }
    let mut copied = BTreeSet::new();
    // If a group has several forks, export only the oldest. The next can be exported after `release` has deleted that
    // one.
    for (group, replica, _) in forks.iter().filter(|(group, ..)| copied.insert(*group)) {
        files::checkpoint(&untrusted.files(*group, *replica), &to.join(GROUPS).join(group.to_string()))?;
    }
    Ok(())
}

fn recover_alone(root: &Path, now: PhysicalMs) -> Result<Plan, RecoveryError> {
    let options = PlanOptions { accept_empty: true, ..PlanOptions::new(Duration::ZERO) };
    let plan = plan(&[inspect(root, now)?], options)?;
    files::remove(&apply(&plan, root)?.old_files).map_err(failed(root))?;
    Ok(plan)
}

/// Deletes the files of the forked replicas that [`export`] reads, and returns their groups. The node may run.
///
/// # Errors
/// If `root` is not a data directory, or the disk fails. It is safe to repeat.
pub fn release(root: &Path) -> Result<Vec<GroupId>, RecoveryError> {
    offline::identity(root)?;
    let delete = || -> io::Result<Vec<GroupId>> {
        let untrusted = Untrusted::open(root)?;
        let mut forks = untrusted.forks();
        forks.dedup_by_key(|(group, ..)| *group);
        for (group, replica, _) in &forks {
            let dir = untrusted.files(*group, *replica);
            files::remove(&dir)?;
            dir.parent().map_or(Ok(()), durable::sync_dir)?;
        }
        Ok(forks.into_iter().map(|(group, ..)| group).collect())
    };
    delete().map_err(|source| RecoveryError::Unreleased { root: root.to_owned(), source })
}
