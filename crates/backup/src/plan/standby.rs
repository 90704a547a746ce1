//! Which backup a standby applies next, and how: by its changes, or by comparing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_client::{Interval, Timestamp};
use serde::{Deserialize, Serialize};

use super::pieces::{Mode, Piece, Pieces};
use crate::format::served::Revisions;
use crate::format::text;
use crate::{Backup, BackupJob, Catalog, Error, Keyspace, Keyspaces, RestoreJob, Result};

/// What a follower knows of the standby. The cluster stores it, as compressed JSON, before each change that it describes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Position {
    /// The standby's own id. A recovery changes it, and may lose rows.
    pub cluster: String,
    /// The last backup that was applied whole, with those of its keyspaces that the standby still has.
    pub applied: Option<BackupJob>,
    /// How the rows may differ from that backup.
    pub partial: Option<Partial>,
    /// Every mapping that the repository has shown for a keyspace of each name.
    pub revisions: BTreeMap<String, Vec<Revisions>>,
    pub imported: Imported,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum Partial {
    /// Only in keys that the source changed up to this time.
    UpTo(#[serde(with = "text")] Timestamp),
    Anywhere,
}

/// The settings that may have come from the source. The standby's own users are not among them, and so are never deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Imported {
    pub users: BTreeSet<String>,
    pub roles: BTreeSet<String>,
    /// The expiry of each token, in Unix milliseconds.
    pub tokens: BTreeMap<String, u64>,
    /// Of the settings that were last applied whole, or zero.
    pub checksum: u64,
}

impl Position {
    pub fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("a position has a JSON form");
        zstd::encode_all(&json[..], 0).expect("memory can be read and written").into()
    }

    /// Reads the position of the cluster `cluster`.
    pub fn decode(bytes: &[u8], cluster: String) -> Result<Self> {
        let position = Self::as_stored(bytes)?;
        Ok(if position.cluster == cluster { position } else { Self { cluster, applied: None, ..position } })
    }

    /// Reads a position, although a recovery may have voided it. An empty one has applied nothing.
    pub fn as_stored(bytes: &[u8]) -> Result<Self> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let json = zstd::bulk::decompress(bytes, 16 << 20).map_err(|error| error.to_string());
        let decoded = json.and_then(|json| serde_json::from_slice::<Self>(&json).map_err(|error| error.to_string()));
        decoded.map_err(|why| {
            Error::Refused(format!("cannot read the standby's position ({why}); use the release that last followed"))
        })
    }

    /// Whether the rows are those of `target`, or of a later backup that the repository no longer has.
    pub fn has(&self, target: &BackupJob) -> bool {
        let reaches = |applied: &BackupJob| applied.same_history(target) && applied.at >= target.at;
        self.partial.is_none() && self.applied.as_ref().is_some_and(reaches)
    }

    /// The incremental backups that bring the rows to the state of `target`, if there are any such.
    fn path<'a>(&self, catalog: &'a Catalog, target: &'a Backup) -> Option<Vec<&'a Backup>> {
        let applied = self.applied.as_ref()?;
        let covers_partial = match self.partial {
            None => true,
            Some(Partial::UpTo(reach)) => reach <= target.job.at,
            Some(Partial::Anywhere) => false,
        };
        if !covers_partial || !applied.same_series(&target.job) || applied.legacy_changes != target.job.legacy_changes {
            return None;
        }
        let (mut path, mut link) = (Vec::new(), target);
        while link.job.at > applied.at {
            // A schedule starts each chain at the snapshot where the previous one ends.
            if link.job.parent.is_none() {
                let ends_here = |other: &&Backup| {
                    other.job.at == link.job.at && other.job.same_series(&link.job) && other.job.parent.is_some()
                };
                link = catalog.complete().find(ends_here)?;
            }
            path.push(link);
            let parent = link.job.parent.as_ref()?;
            if *parent == applied.id {
                return Some(path);
            }
            link = catalog.backup(parent).ok().filter(|parent| parent.job.at < link.job.at)?;
        }
        // Two backups that ran at once have one parent. The changes since then include those since either.
        let is_ancestor = || catalog.chain(&applied.id).is_ok_and(|chain| chain.contains(&link));
        (link.job.at == applied.at || is_ancestor()).then_some(path)
    }

    /// Adds the mappings of all backups. A later one than that of the applied backup may have reached higher revisions.
    pub fn learn_revisions(&mut self, catalog: &Catalog) {
        for keyspace in catalog.backups().flat_map(|backup| &backup.job.keyspaces) {
            let Some(mapping) = keyspace.revisions() else { continue };
            let known = self.revisions.entry(keyspace.name.clone()).or_default();
            if !known.contains(&mapping) {
                known.push(mapping);
            }
        }
    }
}

/// The job of a restore of all of `backup`.
pub fn restore_job(backup: &BackupJob, cluster: &str) -> RestoreJob {
    RestoreJob {
        id: backup.id.clone(),
        backup: backup.id.clone(),
        cluster: cluster.to_owned(),
        range: Interval::all(),
        target: Interval::all(),
        at: backup.at,
        settings: true,
        tokens: backup.tokens,
        keyspace: None,
        to_keyspace: None,
        creates_keyspace: false,
        all_keyspaces: true,
        in_place: None,
        bounds: None,
    }
}

/// What it takes to bring a standby to the state of one backup.
pub struct Round<'a> {
    pub job: RestoreJob,
    /// The standby's keyspaces that must go first.
    pub drops: Vec<Keyspace>,
    /// Whether it changes which keys `default` shows, so that older snapshots can no longer be read whole.
    pub ends_history: bool,
    /// The pieces, with the backups that have their rows.
    pub reads: Vec<(Vec<Piece>, Vec<&'a Backup>)>,
    /// The position from the first change on.
    pub during: Position,
    /// The value of [`Position::applied`] at the end. It lists the keyspaces to set up.
    pub applied: BackupJob,
    pub warnings: Vec<String>,
}

impl<'a> Round<'a> {
    pub fn new(catalog: &'a Catalog, target: &'a Backup, position: &Position, found: &Keyspaces) -> Result<Self> {
        let job = restore_job(&target.job, &position.cluster);
        let Pieces { pieces, warnings, .. } = Pieces::of(catalog, &job, &Keyspaces::default())?;
        let mut applied = BackupJob { splits: Vec::new(), bounds: None, ..target.job.clone() };
        applied.keyspaces.retain(|one| pieces.iter().any(|piece| piece.to_keyspace.as_ref() == Some(&one.name)));
        applied.keyspaces.iter_mut().for_each(|one| one.splits.clear());

        let wanted = |old: &Keyspace| applied.keyspaces.iter().find(|new| is_alike(old, new));
        let drops: Vec<_> = found.named.iter().filter(|old| wanted(old).is_none()).cloned().collect();
        // Dropping an adopted prefix takes keys out of `default` without a deletion in any backup. The source has also
        // done that if it forwards a prefix again, in a chain that has not ended.
        let drops_adopted = drops.iter().any(|old| !old.prefix.is_empty() && !old.alias);
        let forwards_again = found.named.iter().any(|old| old.refuse && wanted(old).is_some_and(|new| !new.refuse));
        let path = position.path(catalog, target).filter(|_| !drops_adopted && !forwards_again);
        let is_refused = |new: &Keyspace| found.named.iter().any(|old| old.refuse && is_alike(old, new));
        let ends_history = drops_adopted || applied.keyspaces.iter().any(|new| new.refuse != is_refused(new));

        let mut during = position.clone();
        during.partial = Some(if path.is_some() { Partial::UpTo(target.job.at) } else { Partial::Anywhere });
        during.learn_revisions(catalog);
        if let Some(before) = &mut during.applied {
            before.keyspaces.retain(|old| drops.iter().all(|dropped| dropped.name != old.name));
        }
        // An import changes what the timestamps of a keyspace's unchanged rows stand for.
        let continues = |id: u32| {
            let [old, new] = [during.applied.as_ref(), Some(&applied)]
                .map(|job| job?.keyspaces.iter().find(|one| one.id == id).map(Keyspace::revisions));
            old == new
        };
        let (mut changed, mut compared): (Vec<_>, Vec<_>) =
            pieces.into_iter().partition(|piece| path.is_some() && piece.stored_in.is_none_or(continues));
        changed.iter_mut().for_each(|piece| piece.mode = Mode::Changes);
        compared.iter_mut().for_each(|piece| piece.mode = Mode::Compare);
        let has_rows = |backup: &&Backup| {
            let has = |id| backup.job.keyspaces.iter().any(|one| one.id == id);
            compared.iter().any(|piece| piece.stored_in.is_none_or(has))
        };
        let chain = catalog.chain(&target.job.id)?.into_iter().filter(has_rows).collect();
        let reads = vec![(changed, path.unwrap_or_default()), (compared, chain)];
        Ok(Self { job, drops, ends_history, reads, during, applied, warnings })
    }
}

/// Whether the standby's keyspace `old` can hold the rows of `new`.
fn is_alike(old: &Keyspace, new: &Keyspace) -> bool {
    let [old_protocol, new_protocol] = [old, new].map(|one| one.served.as_ref().map(|served| &served.protocol));
    (&old.name, &old.prefix, old_protocol) == (&new.name, &new.prefix, new_protocol)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::fact::Fact;
    use crate::{Id, Summary};

    fn id(number: u32) -> Id {
        Id::new(Timestamp::ZERO, number)
    }

    /// A backup with its number, snapshot, parent and the ids of its keyspaces, which are all named `a`.
    fn job(number: u32, at: u64, parent: Option<u32>, keyspace: Option<u32>) -> BackupJob {
        let keyspaces = Vec::from_iter(keyspace.map(|id| Keyspace { name: "a".into(), id, ..Keyspace::default() }));
        let job = BackupJob::new(id(number), "source".into(), Timestamp::from_raw(at));
        BackupJob { parent: parent.map(id), keyspaces, ..job }
    }

    fn catalog(jobs: &[BackupJob]) -> Catalog {
        let facts = |job: &BackupJob| {
            [Fact::Begun(job.clone()), Fact::Complete { id: job.id.clone(), summary: Summary::default() }]
        };
        Catalog::new(jobs.iter().flat_map(facts).collect())
    }

    /// The pieces and the snapshots of the backups that are read for changes, and for a comparison.
    fn reads(jobs: &[BackupJob], applied: &BackupJob, partial: Option<Partial>) -> [(usize, Vec<u64>); 2] {
        let (catalog, found) = (catalog(jobs), Keyspaces { named: applied.keyspaces.clone(), legacy_changes: 0 });
        let position = Position { applied: Some(applied.clone()), partial, ..Position::default() };
        let round = Round::new(&catalog, catalog.usable(None).unwrap(), &position, &found).unwrap();
        [0, 1].map(|index| {
            let (pieces, backups) = &round.reads[index];
            (pieces.len(), backups.iter().map(|backup| backup.job.at.raw()).collect())
        })
    }

    #[test]
    fn a_standby_reads_only_changes_wherever_the_chains_meet() {
        let old = [job(1, 10, None, None), job(2, 20, Some(1), None), job(3, 30, Some(2), None)];
        let all = [&old[..], &[job(4, 30, None, None), job(5, 40, Some(4), None)]].concat();
        let (changes, compares) = (|at: &[u64]| [(1, at.to_vec()), (0, vec![])], [(0, vec![]), (1, vec![30, 40])]);
        assert_eq!(reads(&all, &old[0], None), changes(&[40, 30, 20]));
        assert_eq!(reads(&all, &old[1], Some(Partial::UpTo(old[2].at))), changes(&[40, 30]));
        assert_eq!(reads(&all[3..], &old[2], None), changes(&[40]), "the old chain was pruned");
        assert_eq!(reads(&all[3..], &old[1], None), compares, "the backup in between was pruned");
        assert_eq!(reads(&all, &old[2], Some(Partial::Anywhere)), compares);
        assert_eq!(reads(&all, &old[2], Some(Partial::UpTo(Timestamp::from_raw(50)))), compares);
        assert_eq!(reads(&all, &BackupJob { cluster: "other".into(), ..old[2].clone() }, None), compares);
        assert_eq!(reads(&all, &BackupJob { legacy_changes: 1, ..old[2].clone() }, None), compares);
        let siblings = [old[0].clone(), old[1].clone(), job(6, 25, Some(1), None)];
        assert_eq!(reads(&siblings, &old[1], None), changes(&[25]));
        assert_eq!(
            reads(&[siblings[0].clone(), siblings[2].clone()], &old[1], None)[1].0,
            1,
            "its history is unproven"
        );
    }

    #[test]
    fn a_keyspace_that_was_replaced_is_compared_alone() {
        let jobs = [job(1, 10, None, Some(1)), job(2, 20, Some(1), Some(1)), job(3, 30, Some(2), Some(2))];
        assert_eq!(reads(&jobs[..2], &jobs[0], None), [(2, vec![20]), (0, vec![])]);
        assert_eq!(reads(&jobs, &jobs[0], None), [(1, vec![30, 20]), (1, vec![30])]);
    }

    #[test]
    fn a_prefix_that_was_dropped_and_claimed_again_is_compared() {
        let mut jobs = [job(1, 10, None, Some(1)), job(2, 20, Some(1), Some(2))];
        jobs.iter_mut().for_each(|job| job.keyspaces[0].prefix = "a/".into());
        jobs[0].keyspaces[0].refuse = true;
        assert_eq!(reads(&jobs, &jobs[0], None), [(0, vec![]), (3, vec![10, 20])]);
    }

    #[test]
    fn a_position_keeps_its_format_and_a_recovery_voids_it() {
        let json = r#"{"cluster":"c","applied":null,"partial":{"up_to":"0.5"},"revisions":{},"imported":{"users":["u"],"roles":[],"tokens":{"t":1},"checksum":2}}"#;
        let position: Position = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&position).unwrap(), json);
        let position = Position { applied: Some(job(1, 10, None, None)), ..position };
        assert_eq!(Position::decode(&position.encode(), "c".into()).unwrap(), position);
        assert_eq!(Position::decode(&position.encode(), "new".into()).unwrap().applied, None);
        assert!(Position::decode(b"other", "c".into()).is_err());
    }
}
