//! A few seeds: every property holds, and the same seed gives the same run. And that a guard is missed which is taken out.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use std::process::{Command, Output};

fn run(seed: u64, without: Option<&str>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_drover-sim"));
    command.args(["--quiet", "--seed", &seed.to_string()]);
    if let Some(guard) = without {
        command.env("DROVER_GUARDS_OFF", guard);
    }
    command.output().unwrap()
}

/// The line that a seed ends with, which holds the hash of its trace.
fn line(output: &Output) -> String {
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(out.ends_with('\n'), "{out}{err}");
    out.into_owned()
}

/// Every property holds, and a second run is the same one: message by message, with all times and lengths.
fn holds(seed: u64) {
    let first = line(&run(seed, None));
    assert!(first.contains(", ok"), "{first}");
    assert_eq!(line(&run(seed, None)), first);
}

#[test]
fn seed_1_holds_every_property_and_gives_the_same_trace_again() {
    holds(1);
}

#[test]
fn seed_2_holds_every_property_and_gives_the_same_trace_again() {
    holds(2);
}

/// What clients see of a write that is lost or torn. Which of them sees it first, and in the run of which seed, is another matter: every
/// change of the product is another trace.
const LOST_OR_TORN: &[&str] =
    &["the bank's total stays", "transactions have one order", "acknowledged writes are read"];
/// So many seeds are enough to miss a guard.
const SEEDS: u64 = 6;

/// Without `guard` one of `properties` is broken in the run of one of the first seeds.
fn misses(guard: &str, properties: &[&str]) {
    let seen = |found: &String| properties.iter().any(|property| found.contains(&format!("RED {property}: ")));
    let found: Vec<String> =
        (1..=SEEDS).map(|seed| line(&run(seed, Some(guard)))).take_while(|found| !seen(found)).collect();
    assert!(found.len() < SEEDS as usize, "without {guard}: {found:#?}");
}

#[test]
fn writes_behind_a_fence_are_missed() {
    misses("WriteFenceGate", LOST_OR_TORN);
}

#[test]
fn writes_that_a_copy_does_not_follow_are_missed() {
    misses("TrackWrites", LOST_OR_TORN);
}

#[test]
fn reads_that_a_transaction_does_not_validate_are_missed() {
    misses("TxnReadsValidated", LOST_OR_TORN);
}

#[test]
fn writes_over_foreign_locks_are_missed() {
    misses("LockGate", LOST_OR_TORN);
}

#[test]
fn reads_that_do_not_wait_for_pending_writes_are_missed() {
    misses("ReadsWait", &["snapshots stay as they are"]);
}
