//! Plans how a standby reaches a backup: by applying incremental changes, or by comparing all rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_catalog::keyspace::MAX_KEYSPACES;
use drover_client::{Interval, Timestamp};
use serde::{Deserialize, Serialize};

use super::pieces::{Mode, Piece, Pieces};
use super::staging::{Staged, is_alike, reversible, stage, unwanted};
use crate::format::served::Revisions;
use crate::format::text;
use crate::{Backup, BackupJob, Catalog, Error, Keyspace, Keyspaces, RestoreJob, Result, Settings};

/// The follower's checkpoint. The follower saves it in the cluster, as compressed JSON, before making the changes that
/// it describes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Position {
    /// The standby's own id. A recovery changes it, and may lose rows.
    pub cluster: String,
    /// The last backup whose rows were all written.
    pub applied: Option<BackupJob>,
    /// How the rows may differ from that backup.
    pub partial: Option<Partial>,
    /// By keyspace name, every mapping from timestamps to etcd revisions that the follower has seen in a backup.
    pub revisions: BTreeMap<String, Vec<Revisions>>,
    pub imported: Imported,
    /// Set while the keyspace changes of `applied` are pending; lists the rows that wait in staging keyspaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staged: Option<Vec<Staged>>,
    /// The settings of `applied`, until they are imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<Settings>,
    /// The standby's roles and quotas, while `staged` gives keyspaces new ids. Dropping those deletes their grants and
    /// quotas. Stored only from cluster version 0.9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renumbering: Option<Settings>,
    /// The largest observed lead of the source's clock in milliseconds, and the raw timestamp of the last backup that
    /// showed a lead.
    #[serde(default, skip_serializing_if = "crate::format::is_default")]
    pub lead: (u64, u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum Partial {
    /// Rows differ only in keys that the source changed up to this time.
    UpTo(#[serde(with = "text")] Timestamp),
    Anywhere,
}

/// The users, roles and tokens that the follower may have imported from the source. It deletes only these, so the
/// standby's own users are safe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Imported {
    pub users: BTreeSet<String>,
    pub roles: BTreeSet<String>,
    /// The expiry of each token, in Unix milliseconds.
    pub tokens: BTreeMap<String, u64>,
    /// The checksum of the last fully applied settings, or zero.
    pub checksum: u64,
}

impl Position {
    pub fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("a position has a JSON form");
        zstd::encode_all(&json[..], 0).expect("memory can be read and written").into()
    }

    /// Decodes the position for the cluster with the id `cluster`. If a recovery has changed the id, rows may be lost,
    /// so the result has no applied backup.
    pub fn decode(bytes: &[u8], cluster: String) -> Result<Self> {
        let position = Self::as_stored(bytes)?;
        if position.cluster == cluster {
            return Ok(position);
        }
        Ok(Self { cluster, applied: None, staged: None, settings: None, renumbering: None, ..position })
    }

    /// Whether keyspace or settings changes of `applied` are still pending. Finishing them needs no repository.
    pub fn is_unfinished(&self) -> bool {
        self.staged.is_some() || self.settings.is_some()
    }

    /// Decodes a position without checking whether a recovery has invalidated it. Empty input means that nothing has
    /// been applied.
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
        let reaches = |applied: &BackupJob| applied.same_lineage(target) && applied.at >= target.at;
        self.partial.is_none() && self.applied.as_ref().is_some_and(reaches)
    }

    /// Notes that a backup's snapshot `at` was first seen at `now`. Returns whether the source's lead has grown.
    pub fn note_lead(&mut self, at: Timestamp, now: Timestamp) -> bool {
        let (known_ms, shown_by) = self.lead;
        let lead_ms = at.physical().unix_ms().saturating_sub(now.physical().unix_ms());
        self.lead = match lead_ms {
            // Keep the lead on a retry of the same backup: the local clock has merely passed its snapshot since.
            0 if at.raw() == shown_by => self.lead,
            0 => (0, 0),
            _ => (known_ms.max(lead_ms), at.raw()),
        };
        lead_ms > known_ms
    }

    pub fn has_keyspace(&self, name: &str) -> bool {
        self.applied.as_ref().is_some_and(|applied| applied.keyspace_names().any(|own| own == name))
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
        let mut path = Vec::new();
        let mut link = target;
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
        // Concurrent backups share a parent, so the path may start at an ancestor of `applied`. That is safe: the
        // changes since the ancestor include all changes since `applied`.
        let is_ancestor = || catalog.chain(&applied.id).is_ok_and(|chain| chain.contains(&link));
        (link.job.at == applied.at || is_ancestor()).then_some(path)
    }

    /// Records the revision mappings of all backups in the catalog. A backup newer than the applied one may show that
    /// the source has issued higher revisions.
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

/// The plan that brings a standby to the state of one backup.
pub struct Round<'a> {
    pub job: RestoreJob,
    /// Whether the standby can roll back to the previous backup until all rows are written.
    pub is_reversible: bool,
    /// The keyspaces to drop, and then those to set up, before the rows are written.
    pub drops: Vec<Keyspace>,
    pub keyspaces: Vec<Keyspace>,
    /// The value of [`Position::staged`] once the rows are written.
    pub staged: Option<Vec<Staged>>,
    /// The pieces, with the backups that have their rows.
    pub reads: Vec<(Vec<Piece>, Vec<&'a Backup>)>,
    /// The position to save before the round's first change. It marks the rows as partial.
    pub during: Position,
    /// The value of [`Position::applied`] once the rows are written.
    pub applied: BackupJob,
    pub warnings: Vec<String>,
}

impl<'a> Round<'a> {
    /// `is_held` says whether the standby has a snapshot of the previous backup.
    pub fn new(
        catalog: &'a Catalog,
        target: &'a Backup,
        position: &Position,
        found: &Keyspaces,
        is_held: bool,
    ) -> Result<Self> {
        let job = restore_job(&target.job, &position.cluster);
        let Pieces { pieces, warnings, .. } = Pieces::of(catalog, &job, &Keyspaces::default())?;
        let mut applied = BackupJob { splits: Vec::new(), bounds: None, ..target.job.clone() };
        applied.keyspaces.retain(|one| pieces.iter().any(|piece| piece.to_keyspace.as_ref() == Some(&one.name)));
        applied.keyspaces.iter_mut().for_each(|one| one.splits.clear());

        let wanted = |old: &Keyspace| applied.keyspaces.iter().find(|new| is_alike(old, new));
        let mut drops = unwanted(&found.named, &applied);
        // Compare all rows if an adopted prefix was dropped: that removes keys from `default`, and no backup records
        // their deletion. A refused prefix that is forwarded again means that the source dropped and re-adopted it
        // within one backup chain.
        let drops_adopted = drops.iter().any(Keyspace::is_adopted);
        let forwards_again = found.named.iter().any(|old| old.refuse && wanted(old).is_some_and(|new| !new.refuse));
        let path = position.path(catalog, target).filter(|_| !drops_adopted && !forwards_again);

        // A reversible round postpones its drops, and each postponed drop may need a staging keyspace too.
        let is_reversible = is_held && applied.keyspaces.len() + 2 * drops.len() <= MAX_KEYSPACES;
        // Postpone only the drops that a rollback needs. The other keyspaces are leftovers of an interrupted round.
        let is_needed = |old: &mut Keyspace| is_reversible && (old.is_adopted() || position.has_keyspace(&old.name));
        let kept: Vec<_> = drops.extract_if(.., is_needed).collect();
        let (pieces, staged) = stage(pieces, &applied, &kept);
        let keyspaces =
            if is_reversible { reversible(&applied, &found.named, &staged) } else { applied.keyspaces.clone() };
        let staged = (!kept.is_empty() || keyspaces != applied.keyspaces).then_some(staged);

        let mut during = position.clone();
        during.partial = Some(if path.is_some() { Partial::UpTo(target.job.at) } else { Partial::Anywhere });
        during.learn_revisions(catalog);
        // An import renumbers revisions, so compare every row of a keyspace whose revision mapping has changed.
        let continues = |id: u32| {
            let [old, new] = [during.applied.as_ref(), Some(&applied)]
                .map(|job| job?.keyspaces.iter().find(|one| one.id == id).map(Keyspace::revisions));
            old == new
        };
        let gets_changes = |piece: &Piece| piece.mode != Mode::Compare && piece.stored_in.is_none_or(continues);
        let (mut changed, mut compared): (Vec<_>, Vec<_>) =
            pieces.into_iter().partition(|piece| path.is_some() && gets_changes(piece));
        changed.iter_mut().for_each(|piece| piece.mode = Mode::Changes);
        compared.iter_mut().for_each(|piece| piece.mode = Mode::Compare);
        let has_rows = |backup: &&Backup| {
            let has = |id| backup.job.keyspaces.iter().any(|one| one.id == id);
            compared.iter().any(|piece| piece.stored_in.is_none_or(has))
        };
        let chain = catalog.chain(&target.job.id)?.into_iter().filter(has_rows).collect();
        let reads = vec![(changed, path.unwrap_or_default()), (compared, chain)];
        Ok(Self { job, is_reversible, drops, keyspaces, staged, reads, during, applied, warnings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Id;

    fn id(number: u32) -> Id {
        Id::new(Timestamp::ZERO, number)
    }

    /// A backup with its number, snapshot, parent and the ids of its keyspaces, which are all named `a`.
    fn job(number: u32, at: u64, parent: Option<u32>, keyspace: Option<u32>) -> BackupJob {
        let keyspaces = Vec::from_iter(keyspace.map(|id| Keyspace { name: "a".into(), id, ..Keyspace::default() }));
        let job = BackupJob::new(id(number), "source".into(), Timestamp::from_raw(at));
        BackupJob { parent: parent.map(id), keyspaces, ..job }
    }

    /// The pieces and the snapshots of the backups that are read for changes, and for a comparison.
    fn reads(jobs: &[BackupJob], applied: &BackupJob, partial: Option<Partial>) -> [(usize, Vec<u64>); 2] {
        let catalog = Catalog::of_complete(jobs);
        let found = Keyspaces { named: applied.keyspaces.clone(), legacy_changes: 0 };
        let position = Position { applied: Some(applied.clone()), partial, ..Position::default() };
        let round = Round::new(&catalog, catalog.usable(None).unwrap(), &position, &found, true).unwrap();
        [0, 1].map(|index| {
            let (pieces, backups) = &round.reads[index];
            (pieces.len(), backups.iter().map(|backup| backup.job.at.raw()).collect())
        })
    }

    #[test]
    fn a_lead_lasts_until_a_later_backup_shows_none() {
        let mut position = Position::default();
        let ms = |ms: u64| Timestamp::from_raw(ms << 16);
        let seen = [(50, 20), (50, 45), (50, 60), (90, 80), (95, 99)];
        let leads = seen.map(|(at, now)| (position.note_lead(ms(at), ms(now)), position.lead.0));
        assert_eq!(leads, [(true, 30), (false, 30), (false, 30), (false, 30), (false, 0)]);
    }

    #[test]
    fn a_standby_reads_only_changes_wherever_the_chains_meet() {
        let old = [job(1, 10, None, None), job(2, 20, Some(1), None), job(3, 30, Some(2), None)];
        let all = [&old[..], &[job(4, 30, None, None), job(5, 40, Some(4), None)]].concat();
        let changes = |at: &[u64]| [(1, at.to_vec()), (0, vec![])];
        let compares = [(0, vec![]), (1, vec![30, 40])];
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
        let without_applied = [siblings[0].clone(), siblings[2].clone()];
        assert_eq!(reads(&without_applied, &old[1], None)[1].0, 1, "its history is unproven");
    }

    #[test]
    fn a_keyspace_that_was_replaced_is_compared_alone() {
        let jobs = [job(1, 10, None, Some(1)), job(2, 20, Some(1), Some(1)), job(3, 30, Some(2), Some(2))];
        assert_eq!(reads(&jobs[..2], &jobs[0], None), [(2, vec![20]), (0, vec![])]);
        assert_eq!(reads(&jobs, &jobs[0], None), [(1, vec![30, 20]), (1, vec![30])]);
    }

    /// Describes a round from the keyspaces `old` to `new`: what it drops and sets up before writing rows, and what it
    /// stages. A keyspace is `NAME:PREFIX`, then `?` for an alias or `!` for a refused prefix. The keyspace named
    /// `left` exists only on the standby.
    fn steps(old: &str, new: &str, is_held: bool) -> String {
        let parse = |text: &str| {
            let (name, rest) = text.split_once(':').unwrap();
            let prefix = rest.trim_end_matches(['?', '!']).to_owned().into();
            let alias = rest.ends_with('?');
            let refuse = rest.ends_with('!');
            Keyspace { name: name.into(), id: name.as_bytes()[0].into(), prefix, alias, refuse, ..Keyspace::default() }
        };
        let mut jobs = [job(1, 10, None, None), job(2, 20, None, None)];
        [jobs[0].keyspaces, jobs[1].keyspaces] = [old, new].map(|all| all.split_whitespace().map(parse).collect());
        let found = Keyspaces { named: jobs[0].keyspaces.clone(), legacy_changes: 0 };
        jobs[0].keyspaces.retain(|one| one.name != "left");
        let catalog = Catalog::of_complete(&jobs);
        let position = Position { applied: Some(jobs[0].clone()), ..Position::default() };
        let round = Round::new(&catalog, catalog.usable(None).unwrap(), &position, &found, is_held).unwrap();
        let name = |name: &str| name.replace(&format!("standby-{}-", id(2)), "#");
        let show = |one: &Keyspace| match (one.alias, one.refuse) {
            (true, _) => format!("+{}?", name(&one.name)),
            (false, true) => format!("+{}!", name(&one.name)),
            (false, false) => format!("+{}", name(&one.name)),
        };
        let mut steps: Vec<_> = round.drops.iter().map(|one| format!("-{}", one.name)).collect();
        steps.extend(round.keyspaces.iter().map(show));
        steps.extend(round.staged.iter().map(|_| "then".to_owned()));
        for Staged { keyspace, to_keyspace, keys } in round.staged.into_iter().flatten() {
            steps.push(format!("{}>{}", name(&keyspace), to_keyspace.unwrap_or_else(|| keys.to_string())));
        }
        steps.join(" ")
    }

    #[test]
    fn a_round_changes_no_keyspace_of_the_previous_backup_before_its_rows_are_written() {
        for (old, new, expected) in [
            ("a: left:", "a: b:", "-left +a +b"),
            ("a:", "b:", "+b then"),
            ("", "a:p!", "+a? then"),
            ("a:p?", "a:p", "+a? then"),
            ("a:p", "a:p!", "+a then"),
            ("a:p!", "a:p", "+a! then"),
            ("a:", "a:p", "+#0 then #0>a"),
            ("a:p?", "b:pq", "+#0 then #0>b"),
            ("a:p", "a:p?", "+#0 then #0>a"),
            ("a:p!", "", r"+#0 then #0>[p\x00, q)"),
        ] {
            assert_eq!(steps(old, new, true), expected, "from {old} to {new}");
        }
        assert_eq!(steps("a:", "a:p!", false), "-a +a!");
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
        let left = r#","staged":[{"keyspace":"s","to_keyspace":"t","keys":["a",null]}],"settings":{"access":"x","balance":{}}}"#;
        let json = json[..json.len() - 1].to_owned() + left;
        let position: Position = serde_json::from_str(&json).unwrap();
        assert_eq!(serde_json::to_string(&position).unwrap(), json);
        let position = Position { applied: Some(job(1, 10, None, None)), ..position };
        assert!(!Position::decode(&position.encode(), "new".into()).unwrap().is_unfinished());
        assert_eq!(Position::decode(&position.encode(), "c".into()).unwrap(), position);
        assert_eq!(Position::decode(&position.encode(), "new".into()).unwrap().applied, None);
        assert!(Position::decode(b"other", "c".into()).is_err());
    }
}
