//! Checks range ownership using the node logs, which record every ownership change and written key.
//!
//! The invariants are:
//!
//! - All replicas log the same facts for an entry.
//! - No two groups acquire a key at the same catalog version.
//! - A target activates a range only after the source fenced it in the same job and epoch. The source never reopens it,
//!   and both hold the same rows at that point.
//! - No new write passes a fence.
//! - A group writes only keys that it acquired at or before the writer's catalog version, and that version's map names
//!   the group (Composed-1).
//! - Every acknowledged write is in some log.
//! - Only one process leads each term of a group, once.
//!
//! Keys are stored as strings with one character per byte. These sort like the bytes, unlike the escaped form in logs.

mod entries;
mod read;
mod terms;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use drover_checkers::history::{Event, Type};
pub use entries::check_entries;
pub use read::{Logs, parse};
use serde::{Deserialize, Serialize};
pub use terms::{LED_TWICE, Lead};
pub use writes::{BELOW_COMPARED, HIDDEN, LOG_ORDER, check_writes};

use crate::routes::Row;

/// Maximum number of problems reported per kind.
const MAX_PROBLEMS: usize = 10;

/// An entry that changes a range's owner or fence, as logged by one node.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Change {
    /// The group that applied the entry.
    #[serde(deserialize_with = "read::number")]
    pub group: u64,
    /// The log index.
    pub index: u64,
    /// The job ID, or zero outside a move.
    #[serde(deserialize_with = "read::number")]
    pub job: u64,
    /// The job's epoch.
    #[serde(deserialize_with = "read::number")]
    pub epoch: u64,
    /// The kind of change.
    pub step: String,
    /// The fence state after the change.
    pub fence: String,
    /// The first key.
    #[serde(deserialize_with = "read::key")]
    pub start: String,
    /// The exclusive end key; empty means unbounded.
    #[serde(deserialize_with = "read::key")]
    pub end: String,
    /// The catalog version at which the group acquired the range.
    #[serde(deserialize_with = "read::number")]
    pub version: u64,
    /// Identifies the arming of the source that the checksum belongs to.
    pub armed_at: u64,
    /// For an activation, the timestamp that separates the source's writes from the target's.
    #[serde(default)]
    pub floor: u64,
    /// The number of rows in the checksum, modulo 2^64.
    pub rows: u64,
    /// The checksum, modulo 2^128.
    #[serde(rename = "sum", deserialize_with = "read::hex")]
    pub checksum: u128,
    /// The wall-clock time of the log line.
    #[serde(rename = "timestamp")]
    pub at: String,
}

/// A key that an entry wrote.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Write {
    /// The group that applied the entry.
    #[serde(deserialize_with = "read::number")]
    pub group: u64,
    /// The log index.
    pub index: u64,
    /// The kind of write.
    pub step: String,
    /// The key, or the first one of a range.
    #[serde(deserialize_with = "read::key")]
    pub key: String,
    /// A range's exclusive end key; empty means unbounded.
    #[serde(default, deserialize_with = "read::some_key")]
    pub end: Option<String>,
    /// The catalog version that routed the write.
    pub observed: u64,
    /// The commit timestamp, or the entry's timestamp for a prepare.
    pub ts: u64,
}

impl Write {
    /// Whether all gates apply. Finishing a prepared transaction passes fences and may be logged repeatedly.
    fn is_new(&self) -> bool {
        !matches!(self.step.as_str(), "decide" | "resolve")
    }
}

/// The result of the ownership check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// Entries that change ownership.
    pub changes: u64,
    /// Moves whose source and target matched at cutover.
    pub moves_compared: u64,
    /// Keys written, each entry counted once.
    pub writes: u64,
    /// Writes routed by a map that the harness observed.
    pub writes_by_known_maps: u64,
    /// Acknowledged writes found in the logs.
    pub acknowledged: u64,
    /// The cutover timestamp of each move.
    #[serde(default)]
    pub handed_over: BTreeMap<u64, u64>,
    /// The violations found.
    pub problems: Vec<String>,
}

/// Converts a key to a string with one character per byte.
pub(crate) fn key_text(key: &[u8]) -> String {
    key.iter().copied().map(char::from).collect()
}

/// Whether a range contains a key.
pub(crate) fn contains(start: &str, end: &str, key: &str) -> bool {
    start <= key && (end.is_empty() || key < end)
}

/// Whether two ranges share a key.
pub(crate) fn overlap(one: (&str, &str), other: (&str, &str)) -> bool {
    let below = |end: &str, start: &str| !end.is_empty() && end <= start;
    !below(one.1, other.0) && !below(other.1, one.0)
}

/// Checks a run's logs against the observed `maps`, keyed by version. `clocks_agree` means that log times are
/// comparable across nodes.
pub fn check(logs: &Logs, maps: &BTreeMap<u64, Vec<Row>>, history: &[Event], clocks_agree: bool) -> Ownership {
    let entries = check_entries(&logs.changes, clocks_agree);
    let taken = entries.changes.iter().filter(|change| change.step == "activate-range");
    let mut found = Ownership {
        handed_over: taken.map(|change| (change.job, change.floor)).collect(),
        changes: entries.changes.len() as u64,
        moves_compared: entries.moves_compared,
        problems: entries.problems,
        ..Ownership::default()
    };
    found.problems.extend(terms::check_terms(&logs.leads));
    if found.changes == 0 {
        found.problems.push("the logs contain no ownership changes".to_owned());
    }
    if logs.writes.is_empty() {
        found.problems.push("the logs contain no writes".to_owned());
    }
    let writes = check_writes(&logs.writes, &entries.changes, &entries.spans, maps);
    found.writes = writes.checked;
    found.writes_by_known_maps = writes.by_known_maps;
    found.problems.extend(writes.problems);
    if found.writes > 0 && found.writes_by_known_maps == 0 {
        found.problems.push("no write was routed by an observed map".to_owned());
    }
    let reported: BTreeSet<u64> = logs.writes.iter().map(|write| write.ts).collect();
    let acknowledged = history.iter().filter(|event| event.kind == Type::Ok).filter_map(|event| event.ts);
    let (there, missing): (Vec<u64>, Vec<u64>) = acknowledged.partition(|ts| reported.contains(ts));
    found.acknowledged = there.len() as u64;
    let missing = missing.iter().take(MAX_PROBLEMS).map(|ts| format!("the acknowledged write at {ts} is in no log"));
    found.problems.extend(missing);
    found
}

/// Reads the logs of a run's directory.
pub fn read(dir: &Path, nodes: u64) -> Logs {
    let mut logs = Logs::default();
    for node in 1..=nodes {
        // Treat a missing log as empty. The checks report missing data.
        let log = std::fs::read(dir.join(format!("n{node}.log"))).unwrap_or_default();
        parse(&String::from_utf8_lossy(&log), node, &mut logs);
    }
    logs
}
