//! Gives a node an empty Raft log in place of one that it cannot trust.
//!
//! `REVERTED` exists from before the first change until after the last, so no release opens a replica in between.
//!
//! `raftlog/` may be a mount point, so the old files move to `raftlog/untrusted/<random>/`. If its volume was only
//! unmounted, the old log can reappear. So `log-id` and `raftlog/log-id` get the same line: the cluster id, a space and
//! that random number. A recovery replaces the log too, and voids the line by changing the cluster id.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use drover_guards::{Place, crash_point};
use drover_types::{ClusterId, GroupId, ReplicaId};

use crate::offline::{OUTDATED, REVERTED};
use crate::{RAFTLOG, REPLICAS, RecordState, ReplicaRecord, durable, owner, replicas};

const OLD_LOGS: &str = "untrusted";
/// Starts the name of a directory with a copy of the log, which a start could otherwise take for the new log.
const REWRITES: &str = "rewrite.";
const LOG_ID: &str = "log-id";

/// Durably records why no replica in `root` may open.
pub fn begin(root: &Path, evidence: &str) -> io::Result<()> {
    durable::write(&root.join(REVERTED), format!("{evidence}\n").as_bytes())
}

/// Records that no replica up to these numbers may ever open, and empties the closed log's directory.
pub fn set_aside(root: &Path, cluster: ClusterId, fences: &BTreeMap<GroupId, ReplicaId>) -> io::Result<()> {
    let records = fences.iter().map(|(&group, &id)| (group, ReplicaRecord { id, state: RecordState::Gone })).collect();
    durable::write(&root.join(REPLICAS), &replicas::encode(&records))?;
    crash_point(Place::RejoinFenced);
    let log = root.join(RAFTLOG);
    let id = rand::random::<u64>();
    let aside = log.join(OLD_LOGS).join(id.to_string());
    durable::create_dir_all(&aside)?;
    for entry in fs::read_dir(&log)?.collect::<io::Result<Vec<_>>>()? {
        // The transport's stamps stay, because they can still expose other nodes.
        if (!entry.file_type()?.is_dir() || entry.file_name().to_string_lossy().starts_with(REWRITES))
            && entry.file_name() != "STAMPS"
            && entry.file_name() != owner::FILE
        {
            fs::rename(entry.path(), aside.join(entry.file_name()))?;
        }
    }
    durable::sync_dir(&aside)?;
    let line = format!("{cluster} {id}\n");
    durable::write(&log.join(LOG_ID), line.as_bytes())?;
    durable::write(&root.join(LOG_ID), line.as_bytes())
}

/// Gives the open log a new id, so that no copy of it counts as the log from now on. `log` leads to its directory,
/// which is no longer at its usual path.
pub fn outdate_copies(root: &Path, cluster: ClusterId, log: &Path) -> io::Result<()> {
    let line = format!("{cluster} {}\n", rand::random::<u64>());
    // Until both files have the new line, the log has the old one too.
    let old = read_id(root)?.unwrap_or_default();
    durable::write(&log.join(LOG_ID), &[&old, line.as_bytes()].concat())?;
    durable::write(&root.join(LOG_ID), line.as_bytes())?;
    durable::write(&log.join(LOG_ID), line.as_bytes())
}

/// Allows new replicas. The new log must exist.
pub fn finish(root: &Path) -> io::Result<()> {
    crash_point(Place::RejoinOpened);
    if root.join(OUTDATED).try_exists()? {
        fs::remove_file(root.join(OUTDATED))?;
    }
    fs::remove_file(root.join(REVERTED))?;
    durable::sync_dir(root)
}

/// Whether the log in `root` is one that the node has already replaced, or an outdated copy.
pub fn is_superseded(root: &Path, cluster: ClusterId) -> io::Result<bool> {
    let Some(expected) = read_id(root)?.filter(|line| line.starts_with(cluster.to_string().as_bytes())) else {
        return Ok(false);
    };
    let found = read_id(&root.join(RAFTLOG))?.unwrap_or_default();
    Ok(!found.split_inclusive(|byte| *byte == b'\n').any(|line| line == expected))
}

fn read_id(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    durable::if_exists(fs::read(dir.join(LOG_ID)))
}

/// Deletes the logs that were set aside, if there are any.
pub fn delete_old(root: &Path) -> io::Result<()> {
    let old = root.join(RAFTLOG).join(OLD_LOGS);
    if old.try_exists()? { fs::remove_dir_all(old) } else { Ok(()) }
}
