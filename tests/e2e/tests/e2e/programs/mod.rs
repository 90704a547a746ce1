//! Runs the foreign programs that test the ports.

pub mod balancer;
pub mod jobs;
mod outages;
mod page;
mod process;
mod table;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use drover_subprocess::{assert_passes, this_test};

pub use self::process::Process;
pub use self::table::{program, wrapper};

/// A file in `tests/e2e/programs`.
pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("programs").join(name)
}

/// The `PYTHONPATH` of the scripts in a directory of `tests/e2e/programs`.
pub fn python_path(directory: &str) -> OsString {
    std::env::join_paths([script(directory), script("")]).unwrap()
}

/// Runs `test` in namespaces where it reaches only its own loopback and its own processes, which all end with it.
pub fn confined(test: impl Future<Output = ()>) {
    const CONFINED: &str = "TEST_IS_CONFINED";
    if std::env::var_os(CONFINED).is_some() {
        return tokio::runtime::Runtime::new().unwrap().block_on(test);
    }
    let again = this_test();
    let mut unshare = Command::new("unshare");
    // The shell stays as process 1, to reap orphans.
    unshare.args([
        "--net",
        "--pid",
        "--kill-child",
        "--mount-proc",
        "sh",
        "-ec",
        r#"ip link set lo up; "$0" "$@"; exit"#,
    ]);
    assert_passes(unshare.arg(again.get_program()).args(again.get_args()).env(CONFINED, "1"));
}
