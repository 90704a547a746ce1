use drover_checkers::history::{Completion, Span, from_spans};
use drover_checkers::timestamps;
use serde_json::Value;

use super::{Property, Tick};
use crate::history::{EventKind, Outcome};

/// Commit timestamps are unique and follow real time.
#[derive(Default)]
pub struct Timestamps(Vec<Span>);

impl Property for Timestamps {
    fn name(&self) -> &'static str {
        "timestamps never go back"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            let (EventKind::WriteFinished { outcome: Outcome::Done(at), .. }
            | EventKind::Transferred(Outcome::Done(at))) = &event.kind
            else {
                continue;
            };
            let completion = Completion { ts: Some(at.raw()), ..Completion::ok(Value::Null) };
            self.0.push(Span { times: [event.began, event.ended], request: Value::Null, completion });
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        timestamps::check(&from_spans("write", &self.0)).into_result()
    }
}
