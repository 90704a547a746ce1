//! The backups and restores that a set of facts describes.

use std::collections::{BTreeMap, BTreeSet};

use drover_client::Timestamp;

use crate::error::refuse;
use crate::format::fact::Fact;
use crate::format::note::Note;
use crate::{BackupJob, Damage, Id, Identities, RestoreJob, Result, Summary};

/// The state of a backup or restore. It only advances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Running or interrupted.
    Unfinished,
    Complete,
    /// Pruned or abandoned.
    Retired,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Unfinished => "unfinished",
            State::Complete => "complete",
            State::Retired => "retired",
        }
    }
}

/// A backup in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub job: BackupJob,
    pub state: State,
    /// Set if it was ever complete.
    pub summary: Option<Summary>,
}

impl Backup {
    /// Orders from oldest to newest. A full backup supersedes an incremental one of the same snapshot.
    pub(crate) fn order(&self) -> (Timestamp, bool, &Id) {
        (self.job.at, self.job.parent.is_none(), &self.job.id)
    }
}

/// A restore in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    pub job: RestoreJob,
    pub state: State,
    /// The rows restored when it last reported.
    pub rows: u64,
}

/// The contents of a repository at one moment.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    backups: BTreeMap<Id, Backup>,
    restores: BTreeMap<Id, Restore>,
    /// The deleted backups, of which only the retirement is still recorded.
    pub(crate) tombstones: BTreeSet<Id>,
    pub(crate) damage: Vec<Damage>,
    /// The size of the files of each unfinished backup. Only `Repository::catalog_with_progress` reads it.
    pub(crate) stored_bytes: BTreeMap<Id, u64>,
}

impl Catalog {
    /// Skips facts about unknown jobs: a listing that overlaps two writes may show only the later one.
    pub(crate) fn new(mut facts: Vec<Fact>) -> Self {
        facts.sort_by_key(|fact| !matches!(fact, Fact::Begun(_) | Fact::RestoreBegun(_)));
        let mut catalog = Self::default();
        let state = State::Unfinished;
        for fact in facts {
            match fact {
                Fact::Begun(job) => drop(catalog.backups.insert(job.id.clone(), Backup { job, state, summary: None })),
                Fact::RestoreBegun(job) => {
                    catalog.restores.insert(job.id.clone(), Restore { job, state, rows: 0 });
                }
                Fact::Complete { id, summary } => {
                    catalog.advance(&id, State::Complete);
                    catalog.backups.entry(id).and_modify(|backup| backup.summary = Some(summary));
                }
                Fact::RestoreProgress { id, rows } => catalog.raise_rows(id, rows),
                Fact::RestoreComplete(id) => catalog.advance(&id, State::Complete),
                Fact::Retired(id) if catalog.state(&id).is_none() => drop(catalog.tombstones.insert(id)),
                Fact::Retired(id) => catalog.advance(&id, State::Retired),
            }
        }
        catalog
    }

    /// A catalog in which all of `jobs` are complete.
    #[cfg(test)]
    pub(crate) fn of_complete(jobs: &[BackupJob]) -> Self {
        let complete = jobs.iter().map(|job| Fact::Complete { id: job.id.clone(), summary: Summary::default() });
        Self::new(jobs.iter().cloned().map(Fact::Begun).chain(complete).collect())
    }

    pub(crate) fn with_notes(mut self, notes: Vec<Note>) -> Self {
        for note in notes {
            match note {
                Note::Damage(damage) => self.damage.push(damage),
                Note::InPlace { id, how } => {
                    self.restores.entry(id).and_modify(|restore| restore.job.in_place = Some(how));
                }
            }
        }
        self
    }

    /// The damage that was last found in a backup and its ancestors.
    pub fn damage(&self, id: &Id) -> Vec<&Damage> {
        if self.damage.is_empty() {
            return Vec::new();
        }
        let chain = self.chain(id).unwrap_or_default();
        self.damage.iter().filter(|damage| chain.iter().any(|backup| damage.is_in(&backup.job.id))).collect()
    }

    /// How much an unfinished backup has stored, if the catalog was read with the progress of its jobs.
    pub fn stored_bytes(&self, id: &Id) -> Option<u64> {
        self.stored_bytes.get(id).copied()
    }

    /// Notes that a restore has written at least `rows`.
    pub(crate) fn raise_rows(&mut self, id: Id, rows: u64) {
        self.restores.entry(id).and_modify(|restore| restore.rows = restore.rows.max(rows));
    }

    pub(crate) fn advance(&mut self, id: &Id, to: State) {
        let backup = self.backups.get_mut(id).map(|backup| &mut backup.state);
        if let Some(state) = backup.or(self.restores.get_mut(id).map(|restore| &mut restore.state)) {
            *state = to.max(*state);
        }
    }

    pub(crate) fn state(&self, id: &Id) -> Option<State> {
        if self.tombstones.contains(id) {
            return Some(State::Retired);
        }
        self.backups.get(id).map(|backup| backup.state).or(self.restores.get(id).map(|restore| restore.state))
    }

    /// All backups, oldest first.
    pub fn backups(&self) -> impl DoubleEndedIterator<Item = &Backup> {
        let mut backups: Vec<_> = self.backups.values().collect();
        backups.sort_by_key(|&backup| backup.order());
        backups.into_iter()
    }

    /// The complete backups, newest first.
    pub fn complete(&self) -> impl Iterator<Item = &Backup> {
        self.backups().rev().filter(|backup| backup.state == State::Complete)
    }

    /// The unfinished restores, oldest first.
    pub fn open_restores(&self) -> impl Iterator<Item = &Restore> {
        self.restores.values().filter(|restore| restore.state == State::Unfinished)
    }

    /// Decrypts the keys of the unfinished restores.
    pub(crate) fn open_restore_bounds(&mut self, identities: &Identities) {
        let open = self.restores.values_mut().filter(|restore| restore.state == State::Unfinished);
        open.for_each(|restore| restore.job.open_bounds(identities));
    }

    /// The newest complete backup in the series of `job`.
    pub(crate) fn newest(&self, job: &BackupJob) -> Option<&Backup> {
        self.complete().find(|backup| backup.job.same_series(job))
    }

    /// The newest complete backup of each series, newest first.
    pub fn series(&self) -> Vec<&Backup> {
        let mut newest: Vec<&Backup> = Vec::new();
        for backup in self.complete() {
            if !newest.iter().any(|known| known.job.same_series(&backup.job)) {
                newest.push(backup);
            }
        }
        newest
    }

    /// Looks up a backup in any state.
    pub fn backup(&self, id: &Id) -> Result<&Backup> {
        match self.backups.get(id) {
            Some(backup) => Ok(backup),
            None if self.tombstones.contains(id) => refuse!("backup {id} is retired and deleted; choose another"),
            None if self.restores.contains_key(id) => {
                refuse!("{id} is a restore; choose a backup from `drover backup list`")
            }
            None => refuse!("the repository has no backup {id}; `drover backup list` shows the ids"),
        }
    }

    /// Looks up a backup that must be complete. The default is the newest.
    pub fn usable(&self, id: Option<&Id>) -> Result<&Backup> {
        let Some(backup) = id.map(|id| self.backup(id)).transpose()?.or_else(|| self.complete().next()) else {
            refuse!("the repository has no complete backup; check the path, or take a full backup");
        };
        match backup.state {
            State::Complete => Ok(backup),
            state => refuse!("backup {} is {}; choose a complete one", backup.job.id, state.name()),
        }
    }

    /// The start of a chain, through the first backup that reaches `at`.
    pub(crate) fn chain_to(&self, id: &Id, at: Timestamp) -> Result<Vec<&Backup>> {
        let mut chain = self.chain(id)?;
        chain.truncate(chain.partition_point(|backup| backup.job.at < at) + 1);
        Ok(chain)
    }

    /// A backup and its ancestors, from the full backup onwards.
    pub fn chain(&self, id: &Id) -> Result<Vec<&Backup>> {
        let mut child = self.backup(id)?;
        let mut chain = vec![child];
        while let Some(id) = &child.job.parent {
            let Some(parent) = self.backups.get(id).filter(|parent| child.job.extends(&parent.job)) else {
                refuse!("the catalog lacks {id}, the parent of backup {}; choose another backup", child.job.id);
            };
            chain.push(parent);
            child = parent;
        }
        chain.reverse();
        Ok(chain)
    }
}
