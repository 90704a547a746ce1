//! Job queues, while their range moves and the leader of every group is killed.
//!
//! A producer enqueues the jobs, and succeeds once the library reports the right result for each. A job waits until the
//! file `stage-N` of its stage exists, and then appends its number to the file `done`. So jobs are queued and running
//! during every fault, however fast the machine is.

use std::process::Command;
use std::time::Duration;

use drover_keys::{GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;

use super::{balancer, installed};
use crate::programs::{Process, command, confined, script};
use crate::redis::{Redis, head_key};

const JOBS: usize = 1000;
const STAGE_JOBS: usize = JOBS / 4;
const VICTIM: NodeId = NodeId(3);

/// Returns the sorted numbers of the jobs that ran. The producer and one worker connect to the first of `nodes` that
/// runs, and another worker to node 2. The first of `splits` precedes the queue's keys, and the second divides them.
async fn run_jobs(producer: Command, worker: impl Fn() -> Command, nodes: &[u64], splits: [&str; 2]) -> Vec<usize> {
    let redis = Redis::start(Cluster::builder().data_groups(2)).await;
    let (cluster, dir) = (&redis.cluster, redis.cluster.dir());
    let churn = redis.churn().await.start_paced(&splits.map(head_key), Duration::from_millis(300));
    let start = async |mut program: Command, nodes: &[u64], log: &str| {
        let port = balancer::start(&redis, 0, nodes).await;
        program.env("JOBS", JOBS.to_string()).env("STAGE_JOBS", STAGE_JOBS.to_string()).env("PORT", port.to_string());
        program.env("RQ_REDIS_URL", format!("redis://127.0.0.1:{port}"));
        Process::start(program, dir.join(log))
    };
    let mut producer = start(producer, nodes, "producer.log").await;
    let mut workers = [start(worker(), nodes, "worker-1.log").await, start(worker(), &[2], "worker-2.log").await];
    let done = || std::fs::read_to_string(dir.join("done")).unwrap_or_default();
    let open = |stage: usize| std::fs::write(dir.join(format!("stage-{stage}")), "").unwrap();
    let mut begin = async |stage: usize| {
        open(stage);
        let poll = async || {
            workers.iter_mut().chain([&mut producer]).for_each(Process::assert_running);
            let count = done().lines().count();
            if count > stage * STAGE_JOBS + STAGE_JOBS / 5 { Ok(()) } else { Err(count) }
        };
        wait_until(&format!("jobs of stage {stage}"), 5 * TIMEOUT, poll).await.unwrap();
    };

    begin(0).await;
    churn.wait_moves(1).await;
    for group in [vec![GroupId::DEFAULT], cluster.data_groups()].concat() {
        cluster.lead(group, VICTIM, TIMEOUT).await.unwrap();
    }
    begin(1).await;
    cluster.node(VICTIM).kill().unwrap();
    begin(2).await;
    churn.wait_moves(1).await;
    open(3);
    cluster.start_all(TIMEOUT).await.unwrap();
    producer.succeeds(10 * TIMEOUT).await;
    workers.iter_mut().for_each(Process::assert_running);
    eprintln!("the jobs overlapped {} moves", churn.moves());
    churn.finish().await;

    let mut numbers: Vec<usize> = done().lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

/// These libraries do not run a job whose delivery a broken connection interrupts, so they use the nodes that survive.
fn run_python(producer: &str, worker: &str, splits: [&str; 2]) {
    let python = |module: &str| {
        let mut python = command(installed("python/bin/python"));
        python.arg("-m").args(module.split(' ')).env("PYTHONPATH", script("redis"));
        python
    };
    confined(async {
        assert_eq!(run_jobs(python(producer), || python(worker), &[1], splits).await, Vec::from_iter(0..JOBS));
    });
}

async fn run_bullmq(nodes: &[u64], lock: Duration) -> Vec<usize> {
    let node = |role: &str| {
        let mut node = command("node");
        node.arg(script("redis/with_bullmq.cjs")).arg(role).env("NODE_PATH", installed("bullmq/node_modules"));
        node.env("LOCK_MS", lock.as_millis().to_string());
        node
    };
    run_jobs(node("produce"), || node("work"), nodes, ["bull:", "bull:jobs:n5"]).await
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
    run_python("with_rq", "rq.cli worker", ["rq:", "rq:job:8"]);
}

#[test]
#[ignore = "deep tier"]
fn celery_runs_every_job_once_as_root() {
    run_python("with_celery", "celery --app with_celery worker --concurrency 2", ["_", "celery-task-meta-8"]);
}
