//! The workers of a stream's consumer group, with jobs of 4 KB, under the faults of [`jobs`].

use std::process::Command;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::programs::jobs::{self, JOBS, VICTIM};
use crate::programs::{confined, program, python_path, script};
use crate::redis::{Redis, head_key};

/// `library` turns the arguments of the producer or of a worker into its command.
async fn run(library: impl Fn(&str) -> Command, [producer, worker]: [&str; 2], nodes: &[u64]) -> Vec<usize> {
    let redis = Redis::start(Cluster::builder().data_groups(2)).await;
    // The second key separates the stream's metadata row from its other rows.
    let splits = [head_key("jobs").to_vec(), [&head_key("jobs")[..], &[0]].concat()];
    let churn = redis.churn().await.start_paced(&splits, Duration::from_millis(300));
    jobs::run(&redis, churn, library(producer), |_| library(worker), nodes).await
}

fn python(id: &str, module: &str) -> Command {
    let mut python = program(id);
    python.arg("-m").args(module.split(' ')).env("PYTHONPATH", python_path("redis"));
    python
}

/// A worker claims the jobs that have been pending for `idle`.
async fn run_faststream(nodes: &[u64], idle: Duration) -> Vec<usize> {
    let faststream = |module: &str| {
        let mut python = python("faststream", module);
        python.env("IDLE_MS", idle.as_millis().to_string());
        python
    };
    run(faststream, ["with_faststream", "faststream run with_faststream:app"], nodes).await
}

#[test]
#[ignore = "deep tier"]
fn faststream_runs_every_job_once_as_root() {
    confined(async { assert_eq!(run_faststream(&[1], 20 * TIMEOUT).await, Vec::from_iter(0..JOBS)) });
}

/// If a delivery or an acknowledgement is lost, a worker claims the job, which may then run twice.
#[test]
#[ignore = "deep tier"]
fn faststream_loses_no_job_when_its_own_node_dies_as_root() {
    confined(async {
        let mut numbers = run_faststream(&[VICTIM.0, 1], Duration::from_secs(5)).await;
        numbers.dedup();
        assert_eq!(numbers, Vec::from_iter(0..JOBS));
    });
}

#[test]
#[ignore = "deep tier"]
fn taskiq_runs_every_job_once_as_root() {
    let roles = ["with_taskiq", "taskiq worker with_taskiq:broker --workers 1 --max-async-tasks 10"];
    confined(async { assert_eq!(run(|role| python("taskiq", role), roles, &[1]).await, Vec::from_iter(0..JOBS)) });
}

#[test]
#[ignore = "deep tier"]
fn symfony_messenger_runs_every_job_once_as_root() {
    let php = |role: &str| {
        let mut php = program("symfony");
        php.arg(script("redis/with_symfony.php")).arg(role);
        php
    };
    confined(async { assert_eq!(run(php, ["produce", "work"], &[1]).await, Vec::from_iter(0..JOBS)) });
}
