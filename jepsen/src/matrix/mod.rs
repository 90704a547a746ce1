//! Test tiers. A tier is a list of cells, each combining workloads with faults.

mod part;
mod saved;
mod tiers;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use futures::FutureExt;
pub use part::Part;
pub use tiers::{Tier, cells};
use tokio_util::sync::CancellationToken;

use crate::analysis::Results;
use crate::check::Valid;
use crate::disk::can_mount;
use crate::nemesis::{Fault, phase, points};
use crate::run::{Paths, Test, run};

/// Selects the cells whose name contains `only`.
///
/// # Errors
/// If no cell matches.
pub fn choose(mut cells: Vec<Test>, only: Option<&str>) -> Result<Vec<Test>> {
    let all = cells.len();
    cells.retain(|test| only.is_none_or(|only| test.name().contains(only)));
    ensure!(!cells.is_empty(), "none of this tier's {all} cells matches --only");
    Ok(cells)
}

/// How [`run_all`] treats its cells.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Whether a cell's saved result stands in for a new run.
    pub resume: bool,
    /// Whether the cells are a [`Part`], which is too small to owe the tier's move coverage.
    pub is_part: bool,
}

/// Runs cells sequentially until `stop`, also after a failure. Returns the number of cells that failed or were not
/// reached, plus the number of gaps in move coverage. A cell that cannot start counts as failed, unless it is skipped
/// because this machine cannot mount its disks.
pub async fn run_all(cells: &[Test], paths: &Paths, options: Options, stop: &CancellationToken) -> usize {
    let mut valid = 0;
    let mut bad = 0;
    let mut skipped = 0;
    let mut coverage = Coverage::default();
    for cell in cells.iter().take_while(|_| !stop.is_cancelled()) {
        if cell.needs_disks() && !can_mount() {
            skipped += 1;
            println!("{:34} skipped: its disk images need root and loop devices", cell.name());
            continue;
        }
        let began = Instant::now();
        let test = Test { steps: coverage.left(&cell.nemeses), ..cell.clone() };
        let (ran, note) = match options.resume.then(|| saved::newest(&paths.store, cell)).flatten() {
            Some(saved) => (Ok(saved), "  (saved)"),
            None => {
                let ran = AssertUnwindSafe(run(&test, paths, stop)).catch_unwind().await;
                (ran.unwrap_or_else(|_| Err(anyhow!("the harness panicked"))), "")
            }
        };
        match ran {
            Ok((dir, results)) => {
                valid += usize::from(results.valid == Valid::True);
                bad += usize::from(results.valid != Valid::True);
                coverage.add(&test, &results);
                println!("{}{note}", line(&test, &results, began.elapsed().as_secs(), &dir));
            }
            Err(error) => {
                bad += 1;
                println!("{:34} COULD NOT BE RUN: {error:#}", test.name());
            }
        }
    }
    let left = cells.len() - valid - bad - skipped;
    println!("{} cells: {valid} valid, {bad} not valid, {skipped} skipped, {left} not run", cells.len());
    coverage.print_summary();
    let is_whole = left == 0 && !options.is_part;
    let missing = if is_whole && requires_move_coverage(cells) { coverage.gaps() } else { Vec::new() };
    missing.iter().for_each(|what| println!("problem: {what}"));
    bad + left + missing.len()
}

/// Whether these cells together must crash a node in every move phase. That takes moves with kills, and `crash-move`
/// for the short phases. A cell with `covers_moves` is checked on its own.
fn requires_move_coverage(cells: &[Test]) -> bool {
    let has = |faults: &[Fault]| {
        let mut others = cells.iter().filter(|cell| !cell.covers_moves);
        others.any(|cell| faults.iter().all(|fault| cell.nemeses.contains(fault)))
    };
    has(&[Fault::Move, Fault::Kill]) && has(&[Fault::CrashMove])
}

/// Returns the crash points that these faults can arm.
fn steps(faults: &[Fault]) -> Vec<String> {
    faults.iter().flat_map(|fault| points(*fault)).map(|point| point.to_string()).collect()
}

/// Coverage accumulated over the cells of a tier.
#[derive(Debug, Default)]
struct Coverage {
    /// The number of successful operations.
    operations: u64,
    /// The number of installed faults.
    faults: u64,
    /// The available crash points.
    steps: BTreeSet<String>,
    /// The crash points that were armed.
    tried: BTreeSet<String>,
    /// The crash points that were reached.
    reached: BTreeSet<String>,
    /// Phases of moves in which a node was lost.
    phases: BTreeSet<String>,
    /// The number of observed cutovers.
    handed_over: usize,
    /// The number of cutovers with transactions in flight.
    in_flight: usize,
    /// The kinds of network used.
    networks: BTreeSet<String>,
}

impl Coverage {
    fn add(&mut self, test: &Test, results: &Results) {
        self.operations += results.acknowledged;
        self.faults += installed(results);
        self.steps.extend(steps(&test.nemeses));
        self.tried.extend(results.crashed_at.keys().chain(&results.not_come_to).cloned());
        self.reached.extend(results.crashed_at.keys().cloned());
        self.phases.extend(results.crashes_in_phase.keys().cloned());
        self.handed_over += results.in_flight_at_cutover.len();
        self.in_flight += results.in_flight_at_cutover.values().filter(|count| **count > 0).count();
        self.networks.insert(results.network.clone());
    }

    /// Returns the crash points for the next cell: those not yet armed, or else those not yet reached. Empty means any.
    fn left(&self, faults: &[Fault]) -> Vec<String> {
        // Other faults use steps as pause points.
        if !faults.iter().all(|fault| fault.crashes_at_points()) {
            return Vec::new();
        }
        let without = |had: &BTreeSet<String>| -> Vec<String> {
            steps(faults).into_iter().filter(|step| !had.contains(step)).collect()
        };
        let untried = without(&self.tried);
        if untried.is_empty() { without(&self.reached) } else { untried }
    }

    /// Prints a coverage summary.
    fn print_summary(&self) {
        println!("{} successful operations, {} faults", self.operations, self.faults);
        self.networks.iter().for_each(|network| println!("nodes over {network}"));
        if !self.steps.is_empty() {
            println!("nodes crashed at {} of {} crash points", self.reached.len(), self.steps.len());
        }
        if self.handed_over > 0 {
            println!("{} cutovers, {} with transactions in flight", self.handed_over, self.in_flight);
        }
    }

    /// Returns the move scenarios that no cell covered.
    fn gaps(&self) -> Vec<String> {
        let phases: BTreeSet<&str> = points(Fault::CrashMove).into_iter().filter_map(phase).collect();
        let uncovered = phases.into_iter().filter(|name| !self.phases.contains(*name));
        let uncovered = uncovered.map(|name| format!("no node was lost while a move was in {name}"));
        let alone = "no transaction spanned a cutover";
        uncovered.chain((self.in_flight == 0).then(|| alone.to_owned())).collect()
    }
}

fn installed(results: &Results) -> u64 {
    results.nemeses.values().map(|actions| actions.installed).sum()
}

/// Formats a one-line summary of a run.
pub fn line(test: &Test, results: &Results, took_s: u64, dir: &Path) -> String {
    let word = match results.valid {
        Valid::True => "ok",
        Valid::Unknown => "UNKNOWN",
        Valid::False => "INVALID",
    };
    let [p50, p99, _] = results.latency_us.map(|us| us as f64 / 1000.0);
    let broken = installed(results);
    let found: usize = results.workloads.values().map(|verdict| verdict.findings.len()).sum();
    let found = found + results.timestamps.len() + results.problems.len();
    let found = if found > 0 { format!("  {found} findings, {}", dir.display()) } else { String::new() };
    let acknowledged = results.acknowledged;
    format!(
        "{:34} {word:7} {took_s:4} s  {acknowledged:6} ok  p50 {p50:6.1} ms  p99 {p99:7.1} ms  {broken:3} faults{found}",
        test.name()
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::tiers::NIGHTLY_WORKLOADS;
    use super::*;
    use crate::analysis::analyze;
    use crate::run::Facts;
    use crate::workload::Kind;

    #[test]
    fn tiers_have_the_documented_cells() {
        let ci = cells(Tier::Ci, 1, None);
        assert_eq!(ci.len(), 45);
        assert!(ci.iter().map(|test| test.time_s).sum::<u64>() <= 21 * 60);
        let nightly = cells(Tier::Nightly, 1, None);
        assert_eq!(nightly.len(), 168);
        for kind in Kind::NATIVE.iter().copied() {
            let with = |faults: &[Fault]| {
                let expect = if NIGHTLY_WORKLOADS[2].contains(&kind) {
                    Fault::with_stale_routes(faults.to_vec())
                } else {
                    faults.to_vec()
                };
                let has =
                    |test: &&Test| test.workloads.iter().any(|name| name == kind.name()) && test.nemeses == expect;
                nightly.iter().filter(has).count()
            };
            assert_eq!(with(&[]), 1, "{}", kind.name());
            for fault in Fault::ALL {
                let expect = usize::from(fault.is_covered());
                assert_eq!(with(&[*fault]), expect, "{} × {}", kind.name(), fault.name());
            }
        }
        for kinds in NIGHTLY_WORKLOADS {
            assert!(kinds.iter().any(|kind| kind.has_transactions()), "{kinds:?} has no transactions for crash-txn");
        }
        assert!(nightly.iter().map(|test| test.time_s + 20).sum::<u64>() < 4 * 3_600, "the tier must fit in a night");
        let soak = cells(Tier::Soak, 1, Some(5));
        assert_eq!((soak.len(), soak[0].time_s, soak[0].workloads.len()), (1, 5, Kind::NATIVE.len()));
        assert_eq!([&ci, &nightly, &soak].map(|cells| requires_move_coverage(cells)), [false, true, false]);
        assert_eq!(ci.iter().map(|test| test.seed).collect::<Vec<_>>(), (1..=45).collect::<Vec<_>>());
        // Cell names become directory names.
        assert!(nightly.iter().chain(&soak).all(|test| test.name().len() <= 64));
    }

    #[test]
    fn cells_are_chosen_by_name_and_an_unknown_name_is_refused() {
        let all = || cells(Tier::Ci, 1, None);
        assert_eq!(choose(all(), Some("register-")).unwrap().len(), 5);
        assert!(choose(all(), Some("typo")).is_err());
    }

    #[tokio::test]
    async fn cells_that_did_not_run_count_as_failed() {
        let paths = Paths { drover: "".into(), store: "".into(), work: "".into() };
        let stop = CancellationToken::new();
        stop.cancel();
        assert_eq!(run_all(&cells(Tier::Ci, 1, None), &paths, Options::default(), &stop).await, 45);
    }

    /// Returns the results of an empty run.
    fn nothing(nemeses: &[Fault]) -> (Test, Results) {
        let test = Test { nemeses: nemeses.to_vec(), ..Test::default() };
        let results = analyze(&test, &Facts::default(), &[]).unwrap();
        (test, results)
    }

    #[test]
    fn later_cells_arm_the_remaining_crash_points() {
        let faults = [Fault::CrashTxn];
        let all = steps(&faults);
        let mut coverage = Coverage::default();
        assert_eq!(coverage.left(&faults), all);
        let mut came = |reached: &[String], unreached: &[String]| {
            let (test, results) = nothing(&faults);
            let crashed_at = reached.iter().map(|step| (step.clone(), 1)).collect();
            coverage.add(&test, &Results { crashed_at, not_come_to: unreached.to_vec(), ..results });
            coverage.left(&faults)
        };
        assert_eq!(came(&all[..1], &all[1..2]), all[2..]);
        assert_eq!(came(&[], &all[2..]), all[1..], "unreached points are retried");
        assert_eq!(came(&all[1..], &[]), [""; 0], "all points were reached");
        assert_eq!((coverage.reached.len(), coverage.steps.len()), (all.len(), all.len()));
        for others in [&[Fault::Kill][..], &[Fault::CrashTxn, Fault::LateTxn], &[]] {
            assert_eq!(coverage.left(others), [""; 0]);
        }
    }

    #[test]
    fn move_coverage_accumulates_across_cells() {
        let mut coverage = Coverage::default();
        assert_eq!(coverage.gaps().len(), 6, "five phases, and transactions");
        let mut came = |phases: &[&str], in_flight: u64| {
            let (test, results) = nothing(&[Fault::Move, Fault::Kill]);
            let crashes_in_phase = phases.iter().map(|phase| ((*phase).to_owned(), 1)).collect();
            let in_flight_at_cutover = BTreeMap::from([(1, in_flight)]);
            coverage.add(&test, &Results { crashes_in_phase, in_flight_at_cutover, ..results });
            coverage.gaps()
        };
        let fence = "no node was lost while a move was in fence";
        let alone = "no transaction spanned a cutover";
        assert_eq!(came(&["backfill", "cutover", "cleanup", "delta_copy"], 0), [fence, alone]);
        assert_eq!(came(&["backfill"], 3), [fence]);
        assert_eq!(came(&["fence"], 0), [""; 0]);
    }
}
