//! Decides whether a revert or a restore in place writes an old value to a key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_client::Timestamp;
use drover_guards::{self as guards, Guard};
use serde::{Deserialize, Serialize};

use crate::{Existing, Row};

const EXAMPLES: usize = 3;

/// Whether the value is that of a lock. Deleting, replacing or reviving one could give it two holders.
pub fn is_lock(value: &[u8]) -> bool {
    value.starts_with(b"drover-lock/1 ")
}

/// What happens to one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Created,
    Replaced,
    Deleted,
    /// It already has the old state.
    Unchanged,
    /// It has another value, which [`Existing::Keep`] keeps.
    Kept,
    /// Another client wrote or deleted it after the cutoff.
    Newer,
    /// It is or was a lock.
    Lock,
    /// The backup's value has expired.
    Expired,
}

impl Outcome {
    pub fn is_write(self) -> bool {
        matches!(self, Self::Created | Self::Replaced | Self::Deleted)
    }
}

/// The number of keys with each outcome, and the first few of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<Outcome, (u64, BTreeSet<Bytes>)>);

impl Tally {
    pub fn count(&self, outcome: Outcome) -> u64 {
        self.0.get(&outcome).map_or(0, |(count, _)| *count)
    }

    pub fn examples(&self, outcome: Outcome) -> impl Iterator<Item = &Bytes> {
        self.0.get(&outcome).into_iter().flat_map(|(_, keys)| keys)
    }

    /// The keys that were created, replaced or deleted.
    pub fn written(&self) -> u64 {
        self.0.iter().filter(|(outcome, _)| outcome.is_write()).map(|(_, (count, _))| count).sum()
    }

    /// A tally without examples.
    pub(crate) fn of_counts(counts: &BTreeMap<Outcome, u64>) -> Self {
        Self(counts.iter().map(|(outcome, count)| (*outcome, (*count, BTreeSet::new()))).collect())
    }

    /// A tally of `count` keys with one outcome. Reads only the first few of `keys`.
    pub(crate) fn of_keys<'a>(outcome: Outcome, count: u64, keys: impl Iterator<Item = &'a [u8]>) -> Self {
        let examples: BTreeSet<Bytes> = keys.take(EXAMPLES).map(Bytes::copy_from_slice).collect();
        Self(BTreeMap::from([(outcome, (count, examples))]))
    }

    pub(crate) fn counts(&self) -> BTreeMap<Outcome, u64> {
        self.0.iter().map(|(outcome, (count, _))| (*outcome, *count)).collect()
    }

    pub(crate) fn add(&mut self, outcome: Outcome, key: &[u8]) {
        let (count, keys) = self.0.entry(outcome).or_default();
        *count += 1;
        if keys.len() < EXAMPLES {
            // A slice would keep its whole page in memory.
            keys.insert(Bytes::copy_from_slice(key));
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (outcome, (more, examples)) in other.0 {
            let (count, keys) = self.0.entry(outcome).or_default();
            *count += more;
            *keys = keys.union(&examples).take(EXAMPLES).cloned().collect();
        }
    }
}

/// The rules of one job. They do not depend on the present, so each run of the job reaches the same decisions.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    pub existing: Existing,
    /// A key that another client has changed after this is never written.
    pub cutoff: Timestamp,
    /// When the job began, at or after the cutoff. Expiry is evaluated at this time.
    pub began: Timestamp,
    /// Whether to undo the job's writes.
    pub undo: bool,
}

/// A key that the job writes, unless it has changed since the cutoff.
#[derive(Debug)]
pub struct Edit<'a> {
    pub wanted: &'a Row,
    /// The key at the cutoff.
    pub found: &'a Row,
    pub outcome: Outcome,
}

/// A summary of a key's versions after the cutoff.
#[derive(Debug, Clone, Copy, Default)]
pub struct Later {
    versions: u64,
    /// Whether the newest version already has the state to write.
    is_done: bool,
    /// Whether the oldest version has the state that the job writes.
    is_planned: bool,
    /// The commit timestamp of the oldest version.
    oldest: Timestamp,
    /// When the job wrote or skipped the key.
    pub marker: Option<Timestamp>,
}

impl Rules {
    fn state<'a>(&self, row: &'a Row) -> Option<(&'a Bytes, Option<Timestamp>)> {
        row.value.as_ref().filter(|_| row.is_live_at(self.began)).map(|value| (value, row.expire_at))
    }

    /// The outcome for a key that was `found` at the cutoff, and has no later version.
    pub fn compare(&self, wanted: &Row, found: &Row) -> Outcome {
        match [self.state(wanted), self.state(found)] {
            [wanted, found] if wanted == found => Outcome::Unchanged,
            both if both.iter().flatten().any(|(value, _)| is_lock(value)) => Outcome::Lock,
            [_, None] => Outcome::Created,
            _ if self.existing == Existing::Keep => Outcome::Kept,
            [None, Some(_)] => Outcome::Deleted,
            [Some(_), Some(_)] => Outcome::Replaced,
        }
    }

    pub fn row<'a>(&self, edit: &Edit<'a>) -> &'a Row {
        if self.undo { edit.found } else { edit.wanted }
    }

    /// Adds the next older version.
    pub fn observe(&self, edit: &Edit<'_>, later: &mut Later, version: &Row) {
        later.is_done |= later.versions == 0 && self.state(version) == self.state(self.row(edit));
        later.oldest = version.commit_ts;
        later.is_planned = self.state(version) == self.state(edit.wanted);
        later.versions += 1;
    }

    /// The final outcome, and whether the key remains to be written. For a job without markers, the planned state
    /// counts as its own write, which is good enough for a tally.
    pub fn decide(&self, edit: &Edit<'_>, later: Later, has_markers: bool) -> (Outcome, bool) {
        let is_own = match has_markers && guards::on(Guard::OwnWritesByMarker) {
            true => later.marker == Some(later.oldest),
            false => later.is_planned,
        };
        match (self.undo, later) {
            (false, Later { versions: 0, .. }) => (edit.outcome, true),
            (false, _) if is_own => (edit.outcome, false),
            (true, Later { versions: 1, .. }) if is_own => match edit.outcome {
                Outcome::Created => (Outcome::Deleted, true),
                Outcome::Deleted => (Outcome::Created, true),
                replaced => (replaced, true),
            },
            (_, Later { versions: 0, .. } | Later { is_done: true, .. }) => (Outcome::Unchanged, false),
            _ => (Outcome::Newer, false),
        }
    }
}
