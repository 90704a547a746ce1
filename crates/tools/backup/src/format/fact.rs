//! The entries of the repository's catalog. Their order is irrelevant.

use bytes::Bytes;
use drover_client::{DEFAULT_KEYSPACE, End, Interval, Timestamp};
use serde::{Deserialize, Serialize};

use super::bounds::Bounds;
use super::id::Id;
use super::keyspace::Keyspace;
use super::lineage::RecordedLineage;
use super::note::{Existing, InPlace};
use super::{is_default, text};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Fact {
    #[serde(rename = "begun.1")]
    Begun(BackupJob),
    #[serde(rename = "complete.1")]
    Complete { id: Id, summary: Summary },
    /// A backup was pruned, or a backup or restore was abandoned. Final.
    #[serde(rename = "retired.1")]
    Retired(Id),
    #[serde(rename = "restore_begun.1")]
    RestoreBegun(RestoreJob),
    #[serde(rename = "restore_progress.1")]
    RestoreProgress { id: Id, rows: u64 },
    #[serde(rename = "restore_complete.1")]
    RestoreComplete(Id),
}

/// What a backup copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupJob {
    pub id: Id,
    /// The id of the source cluster.
    pub cluster: String,
    /// See [`BackupJob::hides_range`].
    #[serde(with = "text")]
    pub range: Interval,
    /// The snapshot.
    #[serde(with = "text")]
    pub at: Timestamp,
    /// `None` for a full backup.
    pub parent: Option<Id>,
    /// The keys that divide the range of `default` into spans, which are copied independently.
    #[serde(with = "text")]
    pub(crate) splits: Vec<Bytes>,
    /// The only keyspace. `None` means `default` if the range is bounded, and otherwise every keyspace.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keyspace: Option<String>,
    /// The named keyspaces that it can restore.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keyspaces: Vec<Keyspace>,
    /// See [`crate::Keyspaces::legacy_changes`]. Zero if it has no keys of `default`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) legacy_changes: u64,
    /// The age recipients that can decrypt it, ascending. Empty for plaintext. A chain has one set.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recipients: Vec<String>,
    /// Whether its settings include the hashes of the tokens.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tokens: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) history: Option<RecordedLineage>,
    /// The period of the schedule that took it. Recorded only with a lineage.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) every_ms: Option<u64>,
    /// Whether a stop of writes was about to follow, so that a later backup is due. Recorded only with a lineage.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) precedes_stop: bool,
    /// Identifies a bounded range that `bounds` hides.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) range_digest: Option<String>,
    /// Set in an encrypted backup from cluster version 0.8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) bounds: Option<Bounds>,
}

impl BackupJob {
    /// A full backup of all keys, in one span and in plaintext.
    pub(crate) fn new(id: Id, cluster: String, at: Timestamp) -> Self {
        Self {
            id,
            cluster,
            range: Interval::all(),
            at,
            parent: None,
            splits: Vec::new(),
            keyspace: None,
            keyspaces: Vec::new(),
            legacy_changes: 0,
            recipients: Vec::new(),
            tokens: false,
            history: None,
            every_ms: None,
            precedes_stop: false,
            range_digest: None,
            bounds: None,
        }
    }

    /// Whether both have one lineage, keyspace and range.
    pub fn same_series(&self, other: &Self) -> bool {
        let same_range = match (&self.range_digest, &other.range_digest) {
            (Some(own), Some(others)) => own == others,
            _ => self.range == other.range && !self.hides_range() && !other.hides_range(),
        };
        same_range && self.keyspace == other.keyspace && self.same_lineage(other)
    }

    /// Whether `parent` can precede it in a chain. An upgrade may have hidden the range in between.
    pub(crate) fn extends(&self, parent: &Self) -> bool {
        parent.at < self.at && (self.same_series(parent) || (self.hides_range() && self.same_lineage(parent)))
    }

    /// Whether it covers all keys of all keyspaces.
    pub fn is_whole(&self) -> bool {
        self.keyspace.is_none() && self.range == Interval::all() && self.range_digest.is_none()
    }

    pub(crate) fn has_default(&self) -> bool {
        self.keyspace.as_deref().is_none_or(|name| name == DEFAULT_KEYSPACE)
    }

    /// The keyspaces that it can restore, including `default`.
    pub fn keyspace_names(&self) -> impl Iterator<Item = &str> {
        self.has_default().then_some(DEFAULT_KEYSPACE).into_iter().chain(self.keyspaces.iter().map(|one| &*one.name))
    }

    /// Whether the keys of `keyspace` are in the spans of `default`, with their prefix.
    pub(crate) fn stores_in_default(&self, keyspace: &Keyspace) -> bool {
        self.has_default() && keyspace.is_forwarded()
    }

    /// Each span with its named keyspace, or `None` if the splits are hidden or do not ascend within the range.
    pub(crate) fn spans(&self) -> Option<Vec<(Option<&Keyspace>, Interval)>> {
        if self.hides_bounds() {
            return None;
        }
        let default = self.has_default().then_some((None, &self.splits));
        let named = self.keyspaces.iter().filter(|one| !self.stores_in_default(one));
        let mut spans = Vec::new();
        for (keyspace, splits) in default.into_iter().chain(named.map(|one| (Some(one), &one.splits))) {
            let starts = std::iter::once(self.range.start()).chain(splits).cloned();
            let ends = splits.iter().cloned().map(End::Key).chain([self.range.end().clone()]);
            for (start, end) in starts.zip(ends) {
                spans.push((keyspace, Interval::new(start, end).ok()?));
            }
        }
        Some(spans)
    }
}

/// The totals of a complete backup, without its ancestors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Summary {
    pub parts: u64,
    /// Keys of a full backup, or versions of an incremental one.
    pub rows: u64,
    /// The size of the parts.
    pub bytes: u64,
    /// Whether it has users, roles and the balance policy.
    pub settings: bool,
    pub(crate) manifest_checksum: u64,
}

/// What a restore writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreJob {
    pub id: Id,
    pub backup: Id,
    /// The id of the target cluster.
    pub cluster: String,
    /// The keys of the backup.
    #[serde(with = "text")]
    pub range: Interval,
    /// The keys in the cluster. If this differs from `range`, both are prefixes and one replaces the other.
    #[serde(with = "text")]
    pub target: Interval,
    /// The point in time.
    #[serde(with = "text")]
    pub at: Timestamp,
    /// Whether to restore users, roles and the balance policy.
    pub settings: bool,
    /// Whether to restore the tokens too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tokens: bool,
    /// The keyspace in the backup, unless it is `default`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keyspace: Option<String>,
    /// The keyspace in the cluster, unless it is `default`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub to_keyspace: Option<String>,
    /// Whether the cluster lacked `to_keyspace` at the start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) creates_keyspace: bool,
    /// Whether it restores the named keyspaces of the backup beside `default`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub all_keyspaces: bool,
    /// Set if the target need not be empty. It is stored as a note.
    #[serde(skip)]
    pub(crate) in_place: Option<InPlace>,
    /// See [`RestoreJob::hides_range`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) bounds: Option<Bounds>,
}

impl RestoreJob {
    /// What it does with the keys that the target has. `None` if the target must be empty.
    pub fn existing(&self) -> Option<Existing> {
        self.in_place.as_ref().map(|how| how.existing)
    }

    pub(crate) fn target_key(&self, key: Bytes) -> Bytes {
        match key.strip_prefix(&self.range.start()[..]) {
            Some(rest) if self.range != self.target => [&self.target.start()[..], rest].concat().into(),
            _ => key,
        }
    }

    /// The inverse of [`RestoreJob::target_key`].
    pub(crate) fn source_key(&self, key: &Bytes) -> Option<Bytes> {
        if self.range == self.target {
            return Some(key.clone());
        }
        Some([&self.range.start()[..], key.strip_prefix(&self.target.start()[..])?].concat().into())
    }
}
