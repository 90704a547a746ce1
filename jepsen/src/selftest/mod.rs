//! Mutation tests of the harness: it must detect each disabled safety guard.

mod mutants;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tokio_util::sync::CancellationToken;

use crate::analysis::{Results, TWO_MOVES, UNEXPECTED_EXIT, UNNOTICED, WRONG_RESPONSE};
use crate::check::Valid;
use crate::ownership::{BELOW_COMPARED, HIDDEN, LED_TWICE, LOG_ORDER};
use crate::run::{DIFFER, LEFT, Paths, STUCK, Test, UNREAD, UNSERVED, run};
use crate::workload::Kind;

pub use mutants::{MUTANTS, Mutant};

/// Runs all mutants, or those whose guards contain `only`. Returns the number of missed mutants and failed control
/// runs.
///
/// # Errors
/// If a run cannot start or is interrupted.
pub async fn run_all(paths: &Paths, only: Option<&str>, seed: u64, stop: &CancellationToken) -> Result<usize> {
    let mut missed = 0;
    let mut valid_with_all = BTreeSet::new();
    for mutant in MUTANTS.iter().filter(|mutant| only.is_none_or(|only| mutant.guards.contains(only))) {
        let began = Instant::now();
        // Mutants that share a cell share its control run.
        let whole = test(mutant, seed, "");
        if valid_with_all.insert(serde_json::to_string(&whole)?) {
            let (dir, results) = run(&whole, paths, stop).await?;
            if results.valid != Valid::True {
                missed += 1;
                println!("INVALID with all guards on: {}; {}", whole.name(), dir.display());
            }
        }
        if !mutant.masking.is_empty() {
            let (dir, results) = run(&test(mutant, seed, mutant.masking), paths, stop).await?;
            if detected(&results).is_some_and(|how| how.contains(mutant.expected)) {
                missed += 1;
                println!("FOUND   {} with only {} disabled; {}", mutant.expected, mutant.masking, dir.display());
            }
        }
        let mut found = None;
        for attempt in 0..mutant.tries {
            let test = test(mutant, seed + attempt, mutant.guards);
            let (dir, results) = match acts_in_clients(mutant) {
                true => run_in_subprocess(&test, mutant.guards, paths).await?,
                false => run(&test, paths, stop).await?,
            };
            // An interrupted run always has problems, which must not count as detection.
            ensure!(!stop.is_cancelled(), "interrupted; {} and later mutants were not tested", mutant.guards);
            if let Some(how) = detected(&results).filter(|how| how.contains(mutant.expected)) {
                found = Some((how, dir));
                break;
            }
        }
        let took = began.elapsed().as_secs();
        let cell = test(mutant, seed, mutant.guards).name();
        match found {
            Some((how, dir)) => {
                println!("caught  {:58} by {cell} in {took} s: {how}; {}", mutant.guards, dir.display());
            }
            None => {
                missed += 1;
                println!("MISSED  {:58} by {cell} in {took} s", mutant.guards);
            }
        }
    }
    Ok(missed)
}

/// Whether the mutant disables a client guard, which runs inside the harness.
fn acts_in_clients(mutant: &Mutant) -> bool {
    mutant.guards.split(',').any(|guard| guard.starts_with("Client"))
}

/// Runs a test in a subprocess, because a process reads its disabled guards only at startup.
async fn run_in_subprocess(test: &Test, guards: &str, paths: &Paths) -> Result<(PathBuf, Results)> {
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.arg("run").env(drover_guards::VARIABLE, guards);
    command.arg("--drover").arg(&paths.drover).arg("--store").arg(&paths.store).arg("--work").arg(&paths.work);
    let nemeses: Vec<&str> = test.nemeses.iter().map(|fault| fault.name()).collect();
    let lists = [("--workload", test.workloads.join(",")), ("--nemesis", nemeses.join(","))];
    let more = [("--target", &test.targets), ("--step", &test.steps), ("--probe", &test.probes)];
    let more = more.into_iter().map(|(name, values)| (name, values.join(",")));
    let settings = test.settings.iter().map(|setting| ("--set", setting.clone()));
    let net = test.net.iter().map(|net| ("--net", net.clone()));
    let all = lists.into_iter().chain(more).chain(settings).chain(net);
    for (name, value) in all.filter(|(_, value)| !value.is_empty()) {
        command.args([name, &value]);
    }
    let numbers = [
        ("--time", test.time_s),
        ("--rate", test.rate),
        ("--nodes", test.nodes),
        ("--clients", test.clients),
        ("--seed", test.seed),
    ];
    for (name, number) in numbers {
        command.args([name, &number.to_string()]);
    }
    let output = command.stderr(Stdio::inherit()).kill_on_drop(true).output().await.context("running a subprocess")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let dir = PathBuf::from(stdout.lines().last().context("the subprocess printed nothing")?);
    let results = std::fs::read_to_string(dir.join("results.json")).with_context(|| dir.display().to_string())?;
    Ok((dir, serde_json::from_str(&results)?))
}

/// Prefixes of the problems that count as detection, with their short names.
const DETECTIONS: [(&str, &str); 9] = [
    (UNSERVED, "unserved"),
    (UNREAD, "unreadable"),
    (TWO_MOVES, "two-moves"),
    (UNNOTICED, "unnoticed"),
    (STUCK, "stuck"),
    (LEFT, "left"),
    (UNEXPECTED_EXIT, "ended"),
    (WRONG_RESPONSE, "wrong-answer"),
    (DIFFER, "replicas-differ"),
];

/// Prefixes and short names of specific log findings. All other log findings are named `ownership`.
const LOG_DETECTIONS: [(&str, &str); 4] = [
    (LED_TWICE, "led-twice"),
    (LOG_ORDER, "log-order"),
    (HIDDEN, "hidden-version"),
    (BELOW_COMPARED, "below-compared"),
];

/// Lists the kinds of findings that count as detection, if any. Unready nodes and unexpected warnings do not count: a
/// checker must see the violation.
fn detected(results: &Results) -> Option<String> {
    let of_workloads = results.workloads.values().flat_map(|verdict| &verdict.findings);
    let mut names: Vec<&str> = of_workloads.chain(&results.timestamps).map(|finding| finding.name.as_str()).collect();
    let by_logs = results.ownership.iter().flat_map(|found| &found.problems);
    names.extend(by_logs.map(|problem| {
        LOG_DETECTIONS.iter().find(|(begin, _)| problem.starts_with(begin)).map_or("ownership", |(_, name)| name)
    }));
    let name_of =
        |problem: &String| DETECTIONS.iter().find(|(begin, _)| problem.starts_with(begin)).map(|(_, name)| *name);
    names.extend(results.problems.iter().filter_map(name_of));
    names.sort_unstable();
    names.dedup();
    (!names.is_empty()).then(|| names.join(", "))
}

fn texts(of: &[&str]) -> Vec<String> {
    of.iter().map(|text| (*text).to_owned()).collect()
}

/// Builds a mutant's test with the guards in `out` disabled.
fn test(mutant: &Mutant, seed: u64, out: &str) -> Test {
    let s3 = Kind::S3.contains(&mutant.workload);
    let kinds = if s3 { Kind::S3 } else { &[mutant.workload] };
    Test {
        workloads: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
        s3,
        nemeses: mutant.nemeses.to_vec(),
        time_s: mutant.time_s,
        rate: mutant.rate,
        nodes: mutant.nodes,
        clients: 12,
        seed,
        targets: texts(mutant.targets),
        steps: texts(mutant.steps),
        probes: texts(mutant.probes),
        // A node that stops a diverged replica would hide it from the checkers under test.
        settings: [texts(&["storage.scrub_interval_ms=0"]), texts(mutant.settings)].concat(),
        net: mutant.net.map(str::to_owned),
        environment: if out.is_empty() { Vec::new() } else { vec![format!("DROVER_GUARDS_OFF={out}")] },
        ..Test::default()
    }
}

/// Checks that the server binary supports disabling guards.
///
/// # Errors
/// If it does not, or cannot be read.
pub fn check_binary(path: &Path) -> Result<()> {
    let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
    let name = b"DROVER_GUARDS_OFF";
    ensure!(
        bytes.windows(name.len()).any(|window| window == name),
        "{} cannot disable guards: build it with --features drover-guards/fault-injection",
        path.display()
    );
    Ok(())
}
