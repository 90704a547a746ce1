//! Which keyspaces a restore sets up, and which stored keys go into each.

use drover_catalog::keyspace::MAX_KEYSPACES;
use drover_client::{End, Interval};
use drover_types::{KeyMapping, escape};

use super::served::{ServedPiece, is_unusable};
use crate::error::refuse;
use crate::{BackupJob, Catalog, Keyspace, Keyspaces, RestoreJob, Result};

/// A range of one keyspace.
#[derive(Debug, Clone)]
pub struct Piece {
    /// The id of the keyspace whose spans have the rows, unless it is `default`.
    pub stored_in: Option<u32>,
    /// The keys in those spans.
    pub stored: Interval,
    /// Between the keyspace's keys and the stored ones.
    pub mapping: KeyMapping,
    /// The keyspace in the cluster, unless it is `default`.
    pub to_keyspace: Option<String>,
    pub target: Interval,
    pub served: Option<ServedPiece>,
    pub mode: Mode,
}

impl Piece {
    pub fn keys(&self) -> PieceKeys {
        PieceKeys { stored: self.stored.clone(), target: self.target.clone() }
    }
}

/// Consecutive keys of a piece, as the backup stores them and as the target gets them.
#[derive(Debug, Clone)]
pub struct PieceKeys {
    pub stored: Interval,
    pub target: Interval,
}

/// What the target of a piece holds, and so how it gets the piece's rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// As the restore's job says. No key is deleted.
    #[default]
    Restore,
    /// Anything. It is compared with the rows, and made equal to them.
    Compare,
    /// The state before the backups that are read. It gets their rows and deletions.
    Changes,
}

/// The work of one restore.
#[derive(Debug, Default)]
pub struct Pieces {
    /// The plain keyspaces to set up first.
    pub keyspaces: Vec<Keyspace>,
    pub pieces: Vec<Piece>,
    pub warnings: Vec<String>,
}

impl Pieces {
    /// The first backup that reaches the job's time decides which keyspaces there are.
    pub fn of(catalog: &Catalog, job: &RestoreJob, found: &Keyspaces) -> Result<Self> {
        let chain = catalog.chain_to(&job.backup, job.at)?;
        let (last, earlier) = chain.split_last().expect("a chain is not empty");
        let mut pieces = if job.all_keyspaces { Self::of_all(&last.job) } else { Self::of_one(&last.job, job, found)? };
        if let Some(parent) = earlier.last().map(|parent| &parent.job).filter(|_| job.at < last.job.at) {
            let wanted =
                parent.keyspaces.iter().filter(|one| job.all_keyspaces || job.keyspace.as_ref() == Some(&one.name));
            for Keyspace { name, .. } in wanted.filter(|one| last.job.keyspaces.iter().all(|kept| kept.id != one.id)) {
                pieces.warnings.push(format!(
                    "keyspace {name} was dropped before backup {}, so it is not restored as it was at that time; \
                     restore it from backup {}",
                    last.job.id, parent.id
                ));
            }
        }
        if let Some(how) = &job.in_place {
            pieces.check(found)?;
            pieces.check_forwarded(&last.job, job, found)?;
            pieces.keyspaces.retain(|one| !how.keyspaces.contains(&one.name));
        }
        pieces.with_served(catalog, &last.job, job, found)
    }

    /// Refuses to write keys of `default` under a prefix that the cluster refuses.
    fn check_forwarded(&self, backup: &BackupJob, job: &RestoreJob, found: &Keyspaces) -> Result<()> {
        // A backup that saw the same refusals has no such keys.
        let is_same = backup.cluster == job.cluster && backup.legacy_changes == found.legacy_changes;
        if is_same && job.keyspace.is_none() && job.range == job.target {
            return Ok(());
        }
        for Keyspace { name, prefix, .. } in found.named.iter().filter(|one| one.refuse) {
            let refused = Interval::under(prefix);
            if self.pieces.iter().any(|piece| piece.to_keyspace.is_none() && piece.target.overlaps(&refused)) {
                refuse!(
                    "keyspace default refuses the prefix \"{}\" of keyspace {name}; nothing was changed; restore with \
                     --keyspace {name} or another range, or run `drover keyspace legacy {name} forward` first",
                    escape(prefix)
                );
            }
        }
        Ok(())
    }

    /// Marks the pieces of served keyspaces, and leaves out those that have no usable state at the job's time.
    fn with_served(
        mut self,
        catalog: &Catalog,
        backup: &BackupJob,
        job: &RestoreJob,
        found: &Keyspaces,
    ) -> Result<Self> {
        for mut piece in std::mem::take(&mut self.pieces) {
            let source = backup.keyspaces.iter().find(|one| Some(one.id) == piece.stored_in);
            if source.is_some_and(|source| source.served.is_some()) {
                self.keyspaces.retain(|one| Some(&one.name) != piece.to_keyspace.as_ref());
            }
            if let Some(Keyspace { name, served: Some(served), .. }) = source.filter(|_| job.in_place.is_some()) {
                let why = format!("keyspace {name} serves {}, whose rows depend on each other", served.protocol);
                let advice = "restore it without --missing-only and --overwrite, with --to-keyspace if it is in use";
                if !job.all_keyspaces {
                    refuse!("{why}; nothing was changed; {advice}");
                }
                self.warnings.push(format!("{why}, so it is left out; {advice}"));
                continue;
            }
            if let Some(Keyspace { name, .. }) = source.filter(|source| is_unusable(source, job.at)) {
                let why = format!(
                    "keyspace {name} of backup {} was not yet open at that time: its creation, import or restore ended later",
                    backup.id
                );
                if !job.all_keyspaces {
                    refuse!("{why}; nothing was changed; choose another backup or time");
                }
                self.warnings.push(format!("{why}; it is left out, so restore it from another backup or time"));
                continue;
            }
            piece.served = ServedPiece::of(catalog, source, &piece, found)?;
            self.pieces.push(piece);
        }
        Ok(self)
    }

    fn of_all(backup: &BackupJob) -> Self {
        let default = outside_prefixes(&backup.keyspaces).into_iter().map(|keys| piece(backup, None, keys));
        let named = backup.keyspaces.iter().map(|keyspace| piece(backup, Some(keyspace), Interval::all()));
        Self { keyspaces: backup.keyspaces.clone(), pieces: default.chain(named).collect(), ..Self::default() }
    }

    fn of_one(backup: &BackupJob, job: &RestoreJob, found: &Keyspaces) -> Result<Self> {
        let source = backup.keyspaces.iter().find(|one| Some(&one.name) == job.keyspace.as_ref());
        if let (Some(name), None) = (&job.keyspace, source) {
            refuse!("backup {} has no keyspace {name}; nothing was changed; choose another backup or time", backup.id);
        }
        // A copy under another name must not claim the prefix of the original.
        let created = job.to_keyspace.clone().filter(|_| job.creates_keyspace).map(|name| match source {
            Some(source) if source.name == name => source.clone(),
            _ => Keyspace { name, ..Keyspace::default() },
        });
        let to_keyspace = job.to_keyspace.clone();
        let target = job.target.clone();
        let piece = Piece { to_keyspace, target, ..piece(backup, source, job.range.clone()) };
        let differing = source.filter(|_| job.to_keyspace == job.keyspace).and_then(|new| {
            let old = found.get(&new.name).filter(|old| old.prefix != new.prefix)?;
            Some(format!("{}, which stays as it is", difference(new, old)))
        });
        Ok(Self { keyspaces: Vec::from_iter(created), pieces: vec![piece], warnings: Vec::from_iter(differing) })
    }

    /// Checks that the cluster's keyspaces allow those of the restore.
    pub fn check(&self, found: &Keyspaces) -> Result<()> {
        for new in &self.keyspaces {
            let conflicts = |old: &&Keyspace| old.excludes(new) && (&old.name, &old.prefix) != (&new.name, &new.prefix);
            if let Some(old) = found.named.iter().find(conflicts) {
                let why = difference(new, old);
                refuse!("{why}; nothing was changed; drop that keyspace, or use --keyspace with --to-keyspace");
            }
        }
        let names = self.pieces.iter().filter_map(|piece| piece.to_keyspace.as_ref());
        let count = found.named.len() + names.filter(|name| found.get(name).is_none()).count();
        if count > MAX_KEYSPACES {
            refuse!(
                "the cluster would have {count} keyspaces, but its limit is {MAX_KEYSPACES}; nothing was changed; drop \
                 some, or restore single ones with --keyspace"
            );
        }
        Ok(())
    }

    /// The ranges of existing keyspaces that get rows, each with its named keyspace.
    pub fn targets(&self, found: &Keyspaces) -> Vec<(Option<&str>, Interval)> {
        let targets = self.pieces.iter().map(|piece| (piece.to_keyspace.as_deref(), piece.target.clone()));
        targets.filter(|(name, _)| name.is_none_or(|name| found.get(name).is_some())).collect()
    }

    /// The new keyspaces that would take the keys of a prefix from `default`.
    pub fn claiming(&self, found: &Keyspaces) -> Vec<&Keyspace> {
        self.keyspaces.iter().filter(|one| found.get(&one.name).is_none() && !one.prefix.is_empty()).collect()
    }
}

fn difference(new: &Keyspace, old: &Keyspace) -> String {
    let [new, old] = [new, old].map(|Keyspace { name, prefix, .. }| match prefix.is_empty() {
        true => format!("{name} without a prefix"),
        false => format!("{name} with the prefix \"{}\"", escape(prefix)),
    });
    format!("the backup has keyspace {new}, but the cluster has {old}")
}

/// Restores `keys` to where they came from.
fn piece(backup: &BackupJob, keyspace: Option<&Keyspace>, keys: Interval) -> Piece {
    let (stored_in, mapping) = match keyspace {
        Some(keyspace) if backup.stores_in_default(keyspace) => (None, KeyMapping::new("", keyspace.prefix.clone())),
        _ => (keyspace.map(|keyspace| keyspace.id), KeyMapping::default()),
    };
    let to_keyspace = keyspace.map(|keyspace| keyspace.name.clone());
    let stored = mapping.route_interval(&keys);
    let mode = Mode::Restore;
    Piece { stored_in, stored, mapping, to_keyspace, target: keys, served: None, mode }
}

/// The keys of `default` that belong to none of `keyspaces`.
pub fn outside_prefixes(keyspaces: &[Keyspace]) -> Vec<Interval> {
    let prefixes = keyspaces.iter().map(|one| &one.prefix).filter(|prefix| !prefix.is_empty());
    let mut taken: Vec<_> = prefixes.map(|prefix| Interval::under(prefix)).collect();
    taken.sort_by(|one, other| one.start().cmp(other.start()));
    let starts =
        std::iter::once(Default::default()).chain(taken.iter().filter_map(|keys| keys.end().as_key().cloned()));
    let ends = taken.iter().map(|keys| End::Key(keys.start().clone())).chain([End::Unbounded]);
    starts.zip(ends).filter_map(|(start, end)| Interval::new(start, end).ok()).collect()
}
