//! Records a test's file operations with `strace`. A missing sync has no other effect short of a power loss.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{assert_passes, this_test};

const DIR: &str = "TEST_TRACED_DIR";

/// A system call on a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileCall {
    /// A positioned write.
    Write,
    /// `fsync` or `fdatasync`.
    Sync,
    /// An unlink.
    Remove,
}

/// Runs `body` on `dir` in a child process, then passes its calls to `check`, in order, with paths relative to `dir`.
///
/// # Panics
/// If `body` panics or `strace` is not installed.
pub fn traced(dir: &Path, body: impl FnOnce(&Path), check: impl FnOnce(&[(FileCall, PathBuf)])) {
    if let Some(dir) = std::env::var_os(DIR) {
        return body(Path::new(&dir));
    }
    let dir = dir.canonicalize().expect("the directory exists");
    let test = this_test();
    let output = dir.join("trace");
    let mut strace = Command::new("strace");
    strace.args(["-f", "-y", "-s0", "-e", "trace=pwrite64,fsync,fdatasync,/^unlink", "-o"]).arg(&output);
    assert_passes(strace.arg(test.get_program()).args(test.get_args()).env(DIR, &dir));
    let trace = std::fs::read_to_string(output).expect("strace wrote its output");
    check(&trace.lines().filter_map(|line| parse(line, &dir)).collect::<Vec<_>>());
}

/// Parses a line such as `17 fsync(3</dir/file>) = 0`.
fn parse(line: &str, dir: &Path) -> Option<(FileCall, PathBuf)> {
    let (name, arguments) = line.split_once('(')?;
    let call = match name.rsplit(' ').next()? {
        "pwrite64" => FileCall::Write,
        "fsync" | "fdatasync" => FileCall::Sync,
        "unlink" | "unlinkat" => FileCall::Remove,
        _ => return None,
    };
    let path = arguments.split(['<', '>', '"']).find_map(|part| Path::new(part).strip_prefix(dir).ok())?;
    Some((call, path.to_owned()))
}
