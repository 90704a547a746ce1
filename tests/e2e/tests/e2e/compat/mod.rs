//! Programs and data of earlier releases keep working.
//!
//! `tests/e2e/release-VERSION/` records each release's stored data, and `release-VERSION-interfaces/` the interfaces of
//! the last one. The tests of those describe the recording and this build as lists of facts, and require every released
//! fact to hold still.

mod adoption;
mod cli;
mod client_api;
mod http;
mod session;
mod stored_data;

use std::path::PathBuf;

use drover_testkit::Cluster;
use drover_testkit::cluster::drover_binary;

/// The version of [`released_binary`].
pub const LAST_RELEASE: &str = "0.8";

/// Returns the path of a recorded file. Tests run in their package's directory.
fn recorded(release: &str, name: &str) -> PathBuf {
    format!("release-{release}/{name}").into()
}

/// Returns the path of a file that records an interface of the last release.
pub fn interface(name: &str) -> PathBuf {
    format!("release-{LAST_RELEASE}-interfaces/{name}").into()
}

fn interface_text(name: &str) -> String {
    std::fs::read_to_string(interface(name)).unwrap()
}

fn interface_lines(name: &str) -> Vec<String> {
    interface_text(name).lines().map(str::to_owned).collect()
}

/// Returns the binary of the last release, which `scripts/test --deep` builds.
pub fn released_binary() -> PathBuf {
    std::env::var_os("RELEASED_DROVER").expect("RELEASED_DROVER is set; run scripts/test --deep").into()
}

/// The path of a release's `clients.sh`, and the variables that point it at the cluster's first node.
fn port_variables(release: &str, cluster: &Cluster) -> Vec<(&'static str, String)> {
    let node = &cluster.nodes()[0];
    let absolute = |path: PathBuf| path.canonicalize().unwrap().display().to_string();
    let mut variables = vec![
        ("CLIENTS", absolute(recorded(release, "clients.sh"))),
        ("DROVER", absolute(drover_binary().unwrap())),
        ("DROVER_ENDPOINTS", node.grpc_address()),
        ("ETCD", node.etcd_address()),
        ("REDIS", node.redis_address()),
        ("AWS", node.aws_address()),
    ];
    variables.extend(node.serves_s3().then(|| ("S3", node.s3_address())));
    variables.extend(cluster.certs_dir().map(|dir| ("DROVER_CERTS_DIR", absolute(dir.into()))));
    variables
}

/// Checks that every released fact still holds. Additions are allowed.
fn check_kept(release: &str, released: &[String], current: &[String]) -> Result<(), String> {
    assert!(!released.is_empty());
    let current: std::collections::HashSet<_> = current.iter().collect();
    let missing: Vec<_> = released.iter().filter(|fact| !current.contains(fact)).collect();
    if missing.is_empty() { Ok(()) } else { Err(format!("removed or changed since release {release}: {missing:#?}")) }
}

fn assert_kept(release: &str, released: &[String], current: &[String]) {
    check_kept(release, released, current).unwrap_or_else(|error| panic!("{error}"));
}
