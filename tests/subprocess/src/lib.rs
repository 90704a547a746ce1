//! Runs the current test again in a child process.
//!
//! A test that kills, signals or measures a process starts itself with [`this_test`] and picks the child's role from an
//! environment variable. The child therefore needs no `#[test]` entry point of its own, which would count as a passed or
//! skipped test in every run.

mod trace;

use std::process::Command;

pub use trace::{FileCall, traced};

const ISOLATED: &str = "TEST_IS_ISOLATED";

/// Returns a command that runs only the calling test, with its output uncaptured.
///
/// # Panics
/// Must be called on the test's own thread, which libtest names after the test.
pub fn this_test() -> Command {
    let thread = std::thread::current();
    let name = thread.name().expect("libtest names each test's thread");
    let mut command = Command::new(std::env::current_exe().expect("the test binary has a path"));
    command.args([name, "--exact", "--include-ignored", "--nocapture", "--quiet"]);
    command
}

/// Runs a command from [`this_test`] to completion.
///
/// # Panics
/// Unless exactly one test ran and passed.
pub fn assert_passes(command: &mut Command) {
    let output = command.output().expect("the test binary starts");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && stdout.contains("ok. 1 passed"), "{command:?}\n{stdout}\n{stderr}");
}

/// Runs `body` in a process of its own. Use it for tests that measure or change process-wide state, because `cargo test`
/// runs the tests of a binary as threads of one process.
pub fn isolated(body: impl FnOnce()) {
    if std::env::var_os(ISOLATED).is_some() {
        body();
    } else {
        assert_passes(this_test().env(ISOLATED, "1"));
    }
}
