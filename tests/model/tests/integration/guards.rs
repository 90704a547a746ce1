//! Checks the second guard table in `docs/internals/model.md`: disabling each guard must produce a counterexample in
//! its scenario.

use drover_guards::{self as guards, VARIABLE};
use drover_model::MoveModel;
use drover_model::scenario::SMALL;
use stateright::{Checker, HasDiscoveries, Model};

const PAGE: &str = include_str!("../../../../docs/internals/model.md");

/// A process reads the set of disabled guards only once, so this test reruns itself in a subprocess for each guard.
#[test]
#[ignore = "deep tier"]
fn disabling_each_documented_guard_produces_a_counterexample() {
    let (_, table) = PAGE.split_once("| guard | scenario | violation |\n|---|---|---|\n").unwrap();
    let rows = table.lines().take_while(|line| line.starts_with('|'));
    let rows: Vec<Vec<&str>> = rows.map(|row| row.split('`').skip(1).step_by(2).collect()).collect();
    assert!(!rows.is_empty());
    if std::env::var_os(VARIABLE).is_none() {
        for row in rows {
            drover_subprocess::assert_passes(drover_subprocess::this_test().env(VARIABLE, row[0]));
        }
        return;
    }
    let [guard] = guards::out() else { panic!("expected a debug build with exactly one guard disabled") };
    let row = rows.iter().find(|row| row[0] == guard.name()).unwrap();
    let scenario = SMALL.into_iter().find(|scenario| scenario.name == row[1]).unwrap();
    let checker = MoveModel::new(scenario).checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let is_broken = |name: &&'static str| checker.model().property(name).expectation.discovery_is_failure();
    assert!(checker.discoveries().keys().any(is_broken), "the checker found no counterexample");
}
