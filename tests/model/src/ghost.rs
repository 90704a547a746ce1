//! Ghost state: the global history of acknowledged writes and served reads. The modelled cluster cannot see it.

use drover_mvcc::Stored;
use drover_types::Timestamp;

/// A safety violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Violation {
    /// A read did not return the newest version acknowledged at or below its timestamp.
    StaleRead,
    /// A group accepted a write at or below the timestamp of an earlier read, so that read is not repeatable.
    WriteBelowRead,
    /// A group accepted a write below an already acknowledged one, which hides it.
    WriteBelowWrite,
    /// A transaction locked a key that had changed since its snapshot.
    MissedConflict,
    /// A group accepted a request with no map version, or with one from outside its current ownership.
    Composed,
}

/// The history of acknowledged writes and served reads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Ghost {
    /// Every acknowledged version of each key, oldest first. The flag is true for a put and false for a delete.
    pub history: [Vec<(Timestamp, bool)>; 2],
    /// The highest timestamp at which each key was read.
    pub read: [Timestamp; 2],
    /// The highest read timestamp per group and key since the group acquired the range. Its leader accepts only writes
    /// above it.
    pub read_at: [[Timestamp; 2]; 2],
    /// An owner of the range may have removed idempotency records at or below this timestamp.
    pub forgotten: Timestamp,
    /// Whether a group was ordered to activate an unclosed copy, or to release a range that it serves.
    pub step_out_of_order: bool,
    /// The first violation.
    pub violation: Option<Violation>,
}

/// The value to write. All puts use the same bytes, since timestamps distinguish the versions.
pub fn stored(is_value: bool) -> Stored {
    match is_value {
        true => Stored::Put { value: "v".into(), expire_at: None },
        false => Stored::Tombstone,
    }
}

impl Ghost {
    /// Records an acknowledged version of the key with index `key`.
    pub fn acknowledged(&mut self, key: usize, at: Timestamp, is_value: bool) {
        if at <= self.read[key] {
            self.record_violation(Violation::WriteBelowRead);
        }
        let position = self.history[key].partition_point(|(other, _)| *other < at);
        if position < self.history[key].len() {
            self.record_violation(Violation::WriteBelowWrite);
        }
        self.history[key].insert(position, (at, is_value));
    }

    /// The commit timestamp of the value that a read at `at` must return, or `None` if it must return nothing.
    pub fn expected(&self, key: usize, at: Timestamp) -> Option<Timestamp> {
        let newest = self.history[key].iter().rev().find(|(of, _)| *of <= at);
        newest.filter(|(_, is_value)| *is_value).map(|(of, _)| *of)
    }

    /// Records a read at `at` served by the group with index `group`.
    pub fn served(&mut self, group: usize, key: usize, at: Timestamp, seen: Option<Timestamp>) {
        self.compared(key, at, seen);
        self.read_at[group][key] = self.read_at[group][key].max(at);
    }

    /// Records a read at `at` by a log entry. The leader does not track such reads, so it may admit lower writes.
    pub fn compared(&mut self, key: usize, at: Timestamp, seen: Option<Timestamp>) {
        if seen != self.expected(key, at) {
            self.record_violation(Violation::StaleRead);
        }
        self.read[key] = self.read[key].max(at);
    }

    /// Records that a transaction with snapshot `start_ts` locked the key.
    pub fn prepared(&mut self, key: usize, start_ts: Timestamp) {
        if self.history[key].last().is_some_and(|(at, _)| *at > start_ts) {
            self.record_violation(Violation::MissedConflict);
        }
    }

    /// Records a violation, unless one is already recorded.
    pub fn record_violation(&mut self, violation: Violation) {
        self.violation = self.violation.or(Some(violation));
    }
}
