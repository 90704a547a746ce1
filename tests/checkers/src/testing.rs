//! Builds histories for the tests of checkers.

use serde_json::Value;

use crate::history::{ClientInfo, Completion, Event, Recorder, Type};

/// Builds a history from (process, type, f, value, timestamp) tuples.
pub fn history(workload: &'static str, lines: &[(u64, Type, &str, Value, u64)]) -> Vec<Event> {
    let recorder = Recorder::new();
    for (process, kind, f, value, ts) in lines {
        let who = ClientInfo::new(*process, workload);
        match kind {
            Type::Invoke => recorder.invoke(&who, f, value.clone()),
            _ => {
                let ended = Completion { kind: *kind, value: value.clone(), ts: None, error: None };
                recorder.end(&who, f, ended.at(*ts));
            }
        }
    }
    recorder.history()
}

/// Builds a sequential history from (outcome, f, request, response, timestamp) tuples.
pub fn sequence(workload: &'static str, ops: &[(Type, &str, Value, Value, u64)]) -> Vec<Event> {
    let lines: Vec<_> = ops
        .iter()
        .zip(0..)
        .flat_map(|((kind, f, request, got, ts), process)| {
            [(process, Type::Invoke, *f, request.clone(), 0), (process, *kind, *f, got.clone(), *ts)]
        })
        .collect();
    history(workload, &lines)
}
