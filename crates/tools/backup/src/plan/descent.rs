//! What a restore changes in the lineage of its cluster (`docs/internals/design/0055-history.md`).

use drover_client::{Ancestor, ClusterHistory, DEFAULT_KEYSPACE, Descent, Interval};

use super::pieces::Piece;
use crate::{BackupJob, Keyspaces, RestoreJob, Result};

/// The arguments of `Client::record_descent`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub ancestors: Vec<Ancestor>,
    pub ranges: Vec<(String, Interval)>,
}

/// Computes what the target cluster records in its lineage after restoring `pieces`. `own` is its lineage, and `found`
/// its current keyspaces.
pub fn of_restore(
    own: &ClusterHistory,
    found: &Keyspaces,
    backup: &BackupJob,
    job: &RestoreJob,
    pieces: &[Piece],
) -> Result<Record> {
    let source = backup.history()?;
    let is_foreign = !own.continues(&source);
    // Restoring the cluster's own backup normally needs no break, because watches see it as writes. A keyspace that was
    // dropped and recreated does need one, because watches never saw the drop as deletions.
    let is_recreated = |piece: &&Piece| {
        let stored = backup.keyspaces.iter().find(|one| Some(one.id) == piece.stored_in);
        let is_replaced = |name, id| found.get(name).is_some_and(|now| now.id != id);
        job.in_place.is_none()
            && stored.is_some_and(|one| piece.to_keyspace.as_ref() == Some(&one.name) && is_replaced(&one.name, one.id))
    };
    let range = |piece: &Piece| {
        (piece.to_keyspace.clone().unwrap_or_else(|| DEFAULT_KEYSPACE.to_owned()), piece.target.clone())
    };
    let ranges = pieces.iter().filter(|piece| is_foreign || is_recreated(piece)).map(range).collect();
    let is_whole =
        backup.is_whole() && job.keyspace.is_none() && job.to_keyspace.is_none() && job.target == Interval::all();
    let ancestors = if is_foreign && is_whole { source.bequeath(Descent::Restore, job.at) } else { Vec::new() };
    Ok(Record { ancestors, ranges })
}
