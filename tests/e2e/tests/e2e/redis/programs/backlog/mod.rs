//! Sidekiq, Laravel, BullMQ and RQ work through a large backlog, with retries, delays and their own clean-up calls.

mod run;

use std::process::Command;
use std::time::Instant;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;

use self::run::{Backlog, Library};
use crate::programs::jobs::VICTIM;
use crate::programs::{confined, program, script};
use crate::redis::{Redis, head_key};
use crate::size;
use crate::watch_service::metric;

const SIDEKIQ: Library = Library { script: sidekiq, workers: &[("work", 1)], delay_every: 49 };
/// The first pop migrates a third of the jobs.
const LARAVEL: Library = Library { script: laravel, workers: &[("work", 32)], delay_every: 3 };
const BULLMQ: Library = Library { script: bullmq, workers: &[("work", 1)], delay_every: 49 };
const RQ: Library = Library { script: rq, workers: &[("work", 16), ("schedule", 1)], delay_every: 49 };

fn sidekiq() -> Command {
    let mut ruby = program("sidekiq");
    ruby.arg(script("redis/backlog/with_sidekiq.rb"));
    ruby
}

fn laravel() -> Command {
    let mut php = program("laravel");
    php.arg(script("redis/backlog/with_laravel.php"));
    php
}

fn bullmq() -> Command {
    let mut node = program("bullmq");
    node.arg(script("redis/backlog/with_bullmq.cjs"));
    node
}

fn rq() -> Command {
    let mut python = program("rq");
    python.arg(script("redis/backlog/with_rq.py"));
    python
}

/// Runs the backlog while its range moves and the leader of every group is killed. Returns the number of repeated runs.
///
/// The first of `splits` precedes the queue's keys, and the second divides them.
async fn run_with_faults(library: Library, nodes: &[u64], splits: [&str; 2]) -> usize {
    let jobs = if size::is_full() { 100_000 } else { 2_000 };
    let redis = Redis::start(Cluster::builder().data_groups(2)).await;
    let cluster = &redis.cluster;
    let splits = splits.map(head_key);
    let mut backlog = Backlog::new(&redis, nodes, library, jobs).await.start().await;
    let began = Instant::now();

    backlog.allow(jobs / 3).await;
    let churning = redis.churn().await.start(&splits);
    churning.wait_moves(1).await;
    cluster.lead_all(VICTIM).await.unwrap();
    backlog.allow(2 * jobs / 3).await;
    cluster.node(VICTIM).kill().unwrap();
    churning.wait_moves(1).await;
    churning.finish().await;
    cluster.start_all(TIMEOUT).await.unwrap();
    // The rest is cheapest if no request is forwarded.
    cluster.lead_all(NodeId(1)).await.unwrap();
    eprintln!("the faults took {:.1?}", began.elapsed());
    let repeated = backlog.finish().await;
    eprintln!("{jobs} jobs took {:.1?}, and {repeated} ran again", began.elapsed());

    // The clean-up's transactions span two groups.
    let churn = redis.churn().await;
    let source = churn.split(&splits[1]).await.unwrap();
    churn.place(&splits[1], *churn.groups.iter().find(|group| **group != source).unwrap()).await.unwrap();
    backlog.clean().await;
    repeated
}

#[test]
fn sidekiq_retries_jobs_of_5_and_200_kb_as_root() {
    confined(async {
        let redis = Redis::single().await;
        let mut backlog = Backlog::new(&redis, &[1], SIDEKIQ, 10).await.start().await;
        assert_eq!(backlog.finish().await, 0);
        backlog.clean().await;
    });
}

/// A broken connection can repeat a job of Sidekiq and fail one of RQ, so they use a node that survives.
#[test]
#[ignore = "deep tier"]
fn sidekiq_runs_every_job_once_as_root() {
    confined(async { assert_eq!(run_with_faults(SIDEKIQ, &[1], ["queue:", "retry"]).await, 0) });
}

#[test]
#[ignore = "deep tier"]
fn rq_runs_every_job_once_as_root() {
    confined(async { assert_eq!(run_with_faults(RQ, &[1], ["rq:", "rq:job:8"]).await, 0) });
}

/// One script reads each job by its random id.
#[test]
#[ignore = "deep tier"]
fn rq_discards_every_job_through_a_node_that_leads_nothing_as_root() {
    confined(async {
        let redis = Redis::start(Cluster::builder().nodes(2).data_groups(1)).await;
        redis.cluster.lead_all(NodeId(2)).await.unwrap();
        Backlog::new(&redis, &[1], RQ, 100_000).await.clean().await;
        let requests = metric(&redis.cluster, r#"drover_request_seconds_count{method="BatchGet"}"#).await;
        assert!((1.0..10_000.0).contains(&requests), "{requests}");
    });
}

/// Laravel and BullMQ run an interrupted job again once its reservation expires, so they use the node that is killed.
#[test]
#[ignore = "deep tier"]
fn laravel_loses_no_job_as_root() {
    confined(async {
        run_with_faults(LARAVEL, &[VICTIM.0, 1], ["queues:", "queues:default:notify"]).await;
    });
}

#[test]
#[ignore = "deep tier"]
fn bullmq_loses_no_job_as_root() {
    confined(async {
        run_with_faults(BULLMQ, &[VICTIM.0, 1], ["bull:", "bull:jobs:5"]).await;
    });
}
