//! Runs a few seeds to check that all properties hold, runs are deterministic, and disabled guards are detected.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::process::{Command, Output};

fn run(seed: u64, without: Option<&str>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_drover-sim"));
    command.args(["--quiet", "--seed", &seed.to_string()]);
    if let Some(guard) = without {
        command.env("DROVER_GUARDS_OFF", guard);
    }
    command.output().unwrap()
}

/// Returns a run's result line, which includes its trace hash.
fn line(output: &Output) -> String {
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(out.ends_with('\n'), "{out}{err}");
    out.into_owned()
}

/// Asserts that all properties hold and that a second run has the same trace, down to message times and lengths.
fn assert_passes_deterministically(seed: u64) {
    let first = line(&run(seed, None));
    assert!(first.contains(", ok"), "{first}");
    assert_eq!(line(&run(seed, None)), first);
}

#[test]
fn seed_1_passes_deterministically() {
    assert_passes_deterministically(1);
}

#[test]
fn seed_2_passes_deterministically() {
    assert_passes_deterministically(2);
}

#[test]
fn a_node_that_loses_its_log_gets_new_replicas() {
    let output = Command::new(env!("CARGO_BIN_EXE_drover-sim")).args(["--seed", "7"]).output().unwrap();
    let events = line(&output) + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && events.contains("loses its log"), "{events}");
}

fn assert_live(seed: &str, faults: &[&str]) {
    for fault in faults {
        let mut command = Command::new(env!("CARGO_BIN_EXE_drover-sim"));
        let result = line(&command.args(["--quiet", "--seed", seed, "--liveness", fault]).output().unwrap());
        assert!(result.ends_with(", ok\n"), "{fault}: {result}");
    }
}

#[test]
fn the_cluster_serves_over_slow_links() {
    assert_live("1", &["slow-links", "slow-leader"]);
}

#[test]
fn a_majority_serves_during_partial_partitions() {
    assert_live("1", &["minority-leader", "deaf-leader", "bridge"]);
}

#[test]
fn a_majority_serves_while_the_leaders_disk_is_stalled() {
    assert_live("1", &["stalled-disk"]);
}

#[test]
fn a_majority_serves_after_a_fault_in_sleeping_groups() {
    assert_live("2", &["minority-leader", "deaf-leader", "bridge", "stalled-disk"]);
}

/// Properties that a lost or torn write can violate. Any product change alters the traces, so the tests do not depend
/// on which property fails first, or for which seed.
const LOST_OR_TORN: &[&str] =
    &["the bank's total stays", "transactions have one order", "acknowledged writes are read"];
/// Number of seeds within which a disabled guard must be detected.
const SEEDS: u64 = 6;

/// Asserts that disabling `guard` violates one of `properties` within the first [`SEEDS`] seeds.
fn assert_detected(guard: &str, properties: &[&str]) {
    let seen = |found: &String| properties.iter().any(|property| found.contains(&format!("RED {property}: ")));
    let found: Vec<String> =
        (1..=SEEDS).map(|seed| line(&run(seed, Some(guard)))).take_while(|found| !seen(found)).collect();
    assert!(found.len() < SEEDS as usize, "without {guard}: {found:#?}");
}

#[test]
fn writes_past_a_fence_are_detected() {
    assert_detected("WriteFenceGate", LOST_OR_TORN);
}

#[test]
fn untracked_writes_during_a_copy_are_detected() {
    assert_detected("TrackWrites", LOST_OR_TORN);
}

#[test]
fn unvalidated_transaction_reads_are_detected() {
    assert_detected("TxnReadsValidated", LOST_OR_TORN);
}

#[test]
fn writes_that_ignore_locks_are_detected() {
    assert_detected("LockGate", LOST_OR_TORN);
}

#[test]
fn reads_that_overtake_pending_writes_are_detected() {
    assert_detected("ReadsWait", &["snapshots stay as they are"]);
}

#[test]
fn unvalidated_guarding_rows_are_detected() {
    assert_detected("GuardingRowValidated", &["the adapter's commands apply once"]);
}
