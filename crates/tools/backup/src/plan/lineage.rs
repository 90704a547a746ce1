//! Which cluster's backups a restore or a standby uses, if a repository has those of several.
//!
//! A lineage is *replaced* when a promotion or a recovery took over the data of its last backup, and began its own
//! backups after that one. A lineage that kept taking backups is not replaced: it has writes that the descendant lacks.
//! If several lineages remain, the operator must choose, because the newest backup may come from a restore drill, or
//! from a newly founded, empty cluster.

use bytesize::ByteSize;
use drover_client::Timestamp;

use super::restore::dated;
use crate::error::refuse;
use crate::{Backup, BackupJob, Catalog, Result};

/// The complete backups of one lineage.
#[derive(Clone, Copy)]
struct Line<'a> {
    newest: &'a Backup,
    oldest: Timestamp,
}

impl Line<'_> {
    /// When this lineage's first backup was taken. If pruning has erased that, the earliest time still known.
    fn began(self) -> Timestamp {
        self.newest.job.history.as_ref().map_or(self.oldest, |history| history.since.min(self.oldest))
    }
}

/// Groups `backups` by lineage, newest first. `source` selects one lineage by its id, or all lineages of a cluster by
/// the cluster id.
fn lines<'a>(backups: impl Iterator<Item = &'a Backup>, source: Option<&str>) -> Vec<Line<'a>> {
    let mut lines: Vec<Line<'a>> = Vec::new();
    for backup in backups {
        match lines.iter_mut().find(|line| line.newest.job.same_lineage(&backup.job)) {
            Some(line) => line.oldest = backup.job.at,
            None => lines.push(Line { newest: backup, oldest: backup.job.at }),
        }
    }
    let Some(source) = source else { return lines };
    match lines.iter().find(|line| line.newest.job.source() == source) {
        Some(line) => vec![*line],
        None => lines.into_iter().filter(|line| line.newest.job.cluster == source).collect(),
    }
}

fn not_replaced<'a>(lines: &[Line<'a>]) -> Vec<Line<'a>> {
    let is_replaced = |old: &Line<'_>| lines.iter().any(|new| new.newest.job.replaces(&old.newest.job));
    let left: Vec<_> = lines.iter().filter(|line| !is_replaced(line)).copied().collect();
    // Two clusters may have restored each other's backups.
    if left.is_empty() { lines.to_vec() } else { left }
}

/// The flag that chooses each lineage, with the size of its newest chain.
fn choices(catalog: &Catalog, lines: &[Line<'_>]) -> String {
    let choice = |Line { newest: Backup { job, .. }, .. }: &Line<'_>| {
        let summaries = catalog.chain(&job.id).unwrap_or_default().into_iter().filter_map(|link| link.summary);
        let (rows, bytes) = summaries.fold((0, 0), |(rows, bytes), link| (rows + link.rows, bytes + link.bytes));
        let source = job.source();
        let size = ByteSize(bytes);
        let at = dated(job.at);
        format!("--source {source} for {rows} rows and {size} of cluster {}, as of {at}", job.cluster)
    };
    Vec::from_iter(lines.iter().map(choice)).join("; or ")
}

fn only<'a>(catalog: &Catalog, lines: &[Line<'a>], what: &str, source: Option<&str>) -> Result<Line<'a>> {
    let of = source.map(|source| format!(" of the source {source}")).unwrap_or_default();
    match &not_replaced(lines)[..] {
        [line] => Ok(*line),
        [] => refuse!(
            "the repository has no complete {what}{of}; nothing was changed; take one, or check the arguments against \
             `drover backup list`"
        ),
        several => refuse!(
            "the repository has backups of {} histories, and none has taken the place of all others; nothing was \
             changed; choose one with {}",
            several.len(),
            choices(catalog, several)
        ),
    }
}

/// The newest complete backup of the lineage that a restore uses.
pub fn choose<'a>(catalog: &'a Catalog, source: Option<&str>) -> Result<&'a Backup> {
    only(catalog, &lines(catalog.complete(), source), "backup", source).map(|line| line.newest)
}

/// Returns the backup that a standby should catch up to, with a warning if another cluster also writes to the
/// repository. An error says why the standby cannot follow. `applied` is the last backup that it applied; if there is
/// none, `begun` names the cluster whose backup it has started to apply.
///
/// The standby switches automatically to a lineage that has replaced its own.
pub fn follow<'a>(
    catalog: &'a Catalog,
    source: Option<&str>,
    applied: Option<&BackupJob>,
    begun: Option<&str>,
) -> Result<(&'a Backup, Option<String>)> {
    let of = |source| lines(catalog.complete().filter(|backup| backup.job.is_whole()), source);
    let lines = of(source);
    // Passing the applied backup's cluster id as `source` does not select a later lineage that reuses that id.
    let is_chosen = |applied: &BackupJob| {
        source
            .is_some_and(|source| source != applied.cluster || lines.iter().any(|it| it.newest.job.source() == source))
    };
    let last = match applied.filter(|applied| !is_chosen(applied)) {
        Some(applied) => applied,
        None => &only(catalog, &of(source.or(begun)), "backup of all keys", source.or(begun))?.newest.job,
    };
    let own = lines.iter().find(|line| line.newest.job.same_lineage(last)).copied();
    let last = own.map_or(last, |own| &own.newest.job);
    let mut others = not_replaced(&lines);
    others.retain(|Line { newest, .. }| {
        !newest.job.same_lineage(last) && own.is_none_or(|own| newest.job.at > own.oldest)
    });
    let all = || choices(catalog, &Vec::from_iter(own.into_iter().chain(others.iter().copied())));
    match (own, &others[..]) {
        (Some(own), []) => Ok((own.newest, None)),
        (None, []) => refuse!(
            "the repository has no complete backup of all keys of cluster {}; nothing was changed; see `drover backup list`",
            last.cluster
        ),
        (_, [next]) if next.newest.job.replaces(last) => Ok((next.newest, None)),
        (Some(own), _) if others.iter().all(|other| other.began() < last.at) => {
            let flags =
                std::iter::once(&own).chain(&others).map(|line| format!("--source {}", line.newest.job.source()));
            let flags = Vec::from_iter(flags).join(" or ");
            let warning = format!(
                "several clusters write backups to the repository, and the standby follows the first; choose one with {flags}"
            );
            Ok((own.newest, Some(warning)))
        }
        _ => refuse!(
            "the standby has stopped following, because the newest backups are of another history than its data, such \
             as a cluster that was restored or founded again; nothing was changed; choose one with {}",
            all()
        ),
    }
}
