//! What a revert did to the objects of served keyspaces, as text and as JSON.

use drover_wire::proto::v1::{RevertOutcome, RevertedObject};
use serde_json::{Map, Value};

use crate::cli::{Global, Notation, Output, tally};

const EXAMPLES: usize = 3;

/// Each outcome with its JSON field and its description.
const OUTCOMES: [(RevertOutcome, &str, &str); 7] = [
    (RevertOutcome::Created, "created", "put back"),
    (RevertOutcome::Replaced, "replaced", "overwritten"),
    (RevertOutcome::Deleted, "deleted", "deleted"),
    (RevertOutcome::Unchanged, "unchanged", "skipped (already equal or reverted)"),
    (RevertOutcome::Kept, "kept", "kept as it is"),
    (RevertOutcome::Newer, "newer", "skipped (newer write)"),
    (RevertOutcome::Lost, "lost", "cannot be brought back"),
];

/// The count and the first objects of each outcome.
#[derive(Default)]
pub struct Outcomes(std::collections::BTreeMap<RevertOutcome, (u64, Vec<RevertedObject>)>);

impl Outcomes {
    pub fn add(&mut self, object: RevertedObject) {
        let (count, examples) = self.0.entry(object.outcome()).or_default();
        *count += 1;
        if examples.len() < EXAMPLES {
            examples.push(object);
        }
    }

    pub fn count(&self, outcomes: &[RevertOutcome]) -> u64 {
        outcomes.iter().filter_map(|outcome| self.0.get(outcome)).map(|(count, _)| count).sum()
    }

    pub fn written(&self) -> u64 {
        self.count(&[RevertOutcome::Created, RevertOutcome::Replaced, RevertOutcome::Deleted])
    }

    /// Has all fields of a native revert.
    pub fn fields(&self) -> Map<String, Value> {
        let counts = OUTCOMES.into_iter().map(|(outcome, name, _)| (name, self.count(&[outcome])));
        counts.chain([("locks", 0)]).map(|(name, count)| (name.to_owned(), count.into())).collect()
    }

    /// One indented line for each outcome that occurred.
    pub fn lines(&self, notation: Notation) -> impl Iterator<Item = String> {
        OUTCOMES.into_iter().filter_map(move |(outcome, _, text)| {
            let (count, examples) = self.0.get(&outcome)?;
            Some(tally::line(*count, text, examples.iter().map(|object| describe(object, notation)).collect()))
        })
    }
}

fn describe(RevertedObject { name, item, note, .. }: &RevertedObject, notation: Notation) -> String {
    let item = if item.is_empty() { String::new() } else { format!(" {}", String::from_utf8_lossy(item)) };
    let note = if note.is_empty() { String::new() } else { format!(" ({note})") };
    format!("{}{item}{note}", notation.format(name))
}

/// Prints one line of `--list`.
pub fn print(global: &Global, keyspace: &str, object: &RevertedObject, output: &mut Output) -> std::io::Result<()> {
    let outcome = OUTCOMES.iter().find(|(outcome, ..)| *outcome == object.outcome()).map_or("unknown", |found| found.1);
    let RevertedObject { name, note, .. } = object;
    let item = String::from_utf8_lossy(&object.item);
    if !global.json {
        return output.line(&format!("{outcome}\t{keyspace}\t{}\t{item}\t{note}", global.notation().format(name)));
    }
    let texts = [("outcome", outcome), ("keyspace", keyspace), ("item", &item), ("note", note)];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let mut fields: Map<_, _> = texts.map(|(field, text)| (field.to_owned(), text.into())).collect();
    global.notation().add_json(&mut fields, "name", name);
    output.json(&fields)
}
