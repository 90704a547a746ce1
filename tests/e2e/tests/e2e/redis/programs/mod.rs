//! Unmodified programs on the Redis port. `scripts/setup --tests` installs them, and `tests/e2e/programs` has their
//! scripts and expected results.

mod backlog;
mod suites;
mod tools;
mod workers;

use std::path::{Path, PathBuf};

/// A file that `scripts/setup` has installed.
fn installed(path: &str) -> PathBuf {
    Path::new(&std::env::var_os("REDIS_CLIENTS").expect("scripts/test sets REDIS_CLIENTS")).join(path)
}
