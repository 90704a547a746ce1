//! Mutation testing for safety guards: disables each guard and checks that its witness tests fail.
//!
//! The task uses the test binaries of `cargo test --workspace`, in which guards can be disabled. Each witness runs
//! alone in its own process. It must pass with all guards enabled, and report a test failure with its guard disabled. A
//! missing test, a killed process or a hang proves nothing and counts as an error.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use drover_guards::{Guard, VARIABLE, Witness};

/// Timeout for one test run, whether the guard is enabled or not.
const TEST_TIMEOUT: Duration = Duration::from_secs(300);

/// The result of one test run.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Passed,
    /// The test failed, with this panic location and message.
    Failed(String),
    /// The run proves nothing. Holds the reason and any test output.
    Inconclusive(String),
}

/// A test binary and the working directory for its tests.
#[derive(Debug)]
struct Binary {
    path: PathBuf,
    dir: PathBuf,
}

/// Checks the guards named in `args`, or all guards. Arguments after `--` select cargo packages and features.
pub fn run(args: &[String]) -> Result<ExitCode> {
    let mut parts = args.splitn(2, |arg| arg == "--");
    let names = parts.next().unwrap_or_default();
    let whole_workspace = ["--workspace".to_owned()];
    let guards = select_guards(names)?;
    let witnesses: BTreeSet<Witness> = guards.iter().flat_map(|guard| guard.witnesses()).copied().collect();
    let binaries = build(parts.next().unwrap_or(&whole_workspace))?;
    check_listed(&binaries, &witnesses)?;
    let run = |witness: &Witness, off| run_test(&binaries[witness.binary], witness.test, off);

    let on: Vec<Witness> = witnesses.into_iter().collect();
    let broken: Vec<String> = in_parallel(&on, |witness| match run(witness, None) {
        Verdict::Passed => None,
        verdict => Some(format!("{} ({}): {verdict:?}", witness.test, witness.binary)),
    })
    .into_iter()
    .flatten()
    .collect();
    ensure!(broken.is_empty(), "these tests do not pass with all guards enabled:\n{}", broken.join("\n"));

    let survivors = in_parallel(&guards, |guard| {
        let began = Instant::now();
        let mut lines = Vec::new();
        let mut survived = false;
        for witness in guard.witnesses() {
            let (detected, detail) = match run(witness, Some(*guard)) {
                Verdict::Failed(detail) => (true, detail),
                Verdict::Passed => (false, "PASSES WITHOUT THE GUARD".to_owned()),
                Verdict::Inconclusive(reason) => (false, format!("INCONCLUSIVE: {reason}")),
            };
            survived |= !detected;
            lines.push(format!("{}: {detail}", witness.test));
        }
        let took_ms = began.elapsed().as_millis();
        let verdict = if survived { "SURVIVED" } else { "caught" };
        eprintln!("{verdict:8} {:22} {took_ms:5} ms  {}", guard.name(), lines.join("; "));
        survived
    });
    let survived = survivors.iter().filter(|survived| **survived).count();
    eprintln!("checked {} guards; {survived} have a witness that did not fail with the guard disabled", guards.len());
    Ok(if survived == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn select_guards(names: &[String]) -> Result<Vec<Guard>> {
    if names.is_empty() {
        return Ok(Guard::ALL.to_vec());
    }
    names.iter().map(|name| Guard::by_name(name).with_context(|| format!("unknown guard {name}"))).collect()
}

/// Builds the test binaries. Cargo unifies features across the selected packages, so selecting the same packages as the
/// regular test run reuses its build.
fn build(cargo_args: &[String]) -> Result<BTreeMap<String, Binary>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    // `cargo run` describes this package in the environment. The build script of `ring` watches these variables, so
    // passing them on would recompile it and every crate that depends on it.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command.args(["test", "--no-run", "--message-format=json-render-diagnostics"]).args(cargo_args);
    let output = command.stderr(Stdio::inherit()).output().context("failed to start cargo")?;
    ensure!(output.status.success(), "failed to build the test binaries");
    let messages = output.stdout.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"{"));
    let built = messages.map(|line| parse_artifact(&serde_json::from_slice(line).context("invalid JSON from cargo")?));
    built.filter_map(Result::transpose).collect()
}

/// Returns the test binary that a cargo JSON message describes, if any.
fn parse_artifact(message: &serde_json::Value) -> Result<Option<(String, Binary)>> {
    let target = &message["target"];
    let (Some(path), Some(manifest), Some(name), Some(kind)) = (
        message["executable"].as_str().filter(|_| message["profile"]["test"] == true),
        message["manifest_path"].as_str(),
        target["name"].as_str(),
        target["kind"][0].as_str(),
    ) else {
        return Ok(None);
    };
    let dir = Path::new(manifest).parent().context("manifest path has no parent directory")?;
    let package = package_name(Path::new(manifest))?;
    let id = match kind {
        "test" => format!("{package}::{name}"),
        "lib" => package,
        _ => return Ok(None),
    };
    Ok(Some((id, Binary { path: path.into(), dir: dir.to_owned() })))
}

/// Reads the package name from a manifest.
fn package_name(manifest: &Path) -> Result<String> {
    let text = std::fs::read_to_string(manifest).with_context(|| manifest.display().to_string())?;
    let name = text.lines().find_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'));
    Ok(name.with_context(|| format!("{} has no package name", manifest.display()))?.to_owned())
}

/// Checks that every witness exists in its binary.
fn check_listed(binaries: &BTreeMap<String, Binary>, witnesses: &BTreeSet<Witness>) -> Result<()> {
    let mut lists: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for Witness { binary, test } in witnesses {
        if !lists.contains_key(binary) {
            lists
                .insert(binary, list(binaries.get(*binary).with_context(|| format!("cargo did not build {binary}"))?)?);
        }
        ensure!(lists[binary].iter().any(|listed| listed == test), "{binary} has no test named {test}");
    }
    Ok(())
}

/// Lists a binary's tests. A binary with a custom harness lists none.
fn list(binary: &Binary) -> Result<Vec<String>> {
    let output = Command::new(&binary.path)
        .current_dir(&binary.dir)
        .args(["--list", "--format", "terse"])
        .stdin(Stdio::null())
        .output()
        .with_context(|| binary.path.display().to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Runs one test in its own process, optionally with one guard disabled.
fn run_test(binary: &Binary, test: &str, off: Option<Guard>) -> Verdict {
    match output_of(binary, test, off) {
        Ok(Some((status, text))) => classify(status.code(), &text),
        Ok(None) => Verdict::Inconclusive(format!("timed out after {} s", TEST_TIMEOUT.as_secs())),
        Err(error) => Verdict::Inconclusive(format!("{error:#}")),
    }
}

/// Classifies a test run by its exit code and output.
fn classify(code: Option<i32>, text: &str) -> Verdict {
    let ran_one = text.contains("running 1 test\n");
    match code {
        Some(0) if ran_one && text.contains("test result: ok. 1 passed;") => Verdict::Passed,
        Some(101) if ran_one && text.contains("test result: FAILED. 0 passed; 1 failed;") => {
            Verdict::Failed(panic_summary(text))
        }
        _ => {
            let end: Vec<&str> = text.lines().rev().take(20).collect();
            Verdict::Inconclusive(format!(
                "exited with {code:?}:\n{}",
                end.into_iter().rev().collect::<Vec<_>>().join("\n")
            ))
        }
    }
}

/// Extracts the panic location and the first line of the panic message.
fn panic_summary(text: &str) -> String {
    let mut lines = text.lines().skip_while(|line| !line.contains(" panicked at "));
    let location = lines.next().and_then(|line| line.split(" panicked at ").nth(1)).unwrap_or("?");
    format!("{location} {}", lines.next().unwrap_or_default().trim())
}

/// Runs one test and returns its exit status and output, or `None` if it timed out and was killed.
fn output_of(binary: &Binary, test: &str, off: Option<Guard>) -> Result<Option<(std::process::ExitStatus, String)>> {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let number = RUNS.fetch_add(1, Ordering::Relaxed);
    let log = std::env::temp_dir().join(format!("drover-guards-{}-{number}.log", std::process::id()));
    let file = std::fs::File::create(&log)?;
    let mut command = Command::new(&binary.path);
    command
        .current_dir(&binary.dir)
        .env("CARGO_MANIFEST_DIR", &binary.dir)
        .env_remove(VARIABLE)
        // Property tests are expected to fail here, so do not save their counterexamples.
        .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1")
        .args([test, "--exact", "--include-ignored"])
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file);
    if let Some(guard) = off {
        command.env(VARIABLE, guard.name());
    }
    let mut child = command.spawn()?;
    let deadline = Instant::now() + TEST_TIMEOUT;
    let status = loop {
        match child.try_wait()? {
            Some(status) => break Some(status),
            None if Instant::now() >= deadline => {
                child.kill()?;
                child.wait()?;
                break None;
            }
            None => std::thread::sleep(Duration::from_millis(5)),
        }
    };
    let text = std::fs::read(&log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())?;
    std::fs::remove_file(&log)?;
    Ok(status.map(|status| (status, text)))
}

/// Runs `work` on each item, using all cores. Returns the results in input order.
fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let done = Mutex::new(Vec::new());
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while let Some((index, item)) = take(items, &next) {
                    let result = work(item);
                    done.lock().expect("no worker panics while it holds the lock").push((index, result));
                }
            });
        }
    });
    let mut done = done.into_inner().expect("no worker panics while it holds the lock");
    done.sort_by_key(|(index, _)| *index);
    done.into_iter().map(|(_, result)| result).collect()
}

fn take<'a, T>(items: &'a [T], next: &AtomicUsize) -> Option<(usize, &'a T)> {
    let index = next.fetch_add(1, Ordering::Relaxed);
    items.get(index).map(|item| (index, item))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_conclusive_only_if_exactly_one_test_finished() {
        let passed = "running 1 test\ntest a ... ok\n\ntest result: ok. 1 passed; 0 failed;";
        let failed = "running 1 test\ntest a ... FAILED\n\ntest result: FAILED. 0 passed; 1 failed;";
        let none = "running 0 tests\n\ntest result: ok. 0 passed; 0 failed;";
        assert_eq!(classify(Some(0), passed), Verdict::Passed);
        std::assert_matches!(classify(Some(101), failed), Verdict::Failed(_));
        for (code, text) in [(Some(0), none), (Some(101), ""), (None, "running 1 test\n"), (Some(1), failed)] {
            assert!(matches!(classify(code, text), Verdict::Inconclusive(_)), "{code:?} {text}");
        }
    }

    #[test]
    fn panic_summary_has_the_location_and_first_line() {
        let text = "running 1 test\n\nthread 'a' (7) panicked at src/a.rs:3:5:\nassertion failed: no\nnote: more\n";
        assert_eq!(panic_summary(text), "src/a.rs:3:5: assertion failed: no");
    }

    #[test]
    fn parallel_results_keep_input_order() {
        let items: Vec<usize> = (0..100).collect();
        assert_eq!(in_parallel(&items, |item| item * 2), items.iter().map(|item| item * 2).collect::<Vec<_>>());
    }

    #[test]
    fn model_doc_lists_the_guards_that_the_model_witnesses() {
        let document = std::fs::read_to_string(crate::root().join("docs/internals/model.md")).unwrap();
        let table = document.split_once("| without | scenario |").unwrap().1.split("\n\n").next().unwrap();
        for guard in Guard::ALL {
            let found =
                guard.witnesses().iter().filter(|witness| witness.binary == "drover-model::integration").count();
            let row = table.lines().find(|line| line.starts_with(&format!("| `{}` |", guard.name())));
            let named = row.map_or(0, |row| row.split(" | ").nth(1).unwrap().split(", ").count());
            assert_eq!(named, found, "docs/internals/model.md: {}", guard.name());
        }
    }
}
