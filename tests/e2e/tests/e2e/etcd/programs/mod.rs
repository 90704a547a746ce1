//! Unmodified programs on the etcd port. `scripts/setup --tests` installs them, and `tests/e2e/programs` has their
//! scripts and expected results.

mod etcdctl;
pub mod kubernetes;
mod libraries;
pub mod patroni;

use super::Etcd;

/// The client URLs of all nodes, separated by commas.
fn urls(etcd: &Etcd) -> String {
    let scheme = if etcd.cluster.certs_dir().is_some() { "https" } else { "http" };
    etcd.cluster.nodes().iter().map(|node| format!("{scheme}://{}", node.etcd_address())).collect::<Vec<_>>().join(",")
}
