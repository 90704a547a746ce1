//! Whether a served keyspace can be restored, what its rows become, and where its revisions continue.

use drover_catalog::Version;
use drover_client::{DEFAULT_KEYSPACE, Interval, Timestamp};
use drover_etcdtypes::row::{CLOCK_KEY, Envelope, IMPORT_KEY, user_key};
use drover_types::protocols::Protocol;
pub use drover_types::protocols::RESTORE_MARK as MARK_KEY;

use super::pieces::Piece;
use crate::error::refuse;
use crate::format::served::{Revisions, Served};
use crate::{Catalog, Keyspace, Keyspaces, RestoreJob, Result, Row};

/// How far the source's time may be ahead of the target's.
const CLOCK_MARGIN_MS: u64 = 3_600_000;

/// A served keyspace to restore.
#[derive(Debug, Clone)]
pub struct ServedPiece {
    /// The source, under its name in the cluster.
    pub target: Keyspace,
    /// The source's mapping at the time to restore. Only etcd has one.
    pub revisions: Option<Revisions>,
    /// Every mapping that the repository has under either name. A later one may have reached higher revisions.
    known: Vec<Revisions>,
    pub rules: &'static Protocol,
}

/// Whether `keyspace` cannot be restored to `at`, because its creation, import or restore had not ended by then.
pub fn is_unusable(keyspace: &Keyspace, at: Timestamp) -> bool {
    // Only the first mapping has base 1, and the keyspace had no rows before it.
    let is_later = |revisions: Revisions| revisions.origin > at && revisions.base > 1;
    let opened_later = |served: &Served| served.revisions.is_some_and(is_later) || served.restored_at > Some(at);
    keyspace.served.as_ref().is_some_and(|served| served.importing || opened_later(served))
}

/// The marker row that a restore writes after all others. It omits the job's id, which a read-only repository lacks.
pub fn mark(job: &RestoreJob) -> Row {
    let value = format!("{} {}", job.backup, job.at);
    Row { key: MARK_KEY.into(), commit_ts: job.at, value: Some(value.into()), expire_at: None }
}

impl ServedPiece {
    /// Returns `None` for plain rows. Refuses to mix them with a protocol's.
    pub fn of(catalog: &Catalog, source: Option<&Keyspace>, piece: &Piece, found: &Keyspaces) -> Result<Option<Self>> {
        let name = piece.to_keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE);
        let [new, old] = [source, found.get(name)].map(|one| Some(&one?.served.as_ref()?.protocol));
        if new != old && (name == DEFAULT_KEYSPACE || found.get(name).is_some()) {
            let [new, old] = [new, old].map(|protocol| protocol.map_or("native", String::as_str));
            refuse!(
                "the backup's keys are for {new} clients, but keyspace {name} is for {old} clients; nothing was changed; \
                 use --keyspace with --to-keyspace and a new name"
            );
        }
        let Some((source, served)) = source.and_then(|source| Some((source, source.served.as_ref()?))) else {
            return Ok(None);
        };
        let from = &source.name;
        let protocol = &served.protocol;
        let revisions = served.revisions;
        let rules = Protocol::named(protocol);
        if !rules.is_restorable() || rules.has_revisions() != revisions.is_some() {
            refuse!(
                "this release cannot restore keyspace {from}, which serves {protocol}; nothing was changed; use the \
                 release that took the backup, or restore other keyspaces with --keyspace"
            );
        }
        if piece.stored != Interval::all() || piece.target != Interval::all() {
            refuse!(
                "keyspace {from} serves {protocol}, so a part of it cannot be restored; nothing was changed; restore all \
                 of it, with --to-keyspace if it is in use"
            );
        }
        let recorded = catalog.backups().flat_map(|backup| &backup.job.keyspaces);
        let known = recorded.filter(|one| one.name == *from || one.name == name).filter_map(Keyspace::revisions);
        let target = Keyspace { name: name.to_owned(), ..source.clone() };
        Ok(Some(Self { target, revisions, known: known.collect(), rules }))
    }

    /// Refuses a cluster whose nodes, or those that it may roll back to, would misread the rows.
    pub fn check_version(&self, cluster: Option<Version>) -> Result<()> {
        let recorded = self.target.served.as_ref().and_then(|served| served.cluster_version);
        let Some(needed) = recorded.filter(|needed| Some(*needed) > cluster) else { return Ok(()) };
        refuse!(
            "the rows for keyspace {} need cluster version {needed}, but this cluster's is {}; nothing was changed; \
             upgrade its nodes and run `drover compat unfreeze`, or restore a backup from before the source's upgrade, \
             or only other keyspaces with --keyspace",
            self.target.name,
            cluster.map_or("not known".to_owned(), |version| version.to_string())
        )
    }

    /// Stores a row's revisions in its value, because its commit timestamp will change. Drops cluster-local rows.
    pub fn convert(&self, mut row: Row) -> Option<Row> {
        let Some(revisions) = self.revisions else {
            return self.rules.restores_unchanged(&row.key).then_some(row);
        };
        // A native client may have written something else while the keyspace was detached. That stays as it is.
        let envelope = row.value.clone().and_then(|value| Envelope::decode(value).ok());
        if let Some((key, envelope)) = user_key(&row.key).zip(envelope) {
            let revision = revisions.revision(row.commit_ts);
            row.value = Some(Envelope::of(&envelope.into_key_value(key, revision)).encode());
        }
        (row.key != CLOCK_KEY && row.key != IMPORT_KEY).then_some(row)
    }

    /// Whether a restore can have set `found`. A keyspace that a listener has created again lacks the clock margin.
    pub fn is_restored(&self, found: Revisions) -> bool {
        let limit = Timestamp::new(found.origin.physical().saturating_add_ms(CLOCK_MARGIN_MS / 2), 0);
        let others = self.known.iter().filter(|known| **known != found).chain(&self.revisions);
        others.map(|other| other.revision(limit)).all(|revision| found.base > revision)
    }

    /// An upper bound on the revisions that the source has issued, even if it ran until `now`.
    pub fn last_revision(&self, now: Timestamp) -> i64 {
        last_revision(self.known.iter().chain(&self.revisions), now)
    }
}

/// An upper bound on the revisions that a source with these mappings has issued, even if it ran until `now`.
pub fn last_revision<'a>(mappings: impl Iterator<Item = &'a Revisions>, now: Timestamp) -> i64 {
    let limit = Timestamp::new(now.physical().saturating_add_ms(CLOCK_MARGIN_MS), 0);
    mappings.map(|mapping| mapping.revision(limit)).fold(0, i64::max)
}
