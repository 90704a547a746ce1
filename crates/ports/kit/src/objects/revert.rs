//! What a revert asks for, and the rule that decides each object.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::Interval;
use drover_wire::proto::v1::RevertObjectsRequest;

use crate::objects::{RevertOutcome, Snapshot};

/// A validated request to revert objects. The caller may read `names` in `old`, and read and write their new names in
/// `target`.
///
/// A revert decides each *unit* separately: a key, a table's item or a queue's message. [In place](Self::is_in_place),
/// it covers and reports only the units that differ between `old` and `target`. Otherwise it covers all units of `old`
/// and, unless it renames them, also those that exist only in the target.
#[derive(Clone)]
pub struct Revert {
    /// The state to return to.
    pub old: Snapshot,
    /// The keyspace to write. Its timestamp is the *cutoff*: units that were written later are left alone. Unless the
    /// revert is in place, that snapshot may have been garbage-collected.
    pub target: Snapshot,
    /// The objects, by their old names.
    pub names: Interval,
    /// The only item to revert.
    pub item: Option<Bytes>,
    /// A new prefix for the names. It replaces `names.start()`, which is then a prefix of them all.
    pub rename: Option<Bytes>,
    /// Neither overwrite nor delete. Always set with `rename`.
    pub missing_only: bool,
    /// Report the outcomes, and write nothing.
    pub dry_run: bool,
}

/// How a unit's present state relates to its old one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// They are equal, or both absent.
    None,
    /// Only the old state has it.
    Missing,
    /// Both have it, with different content.
    Changed,
    /// Only the present state has it.
    Added,
}

impl Difference {
    /// Compares two states.
    pub fn between<T: PartialEq>(old: Option<T>, present: Option<T>) -> Self {
        match (old, present) {
            (old, present) if old == present => Self::None,
            (_, None) => Self::Missing,
            (None, _) => Self::Added,
            _ => Self::Changed,
        }
    }
}

impl Revert {
    /// Takes the options from `request`.
    pub fn new(old: Snapshot, target: Snapshot, names: Interval, request: &RevertObjectsRequest) -> Self {
        let item = Some(request.item.clone()).filter(|item| !item.is_empty());
        let rename = request.rename.clone();
        let missing_only = request.missing_only || rename.is_some();
        Self { old, target, names, item, rename, missing_only, dry_run: request.dry_run }
    }

    /// Whether the source and the target have the same keyspace and names.
    pub fn is_in_place(&self) -> bool {
        self.rename.is_none() && self.old.attachment.id() == self.target.attachment.id()
    }

    /// The name under which an object of `names` is written.
    pub fn new_name(&self, name: &Bytes) -> Bytes {
        match &self.rename {
            Some(prefix) => [prefix, name.get(self.names.start().len()..).unwrap_or_default()].concat().into(),
            None => name.clone(),
        }
    }

    /// Decides what to do with a unit. `is_newer` says that it was written or deleted after the cutoff.
    pub fn decide(&self, difference: Difference, is_newer: bool) -> RevertOutcome {
        match difference {
            Difference::None => RevertOutcome::Unchanged,
            _ if is_newer && guards::on(Guard::RevertKeepsNewerObject) => RevertOutcome::Newer,
            Difference::Missing => RevertOutcome::Created,
            _ if self.missing_only => RevertOutcome::Kept,
            Difference::Changed => RevertOutcome::Replaced,
            Difference::Added => RevertOutcome::Deleted,
        }
    }

    /// Whether this outcome calls for a write.
    pub fn writes(&self, outcome: RevertOutcome) -> bool {
        !self.dry_run && matches!(outcome, RevertOutcome::Created | RevertOutcome::Replaced | RevertOutcome::Deleted)
    }
}
