//! The parent and the spans of a new backup, and the holds that it makes obsolete.

use bytes::Bytes;
use drover_client::{ClusterHistory, DEFAULT_KEYSPACE, Interval, Timestamp};
use drover_guards::{self as guards, Guard};

use crate::error::refuse;
use crate::format::lineage::RecordedLineage;
use crate::{Backup, BackupJob, Catalog, CreateOptions, Error, Holds, Id, Keyspace, Keyspaces, Result, State};

/// Keeps the catalog small and the parts large, however many routes there are.
const MAX_SPANS: usize = 64;

/// A full backup of the present, without its spans. It identifies the series of `options`.
pub fn draft(catalog: &Catalog, id: Id, of: ClusterHistory, now: Timestamp, options: &CreateOptions) -> BackupJob {
    let cluster = of.cluster.to_string();
    let range = options.range.clone();
    let known = catalog.backups().filter_map(|backup| backup.job.history.as_ref()).find(|known| known.of == of);
    let since = known.map_or(now, |known| known.since);
    // A bounded range has one series, whether or not the operator names `default`.
    let keyspace = options.keyspace.clone().filter(|name| name != DEFAULT_KEYSPACE || range == Interval::all());
    let history = of.id.is_some().then_some(RecordedLineage { of, since });
    BackupJob { keyspace, range, history, ..BackupJob::new(id, cluster, now) }
}

/// Whether an incremental backup can follow `parent`. If that has no lineage, only the hold tells its cluster from one
/// that was rebuilt under the same id.
pub fn can_extend(parent: &BackupJob, holds: &Holds) -> bool {
    holds.at.get(&parent.id.hold()).is_some_and(|at| *at <= parent.at) || !guards::on(Guard::BackupParentHeld)
}

/// The parent of an incremental backup at `at`.
pub fn parent<'a>(newest: Option<&'a Backup>, holds: &Holds, at: Timestamp) -> Result<&'a BackupJob> {
    let Some(Backup { job, .. }) = newest else {
        refuse!(
            "the repository has no complete backup of this cluster, keyspace and range; nothing was changed; \
             take a full backup"
        );
    };
    if !can_extend(job, holds) {
        refuse!(
            "the cluster has no hold for backup {}: it expired or was released, or the cluster was rebuilt; nothing was \
             changed; take a full backup, with a --hold that lasts until the next one",
            job.id
        );
    }
    if at <= job.at {
        refuse!("backup {} already reaches {}; nothing was changed; choose a later --at", job.id, job.at);
    }
    Ok(job)
}

/// Keeps one set of recipients in a chain, and keeps a forgotten flag from storing a cluster in plaintext.
pub fn check_recipients(catalog: &Catalog, new: &BackupJob, parent: Option<&BackupJob>) -> Result<()> {
    if new.recipients.is_empty() {
        check_plaintext(catalog.complete().map(|backup| &backup.job), &new.cluster)?;
    }
    match parent.filter(|parent| parent.recipients != new.recipients) {
        Some(parent) => Err(Error::OtherRecipients(encryption(parent))),
        None => Ok(()),
    }
}

/// Refuses a plaintext backup of a cluster that has an encrypted one among `others`.
pub fn check_plaintext<'a>(mut others: impl Iterator<Item = &'a BackupJob>, cluster: &str) -> Result<()> {
    if let Some(other) = others.find(|other| other.cluster == cluster && !other.recipients.is_empty()) {
        refuse!(
            "{}; nothing was changed; pass --recipient, or use another repository for plaintext",
            encryption(other)
        );
    }
    Ok(())
}

pub fn encryption(BackupJob { id, recipients, .. }: &BackupJob) -> String {
    match recipients.is_empty() {
        true => format!("backup {id} is not encrypted"),
        false => format!("backup {id} is encrypted to {}", recipients.join(", ")),
    }
}

/// The named keyspaces that a new job covers.
pub fn keyspaces(job: &BackupJob, found: &Keyspaces) -> Result<Vec<Keyspace>> {
    match job.keyspace.as_deref().filter(|_| !job.has_default()) {
        Some(name) => match found.get(name) {
            Some(Keyspace { served: Some(served), .. }) if job.range != Interval::all() => refuse!(
                "keyspace {name} serves {}, so a part of it could not be restored; nothing was changed; back up all of it",
                served.protocol
            ),
            Some(keyspace) => Ok(vec![keyspace.clone()]),
            None => refuse!("there is no keyspace {name}; nothing was changed; see `drover keyspace list`"),
        },
        None if job.is_whole() => Ok(found.named.clone()),
        None => Ok(Vec::new()),
    }
}

/// Why the versions since `job` do not describe the changes to its keys, if so. A backup of every keyspace needs no
/// versions for a drop, because it lists its keyspaces.
pub fn discontinuity(job: &BackupJob, found: &Keyspaces) -> Option<String> {
    match job.has_default() {
        true => (job.legacy_changes != found.legacy_changes)
            .then(|| "`drover keyspace legacy` has changed which keys `default` shows".to_owned()),
        false => dropped(job, found),
    }
}

/// Why the snapshot of `job` can no longer be read as it was, if so.
pub fn lost_snapshot(job: &BackupJob, found: &Keyspaces) -> Option<String> {
    discontinuity(job, found).or_else(|| dropped(job, found))
}

/// Names a keyspace with spans in `job` that no longer exists.
fn dropped(job: &BackupJob, found: &Keyspaces) -> Option<String> {
    let mut own = job.keyspaces.iter().filter(|one| !job.stores_in_default(one));
    let dropped = own.find(|one| found.get(&one.name).is_none_or(|now| now.id != one.id))?;
    Some(format!("keyspace {} was dropped", dropped.name))
}

/// Chooses the keys that divide `range` into spans, from the ascending starts of the routes.
pub fn splits(range: &Interval, mut starts: Vec<Bytes>) -> Vec<Bytes> {
    starts.retain(|start| start != range.start() && range.contains(start));
    let routes_per_span = (starts.len() + 1).div_ceil(MAX_SPANS);
    starts.into_iter().skip(routes_per_span - 1).step_by(routes_per_span).collect()
}

/// The holds of the backups in the series of `new` that can no longer become a parent, and of deleted backups.
pub fn obsolete_holds(catalog: &Catalog, new: &Backup, holds: &Holds) -> Vec<String> {
    let series = catalog.backups().filter(|old| old.job.same_series(&new.job));
    let obsolete = series.filter(|old| match old.state {
        State::Unfinished => false,
        State::Complete => old.order() < new.order(),
        State::Retired => true,
    });
    let ids = obsolete.map(|old| &old.job.id).chain(&catalog.tombstones);
    ids.map(Id::hold).filter(|name| holds.at.contains_key(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_routes_share_a_span() {
        let starts = |routes: u32| (1..routes).map(|n| n.to_be_bytes().to_vec().into()).collect();
        let spans = [1, 2, 64, 65, 10_000].map(|routes| splits(&Interval::all(), starts(routes)).len() + 1);
        assert_eq!(spans, [1, 2, 64, 33, 64]);
    }
}
