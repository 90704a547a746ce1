//! What the workers of a shared backup or restore store. Release 0.8 reads none of it, and sees an ordinary job.

use std::collections::BTreeMap;

use drover_client::Timestamp;
use serde::{Deserialize, Serialize};

use super::fact::Fact;
use super::id::Id;
use super::note::Note;
use super::{envelope, text};
use crate::Outcome;

pub const KIND: &str = "drover-shared-job";
pub const DIRECTORY: &str = "shared";

/// The job that a name stands for, in an envelope. It is complete, so that any worker can record it in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SharedJob {
    pub id: Id,
    /// What every worker's command must agree on. It has no key that the job hides.
    pub arguments: String,
    /// The start of the backup or restore.
    pub fact: Fact,
    /// The parameters of a restore in place.
    pub note: Option<Note>,
}

impl SharedJob {
    pub fn encode(&self) -> Vec<u8> {
        envelope::seal(KIND, self)
    }

    pub fn decode(file: &[u8]) -> Result<Self, String> {
        envelope::open(KIND, file).map(|(job, _)| job)
    }

    /// The name of the job's hold, if it has one.
    pub fn hold(&self) -> Option<String> {
        match self.fact {
            Fact::Begun(_) => Some(self.id.hold()),
            _ => self.note.as_ref().map(|_| self.id.restore_hold()),
        }
    }
}

/// The entries of the catalog's third set: the finished work of restores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Milestone {
    /// The target is ready for rows.
    #[serde(rename = "prepared.1")]
    Prepared(Id),
    #[serde(rename = "slice.1")]
    Slice { id: Id, slice: SliceId, result: SliceResult },
    /// A runner has counted the rows, and may have begun to attach keyspaces and set quotas. No runner undoes that any
    /// more. A restore that is not shared records this too.
    #[serde(rename = "counted.1")]
    Counted(Id),
}

impl Milestone {
    pub fn restore(&self) -> &Id {
        match self {
            Self::Prepared(id) | Self::Slice { id, .. } | Self::Counted(id) => id,
        }
    }
}

/// Identifies a slice without naming a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SliceId {
    pub piece: usize,
    pub number: usize,
    /// How many slices the piece has. A release that divides it otherwise does not match these records.
    pub of: usize,
}

/// What a worker found when it had written all rows of a slice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SliceResult {
    pub outcomes: BTreeMap<Outcome, u64>,
    pub count: RowCount,
}

/// How many rows an interval has after a restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RowCount {
    pub rows: u64,
    /// How many of the rows have an expiry.
    pub expiring: u64,
    #[serde(with = "text")]
    pub first_expiry: Option<Timestamp>,
}

impl RowCount {
    /// Counts one row.
    pub fn add(&mut self, expire_at: Option<Timestamp>) {
        self.merge(Self { rows: 1, expiring: u64::from(expire_at.is_some()), first_expiry: expire_at });
    }

    pub fn merge(&mut self, other: Self) {
        self.rows += other.rows;
        self.expiring += other.expiring;
        self.first_expiry = self.first_expiry.into_iter().chain(other.first_expiry).min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_forms_are_stable() {
        let job = r#"{"id":"r","arguments":"[]","fact":{"retired.1":"r"},"note":null}"#;
        let file = envelope::wrap(KIND, job.as_bytes());
        assert_eq!(SharedJob::decode(&file).unwrap().encode(), file);
        let milestones = concat!(
            r#"[{"prepared.1":"r"},{"slice.1":{"id":"r","slice":{"piece":0,"number":1,"of":2},"result":{"outcomes":"#,
            r#"{"created":3,"expired":1},"count":{"rows":4,"expiring":1,"first_expiry":"9.0"}}}},"#,
            r#"{"counted.1":"r"}]"#
        );
        let decoded: Vec<Milestone> = serde_json::from_str(milestones).unwrap();
        assert_eq!(serde_json::to_string(&decoded).unwrap(), milestones);
    }
}
