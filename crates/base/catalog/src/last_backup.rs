//! The last backup in each repository, as its runner reported it. Only monitoring reads these records.

use drover_types::Timestamp;

use crate::Catalog;

/// The newest complete backup in a repository. The record outlasts the backup's hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastBackup {
    /// The repository's label, which cannot be a path or a URL.
    pub repository: String,
    /// The backup's id.
    pub id: String,
    /// The backup's snapshot.
    pub at: Timestamp,
    /// The time between scheduled backups. Zero if no schedule has reported one.
    pub period_ms: u64,
    /// Zero if it covers every key of every keyspace, and otherwise a digest of its keyspace and range. `None` if unknown.
    pub scope: Option<u64>,
}

impl LastBackup {
    /// Creates a record.
    pub fn new(repository: String, id: String, at: Timestamp, period_ms: u64, scope: Option<u64>) -> Self {
        Self { repository, id, at, period_ms, scope }
    }

    /// Whether the backup is known to leave out keys.
    pub fn is_partial(&self) -> bool {
        self.scope.is_some_and(|scope| scope != 0)
    }

    /// Checks the label of a repository.
    ///
    /// # Errors
    /// What a label must look like.
    pub fn check_label(label: &str) -> Result<(), String> {
        crate::access::check_name("repository", label)
    }
}

impl Catalog {
    /// The last backup in each repository, ordered by label.
    pub fn last_backups(&self) -> impl Iterator<Item = &LastBackup> {
        self.contents.iter().flat_map(|contents| contents.holds.backups.values())
    }
}
