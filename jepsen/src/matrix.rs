//! Tables of runs, one line each.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use tokio_util::sync::CancellationToken;

use crate::check::Valid;
use crate::judge::Results;
use crate::nemesis::{Fault, phase, points};
use crate::run::{Places, Test, run};
use crate::workload::Kind;

/// How much is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// Four workloads and five sets of faults; within 25 minutes.
    Ci,
    /// All workloads and all faults under which the promises hold.
    Nightly,
    /// Everything, for an hour: all workloads, and three faults at a time.
    Soak,
}

/// The workloads that the nightly tier runs at the same time: each fault meets each of them, in a night. In each line are some whose
/// transactions lock keys of several groups, without which some faults do not come about. What looks at old versions is not beside
/// `delete`, for which these are kept for a moment only.
const TOGETHER: [&[Kind]; 3] = [
    &[Kind::Append, Kind::Expiry, Kind::Counter, Kind::LongFork, Kind::Clear],
    &[Kind::Bank, Kind::Register, Kind::Set, Kind::Monotonic, Kind::Delete],
    &[Kind::Wr, Kind::Predicate, Kind::Stale, Kind::Settle, Kind::Once],
];

/// The runs of a tier.
pub fn cells(tier: Tier, seed: u64, time_s: Option<u64>) -> Vec<Test> {
    let cell = |workloads: &[Kind], nemeses: &[Fault], seconds: u64| Test {
        workloads: workloads.iter().map(|kind| kind.name().to_owned()).collect(),
        nemeses: match workloads.contains(&Kind::Stale) {
            true => Fault::with_stale_routes(nemeses.to_vec()),
            false => nemeses.to_vec(),
        },
        time_s: time_s.unwrap_or(seconds),
        rate: 100 * workloads.len().min(4) as u64,
        nodes: 5,
        clients: 8,
        ..Test::default()
    };
    let covered = || Fault::ALL.iter().copied().filter(|fault| fault.is_covered());
    use Fault::{Kill, Move, Partition};
    let mut cells: Vec<Test> = match tier {
        Tier::Ci => {
            let faults: [&[Fault]; 5] = [&[], &[Kill], &[Partition], &[Move], &[Move, Kill]];
            let kinds = [Kind::Append, Kind::Register, Kind::Bank, Kind::Set];
            kinds.iter().flat_map(|kind| faults.iter().map(|faults| cell(&[*kind], faults, 20))).collect()
        }
        Tier::Nightly => {
            let composed = [&[][..], &[Move, Move], &[Move, Kill, Partition]].map(<[Fault]>::to_vec);
            let faults: Vec<Vec<Fault>> = composed.into_iter().chain(covered().map(|fault| vec![fault])).collect();
            let of_kinds = TOGETHER.iter().flat_map(|kinds| faults.iter().map(move |faults| (*kinds, faults)));
            of_kinds.map(|(kinds, faults)| cell(kinds, faults, 60)).collect()
        }
        Tier::Soak => {
            let faults: Vec<Fault> = covered().collect();
            // Who was away for a moment is to get the log, and who was for longer a snapshot. Copies are of many chunks, which may
            // overtake each other.
            let settings = ["raft.log_retention_entries=20", "migration.streams=4", "migration.chunk_bytes=64KiB"];
            let settings = settings.map(str::to_owned).to_vec();
            // All at once would leave nothing that works.
            vec![Test { at_once: Some(3), covers_moves: true, settings, ..cell(&Kind::ALL, &faults, 3600) }]
        }
    };
    // Each draws something else: together the cells of one fault come to more of it.
    cells.iter_mut().zip(seed..).for_each(|(cell, seed)| cell.seed = seed);
    cells
}

/// Those of these cells whose names contain `only`.
///
/// # Errors
/// If there are none.
pub fn choose(mut cells: Vec<Test>, only: Option<&str>) -> Result<Vec<Test>> {
    let all = cells.len();
    cells.retain(|test| only.is_none_or(|only| test.name().contains(only)));
    ensure!(!cells.is_empty(), "none of the {all} cells of this tier was chosen");
    Ok(cells)
}

/// Runs cells one after the other until `stop`; how many did not pass or did not run, and how much of what moves have to bear came up in
/// none.
///
/// # Errors
/// If one cannot be run at all.
pub async fn run_all(cells: &[Test], places: &Places, stop: &CancellationToken) -> Result<usize> {
    let (mut ran, mut bad, mut together) = (0, 0, Together::default());
    for cell in cells.iter().take_while(|_| !stop.is_cancelled()) {
        let began = Instant::now();
        let test = Test { steps: together.left(&cell.nemeses), ..cell.clone() };
        let line = match run(&test, places, stop).await {
            Ok((dir, results)) => {
                bad += usize::from(results.valid != Valid::True);
                together.add(&test, &results);
                self::line(&test, &results, began.elapsed().as_secs(), &dir)
            }
            Err(error) => {
                bad += 1;
                format!("{:34} COULD NOT BE RUN: {error:#}", test.name())
            }
        };
        println!("{line}");
        ran += 1;
    }
    let left = cells.len() - ran;
    println!("{} cells, {bad} of them not valid, {left} not run", cells.len());
    together.tell();
    let missing = if bears_all(cells) && left == 0 { together.not_borne() } else { Vec::new() };
    missing.iter().for_each(|what| println!("problem: {what}"));
    Ok(bad + left + missing.len())
}

/// Whether moves have to bear the loss of a node in each phase in these cells: there are some with moves and kills, and `crash-move`,
/// which goes for phases that are over in a moment. A cell that has to come to all of it alone is judged by itself.
fn bears_all(cells: &[Test]) -> bool {
    let has = |faults: &[Fault]| {
        let mut others = cells.iter().filter(|cell| !cell.covers_moves);
        others.any(|cell| faults.iter().all(|fault| cell.nemeses.contains(fault)))
    };
    has(&[Fault::Move, Fault::Kill]) && has(&[Fault::CrashMove])
}

/// The steps at which nodes end themselves by these faults.
fn steps(faults: &[Fault]) -> Vec<String> {
    faults.iter().flat_map(|fault| points(*fault)).map(|point| point.to_string()).collect()
}

/// What the cells of a table have come to so far, all together.
#[derive(Debug, Default)]
struct Together {
    /// Steps at which nodes might have ended themselves.
    steps: BTreeSet<String>,
    /// Those at which one was to.
    tried: BTreeSet<String>,
    /// Those at which one did.
    come_to: BTreeSet<String>,
    /// Phases of moves in which a node was lost.
    phases: BTreeSet<String>,
    /// How many ranges were seen to change hands.
    handed_over: usize,
    /// Of these, how many while transactions were under way.
    in_flight: usize,
    /// The networks between the nodes.
    networks: BTreeSet<String>,
}

impl Together {
    fn add(&mut self, test: &Test, results: &Results) {
        self.steps.extend(steps(&test.nemeses));
        self.tried.extend(results.crashed_at.keys().chain(&results.not_come_to).cloned());
        self.come_to.extend(results.crashed_at.keys().cloned());
        self.phases.extend(results.crashes_in_phase.keys().cloned());
        self.handed_over += results.in_flight_at_cutover.len();
        self.in_flight += results.in_flight_at_cutover.values().filter(|count| **count > 0).count();
        self.networks.insert(results.network.clone());
    }

    /// Where nodes are to end themselves in the next cell with these faults: at steps that were not tried before, or else at those that
    /// nobody has come to. None: wherever they may.
    fn left(&self, faults: &[Fault]) -> Vec<String> {
        // For other faults steps are something else.
        if !faults.iter().all(|fault| fault.crashes_at_points()) {
            return Vec::new();
        }
        let without = |had: &BTreeSet<String>| -> Vec<String> {
            steps(faults).into_iter().filter(|step| !had.contains(step)).collect()
        };
        let untried = without(&self.tried);
        if untried.is_empty() { without(&self.come_to) } else { untried }
    }

    /// Says how much of what there is was come to.
    fn tell(&self) {
        self.networks.iter().for_each(|network| println!("nodes over {network}"));
        if !self.steps.is_empty() {
            println!("nodes ended themselves at {} of {} steps", self.come_to.len(), self.steps.len());
        }
        if self.handed_over > 0 {
            println!("{} ranges changed hands, {} with transactions under way", self.handed_over, self.in_flight);
        }
    }

    /// What moves had to bear in no cell.
    fn not_borne(&self) -> Vec<String> {
        let phases: BTreeSet<&str> = points(Fault::CrashMove).into_iter().filter_map(phase).collect();
        let calm = phases.into_iter().filter(|name| !self.phases.contains(*name));
        let calm = calm.map(|name| format!("no node was lost while a move was in {name}"));
        let alone = "no transaction was under way while a range changed hands";
        calm.chain((self.in_flight == 0).then(|| alone.to_owned())).collect()
    }
}

/// What came of a run, in one line.
pub fn line(test: &Test, results: &Results, took_s: u64, dir: &Path) -> String {
    let word = match results.valid {
        Valid::True => "ok",
        Valid::Unknown => "UNKNOWN",
        Valid::False => "INVALID",
    };
    let [p50, p99, _] = results.latency_us.map(|us| us as f64 / 1000.0);
    let broken: u64 = results.nemeses.values().map(|actions| actions.installed).sum();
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

    use super::*;
    use crate::judge::judge;
    use crate::run::Facts;

    #[test]
    fn the_tiers_hold_what_they_promise() {
        let ci = cells(Tier::Ci, 1, None);
        assert_eq!(ci.len(), 20);
        assert!(ci.iter().map(|test| test.time_s).sum::<u64>() <= 25 * 60 / 3 * 2);
        let nightly = cells(Tier::Nightly, 1, None);
        for kind in Kind::ALL {
            let with = |faults: &[Fault]| {
                let expect = if TOGETHER[2].contains(&kind) {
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
        for kinds in TOGETHER {
            assert!(kinds.iter().any(|kind| kind.has_transactions()), "{kinds:?} × crash-txn comes to nothing");
        }
        assert!(nightly.iter().map(|test| test.time_s + 20).sum::<u64>() < 4 * 3_600, "a night is not longer");
        let soak = cells(Tier::Soak, 1, Some(5));
        assert_eq!((soak.len(), soak[0].time_s, soak[0].workloads.len()), (1, 5, Kind::ALL.len()));
        assert_eq!([&ci, &nightly, &soak].map(|cells| bears_all(cells)), [false, true, false]);
        assert_eq!(ci.iter().map(|test| test.seed).collect::<Vec<_>>(), (1..=20).collect::<Vec<_>>());
        // Each names a folder.
        assert!(nightly.iter().chain(&soak).all(|test| test.name().len() <= 64));
    }

    #[test]
    fn cells_are_chosen_by_name_and_an_unknown_name_is_refused() {
        let all = || cells(Tier::Ci, 1, None);
        assert_eq!(choose(all(), Some("bank-")).unwrap().len(), 5);
        assert!(choose(all(), Some("typo")).is_err());
    }

    #[tokio::test]
    async fn cells_that_did_not_run_are_no_pass() {
        let (places, stop) =
            (Places { drover: "".into(), store: "".into(), work: "".into() }, CancellationToken::new());
        stop.cancel();
        assert_eq!(run_all(&cells(Tier::Ci, 1, None), &places, &stop).await.unwrap(), 20);
    }

    /// What came of a run in which nothing happened.
    fn nothing(nemeses: &[Fault]) -> (Test, Results) {
        let test = Test { nemeses: nemeses.to_vec(), ..Test::default() };
        let results = judge(&test, &Facts::default(), &[]).unwrap();
        (test, results)
    }

    #[test]
    fn cells_go_on_with_the_steps_that_those_before_them_have_left() {
        let faults = [Fault::CrashTxn];
        let (all, mut together) = (steps(&faults), Together::default());
        assert_eq!(together.left(&faults), all);
        let mut came = |come_to: &[String], in_vain: &[String]| {
            let (test, results) = nothing(&faults);
            let crashed_at = come_to.iter().map(|step| (step.clone(), 1)).collect();
            together.add(&test, &Results { crashed_at, not_come_to: in_vain.to_vec(), ..results });
            together.left(&faults)
        };
        assert_eq!(came(&all[..1], &all[1..2]), all[2..]);
        assert_eq!(came(&[], &all[2..]), all[1..], "those that nobody came to are tried again");
        assert_eq!(came(&all[1..], &[]), [""; 0], "there is no other one");
        assert_eq!((together.come_to.len(), together.steps.len()), (all.len(), all.len()));
        for others in [&[Fault::Kill][..], &[Fault::CrashTxn, Fault::LateTxn], &[]] {
            assert_eq!(together.left(others), [""; 0]);
        }
    }

    #[test]
    fn what_moves_have_to_bear_may_come_up_in_any_cell() {
        let mut together = Together::default();
        assert_eq!(together.not_borne().len(), 6, "five phases, and transactions");
        let mut came = |phases: &[&str], in_flight: u64| {
            let (test, results) = nothing(&[Fault::Move, Fault::Kill]);
            let crashes_in_phase = phases.iter().map(|phase| ((*phase).to_owned(), 1)).collect();
            let in_flight_at_cutover = BTreeMap::from([(1, in_flight)]);
            together.add(&test, &Results { crashes_in_phase, in_flight_at_cutover, ..results });
            together.not_borne()
        };
        let fence = "no node was lost while a move was in fence";
        let alone = "no transaction was under way while a range changed hands";
        assert_eq!(came(&["backfill", "cutover", "cleanup", "delta_copy"], 0), [fence, alone]);
        assert_eq!(came(&["backfill"], 3), [fence]);
        assert_eq!(came(&["fence"], 0), [""; 0]);
    }
}
