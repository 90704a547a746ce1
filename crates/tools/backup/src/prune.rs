//! Retires backups and deletes the files and facts that nothing needs.

use std::collections::BTreeSet;

use drover_guards::{self as guards, Guard};

use crate::error::refuse;
use crate::format::fact::Fact;
use crate::{BackupJob, Catalog, Id, Repository, Result, Retention, State};

/// What a prune did, or would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pruned {
    pub retired: Vec<Id>,
    /// The backups whose files were deleted. An earlier prune may have retired them.
    pub deleted: Vec<Id>,
    /// Retired backups whose files stay, each with a job that needs them.
    pub kept: Vec<(Id, Id)>,
    /// The size of the deleted files.
    pub bytes: u64,
}

impl Repository {
    /// Applies `retention` to the series of `only`, or else to all. With read access, this is a dry run. It is safe to
    /// repeat after an error.
    pub async fn prune(&self, retention: &Retention, only: Option<&BackupJob>) -> Result<Pruned> {
        let mut catalog = self.catalog().await?;
        let mut pruned = Pruned { retired: retention.select(&catalog, only)?, ..Pruned::default() };
        self.check_successors(&catalog, &pruned.retired).await?;
        if self.is_read_only {
            pruned.retired.iter().for_each(|id| catalog.advance(id, State::Retired));
        } else {
            self.record(&pruned.retired.iter().cloned().map(Fact::Retired).collect::<Vec<_>>()).await?;
            catalog = self.catalog().await?;
        }
        let noted = &catalog.retired() | &catalog.tombstones;
        // A listing is not atomic: it may show another prune's retirement, yet miss a job that began before that.
        if !self.is_read_only && guards::on(Guard::PruneReadsTwice) {
            catalog = self.catalog().await?;
        }
        let needed = catalog.needed(&noted);
        for id in self.stored().await?.intersection(&noted) {
            if let Some(&user) = needed.get(id) {
                pruned.kept.push((id.clone(), user.clone()));
                continue;
            }
            let files = self.files(id).await?;
            pruned.bytes += files.values().sum::<u64>();
            pruned.deleted.push(id.clone());
            if !self.is_read_only {
                self.delete(id, files.into_keys().collect()).await?;
            }
        }
        if !self.is_read_only {
            let deleted: BTreeSet<_> = noted.iter().filter(|id| !needed.contains_key(id)).collect();
            let mut gone = catalog.damage.clone();
            gone.retain(|damage| deleted.iter().any(|id| damage.is_in(id)));
            self.update_damage(&[], &gone).await?;
            self.forget(&catalog.obsolete(self.facts().await?, &deleted)).await?;
            self.forget_milestones(&catalog).await?;
            if !pruned.retired.is_empty() || !pruned.deleted.is_empty() {
                self.delete_shared_jobs(&deleted).await?;
            }
        }
        Ok(pruned)
    }

    /// Refuses to retire complete backups in favour of one that lacks a file or has a damaged one.
    async fn check_successors(&self, catalog: &Catalog, retiring: &[Id]) -> Result<()> {
        let complete: Vec<_> = retiring.iter().filter_map(|id| catalog.usable(Some(id)).ok()).collect();
        // A hidden range may be the plain range of the backups before an upgrade.
        let replaces =
            |new: &BackupJob, old: &BackupJob| new.same_series(old) || (old.bounds.is_none() && new.extends(old));
        // An abandoned lineage has no successor, and may be damaged.
        for newest in catalog.series().into_iter().filter(|newest| !retiring.contains(&newest.job.id)) {
            if complete.iter().any(|old| replaces(&newest.job, &old.job))
                && let Some(damage) = self.find_gap(catalog, &newest.job.id).await?
            {
                refuse!(
                    "the newest backup cannot be restored: {damage}; nothing was changed; take a full backup first"
                );
            }
        }
        Ok(())
    }
}
