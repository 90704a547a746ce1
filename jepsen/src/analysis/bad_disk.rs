//! Checks that every case of `bad-disk` happened, was noticed and healed.

use drover_checkers::history::Event;

use crate::nemesis::{Fault, Harm, NOT_HEALED};

/// Returns the cases that a run with these faults still lacks. After a failure to heal, it can cover no more of them.
pub(crate) fn never_harmed(faults: &[Fault], history: &[Event]) -> Vec<Harm> {
    if !faults.contains(&Fault::BadDisk) || not_healed(history).next().is_some() {
        return Vec::new();
    }
    let installed = history.iter().filter(|event| event.f == "start-bad-disk" && event.value["outcome"] == "installed");
    let done: Vec<&str> = installed.filter_map(|event| event.value["what"]["harm"].as_str()).collect();
    Harm::all().into_iter().filter(|harm| !done.contains(&harm.name().as_str())).collect()
}

/// Reports damage that the cluster did not heal.
pub(super) fn not_healed(history: &[Event]) -> impl Iterator<Item = String> {
    let all = history.iter().map(|event| &event.value["what"]);
    all.filter_map(|what| {
        Some(format!("after {} on node {}, {}", what["harm"], what["node"], what[NOT_HEALED].as_str()?))
    })
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Recorder;
    use serde_json::json;

    use super::*;
    use crate::analysis::analyze;
    use crate::run::{Facts, Test};

    #[test]
    fn every_case_must_happen_be_noticed_and_heal() {
        let test = Test { nemeses: vec![Fault::BadDisk], ..Test::default() };
        let recorder = Recorder::new();
        let problems = |outcome: &str, what: serde_json::Value| {
            recorder.nemesis("start-bad-disk", json!({"outcome": outcome, "what": what}));
            analyze(&test, &Facts::default(), &recorder.history()).unwrap().problems
        };
        for (left, harm) in Harm::all().into_iter().enumerate().rev() {
            assert!(problems("skipped", json!({"harm": harm.name()})).concat().contains(&harm.name()));
            assert_eq!(problems("installed", json!({"harm": harm.name()})).len(), left);
        }
        let found = problems("unclear", json!({"harm": "H", "node": 2, "file": "7.sst", NOT_HEALED: "it stays"}));
        assert_eq!(found, ["undetected corruption: 7.sst was damaged", "after \"H\" on node 2, it stays"]);
    }
}
