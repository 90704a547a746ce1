//! The files that a release left behind when it was killed open whole, and this build finishes its work.
//!
//! An archive holds the files, and `expected.json` with what the release reported about them. Nodes resume at the time
//! of the kill, so that no expiry or retention depends on today's date. Up to release 0.4, `e/` is moving to group 3.

mod keyspaces;
mod nodes;
mod old_version;
mod ports;
mod replicas;
mod transactions;

use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use drover_client::{Client, GroupId, Interval, JobId, JobPhase};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::{Pace, Shuttle};
use serde::de::DeserializeOwned;

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

fn tar(mode: &str, archive: &Path, dir: &Path, members: &[&str]) {
    assert!(Command::new("tar").arg(mode).arg(archive).arg("-C").arg(dir).args(members).status().unwrap().success());
}

/// Unpacks an archive into the cluster's directory, and returns its `expected.json`.
fn unpack<T: DeserializeOwned>(archive: &Path, cluster: &Cluster) -> T {
    tar("-xf", archive, cluster.dir(), &[]);
    serde_json::from_slice(&std::fs::read(cluster.dir().join("expected.json")).unwrap()).unwrap()
}

/// Makes the nodes' next starts continue from their files, with their clocks at `unix_ms`.
fn resume_at(cluster: &Cluster, unix_ms: i64) {
    for node in cluster.nodes() {
        node.shift_clock(unix_ms - now_ms());
        node.set_found(false);
    }
}

/// Starts the nodes with their clocks at `unix_ms`.
async fn start_at(cluster: &Cluster, unix_ms: i64) -> Client {
    resume_at(cluster, unix_ms);
    cluster.start_all(TIMEOUT).await.unwrap();
    cluster.client().await.unwrap()
}

fn shuttle(client: &Client) -> Shuttle {
    Shuttle { client: client.clone(), interval: Interval::prefix("e/"), groups: [GroupId(2), GroupId(3)] }
}

/// Lifts the rate limit of the interrupted move, and waits until it is done.
async fn finish_move(client: &Client, job: u64) {
    let shuttle = shuttle(client);
    let job = JobId(job);
    shuttle.adjust(job, Pace { max_bytes_per_second: Some(0), ..Pace::RELAXED }).await.unwrap();
    assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
    assert_eq!(shuttle.direction().await.unwrap().0, GroupId(3));
}
