//! Checks that power failed in the middle of each requested activity.
//!
//! The nemesis cuts power once it has seen an activity begin. The history shows whether that was soon enough.

use drover_checkers::history::{Event, operations};
use serde_json::json;

use crate::nemesis::Activity;
use crate::workload::Kind;

/// Returns the `activities` that no power failure interrupted.
pub(crate) fn never_interrupted(activities: &[Activity], history: &[Event]) -> Vec<Activity> {
    let is_interrupted = |activity: Activity| {
        let cuts = history.iter().filter(|event| event.f == "start-power").map(|event| &event.value["what"]);
        let mut times = cuts.filter(|what| what["during"] == json!(activity)).filter_map(|what| what["at"].as_u64());
        times.any(|at| is_in_flight(activity, history, at))
    };
    activities.iter().copied().filter(|activity| !is_interrupted(*activity)).collect()
}

/// Whether a power failure at the time `at` would count for the activity.
pub(crate) fn is_in_flight(activity: Activity, history: &[Event], at: u64) -> bool {
    match activity {
        Activity::TableMove => is_copying(history, at),
        Activity::LargePrepare | Activity::LargeCommit => is_writing(history, Kind::Large, at),
        Activity::Upload => is_writing(history, Kind::Overwrite, at),
    }
}

fn is_copying(history: &[Event], at: u64) -> bool {
    let seen = history.iter().rfind(|event| event.f == "move-phase" && event.time <= at);
    seen.is_some_and(|event| event.value["phase"] == "backfill")
}

/// Whether a write was in flight, and an earlier one had been acknowledged, so that there was something to lose.
fn is_writing(history: &[Event], kind: Kind, at: u64) -> bool {
    let mut writes = operations(history);
    writes.retain(|op| op.invoke.f == "write" && op.invoke.workload.as_deref() == Some(kind.name()));
    writes.iter().any(|op| op.ok().is_some_and(|end| end.time < at))
        && writes.iter().any(|op| op.invoke.time < at && op.end.is_none_or(|end| at < end.time))
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder};

    use super::*;

    #[test]
    fn a_power_failure_counts_only_while_its_activity_is_in_flight() {
        let recorder = Recorder::new();
        let who = ClientInfo::new(0, "large");
        let counts = |activity: Activity| {
            recorder.nemesis("start-power", json!({"what": {"during": activity, "at": recorder.now()}}));
            never_interrupted(&[activity], &recorder.history()).is_empty()
        };
        recorder.invoke(&who, "write", json!({}));
        assert!(!counts(Activity::LargeCommit), "nothing was acknowledged");
        recorder.end(&who, "write", Completion::ok(json!({})));
        assert!(!counts(Activity::LargeCommit), "nothing is in flight");
        recorder.invoke(&who, "write", json!({}));
        assert!(counts(Activity::LargeCommit) && !counts(Activity::Upload));
        for (phase, expect) in [("done", false), ("backfill", true)] {
            recorder.nemesis("move-phase", json!({"phase": phase}));
            assert_eq!(counts(Activity::TableMove), expect);
        }
    }
}
