//! Reads and writes the catalog and the files of a repository.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_journal::{Journal, Op, Options, Set, Snapshot, Store};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use serde::Serialize;

use crate::chain::Checked;
use crate::format::bounds::Opened;
use crate::format::fact::Fact;
use crate::format::note::Note;
use crate::format::shared::{Milestone, SliceId, SliceResult};
use crate::location::modes;
use crate::{Catalog, Damage, Error, Id, Identities, Location, Result, State, Tally};

const NAMESPACE: &str = "catalog";
const FACTS: Set<Fact> = Set::new("facts");
const NOTES: Set<Note> = Set::new("notes");
const MILESTONES: Set<Milestone> = Set::new("milestones");
const UNDECODABLE: &str = "the catalog, which a newer release may have written,";
/// Keeps a write below the journal's size limit.
const WRITE_BYTES: usize = drover_journal::limits::MAX_BATCH_BYTES / 4;
/// A reader syncs whenever it reads the catalog, so it needs no listings in between.
const READER_SYNC_INTERVAL: Duration = Duration::from_secs(86_400);
/// The pauses between the attempts to upload a file.
const PUT_BACKOFF_MS: [u64; 3] = [100, 500, 2_000];

/// What a process may do to a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Write nothing at all.
    Read,
    /// Change a repository that exists.
    Write,
    /// Also create it.
    Create,
    /// Change a repository that exists, but may have lost its catalog.
    Repair,
}

/// What the runners of a restore have finished.
#[derive(Debug, Default)]
pub(crate) struct Milestones {
    pub is_prepared: bool,
    pub slices: BTreeMap<SliceId, SliceResult>,
    pub is_counted: bool,
}

/// An open repository. Clones share it.
#[derive(Clone)]
pub struct Repository {
    name: String,
    directory: Option<PathBuf>,
    is_remote: bool,
    objects: Arc<dyn ObjectStore>,
    journal: Journal,
    pub(crate) is_read_only: bool,
    pub(crate) identities: Identities,
    opened: Arc<Mutex<Opened>>,
    pub(crate) checked: Arc<Mutex<Checked>>,
}

impl Repository {
    pub async fn open(location: &Location, access: Access) -> Result<Self> {
        let store = location.store(access == Access::Create)?;
        let options = Options::default();
        let options = if access == Access::Read { options.sync_interval(READER_SYNC_INTERVAL) } else { options };
        let opened = Self::on(store, location.to_string(), access, options).await?;
        let directory = location.directory();
        if let Some(root) = directory.as_deref().filter(|_| access != Access::Read) {
            modes::protect(root);
        }
        Ok(Self { is_remote: directory.is_none(), directory, ..opened })
    }

    /// The location, however a command spelled it.
    pub(crate) fn canonical_name(&self) -> String {
        let path = self.directory.as_ref().and_then(|path| path.canonicalize().ok());
        path.map_or_else(|| self.name.clone(), |path| path.display().to_string())
    }

    pub(crate) async fn on(store: Store, name: String, access: Access, options: Options) -> Result<Self> {
        let objects = Arc::clone(store.objects());
        let action = format!("open {name}");
        let has = |prefix: &str| {
            let mut files = objects.list(Some(&prefix.into()));
            async move { files.try_next().await.map(|first| first.is_some()) }
        };
        let failed = |error: object_store::Error| Error::store(&action, &error);
        if !has(NAMESPACE).await.map_err(failed)? && access != Access::Create {
            if !has("data").await.map_err(failed)? {
                return Err(Error::Store(format!("{name} is not a backup repository; a full backup makes a new one")));
            }
            if access != Access::Repair {
                return Err(Error::Store(format!(
                    "{name} has lost its {NAMESPACE}/; rebuild it with `drover backup repair REPO`"
                )));
            }
        }
        let is_read_only = access == Access::Read;
        let journal = Journal::open(store, NAMESPACE, options.read_only(is_read_only)).await;
        let journal = journal.map_err(|error| match Error::store(&action, &error) {
            Error::Store(why) if why.contains("is damaged") => Error::Store(format!(
                "{why}; or move {NAMESPACE}/ out of the repository, and rebuild it with `drover backup repair REPO`"
            )),
            other => other,
        })?;
        Ok(Self {
            name,
            directory: None,
            is_remote: false,
            objects,
            journal,
            is_read_only,
            identities: Identities::default(),
            opened: Arc::default(),
            checked: Arc::default(),
        })
    }

    /// Decrypts backups with these identities.
    #[must_use]
    pub fn decrypt_with(self, identities: Identities) -> Self {
        Self { identities, opened: Arc::default(), ..self }
    }

    /// Compacts the catalog if that is due, and closes it. An error loses nothing.
    pub async fn close(self) -> Result<()> {
        let compacted = if self.is_read_only { Ok(0) } else { self.journal.compact().await };
        self.journal.close().await;
        compacted.map(drop).map_err(|error| self.failed("compact", "the catalog", &error))
    }

    fn failed(&self, verb: &str, what: impl std::fmt::Display, error: &(dyn std::error::Error + 'static)) -> Error {
        Error::store(&format!("{verb} {what} in {}", self.name), error)
    }

    async fn flush(&self) -> Result<Snapshot> {
        self.journal.flush().await.map_err(|error| self.failed("read", "the catalog", &error))
    }

    /// Reads the catalog, with every fact that any process recorded before this call.
    pub async fn catalog(&self) -> Result<Catalog> {
        let snapshot = self.flush().await?;
        let decoded = FACTS.members(&snapshot).and_then(|facts| Ok((facts, NOTES.members(&snapshot)?)));
        let (mut facts, notes) = decoded.map_err(|error| self.failed("decode", UNDECODABLE, &error))?;
        if self.identities.is_empty() {
            return Ok(Catalog::new(facts).with_notes(notes));
        }
        self.opened.lock().open_backups(&mut facts, &self.identities);
        let mut catalog = Catalog::new(facts).with_notes(notes);
        catalog.open_restore_bounds(&self.identities);
        Ok(catalog)
    }

    /// Like [`Repository::catalog`], with the progress of the unfinished jobs. That costs a listing for each such backup.
    pub async fn catalog_with_progress(&self) -> Result<Catalog> {
        let mut catalog = self.catalog().await?;
        let restores: Vec<Id> = catalog.open_restores().map(|restore| restore.job.id.clone()).collect();
        for id in restores {
            let slices = self.milestones(&id, false).await?.slices;
            catalog.raise_rows(id, slices.values().map(|result| Tally::of_counts(&result.outcomes).written()).sum());
        }
        let backups: Vec<Id> =
            catalog.backups().filter(|one| one.state == State::Unfinished).map(|one| one.job.id.clone()).collect();
        for id in backups {
            let bytes: u64 = self.files(&id).await?.values().sum();
            catalog.stored_bytes.insert(id, bytes);
        }
        Ok(catalog)
    }

    pub(crate) async fn facts(&self) -> Result<Vec<Fact>> {
        FACTS.members(&self.flush().await?).map_err(|error| self.failed("decode", UNDECODABLE, &error))
    }

    /// Whether a job was retired or a restore completed. Unless `fresh`, the answer may be a sync interval old.
    pub(crate) async fn has_ended(&self, id: &Id, fresh: bool) -> Result<bool> {
        let snapshot = if fresh { self.flush().await? } else { self.journal.snapshot() };
        let has = |fact: Fact| FACTS.contains(&snapshot, &fact).map_err(|why| self.failed("read", "the catalog", &why));
        Ok(has(Fact::Retired(id.clone()))? || has(Fact::RestoreComplete(id.clone()))?)
    }

    pub(crate) async fn record(&self, facts: &[Fact]) -> Result<()> {
        self.write(facts, |fact| FACTS.add(fact)).await
    }

    pub(crate) async fn forget(&self, facts: &[Fact]) -> Result<()> {
        self.write(facts, |fact| FACTS.remove(fact)).await
    }

    pub(crate) async fn note(&self, notes: &[Note]) -> Result<()> {
        self.write(notes, |note| NOTES.add(note)).await
    }

    /// Unless `fresh`, the answer is as old as the last read of the catalog.
    pub(crate) async fn milestones(&self, restore: &Id, fresh: bool) -> Result<Milestones> {
        let snapshot = if fresh { self.flush().await? } else { self.journal.snapshot() };
        let all = MILESTONES.members(&snapshot).map_err(|error| self.failed("decode", UNDECODABLE, &error))?;
        let mut found = Milestones::default();
        for milestone in all.into_iter().filter(|milestone| milestone.restore() == restore) {
            match milestone {
                Milestone::Prepared(_) => found.is_prepared = true,
                Milestone::Slice { slice, result, .. } => drop(found.slices.insert(slice, result)),
                Milestone::Counted(_) => found.is_counted = true,
            }
        }
        Ok(found)
    }

    pub(crate) async fn record_milestone(&self, milestone: Milestone) -> Result<()> {
        self.write(&[milestone], |milestone| MILESTONES.add(milestone)).await
    }

    /// Removes the milestones of the restores that have ended in `catalog`.
    pub(crate) async fn forget_milestones(&self, catalog: &Catalog) -> Result<()> {
        let mut ended =
            MILESTONES.members(&self.journal.snapshot()).map_err(|error| self.failed("decode", UNDECODABLE, &error))?;
        ended.retain(|milestone| catalog.state(milestone.restore()) > Some(State::Unfinished));
        self.write(&ended, |milestone| MILESTONES.remove(milestone)).await
    }

    pub(crate) async fn update_damage(&self, found: &[Damage], gone: &[Damage]) -> Result<()> {
        let [found, gone] = [found, gone].map(|damage| Vec::from_iter(damage.iter().cloned().map(Note::Damage)));
        self.note(&found).await?;
        self.write(&gone, |note| NOTES.remove(note)).await
    }

    async fn write<T: Serialize>(&self, mut facts: &[T], op: fn(&T) -> Op) -> Result<()> {
        while !facts.is_empty() {
            let mut bytes = 0;
            let fitting = facts.iter().take_while(|fact| {
                bytes += serde_json::to_vec(fact).expect("a fact has a JSON form").len();
                bytes <= WRITE_BYTES
            });
            let (batch, rest) = facts.split_at(fitting.count().max(1));
            facts = rest;
            let ops: Vec<_> = batch.iter().map(op).collect();
            self.journal.apply(ops).await.map_err(|error| {
                // Adding or removing a fact is idempotent, so the journal's caution does not apply.
                let cause = if let drover_journal::Error::OutcomeUnknown(cause) = error { *cause } else { error };
                let advice =
                    "make the repository writable, with some free space; only `restore --read-only` needs neither";
                Error::Store(format!("{}; {advice}", self.failed("write", "the catalog", &cause)))
            })?;
        }
        Ok(())
    }

    /// Writes a file, or returns `false` if it exists.
    pub(crate) async fn put_new(&self, path: &Path, chunks: Vec<Bytes>) -> Result<bool> {
        let mut pauses = PUT_BACKOFF_MS.into_iter();
        loop {
            let error =
                match self.objects.put_opts(path, chunks.iter().cloned().collect(), PutMode::Create.into()).await {
                    Ok(_) => return Ok(true),
                    Err(error) if self.is_remote => error,
                    Err(object_store::Error::AlreadyExists { .. }) => return Ok(false),
                    Err(error) => return Err(self.failed("write", path, &Store::explain_create(error))),
                };
            // A server may refuse an upload by closing the connection, or because of a rival upload that then fails.
            // The store does not repeat a conditional upload.
            if self.objects.head(path).await.is_ok() {
                return Ok(false);
            }
            let Some(ms) = pauses.next() else { return Err(self.failed("write", path, &error)) };
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
    }

    /// Reads a file that must exist, or an extent of it.
    pub(crate) async fn get(&self, path: &Path, extent: Option<Range<u64>>) -> Result<Bytes> {
        self.get_if_present(path, extent).await?.ok_or_else(|| Damage::new(path, "it is missing").into())
    }

    /// Reads a file, or an extent of it. The extent may reach past the end of the file.
    pub(crate) async fn get_if_present(&self, path: &Path, extent: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let options = GetOptions { range: extent.map(Into::into), ..GetOptions::default() };
        let bytes = async { self.objects.get_opts(path, options).await?.bytes().await };
        match bytes.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed("read", path, &error)),
        }
    }

    pub(crate) async fn exists(&self, path: &Path) -> Result<bool> {
        match self.objects.head(path).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(self.failed("read", path, &error)),
        }
    }

    /// The files of a backup, with their sizes.
    pub(crate) async fn files(&self, id: &Id) -> Result<BTreeMap<Path, u64>> {
        self.list(&format!("data/{id}")).await
    }

    /// The files in a directory, with their sizes.
    pub(crate) async fn list(&self, directory: &str) -> Result<BTreeMap<Path, u64>> {
        let prefix = Path::from(directory);
        let files = self.objects.list(Some(&prefix)).map_ok(|file| (file.location, file.size));
        files.try_collect().await.map_err(|error| self.failed("list", &prefix, &error))
    }

    /// The backups that have files.
    pub(crate) async fn stored(&self) -> Result<BTreeSet<Id>> {
        let listed = self.objects.list_with_delimiter(Some(&"data".into())).await;
        let prefixes = listed.map_err(|error| self.failed("list", "data", &error))?.common_prefixes;
        Ok(prefixes.iter().filter_map(|prefix| prefix.filename()?.parse().ok()).collect())
    }

    /// Deletes the files of a backup. Another process may be doing the same.
    pub(crate) async fn delete(&self, id: &Id, files: Vec<Path>) -> Result<()> {
        let prefix = format!("data/{id}");
        if let Some(directory) = &self.directory {
            // Includes the temporary files of killed writers, which the store does not list.
            return match tokio::fs::remove_dir_all(directory.join(&prefix)).await {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(self.failed("delete", prefix, &error)),
                _ => Ok(()),
            };
        }
        self.delete_files(&prefix, files).await
    }

    /// Deletes some files of a directory, unless they are gone already.
    pub(crate) async fn delete_files(&self, directory: &str, files: Vec<Path>) -> Result<()> {
        let mut results = self.objects.delete_stream(stream::iter(files).map(Ok).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("delete", directory, &error)),
            }
        }
        Ok(())
    }
}
