//! Checks the move model with small bounds. Each test explores its scenario completely, or stops at a violation and
//! prints the shortest trace to it.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Instant;

use drover_guards::{self as guards, Guard};
use drover_model::MoveModel;
use drover_model::scenario::{self, Scenario};
use stateright::{Checker, HasDiscoveries, Model};

/// Maximum number of generated states per test. Shrink any scenario that exceeds it.
const MAX_GENERATED: usize = 2_000_000;

/// Explores all states and checks every invariant and reachability property.
///
/// With a guard disabled, only a counterexample fails the test. Too many states or a panic in production code would not
/// show that the guard protects a property.
fn check(scenario: Scenario) {
    let is_guarded = Guard::ALL.iter().all(|guard| guards::on(*guard));
    let began = Instant::now();
    let builder = MoveModel::new(scenario).checker().threads(2).target_state_count(MAX_GENERATED);
    let builder = builder.finish_when(HasDiscoveries::AnyFailures);
    let checker = match catch_unwind(AssertUnwindSafe(|| builder.spawn_bfs().join())) {
        Ok(checker) => checker,
        Err(_) if !is_guarded => return,
        Err(panicked) => resume_unwind(panicked),
    };
    println!(
        "{}: {} states, {} generated, {} deep, {} ms",
        scenario.name,
        checker.unique_state_count(),
        checker.state_count(),
        checker.max_depth(),
        began.elapsed().as_millis()
    );
    for (name, path) in checker.discoveries() {
        if checker.model().property(name).expectation.discovery_is_failure() {
            panic!("property `{name}` is violated: {:#?}", path.into_actions());
        }
    }
    if is_guarded {
        assert!(checker.state_count() < MAX_GENERATED, "exploration is incomplete: make the scenario smaller");
        checker.assert_properties();
    }
}

#[test]
fn an_idle_move_is_safe() {
    check(scenario::QUIET);
}

#[test]
fn a_move_with_writes_reads_and_a_transaction_is_safe() {
    check(scenario::CLIENTS);
}

#[test]
fn a_copy_with_duplicate_messages_is_safe() {
    check(scenario::COPY);
}

#[test]
#[ignore = "deep tier"]
fn epoch_changes_with_late_messages_are_safe() {
    check(scenario::EPOCHS);
}

#[test]
#[ignore = "deep tier"]
fn two_concurrent_migrators_are_safe() {
    check(scenario::MIGRATORS);
}

#[test]
fn reordered_move_messages_are_safe() {
    check(scenario::OVERTAKING);
}

#[test]
#[ignore = "deep tier"]
fn a_copy_from_a_lagging_replica_is_safe() {
    check(scenario::LAGGING);
}

#[test]
fn a_move_away_and_back_is_safe() {
    check(scenario::BACK);
}

#[test]
#[ignore = "deep tier"]
fn abandoning_and_restarting_a_move_is_safe() {
    check(scenario::SECOND_JOB);
}

#[test]
fn concurrent_job_requests_are_safe() {
    check(scenario::AT_ONCE);
}

#[test]
#[ignore = "deep tier"]
fn a_move_during_garbage_collection_is_safe() {
    check(scenario::GARBAGE);
}

#[test]
fn a_copy_that_loses_rows_is_safe() {
    check(scenario::LOSSES);
}

#[test]
fn a_chunk_with_a_stray_row_is_safe() {
    check(scenario::STRAYS);
}

#[test]
#[ignore = "deep tier"]
fn a_copy_wrongly_recorded_as_closed_is_not_served() {
    check(scenario::FAULTY_CATALOG);
}

#[test]
fn late_writes_do_not_invalidate_reads_by_log_entries() {
    check(scenario::COMPARES);
}

#[test]
#[ignore = "deep tier"]
fn garbage_collection_does_not_hide_a_transaction_conflict() {
    check(scenario::SNAPSHOTS);
}

#[test]
fn a_duplicate_prepare_of_a_forgotten_attempt_takes_no_lock() {
    check(scenario::FORGOTTEN);
}

#[test]
fn superseding_a_transaction_attempt_is_safe() {
    check(scenario::ATTEMPTS);
}

#[test]
#[ignore = "deep tier"]
fn scans_and_writes_across_the_range_boundary_are_safe() {
    check(scenario::SCANS);
}

#[test]
fn a_committed_lock_resolves_despite_newer_reads_of_other_keys() {
    check(scenario::RESOLUTION);
}

#[test]
fn a_read_that_stalls_after_the_gates_is_correct_or_refused() {
    check(scenario::SLOW_READS);
}

#[test]
fn a_copy_makes_progress_past_dead_versions() {
    check(scenario::DEAD_ROWS);
}

#[test]
fn steps_from_a_faulty_migrator_do_no_harm() {
    check(scenario::FAULTY_MIGRATOR);
}

#[test]
fn no_move_starts_if_a_node_lacks_support() {
    check(scenario::UNABLE);
}

#[test]
fn no_move_starts_while_the_cluster_can_downgrade_to_a_build_without_moves() {
    check(scenario::ROLLED_BACK);
}

#[test]
fn a_merge_with_stale_clients_is_safe() {
    check(scenario::MERGE);
}

#[test]
#[ignore = "deep tier"]
fn abandoning_or_restarting_a_merge_is_safe() {
    check(scenario::MERGE_EPOCHS);
}

#[test]
#[ignore = "deep tier"]
fn a_merge_with_an_old_lock_is_safe() {
    check(scenario::MERGE_LOCKS);
}

#[test]
#[ignore = "deep tier"]
fn a_merge_that_races_with_a_later_job_is_safe() {
    check(scenario::MERGE_JOBS);
}
