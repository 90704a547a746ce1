//! What a revert or a restore did to the keys of a range that is in use, as text and as JSON.

use drover_backup::{Outcome, Tally};
use serde_json::{Map, Value};

use super::notation::Notation;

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
        let keys: Vec<_> = tally.examples(outcome).map(|key| notation.format(key)).collect();
        let more = if tally.count(outcome) > keys.len() as u64 { ", ..." } else { "" };
        format!("  {} {text}: {}{more}", tally.count(outcome), keys.join(", "))
    })
}
