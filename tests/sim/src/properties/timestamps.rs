use drover_checkers::history::{Completion, Span, from_spans};
use drover_checkers::timestamps;
use serde_json::Value;

use super::{Property, Tick};
use crate::history::{EventKind, Outcome};

/// Commit timestamps are unique, follow real time, and are multiples of the step in a keyspace with revisions.
#[derive(Default)]
pub struct Timestamps {
    commits: Vec<Span>,
}

impl Property for Timestamps {
    fn name(&self) -> &'static str {
        "timestamps never go back"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            let (EventKind::WriteFinished { outcome: Outcome::Done(at), .. }
            | EventKind::RevisionWritten { at, .. }
            | EventKind::Transferred(Outcome::Done(at))) = &event.kind
            else {
                continue;
            };
            if matches!(event.kind, EventKind::RevisionWritten { step, .. } if !at.raw().is_multiple_of(step)) {
                return Err(format!("the commit timestamp is not a multiple of the step: {event}"));
            }
            let completion = Completion { ts: Some(at.raw()), ..Completion::ok(Value::Null) };
            self.commits.push(Span { times: [event.began, event.ended], request: Value::Null, completion });
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        timestamps::check(&from_spans("write", &self.commits)).into_result()
    }
}
