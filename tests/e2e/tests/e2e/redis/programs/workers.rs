//! BullMQ, RQ and Celery under the faults of [`jobs`].

use std::process::Command;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::programs::jobs::{self, JOBS, VICTIM};
use crate::programs::{confined, program, python_path, script};
use crate::redis::{Redis, head_key};

/// The first of `splits` precedes the queue's keys, and the second divides them.
async fn run_jobs(producer: Command, worker: impl Fn(u16) -> Command, nodes: &[u64], splits: [&str; 2]) -> Vec<usize> {
    let redis = Redis::start(Cluster::builder().data_groups(2)).await;
    let churn = redis.churn().await.start_paced(&splits.map(head_key), Duration::from_millis(300));
    jobs::run(&redis, churn, producer, worker, nodes).await
}

/// A broken connection can repeat a job of Celery and fail one of RQ, so they use the nodes that survive.
fn run_python(id: &str, producer: &str, worker: &str, splits: [&str; 2]) {
    let python = |module: &str| {
        let mut python = program(id);
        python.arg("-m").args(module.split(' ')).env("PYTHONPATH", python_path("redis"));
        python
    };
    let worker = |port| {
        let mut worker = python(worker);
        worker.env("RQ_REDIS_URL", format!("redis://127.0.0.1:{port}"));
        worker
    };
    confined(async {
        assert_eq!(run_jobs(python(producer), worker, &[1], splits).await, Vec::from_iter(0..JOBS));
    });
}

async fn run_bullmq(nodes: &[u64], lock: Duration) -> Vec<usize> {
    let node = |role: &str| {
        let mut node = program("bullmq");
        node.arg(script("redis/with_bullmq.cjs")).arg(role);
        node.env("LOCK_MS", lock.as_millis().to_string());
        node
    };
    run_jobs(node("produce"), |_| node("work"), nodes, ["bull:", "bull:jobs:n5"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn bullmq_runs_every_job_once() {
    assert_eq!(run_bullmq(&[2], 20 * TIMEOUT).await, Vec::from_iter(0..JOBS));
}

/// If the reply that carries a job is lost, the job waits until its lock expires, and may run twice.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn bullmq_loses_no_job_when_its_own_node_dies() {
    let mut numbers = run_bullmq(&[VICTIM.0, 1], TIMEOUT).await;
    numbers.dedup();
    assert_eq!(numbers, Vec::from_iter(0..JOBS));
}

#[test]
#[ignore = "deep tier"]
fn rq_runs_every_job_once_as_root() {
    run_python("rq", "with_rq", "rq.cli worker", ["rq:", "rq:job:8"]);
}

#[test]
#[ignore = "deep tier"]
fn celery_runs_every_job_once_as_root() {
    run_python("celery", "with_celery", "celery --app with_celery worker --concurrency 2", ["_", "celery-task-meta-8"]);
}
