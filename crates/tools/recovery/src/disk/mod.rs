//! Reads and rewrites data directories. Recovery adds these entries to one:
//!
//! ```text
//! recovery.tmp/      copies of the log and the stores, and then the new files
//! RECOVERING         the plan, while it is being applied; the node refuses to start
//! RECOVERED          the plan, once it is applied
//! before-<cluster>/  the directory as it was before the recovery that created this cluster
//! ```

mod apply;
mod export;
mod files;
mod replay;
mod rewrite;
pub mod summary;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

pub use apply::{Recovered, apply};
use drover_datadir::{DirLock, Identity, keyspaces, offline};
use drover_types::{PhysicalMs, Timestamp};
pub use export::{export, release};
use replay::Replayer;

use crate::error::{RecoveryError, refused};
use crate::inspection::{Fault, Inspection};

const SCRATCH: &str = "recovery.tmp";

/// Summarizes the data directory of a stopped node, whose clock shows `now`. Blocks while it reads all rows.
///
/// # Errors
/// If the node runs, `root` is not a data directory, or the copies cannot be made. Damage is not an error.
pub fn inspect(root: &Path, now: PhysicalMs) -> Result<Inspection, RecoveryError> {
    let _lock = lock(root)?;
    offline::refuse_recovering(root)?;
    let inspected = summarize(root, &offline::identity(root)?, now);
    let removed = files::remove(&root.join(SCRATCH));
    inspected.and_then(|inspection| removed.map(|()| inspection)).map_err(failed(root))
}

fn summarize(root: &Path, identity: &Identity, now: PhysicalMs) -> io::Result<Inspection> {
    let mut replayer = Replayer::open(root)?;
    let keyspaces = keyspaces::read(root).unwrap_or_else(|error| {
        replayer.faults.push(Fault { group: None, message: format!("its keyspaces file is unusable: {error}") });
        Default::default()
    });
    let mut replicas = Vec::new();
    for (group, id) in replayer.replicas.clone() {
        if let Some(replayed) = replayer.replay(group)? {
            replicas.push(summary::of_replica(&replayed, id, &keyspaces)?);
        }
        files::remove(&replayer.copy_of(group))?;
    }
    let &Identity { cluster, node, store, .. } = identity;
    let fingerprint = files::fingerprint(root);
    let clock = Timestamp::new(now, 0);
    Ok(Inspection { cluster, node, store, fingerprint, clock, keyspaces, replicas, faults: replayer.faults })
}

/// Locks a data directory, and leaves no lock file in any other.
fn lock(root: &Path) -> Result<DirLock, RecoveryError> {
    let has = |name| root.join(name).try_exists().map_err(failed(root));
    if root.is_file() || !(has(offline::IDENTITY)? || has(offline::RECOVERING)?) {
        let why = format!("{} is not a data directory: it has no identity file", root.display());
        return Err(refused(why, "pass the directory of a surviving node"));
    }
    Ok(DirLock::acquire(root)?)
}

fn failed(root: &Path) -> impl Fn(io::Error) -> RecoveryError {
    |source| RecoveryError::Failed { root: root.to_owned(), source }
}
