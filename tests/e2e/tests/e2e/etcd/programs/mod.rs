//! Unmodified programs on the etcd port. `scripts/setup --tests` installs them, and `tests/e2e/programs` has their
//! scripts and expected results.

mod etcdctl;
mod kubernetes;
mod libraries;
mod patroni;

use std::path::{Path, PathBuf};

use super::Etcd;

/// The client URLs of all nodes, separated by commas.
fn urls(etcd: &Etcd) -> String {
    let scheme = if etcd.cluster.certs_dir().is_some() { "https" } else { "http" };
    etcd.cluster.nodes().iter().map(|node| format!("{scheme}://{}", node.etcd_address())).collect::<Vec<_>>().join(",")
}

/// A file that `scripts/setup --tests --deep` has installed.
fn installed(path: &str) -> PathBuf {
    Path::new(&std::env::var_os("ETCD_CLIENTS").expect("scripts/test --deep sets ETCD_CLIENTS")).join(path)
}
