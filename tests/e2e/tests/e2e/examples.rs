//! The example programs of the Rust client, of the TypeScript client, and of Go on generated stubs alone.

use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::{built_program, drover_binary};
use tokio::process::Command;

use crate::programs::{Process, script};

#[tokio::test(flavor = "multi_thread")]
async fn every_example_succeeds() {
    let cluster = Cluster::builder().data_groups(3).start().await.unwrap();
    let endpoint = &cluster.endpoints()[0];
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/client/examples");
    let mut names: Vec<String> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    names.sort();
    assert!(names.len() >= 6, "{names:?}");
    for name in names {
        let output =
            Command::new(built_program(&format!("examples/{name}")).unwrap()).arg(endpoint).output().await.unwrap();
        let out = String::from_utf8_lossy(&output.stdout);
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !out.is_empty(), "{name}: {out}{err}");
    }
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test]
#[ignore = "deep tier"]
async fn go_and_typescript_transfer_once_and_see_every_change_through_kills_as_root() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new(script("examples.sh"));
    command.arg(drover_binary().unwrap());
    Process::start(command, dir.path().join("output")).succeeds(Duration::from_mins(15)).await;
}
