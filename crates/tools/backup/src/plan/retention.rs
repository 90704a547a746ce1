//! Which backups to retire, and whose files must stay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::error::refuse;
use crate::format::fact::Fact;
use crate::{BackupJob, Catalog, Id, Result, State};

/// How many deleted backups keep their retirement. It stops a suspended runner, and keeps the backup retired if the
/// journal orders the removal of its facts before their addition. Older additions have long been compacted.
const TOMBSTONES: usize = 1_000;

/// What a prune retires. The newest complete backup of each series stays, unless its lineage is abandoned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Retention {
    /// Keep this many complete backups of each series. An incremental backup that only closes a chain is not counted.
    Last(u32),
    /// Keep the backups whose snapshot is at most `age` old.
    For { age: Duration, now_unix_ms: u64 },
    /// End one unfinished backup or restore, or retire all backups of the lineage with this [`BackupJob::source`].
    Abandon(Id),
}

impl Retention {
    /// The jobs to retire, oldest first: in the series of `only`, or else in all.
    pub(crate) fn select(&self, catalog: &Catalog, only: Option<&BackupJob>) -> Result<Vec<Id>> {
        let (count, since_ms) = match self {
            Retention::Last(count) => (*count, u128::MAX),
            Retention::For { age, now_unix_ms } => (1, u128::from(*now_unix_ms).saturating_sub(age.as_millis())),
            Retention::Abandon(id) => match catalog.state(id) {
                Some(State::Unfinished) => return Ok(vec![id.clone()]),
                Some(State::Retired) => return Ok(Vec::new()),
                Some(State::Complete) => {
                    refuse!("{id} is complete; nothing was changed; delete backups with --keep-last or --keep-for")
                }
                None => return catalog.backups_of_source(id),
            },
        };
        // Each series with one of its jobs, its rank so far, and its last backup so far.
        let mut ranks: Vec<(&BackupJob, u32, Option<&BackupJob>)> = Vec::from_iter(only.map(|job| (job, 0, None)));
        let mut retired = Vec::new();
        let mut series_of_parents = BTreeMap::<&Id, usize>::new();
        for job in catalog.complete().map(|backup| &backup.job) {
            // An upgrade hides the range, so a plaintext range matches a hidden one only through the parent link.
            let known = series_of_parents.remove(&job.id);
            let series = match known.or_else(|| ranks.iter().position(|(first, ..)| first.same_series(job))) {
                Some(series) => series,
                None if only.is_some() => continue,
                None => {
                    ranks.push((job, 0, None));
                    ranks.len() - 1
                }
            };
            series_of_parents.extend(job.parent.iter().map(|parent| (parent, series)));
            let (_, rank, later) = &mut ranks[series];
            if *rank >= count.max(1) && u128::from(job.at.physical().unix_ms()) < since_ms {
                retired.push(job.id.clone());
            }
            let closes_chain = job.parent.is_some() && later.is_some_and(|later| later.at == job.at);
            *rank += u32::from(!closes_chain);
            *later = Some(job);
        }
        retired.reverse();
        Ok(retired)
    }
}

impl Catalog {
    /// The backups of a lineage that are not retired, oldest first.
    fn backups_of_source(&self, id: &Id) -> Result<Vec<Id>> {
        let source = id.to_string();
        let series = self.series();
        // The backups from before an upgrade belong to the upgraded lineage, and not to its cluster's id.
        let is_selected = |job: &BackupJob| {
            let owner = series.iter().find(|newest| newest.job.history.is_some() && newest.job.same_lineage(job));
            owner.map_or(job, |newest| &newest.job).source() == source
        };
        let (own, others): (Vec<_>, Vec<_>) = self.backups().partition(|backup| is_selected(&backup.job));
        if own.is_empty() {
            refuse!("the repository has no backup or restore {id}; nothing was changed; see `drover backup list`");
        }
        if others.iter().all(|backup| backup.state != State::Complete) {
            refuse!("no other source has a complete backup; nothing was changed; back up the cluster that stays first");
        }
        Ok(own.iter().filter(|backup| backup.state != State::Retired).map(|backup| backup.job.id.clone()).collect())
    }

    /// Selects the facts that nothing needs once the files of the `deleted` backups are gone.
    pub(crate) fn obsolete(&self, mut facts: Vec<Fact>, deleted: &BTreeSet<&Id>) -> Vec<Fact> {
        let expired: BTreeSet<_> = self.tombstones.iter().rev().skip(TOMBSTONES).collect();
        facts.retain(|fact| match fact {
            Fact::Begun(BackupJob { id, .. }) | Fact::Complete { id, .. } => deleted.contains(id),
            Fact::Retired(id) => deleted.contains(id) && expired.contains(id),
            Fact::RestoreProgress { id, .. } => self.state(id) > Some(State::Unfinished),
            // These fence a suspended restore, however late it wakes.
            Fact::RestoreBegun(_) | Fact::RestoreComplete(_) => false,
        });
        facts
    }

    /// The ids of the retired backups.
    pub fn retired(&self) -> BTreeSet<Id> {
        self.backups().filter(|backup| backup.state == State::Retired).map(|backup| backup.job.id.clone()).collect()
    }

    /// The backups whose files must stay, each with a job that needs them: an unfinished restore, or a backup that is
    /// not in `retired`.
    pub fn needed(&self, retired: &BTreeSet<Id>) -> BTreeMap<&Id, &Id> {
        let live = self.backups().rev().map(|backup| &backup.job.id).filter(|id| !retired.contains(id));
        let restores = self.open_restores().map(|restore| (&restore.job.backup, &restore.job.id));
        let mut needed = BTreeMap::new();
        for (backup, user) in live.map(|id| (id, id)).chain(restores) {
            let mut next = Some(backup);
            while let Some(id) = next.filter(|id| !needed.contains_key(id)) {
                needed.insert(id, user);
                next = self.backup(id).ok().and_then(|backup| backup.job.parent.as_ref());
            }
        }
        needed
    }
}
