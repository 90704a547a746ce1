//! Unmodified programs on the etcd port. `scripts/setup --tests` installs them, and `tests/e2e/programs` has their
//! scripts and expected results.

mod etcdctl;
mod kubernetes;
mod libraries;
mod patroni;
mod process;

use std::path::{Path, PathBuf};
use std::process::Command;

use drover_subprocess::{assert_passes, this_test};

use super::Etcd;

/// The client URLs of all nodes, separated by commas.
fn urls(etcd: &Etcd) -> String {
    let scheme = if etcd.cluster.certs_dir().is_some() { "https" } else { "http" };
    etcd.cluster.nodes().iter().map(|node| format!("{scheme}://{}", node.etcd_address())).collect::<Vec<_>>().join(",")
}

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("programs").join(name)
}

/// A file that `scripts/setup --tests --deep` has installed.
fn installed(path: &str) -> PathBuf {
    Path::new(&std::env::var_os("ETCD_CLIENTS").expect("scripts/test --deep sets ETCD_CLIENTS")).join(path)
}

/// Runs `test` in namespaces where it reaches only its own loopback and its own processes, which all end with it.
fn confined(test: impl Future<Output = ()>) {
    const CONFINED: &str = "TEST_IS_CONFINED";
    if std::env::var_os(CONFINED).is_some() {
        return tokio::runtime::Runtime::new().unwrap().block_on(test);
    }
    let (again, mut unshare) = (this_test(), Command::new("unshare"));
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
