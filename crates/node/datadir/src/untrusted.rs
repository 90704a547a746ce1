//! The replicas that this node no longer trusts, and the files that they leave behind.
//!
//! ```text
//! groups/untrusted/<group>-<replica>.<cause>   a mark: the evidence as text, dated by the file's time
//! groups/untrusted/<group>-<replica>/          what was `groups/<group>`, until the replica is replaced
//! groups/untrusted/<group>-<replica>.history/  the same after a fork, until an operator releases it
//! ```
//!
//! Only names carry meaning, so a bad disk cannot undo a mark by damaging its content. Replica numbers are never reused,
//! so marks stay as a record of what the disk lost. Release 0.5 ignores this directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use drover_types::{GroupId, ReplicaId};
use parking_lot::Mutex;

use crate::{GROUPS, durable};

/// Beside the stores, which may have a volume of their own.
const DIR: &str = "groups/untrusted";
const WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Why a replica is not trusted, in ascending order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// It was removed while it was stopped for no fault of its files, as on a full disk.
    Stopped,
    /// Part of its store is unreadable. Its votes are valid, and so is whatever it can read.
    Damaged,
    /// Its log is an older copy, so it may have forgotten votes or entries. Its store is valid.
    Reverted,
    /// Its log is damaged or missing, with the same effect.
    LogLost,
    /// Its rows differ from those of a majority.
    Diverged,
    /// Its log contradicts that of a majority, so it may have the only copy of acknowledged writes.
    Forked,
}

impl Cause {
    pub(crate) const ALL: [Self; 6] =
        [Self::Stopped, Self::Damaged, Self::Reverted, Self::LogLost, Self::Diverged, Self::Forked];

    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Damaged => "damaged",
            Self::Reverted => "reverted",
            Self::LogLost => "log-lost",
            Self::Diverged => "diverged",
            Self::Forked => "forked",
        }
    }
}

/// The most severe finding about one replica.
#[derive(Debug, Clone)]
pub struct Mark {
    /// The kind of finding.
    pub cause: Cause,
    /// The evidence.
    pub why: String,
    at: SystemTime,
}

impl Mark {
    /// Whether the mark is less than a week old.
    pub fn is_recent(&self) -> bool {
        self.at.elapsed().unwrap_or_default() < WEEK
    }
}

/// The marks in one data directory. The methods that return an [`io::Result`] block on the disk.
#[derive(Debug)]
pub struct Untrusted {
    root: PathBuf,
    marks: Mutex<BTreeMap<(GroupId, ReplicaId), Mark>>,
    /// The replicas whose marks are not durable yet. It is locked while a mark is written, because two writers of one mark
    /// would share its temporary file.
    unsaved: Mutex<BTreeSet<(GroupId, ReplicaId)>>,
}

impl Untrusted {
    /// Reads the marks in the data directory `root`.
    pub fn open(root: &Path) -> io::Result<Self> {
        let this = Self { root: root.to_owned(), marks: Mutex::default(), unsaved: Mutex::default() };
        if root.join(DIR).try_exists()? {
            for entry in fs::read_dir(root.join(DIR))? {
                let entry = entry?;
                let Some((group, replica, cause)) = entry.file_name().to_str().and_then(parse) else { continue };
                let why = fs::read_to_string(entry.path()).unwrap_or_else(|_| cause.extension().to_owned());
                this.insert(group, replica, Mark { cause, why, at: entry.metadata()?.modified()? });
            }
        }
        Ok(this)
    }

    /// Durably marks a replica. If that fails, the mark still holds for this process.
    pub fn mark(&self, group: GroupId, replica: ReplicaId, cause: Cause, why: &str) -> io::Result<()> {
        self.mark_in_memory(group, replica, cause, why);
        self.save()
    }

    /// Marks a replica for this process, and for later ones after [`Untrusted::save`].
    pub fn mark_in_memory(&self, group: GroupId, replica: ReplicaId, cause: Cause, why: &str) {
        self.insert(group, replica, Mark { cause, why: why.to_owned(), at: SystemTime::now() });
        self.unsaved.lock().insert((group, replica));
    }

    /// Whether [`Untrusted::save`] has work to do.
    pub fn has_unsaved(&self) -> bool {
        !self.unsaved.lock().is_empty()
    }

    /// Writes the marks that are not durable yet.
    pub fn save(&self) -> io::Result<()> {
        let mut unsaved = self.unsaved.lock();
        while let Some(&(group, replica)) = unsaved.first() {
            if let Some(Mark { cause, why, .. }) = self.get(group, replica) {
                durable::create_dir_all(&self.root.join(DIR))?;
                durable::write(&self.files(group, replica).with_extension(cause.extension()), why.as_bytes())?;
            }
            unsaved.remove(&(group, replica));
        }
        Ok(())
    }

    fn insert(&self, group: GroupId, replica: ReplicaId, mark: Mark) {
        let mut marks = self.marks.lock();
        if marks.get(&(group, replica)).is_none_or(|known| known.cause < mark.cause) {
            marks.insert((group, replica), mark);
        }
    }

    /// Removes the mark [`Cause::Damaged`] from a replica whose store has proven readable.
    pub fn clear_damage(&self, group: GroupId, replica: ReplicaId) -> io::Result<()> {
        self.marks.lock().retain(|key, mark| *key != (group, replica) || mark.cause != Cause::Damaged);
        fs::remove_file(self.files(group, replica).with_extension(Cause::Damaged.extension()))
    }

    /// The mark of a replica.
    pub fn get(&self, group: GroupId, replica: ReplicaId) -> Option<Mark> {
        self.marks.lock().get(&(group, replica)).cloned()
    }

    /// The most replicas of one group that were damaged within a week. A fault that hits many groups counts once.
    /// A stop without damage counts only when it recurs, so that its rebuilds end too.
    pub fn recent_faults(&self) -> usize {
        let mut stopped = BTreeSet::new();
        let mut groups = Vec::new();
        for ((group, _), mark) in self.marks.lock().iter().filter(|(_, mark)| mark.is_recent()) {
            let is_first_stop = mark.cause == Cause::Stopped && stopped.insert(*group);
            if !is_first_stop && !matches!(mark.cause, Cause::Reverted | Cause::Forked) {
                groups.push(*group);
            }
        }
        groups.chunk_by(|one, next| one == next).map(<[GroupId]>::len).max().unwrap_or(0)
    }

    /// Where the files of a replica are set aside. Those of a fork have a name of their own, because release 0.7 ignores
    /// its mark, and would delete them under the usual name once it has replaced the replica.
    pub fn files(&self, group: GroupId, replica: ReplicaId) -> PathBuf {
        let is_forked = self.get(group, replica).is_some_and(|mark| mark.cause == Cause::Forked);
        self.root.join(DIR).join(format!("{group}-{replica}{}", if is_forked { ".history" } else { "" }))
    }

    /// The replicas whose files are set aside, in ascending order.
    pub fn kept(&self) -> Vec<(GroupId, ReplicaId)> {
        let mut marked: Vec<_> = self.marks.lock().keys().copied().collect();
        // Files that cannot be examined may still be there.
        marked.retain(|(group, replica)| self.files(*group, *replica).try_exists().unwrap_or(true));
        marked
    }

    /// Those of [`Untrusted::kept`] that only an operator may delete, with their evidence.
    pub fn forks(&self) -> Vec<(GroupId, ReplicaId, String)> {
        let forked = |(group, replica)| {
            self.get(group, replica).filter(|mark| mark.cause == Cause::Forked).map(|mark| (group, replica, mark.why))
        };
        self.kept().into_iter().filter_map(forked).collect()
    }

    /// Moves the closed store of a replica out of `groups/`, if the replica is marked.
    pub fn set_aside(&self, group: GroupId, replica: ReplicaId) -> io::Result<()> {
        let from = self.root.join(GROUPS).join(group.to_string());
        let to = self.files(group, replica);
        let Some(mark) = self.get(group, replica) else { return Ok(()) };
        if !from.try_exists()? || to.try_exists()? {
            return Ok(());
        }
        // Only a durable mark leads to the files, and the first attempt to write it may have failed.
        self.mark(group, replica, mark.cause, &mark.why)?;
        fs::rename(from, to)?;
        durable::sync_dir(&self.root.join(DIR))
    }
}

pub(crate) fn parse(name: &str) -> Option<(GroupId, ReplicaId, Cause)> {
    let (stem, extension) = name.split_once('.')?;
    let (group, replica) = stem.split_once('-')?;
    let cause = Cause::ALL.into_iter().find(|one| one.extension() == extension)?;
    Some((GroupId(group.parse().ok()?), ReplicaId(replica.parse().ok()?), cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_counts_only_when_it_recurs_in_one_group() {
        let dir = tempfile::tempdir().unwrap();
        let marks = Untrusted::open(dir.path()).unwrap();
        for (group, replica, faults) in [(2, 1, 0), (3, 1, 0), (2, 4, 1), (2, 5, 2)] {
            marks.mark(GroupId(group), ReplicaId(replica), Cause::Stopped, "why").unwrap();
            assert_eq!(marks.recent_faults(), faults);
        }
    }

    #[test]
    fn the_files_of_a_fork_outlast_a_rollback() {
        let dir = tempfile::tempdir().unwrap();
        let group = GroupId(2);
        let replica = ReplicaId(1);
        fs::create_dir_all(dir.path().join("groups/2")).unwrap();
        let marks = Untrusted::open(dir.path()).unwrap();
        marks.mark(group, replica, Cause::Forked, "why").and_then(|()| marks.set_aside(group, replica)).unwrap();
        // Release 0.7 marks the replica that it removes, and later deletes this directory.
        fs::write(dir.path().join("groups/untrusted/2-1.stopped"), "missing").unwrap();
        assert!(!dir.path().join("groups/untrusted/2-1").exists());

        let marks = Untrusted::open(dir.path()).unwrap();
        assert_eq!(marks.forks(), [(group, replica, "why".to_owned())]);
        assert_eq!(marks.files(group, replica), dir.path().join("groups/untrusted/2-1.history"));
    }

    #[test]
    fn a_replica_can_be_marked_from_two_threads() {
        let dir = tempfile::tempdir().unwrap();
        let marks = Untrusted::open(dir.path()).unwrap();
        let mark = || (0..20).for_each(|_| marks.mark(GroupId(2), ReplicaId(1), Cause::Damaged, "why").unwrap());
        std::thread::scope(|scope| _ = [scope.spawn(mark), scope.spawn(mark)]);
        assert_eq!(Untrusted::open(dir.path()).unwrap().get(GroupId(2), ReplicaId(1)).unwrap().why, "why");
    }
}
