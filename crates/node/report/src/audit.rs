//! Makes stored audit events readable: escapes their keys once, and folds the events of each move into one entry.
//!
//! The catalog stores a step as `EVENT: PHASE, epoch N`, and that text never changes between releases. What an operator
//! does to a running move keeps its own entry, so that folding hides no actor. So does any event that is not understood.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_wire::proto::v1::AuditEvent;

/// The events of a move's driver, and what each means.
const STEPS: &[(&str, &str)] = &[
    ("begin", "started the copy"),
    ("note its sum", "recorded the checksum of the copy"),
    ("carve", "gave the range its own route"),
    ("fence", "paused writes"),
    ("copy the rest", "started to copy the last writes"),
    ("cut over", "started the cutover"),
    ("hand over", "routed the range to the target"),
    ("clean up", "started to delete the source's rows"),
    ("note its pause", "recorded the length of the pause"),
    ("finish", "finished"),
    ("unfence", "resumed writes on the source"),
    ("start over", "discarded the copy to start again"),
    ("fail", "failed"),
    ("free its range", "released the range"),
    ("end abandoning", "deleted the abandoned copy"),
];
const OPERATOR_EVENTS: &[(&str, &str)] = &[
    ("pause", "paused"),
    ("resume", "resumed"),
    ("retry", "retried"),
    ("abandon", "abandoned"),
    ("adjust", "adjusted"),
];

/// The actions whose stored details escape a quoted key a second time.
const ESCAPED_TWICE: [&str; 4] = ["split-range", "merge-routes", "start-job", "create-keyspace"];

/// An event, or a whole move.
#[derive(Debug)]
pub struct Entry {
    /// A move has the action `move`, and the number, time and actor of its first event.
    pub event: AuditEvent,
    /// The driver's steps, oldest first.
    pub steps: Vec<AuditEvent>,
}

/// A move as of its latest event.
struct Move {
    index: usize,
    /// `None` if the move began before the first event.
    started_ms: Option<u64>,
    changed_ms: u64,
    phase: String,
    paused: bool,
}

/// The details of a stored event, with its keys as commands take them.
pub fn readable_details(action: &str, stored: &str) -> String {
    if !ESCAPED_TWICE.contains(&action) {
        return stored.to_owned();
    }
    let mut details = String::new();
    let mut chars = stored.chars();
    let mut is_quoted = false;
    while let Some(next) = chars.next() {
        match next {
            '\\' => details += if chars.next() == Some('"') { r"\x22" } else { r"\" },
            // The planner's reason follows, and its keys are escaped once.
            '(' if !is_quoted => return details + "(" + chars.as_str(),
            _ => details.push(next),
        }
        is_quoted ^= next == '"';
    }
    details
}

/// Folds consecutive `events`, which are oldest first.
pub fn fold(events: Vec<AuditEvent>) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut moves = BTreeMap::new();
    for event in events {
        if event.action == "start-job" {
            moves.insert(event.subject.clone(), Move::open(&mut entries, Some(event.at_unix_ms), event));
        } else if let Some((_, phase, step)) = reword(&event, STEPS) {
            let known = moves.entry(event.subject.clone()).or_insert_with(|| {
                Move::open(&mut entries, None, AuditEvent { details: "started earlier".to_owned(), ..event })
            });
            known.phase = phase;
            known.changed_ms = step.at_unix_ms;
            entries[known.index].steps.push(step);
        } else if let Some((name, phase, change)) = reword(&event, OPERATOR_EVENTS) {
            if let Some(known) = moves.get_mut(&event.subject) {
                known.paused = name == "pause" || known.paused && name != "resume";
                known.phase = phase;
            }
            entries.push(Entry { event: change, steps: Vec::new() });
        } else {
            entries.push(Entry { event, steps: Vec::new() });
        }
    }
    moves.values().for_each(|known| entries[known.index].event.details += &format!(": {}", known.outcome()));
    entries
}

/// Returns the name of a job's event, the phase after it and the event in plain words, if it is one of `meanings`.
fn reword<'a>(event: &AuditEvent, meanings: &[(&'a str, &str)]) -> Option<(&'a str, String, AuditEvent)> {
    let (name, rest) = event.details.split_once(": ").filter(|_| event.action == "job")?;
    let (name, meaning) = meanings.iter().find(|(known, _)| *known == name)?;
    let (phase, rest) = rest.split_once(", epoch ")?;
    let details = format!("{meaning}{}", rest.trim_start_matches(|c: char| c.is_ascii_digit()));
    Some((name, phase.to_owned(), AuditEvent { details, ..event.clone() }))
}

impl Move {
    fn open(entries: &mut Vec<Entry>, started_ms: Option<u64>, first: AuditEvent) -> Self {
        let index = entries.len();
        let changed_ms = first.at_unix_ms;
        entries.push(Entry { event: AuditEvent { action: "move".to_owned(), ..first }, steps: Vec::new() });
        Self { index, started_ms, changed_ms, phase: "planned".to_owned(), paused: false }
    }

    fn outcome(&self) -> String {
        match (self.phase.as_str(), self.started_ms) {
            ("done", Some(started_ms)) => {
                let ms = self.changed_ms.saturating_sub(started_ms);
                let rounded = Duration::from_millis(if ms < 1_000 { ms } else { ms - ms % 1_000 });
                format!("done in {}", humantime::format_duration(rounded))
            }
            ("done" | "failed" | "abandoning" | "abandoned", _) => self.phase.clone(),
            (phase, _) => format!("{} ({phase})", if self.paused { "paused" } else { "running" }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_key_is_read_as_escaped_once() {
        for (action, stored, expected) in [
            ("start-job", r#""a\\x00\\\\" to "(\"\\xff"… of route 1"#, r#""a\x00\\" to "(\x22\xff"… of route 1"#),
            ("split-range", r#"cut at "\\x01", v 2 (key "\x01\\")"#, r#"cut at "\x01", v 2 (key "\x01\\")"#),
            ("delete-range", r#"from "\x01\\""#, r#"from "\x01\\""#),
        ] {
            assert_eq!(readable_details(action, stored), expected);
        }
    }

    #[test]
    fn interleaved_moves_take_one_entry_each_and_hide_no_operator() {
        let stored = [
            ["driver", "job", "job 1", "finish: done, epoch 1"],
            ["ada", "start-job", "job 2", "a to b"],
            ["ada", "start-job", "job 3", "c to d"],
            ["driver", "job", "job 2", "note its sum: backfill, epoch 1"],
            ["olga", "job", "job 3", "pause: backfill, epoch 1"],
            ["olga", "job", "job 3", "adjust: backfill, epoch 12, a pause of 5 ms"],
            ["driver", "job", "job 2", "unknown: fence, epoch 1"],
            ["driver", "job", "job 2", "finish: done, epoch 1"],
        ];
        let events = (0..).zip(stored).map(|(seq, fields)| {
            let [actor, action, subject, details] = fields.map(str::to_owned);
            AuditEvent { seq, at_unix_ms: 400 * seq, actor, action, subject, details }
        });
        let line =
            |Entry { event, steps }| format!("{} {} {} +{}", event.actor, event.action, event.details, steps.len());
        assert_eq!(
            fold(events.collect()).into_iter().map(line).collect::<Vec<_>>(),
            [
                "driver move started earlier: done +1",
                "ada move a to b: done in 2s +2",
                "ada move c to d: paused (backfill) +0",
                "olga job paused +0",
                "olga job adjusted, a pause of 5 ms +0",
                "driver job unknown: fence, epoch 1 +0",
            ]
        );
    }
}
