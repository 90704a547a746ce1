//! Finds and verifies the files of a chain.

use std::collections::{BTreeSet, VecDeque};

use futures::{StreamExt, stream};
use object_store::path::Path;

use crate::format::check;
use crate::format::encryption::UNDECRYPTABLE;
use crate::format::manifest::{Manifest, PartEntry};
use crate::format::part::{self, Part};
use crate::{Backup, Catalog, Damage, Error, Id, Progress, Repository, Result, State};

/// How many parts `verify` reads at once.
const VERIFY_PARALLEL: usize = 4;

/// How many backups of a chain [`Repository::find_gap`] checks again.
const RECHECKS: usize = 16;

/// The backups whose files this process has found present, the least recently checked first. A schedule would
/// otherwise take longer for each backup than for the one before.
#[derive(Default)]
pub(crate) struct Checked(VecDeque<Id>);

impl Checked {
    /// The backups of `chain` that were never checked, and the [`RECHECKS`] whose check is the oldest.
    fn due<'a>(&mut self, mut chain: Vec<&'a Backup>) -> Vec<&'a Backup> {
        let links: BTreeSet<_> = chain.iter().map(|backup| &backup.job.id).collect();
        self.0.retain(|id| links.contains(id));
        self.0.drain(..RECHECKS.min(self.0.len()));
        let recent: BTreeSet<_> = self.0.iter().collect();
        chain.retain(|backup| !recent.contains(&backup.job.id));
        chain
    }
}

/// A part that a manifest names.
#[derive(Debug, Clone)]
pub(crate) struct PartFile {
    pub path: Path,
    pub entry: PartEntry,
}

/// The result of reading a whole chain.
#[derive(Debug, Clone)]
pub struct Verified {
    pub id: Id,
    /// From the full backup to `id`.
    pub chain: Vec<Id>,
    pub parts: u64,
    pub rows: u64,
    pub bytes: u64,
    /// Empty if the backup is intact.
    pub damage: Vec<Damage>,
    /// Whether it is encrypted and there was no identity, so that its rows were not decoded.
    pub checksums_only: bool,
    /// The damage that the catalog shows, but that is gone.
    cleared: Vec<Damage>,
    /// Whether the catalog already shows this result. See [`Repository::record_verified`].
    pub is_recorded: bool,
}

pub(crate) fn part_files(manifest: &Manifest) -> impl Iterator<Item = PartFile> {
    let path = |entry: &PartEntry| part::path(&manifest.job.id, entry.span, entry.number);
    manifest.parts.iter().map(move |entry| PartFile { path: path(entry), entry: entry.clone() })
}

impl Repository {
    pub(crate) async fn manifest(&self, backup: &Backup) -> Result<Manifest> {
        let path = Manifest::path(&backup.job.id);
        let damage = |reason: String| Damage::new(&path, reason);
        let summary = backup.summary.ok_or_else(|| damage("the catalog lacks its checksum".to_owned()))?;
        let file = self.get(&path, None).await?;
        check(&file, summary.manifest_checksum).map_err(damage)?;
        match Manifest::decode(&file).map_err(damage)? {
            manifest if manifest.job == backup.job.stored() => Ok(manifest),
            _ => Err(damage("it disagrees with the catalog".to_owned()).into()),
        }
    }

    /// Reads and checks a whole part.
    pub(crate) async fn part(&self, path: &Path) -> Result<Part> {
        let file = self.get(path, None).await?;
        let identities = self.identities.clone();
        let part = tokio::task::spawn_blocking(move || Part::decode(file, &identities)).await?;
        Ok(part.map_err(|reason| Damage::new(path, reason))?)
    }

    /// Checks that parts of a backup exist and have their sizes, without reading them.
    pub(crate) async fn check_present(&self, id: &Id, parts: &[PartFile]) -> Result<()> {
        let files = self.files(id).await?;
        for PartFile { path, entry } in parts {
            let size = files.get(path).ok_or_else(|| Damage::new(path, "it is missing"))?;
            entry.check_size(*size).map_err(|reason| Damage::new(path, reason))?;
        }
        Ok(())
    }

    /// Looks for recorded damage, or a missing or truncated file, in the chain of a complete backup. Reads no part.
    pub(crate) async fn find_gap(&self, catalog: &Catalog, id: &Id) -> Result<Option<Damage>> {
        if let Some(Damage { file, reason }) = catalog.damage(id).first() {
            let reason = format!("{reason} (if you have replaced it, run `drover backup verify REPO`)");
            return Ok(Some(Damage::new(file, reason)));
        }
        let checked = async {
            let due = self.checked.lock().due(catalog.chain(id)?);
            for backup in due {
                let parts: Vec<_> = part_files(&self.manifest(backup).await?).collect();
                self.check_present(&backup.job.id, &parts).await?;
                self.checked.lock().0.push_back(backup.job.id.clone());
            }
            Ok(None)
        };
        match checked.await {
            // Files that a prune has deleted meanwhile are not damage.
            Err(Error::Damaged(damage)) => {
                Ok((self.catalog().await?.state(id) == Some(State::Complete)).then_some(damage))
            }
            other => other,
        }
    }

    /// Reads every row of a backup and its ancestors. The default is the newest complete backup.
    pub async fn verify(&self, id: Option<&Id>, progress: &Progress) -> Result<Verified> {
        let catalog = self.catalog().await?;
        let id = catalog.usable(id)?.job.id.clone();
        let chain = catalog.chain(&id)?;
        let checksums_only = self.identities.is_empty() && !chain[0].job.recipients.is_empty();
        if !checksums_only {
            self.identities.check(&chain[0].job)?;
        }
        let mut files = Vec::new();
        let mut damage = Vec::new();
        for backup in &chain {
            let read = self.manifest(backup).await.and_then(|manifest| {
                files.extend(part_files(&manifest));
                if !checksums_only {
                    manifest.read_settings(&self.identities)?;
                }
                Ok(())
            });
            damage.extend(read.err().map(Error::into_damage).transpose()?);
        }
        let parts = files.len() as u64;
        let bytes = files.iter().map(|file| file.entry.bytes).sum();
        let rows = files.iter().map(|file| file.entry.rows).sum();
        progress.update(|status| status.total = bytes);
        let mut results = stream::iter(files).map(|file| self.verify_part(file, progress)).buffered(VERIFY_PARALLEL);
        while let Some(result) = results.next().await {
            damage.extend(result.err().map(Error::into_damage).transpose()?);
        }
        if !damage.is_empty() {
            // Files that a prune has deleted meanwhile are not damage.
            self.catalog().await?.usable(Some(&id))?;
        }
        let recorded = catalog.damage(&id);
        if checksums_only {
            damage.extend(recorded.iter().copied().filter(|old| old.reason.starts_with(UNDECRYPTABLE)).cloned());
        }
        let cleared: Vec<_> = recorded.iter().copied().filter(|old| !damage.contains(old)).cloned().collect();
        let is_recorded = cleared.is_empty() && recorded.len() == damage.len();
        let chain = chain.iter().map(|backup| backup.job.id.clone()).collect();
        Ok(Verified { id, chain, parts, rows, bytes, damage, checksums_only, cleared, is_recorded })
    }

    /// Makes the catalog show the result of [`Repository::verify`], which itself needs only read access.
    pub async fn record_verified(&self, verified: &Verified) -> Result<()> {
        self.update_damage(&verified.damage, &verified.cleared).await
    }

    async fn verify_part(&self, PartFile { path, entry }: PartFile, progress: &Progress) -> Result<()> {
        let part = self.part(&path).await;
        progress.update(|status| {
            status.done += entry.bytes;
            status.rows += entry.rows;
        });
        if part?.entry == entry { Ok(()) } else { Err(Damage::new(&path, "it disagrees with the manifest").into()) }
    }
}
