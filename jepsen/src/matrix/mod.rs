//! Test tiers. A tier is a list of cells, each combining workloads with faults.

mod part;
mod saved;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use clap::ValueEnum;
use futures::FutureExt;
pub use part::Part;
use tokio_util::sync::CancellationToken;

use crate::analysis::Results;
use crate::check::Valid;
use crate::disk::can_mount;
use crate::nemesis::{Activity, Fault, phase, points};
use crate::run::{Paths, Test, run};
use crate::workload::Kind;

/// A predefined set of runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// Four workloads with five fault sets each, the liveness faults, the planner, TLS, adoption, watches, etcd,
    /// Redis, DynamoDB, SQS, S3, 100 groups, power failures, bad disks, aged data, a standby, paused
    /// virtual machines and a feed.
    Ci,
    /// Every workload with every fault that the guarantees cover.
    Nightly,
    /// All workloads for an hour, with three faults at a time.
    Soak,
}

/// Workloads that the nightly tier runs together, so that every workload meets every fault in one night. Each row
/// includes cross-group transactions, which some faults need. Historical reads stay apart from `delete`, which shortens
/// retention.
const NIGHTLY_WORKLOADS: [&[Kind]; 3] = [
    &[Kind::Append, Kind::Expiry, Kind::Counter, Kind::LongFork, Kind::Clear],
    &[Kind::Bank, Kind::Register, Kind::Set, Kind::Monotonic, Kind::Delete],
    &[Kind::Wr, Kind::Predicate, Kind::Stale, Kind::Settle, Kind::Once, Kind::Tally],
];

/// Faults that the nightly tier injects while the planner works.
const WITH_PLANNER: [[Fault; 2]; 4] = [
    [Fault::Kill, Fault::Partition],
    [Fault::Pause, Fault::Clock],
    [Fault::Power, Fault::Loss],
    [Fault::Snapshot, Fault::Split],
];

/// A cell with fewer successful operations proves too little.
const MIN_SUCCESSES: usize = 1_000;

/// The runs of a tier.
pub fn cells(tier: Tier, seed: u64, time_s: Option<u64>) -> Vec<Test> {
    let cell = |workloads: &[Kind], nemeses: &[Fault], seconds: u64| Test {
        workloads: workloads.iter().map(|kind| kind.name().to_owned()).collect(),
        nemeses: match workloads.contains(&Kind::Stale) {
            true => Fault::with_stale_routes(nemeses.to_vec()),
            false => nemeses.to_vec(),
        },
        time_s: time_s.unwrap_or(seconds),
        min_successes: MIN_SUCCESSES,
        rate: 100 * workloads.len().min(4) as u64,
        nodes: 5,
        clients: 8,
        ..Test::default()
    };
    let covered = || Fault::ALL.iter().copied().filter(|fault| fault.is_covered());
    use Fault::{Adopt, Certificates, Kill, Merge, Move, Partition, Planner, Split};
    let mut cells: Vec<Test> = match tier {
        Tier::Ci => {
            let faults: [&[Fault]; 5] = [&[], &[Kill], &[Partition], &[Move], &[Move, Kill]];
            let kinds = [Kind::Append, Kind::Register, Kind::Bank, Kind::Set];
            let safety = kinds.iter().flat_map(|kind| faults.iter().map(|faults| cell(&[*kind], faults, 20)));
            let liveness = [(Fault::SlowLinks, 3), (Fault::PartialPartition, 5), (Fault::StalledDisk, 3)];
            // Proxies delay traffic on any kernel; namespaces need NFQUEUE.
            let liveness = liveness.map(|(fault, nodes)| Test {
                nodes,
                rate: 60,
                net: Some("loopback".to_owned()),
                ..cell(&[Kind::Append], &[fault], 25)
            });
            let planner = Test {
                rate: 60,
                clients: 4,
                net: Some("loopback".to_owned()),
                ..cell(&[Kind::Append, Kind::Bank], &[Planner, Kill, Partition], 40)
            };
            let gather = Test {
                gather: true,
                rate: 60,
                clients: 4,
                net: Some("loopback".to_owned()),
                ..cell(&[Kind::Bank, Kind::Set], &[Planner, Kill, Partition], 55)
            };
            let tls = Test {
                nodes: 3,
                rate: 60,
                net: Some("loopback".to_owned()),
                ..cell(&[Kind::Append], &[Certificates, Move, Kill], 30)
            };
            let light = |watch, kinds: &[Kind], faults: &[Fault]| Test {
                watch,
                rate: 200,
                clients: 8,
                nodes: 3,
                net: Some("loopback".to_owned()),
                // Spend the time on failovers, not on outages and the locks of killed coordinators.
                targets: vec![if watch { "leader" } else { "default-leader" }.to_owned()],
                settings: vec!["txn.lock_ttl_ms=2s".to_owned()],
                ..cell(kinds, faults, 30)
            };
            use Kind::{Append, Bank, Clear, Counter, Delete, Expiry, Settle};
            let adoption = light(false, &[Bank, Counter, Append, Delete, Settle], &[Adopt, Move, Kill]);
            let watch = light(true, &[Bank, Expiry], &[Kill, Partition, Move]);
            let both = light(true, &[Bank, Expiry, Clear], &[Adopt, Split, Merge, Kill]);
            let etcd = Test { etcd: true, ..light(true, Kind::ETCD, &[Move, Kill, Partition]) };
            let redis = [&[Append, Kind::Queue][..], &[Kind::Wr, Kind::Register, Bank], &[Kind::Stream]];
            let redis =
                redis.map(|kinds| Test { redis: true, watch: false, ..light(true, kinds, &[Move, Kill, Partition]) });
            let aws = [&[Append, Kind::Index][..], &[Kind::Fifo]].map(|kinds| Test {
                aws: true,
                watch: false,
                ..light(true, kinds, &[Move, Kill, Partition])
            });
            let s3 = Test { s3: true, watch: false, ..light(true, Kind::S3, &[Move, Kill, Partition]) };
            let ports = [etcd].into_iter().chain(redis).chain(aws).chain([s3]);
            let idle = Test {
                nodes: 3,
                rate: 80,
                targets: vec!["one".to_owned()],
                net: Some("loopback".to_owned()),
                ..cell(&[Kind::Sparse, Append], &[Kill, Partition, Fault::Pause], 60)
            };
            let power = |kinds: &[Kind], during: &[Activity]| Test {
                power_during: during.to_vec(),
                // Only a failure of all nodes loses a write that was acknowledged before it was synced.
                targets: ["all", "all", "leader"].map(str::to_owned).to_vec(),
                rate: 80,
                time_s: time_s.unwrap_or(60),
                ..light(false, kinds, &[Fault::Power, Move])
            };
            use Activity::{LargeCommit, LargePrepare, TableMove, Upload};
            let disks = [
                Test { redis: true, ..power(&[Kind::Large, Append], &[TableMove, LargePrepare, LargeCommit]) },
                Test { s3: true, ..power(&[Kind::Swap, Kind::Overwrite], &[TableMove, Upload]) },
                Test {
                    rate: 45,
                    targets: Vec::new(),
                    ..light(false, &[Append, Bank, Kind::Set], &[Fault::BadDisk, Move])
                },
            ];
            let aged = [Kind::Set, Clear, Kind::Predicate, Delete];
            let aged = Test { aged: true, ..light(false, &aged, &[Move, Split, Merge, Kill]) };
            let standby = Test { standby: true, ..light(false, &[Bank, Append, Clear], &[Move, Kill]) };
            let frozen = Test {
                targets: ["leader", "default-leader"].map(str::to_owned).to_vec(),
                settings: Vec::new(),
                ..light(false, &[Kind::Register, Kind::Monotonic], &[Fault::PauseClocks])
            };
            let feed = Test {
                feed: true,
                watch: false,
                rate: 100,
                ..light(true, &[Kind::Register, Kind::Tally], &[Kill, Partition, Move])
            };
            let features = [planner, tls, adoption, watch, both];
            safety
                .chain(liveness)
                .chain(features)
                .chain(ports)
                .chain([idle])
                .chain(disks)
                .chain([aged, standby, frozen, gather, feed])
                .collect()
        }
        Tier::Nightly => {
            let composed = [&[][..], &[Move, Move], &[Move, Kill, Partition]].map(<[Fault]>::to_vec);
            let planned = WITH_PLANNER.map(|[one, other]| vec![Planner, one, other]);
            let faults: Vec<Vec<Fault>> =
                composed.into_iter().chain(planned).chain(covered().map(|fault| vec![fault])).collect();
            let of_kinds = NIGHTLY_WORKLOADS.iter().flat_map(|kinds| faults.iter().map(move |faults| (*kinds, faults)));
            of_kinds.map(|(kinds, faults)| cell(kinds, faults, 60)).collect()
        }
        Tier::Soak => {
            let faults: Vec<Fault> = covered()
                .filter(|fault| {
                    !fault.checks_liveness() && ![Planner, Certificates, Adopt, Merge, Fault::BadDisk].contains(fault)
                })
                .collect();
            // A short outage should recover from the log and a long one from a snapshot. Copies use many chunks, which
            // can be reordered.
            let settings = ["raft.log_retention_entries=20", "migration.streams=4", "migration.chunk_bytes=64KiB"];
            // An hour's log must fit its disk image, and verifying an hour's data must leave CPU for the clients. Groups
            // sleep during outages.
            let lasting = ["storage.raftlog_max_bytes=64MiB", "storage.scrub_interval_ms=30s", "raft.idle_after_ms=1s"];
            let settings = settings.into_iter().chain(lasting).map(str::to_owned).collect();
            // With all faults active together, no operation would succeed.
            vec![Test { at_once: Some(3), covers_moves: true, settings, ..cell(Kind::NATIVE, &faults, 3600) }]
        }
    };
    // Distinct seeds let the cells of one fault cover more cases.
    cells.iter_mut().zip(seed..).for_each(|(cell, seed)| cell.seed = seed);
    cells
}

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

    use super::*;
    use crate::analysis::analyze;
    use crate::run::Facts;

    #[test]
    fn tiers_have_the_documented_cells() {
        let ci = cells(Tier::Ci, 1, None);
        assert_eq!(ci.len(), 44);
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
        assert_eq!(ci.iter().map(|test| test.seed).collect::<Vec<_>>(), (1..=44).collect::<Vec<_>>());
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
        assert_eq!(run_all(&cells(Tier::Ci, 1, None), &paths, Options::default(), &stop).await, 44);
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
