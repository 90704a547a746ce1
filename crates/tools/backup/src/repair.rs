//! Adds the backups that the catalog lacks, from their manifests. It removes nothing, so it is safe during other commands.

use crate::chain::part_files;
use crate::format::fact::Fact;
use crate::format::manifest::Manifest;
use crate::{BackupJob, Catalog, Damage, Error, Id, Repository, Result, Summary};

/// What a repair did.
#[derive(Debug, Clone, Default)]
pub struct Repaired {
    /// The backups that it added, oldest first.
    pub added: Vec<Id>,
    /// The backups that have files but cannot be added, each with the reason.
    pub skipped: Vec<(Id, String)>,
    /// Missing and truncated parts of the added backups, which the catalog now shows.
    pub damage: Vec<Damage>,
}

impl Repository {
    /// Rebuilds the catalog. Needs no identity, and is safe to repeat.
    pub async fn repair(&self) -> Result<Repaired> {
        // A job is recorded before it has files, so in this order a running one is never taken for a lost one.
        let stored = self.stored().await?;
        let mut facts = self.facts().await?;
        let known = Catalog::new(facts.clone());
        let mut repaired = Repaired::default();
        let mut found = Vec::new();
        for id in stored {
            if known.tombstones.contains(&id) || known.backup(&id).is_ok_and(|backup| backup.summary.is_some()) {
                continue;
            }
            match self.inspect(&id).await {
                Ok(backup) => found.push(backup),
                Err(Error::Damaged(_)) if known.state(&id).is_some() => {}
                Err(error) => repaired.skipped.push((id, error.into_damage()?.to_string())),
            }
        }
        // Parents go first, so an interrupted repair leaves whole chains.
        found.sort_by_key(|(job, ..)| job.at);
        facts.extend(found.iter().map(|(job, ..)| Fact::Begun(job.clone())));
        let all = Catalog::new(facts);
        let mut added = Vec::new();
        for (job, summary, damage) in found {
            let id = job.id.clone();
            if let Some(parent) = job.parent.as_ref().filter(|_| all.chain(&id).is_err()) {
                repaired.skipped.push((id, format!("its parent {parent} is lost")));
                continue;
            }
            added.extend([Fact::Begun(job), Fact::Complete { id: id.clone(), summary }]);
            repaired.added.push(id);
            repaired.damage.extend(damage);
        }
        self.update_damage(&repaired.damage, &[]).await?;
        self.record(&added).await?;
        Ok(repaired)
    }

    /// The backups that have an intact manifest but are not in the catalog, oldest first. Writes nothing.
    pub async fn unlisted(&self) -> Result<Vec<BackupJob>> {
        // The order is that of a repair.
        let stored = self.stored().await?;
        let catalog = self.catalog().await?;
        let mut jobs = Vec::new();
        for id in stored {
            if catalog.state(&id).is_none() {
                match self.stored_manifest(&id).await {
                    Ok((manifest, _)) => jobs.push(manifest.job),
                    Err(Error::Damaged(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        jobs.sort_by_key(|job| job.at);
        Ok(jobs)
    }

    async fn stored_manifest(&self, id: &Id) -> Result<(Manifest, Summary)> {
        let path = Manifest::path(id);
        let file = self.get(&path, None).await?;
        let manifest = Manifest::decode(&file).map_err(|reason| Damage::new(&path, reason))?;
        if manifest.job.id != *id {
            return Err(Damage::new(&path, format!("it belongs to backup {}", manifest.job.id)).into());
        }
        let summary = manifest.summary(&file);
        Ok((manifest, summary))
    }

    async fn inspect(&self, id: &Id) -> Result<(BackupJob, Summary, Option<Damage>)> {
        let (manifest, summary) = self.stored_manifest(id).await?;
        let checked = self.check_present(id, &part_files(&manifest).collect::<Vec<_>>()).await;
        Ok((manifest.job, summary, checked.err().map(Error::into_damage).transpose()?))
    }
}
