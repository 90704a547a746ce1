//! Checks that the workloads and the other faults met an adoption in each of its states.
//!
//! States never repeat. A state therefore certainly lasted from the response that first showed it to the request that
//! last showed it, and only what lies wholly within that window counts.

use std::collections::BTreeSet;
use std::ops::Range;

use drover_checkers::history::{Event, operations};

use crate::nemesis::Fault;

/// The history's name for an observation of the keyspace. It has the fields `state` and `asked_at`.
pub const OBSERVED: &str = "adoption";
/// The states, in order.
pub const STATES: [&str; 4] = ["alias", "switching", "copying", "complete"];

/// Reports what a run with an adoption did not cover.
pub(super) fn not_spanned(faults: &[Fault], history: &[Event]) -> Vec<String> {
    let states = STATES.iter().filter(|_| faults.contains(&Fault::Adopt));
    states.flat_map(|state| gaps(state, faults, history)).collect()
}

/// Reports what has not happened in `state`.
pub fn gaps(state: &str, faults: &[Fault], history: &[Event]) -> Vec<String> {
    let Some(window) = window(state, history) else { return vec![format!("the keyspace was never {state}")] };
    let at = |time| history.partition_point(|event| event.time < time);
    let within = &history[at(window.start)..at(window.end.max(window.start))];
    let writes: Vec<&Event> =
        operations(within).iter().filter_map(|op| op.ok().filter(|end| end.ts.is_some())).collect();
    let mut missing = Vec::new();
    for (in_keyspace, side) in [(false, "prefix"), (true, "keyspace")] {
        for workload in history.iter().filter_map(|event| event.workload.as_ref()).collect::<BTreeSet<_>>() {
            if !writes.iter().any(|end| end.in_keyspace == in_keyspace && end.workload.as_ref() == Some(workload)) {
                missing.push(format!("{workload} write through the {side}"));
            }
        }
        if state == "copying" && faults.contains(&Fault::Move) && !has_moved(within, in_keyspace) {
            missing.push(format!("move of the {side}'s rows"));
        }
    }
    let required: &[Fault] = match state {
        "switching" => &[Fault::Kill],
        "copying" => &[Fault::Kill, Fault::Split, Fault::Merge],
        _ => &[],
    };
    let actions = super::actions(within);
    let names = required.iter().filter(|fault| faults.contains(fault)).map(|fault| fault.name());
    missing.extend(names.filter(|name| actions.get(*name).is_none_or(|done| done.installed == 0)).map(str::to_owned));
    missing.iter().map(|what| format!("no {what} happened while the keyspace was {state}")).collect()
}

fn window(state: &str, history: &[Event]) -> Option<Range<u64>> {
    let shows = |event: &&Event| event.f == OBSERVED && event.value["state"] == state;
    Some(history.iter().find(shows)?.time..history.iter().rfind(shows)?.value["asked_at"].as_u64()?)
}

/// Whether a move of that side was seen both before and after its cutover.
fn has_moved(events: &[Event], in_keyspace: bool) -> bool {
    let seen_in = |phases: &[&str]| -> BTreeSet<u64> {
        let moves = events.iter().filter(|event| event.f == "move-phase").map(|event| &event.value);
        let seen =
            moves.filter(|job| job["in_keyspace"] == in_keyspace && phases.iter().any(|name| job["phase"] == *name));
        seen.filter_map(|job| job["job"].as_u64()).collect()
    };
    !seen_in(&["planned", "backfill", "fence", "delta_copy"]).is_disjoint(&seen_in(&["cleanup", "done"]))
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{ClientInfo, Completion, Recorder, Type};
    use serde_json::json;

    use super::*;

    const FAULTS: [Fault; 3] = [Fault::Adopt, Fault::Move, Fault::Kill];

    /// An observation, a write and a move on each side, a kill, and another observation.
    fn copying(damage: fn(&mut Vec<Event>)) -> Vec<Event> {
        let recorder = Recorder::new();
        recorder.nemesis(OBSERVED, json!({"state": "copying", "asked_at": 0}));
        for (process, in_keyspace) in [(0, false), (1, true)] {
            let who = ClientInfo { process, workload: "bank", node: None, in_keyspace };
            recorder.invoke(&who, "transfer", json!(null));
            recorder.end(&who, "transfer", Completion::ok(json!(null)).at(7));
            for phase in ["backfill", "done"] {
                recorder.nemesis("move-phase", json!({"job": process, "phase": phase, "in_keyspace": in_keyspace}));
            }
        }
        recorder.nemesis("start-kill", json!({"outcome": "installed"}));
        recorder.nemesis(OBSERVED, json!({"state": "copying", "asked_at": 10}));
        let mut history = recorder.history();
        damage(&mut history);
        history.iter_mut().zip(0..).for_each(|(event, time)| event.time = time);
        history
    }

    #[test]
    fn only_what_certainly_happened_in_a_state_counts() {
        assert_eq!(gaps("copying", &FAULTS, &copying(|_| {})), [""; 0]);
        type Damage = fn(&mut Vec<Event>);
        let table: [(Damage, &str); 6] = [
            (|history| history.swap(0, 1), "bank write through the prefix"),
            (|history| history[6].kind = Type::Info, "bank write through the keyspace"),
            (|history| history[4].value["phase"] = "abandoned".into(), "move of the prefix's rows"),
            (|history| history[7].value["phase"] = "cleanup".into(), "move of the keyspace's rows"),
            (|history| history[9].value["outcome"] = "skipped".into(), "kill"),
            (|history| history[10].value["asked_at"] = 9.into(), "kill"),
        ];
        for (damage, what) in table {
            let expect = format!("no {what} happened while the keyspace was copying");
            assert_eq!(gaps("copying", &FAULTS, &copying(damage)), [expect]);
        }
    }

    #[test]
    fn an_adoption_must_be_seen_in_every_state() {
        let expect = ["alias", "switching", "complete"].map(|state| format!("the keyspace was never {state}"));
        assert_eq!(not_spanned(&FAULTS, &copying(|_| {})), expect);
        assert_eq!(not_spanned(&[Fault::Kill], &[]), [""; 0]);
    }
}
