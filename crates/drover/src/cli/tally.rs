//! What a revert or a restore did to the keys of a range that is in use, as text and as JSON.

use drover_backup::{Outcome, Tally};
use serde_json::{Map, Value};

use super::Notation;

/// Each outcome with its JSON field and its description.
const OUTCOMES: [(Outcome, &str, &str); 7] = [
    (Outcome::Created, "created", "put back"),
    (Outcome::Replaced, "replaced", "overwritten"),
    (Outcome::Deleted, "deleted", "deleted"),
    (Outcome::Unchanged, "unchanged", "skipped (already equal)"),
    (Outcome::Kept, "kept", "skipped (has another value)"),
    (Outcome::Newer, "newer", "skipped (newer write)"),
    (Outcome::Lock, "locks", "skipped (lock)"),
];

pub fn fields(tally: &Tally) -> Map<String, Value> {
    OUTCOMES.iter().map(|(outcome, name, _)| ((*name).to_owned(), tally.count(*outcome).into())).collect()
}

/// One indented line for each outcome that occurred, with its first keys.
pub fn lines(tally: &Tally, notation: Notation) -> impl Iterator<Item = String> {
    OUTCOMES.into_iter().filter(|(outcome, ..)| tally.count(*outcome) > 0).map(move |(outcome, _, text)| {
        line(tally.count(outcome), text, tally.examples(outcome).map(|key| notation.format(key)).collect())
    })
}

/// The indented line of an outcome that occurred `count` times.
pub fn line(count: u64, outcome: &str, examples: Vec<String>) -> String {
    if examples.is_empty() {
        return format!("  {count} {outcome}");
    }
    let more = if count > examples.len() as u64 { ", ..." } else { "" };
    format!("  {count} {outcome}: {}{more}", examples.join(", "))
}
