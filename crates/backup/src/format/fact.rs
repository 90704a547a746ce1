//! The entries of the repository's catalog. They are only added, so their order is irrelevant.

use bytes::Bytes;
use drover_client::{End, Interval, Timestamp};
use serde::{Deserialize, Serialize};

use super::id::Id;
use super::text;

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
#[non_exhaustive]
pub struct BackupJob {
    pub id: Id,
    /// The id of the source cluster.
    pub cluster: String,
    #[serde(with = "text")]
    pub range: Interval,
    /// The snapshot.
    #[serde(with = "text")]
    pub at: Timestamp,
    /// `None` for a full backup.
    pub parent: Option<Id>,
    /// The keys that divide the range into spans, which are copied independently.
    #[serde(with = "text")]
    pub(crate) splits: Vec<Bytes>,
}

impl BackupJob {
    pub(crate) fn is_of(&self, cluster: &str, range: &Interval) -> bool {
        self.cluster == cluster && self.range == *range
    }

    /// The spans, or `None` if the splits do not ascend within the range.
    pub(crate) fn spans(&self) -> Option<Vec<Interval>> {
        let starts = std::iter::once(self.range.start()).chain(&self.splits).cloned();
        let ends = self.splits.iter().cloned().map(End::Key).chain([self.range.end().clone()]);
        starts.zip(ends).map(|(start, end)| Interval::new(start, end).ok()).collect()
    }
}

/// The totals of a complete backup, without its ancestors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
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
#[non_exhaustive]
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
}

impl RestoreJob {
    pub(crate) fn target_key(&self, key: Bytes) -> Bytes {
        match key.strip_prefix(&self.range.start()[..]) {
            Some(rest) if self.range != self.target => [&self.target.start()[..], rest].concat().into(),
            _ => key,
        }
    }
}
