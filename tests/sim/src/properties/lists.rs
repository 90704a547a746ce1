use std::time::Duration;

use drover_checkers::history::{Completion, Span, Type, from_spans};
use drover_checkers::isolation::{self, Datatype};
use serde_json::{Value, json};

use super::{Property, Tick};
use crate::clients::LISTS;
use crate::history::{EventKind, Outcome};

/// Simulated time does not pass during a check, so this never runs out.
const BUDGET: Duration = Duration::from_secs(1);

/// Transactions that append to all lists, and reads of all lists, are strictly serializable.
#[derive(Default)]
pub struct Lists {
    spans: Vec<Span>,
    appended: bool,
    read: bool,
}

impl Property for Lists {
    fn name(&self) -> &'static str {
        "transactions have one order"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            let (element, lists, kind) = match &event.kind {
                EventKind::AppendFinished { element, lists, outcome } => match outcome {
                    Outcome::Done(_) => (Some(element), lists, Type::Ok),
                    Outcome::Never(_) => (Some(element), lists, Type::Fail),
                    Outcome::Unknown(_) => (Some(element), lists, Type::Info),
                },
                EventKind::Listed { lists } => (None, lists, Type::Ok),
                _ => continue,
            };
            if kind == Type::Ok && lists.len() != LISTS.len() {
                return Err(format!("a list is missing: {event}"));
            }
            self.appended |= element.is_some() && kind == Type::Ok;
            self.read |= element.is_none();
            let appends = || element.into_iter().flat_map(|element| LISTS.map(|key| json!(["append", key, element])));
            let reads = LISTS.iter().zip(lists).map(|(key, list)| json!(["r", key, list]));
            let completion = Completion { kind, ..Completion::ok(appends().chain(reads).collect()) };
            self.spans.push(Span {
                times: [event.began, event.ended],
                request: Value::from_iter(appends()),
                completion,
            });
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        if !self.appended || !self.read {
            return Err("no append or no list read succeeded".to_owned());
        }
        let report = isolation::check(Datatype::List, &from_spans("txn", &self.spans), BUDGET);
        // The result of a run is one line.
        report.into_result().map_err(|why| why.replace('\n', " "))
    }
}
