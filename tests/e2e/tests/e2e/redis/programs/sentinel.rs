//! Sidekiq and ioredis without a load balancer.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};
use drover_types::NodeId;

use crate::programs::{Process, confined, program, script};
use crate::redis::sentinel::{agreed, port};
use crate::redis::{Redis, head_key, text};

const THREADS: usize = 10;
/// The jobs that run before the kill. As many are queued during it, and as many are added afterwards.
const STAGE_JOBS: usize = 100;

/// Each thread is inside a job at the kill, and has sent nothing since its pop. Such a job may run again.
#[test]
#[ignore = "deep tier"]
fn sidekiq_loses_no_job_when_its_own_node_dies_as_root() {
    confined(async {
        let redis = Redis::start(Cluster::builder().data_groups(2)).await;
        let cluster = &redis.cluster;
        let victim = agreed(&redis, &[1, 2, 3]).await;
        let survivors = Vec::from_iter((1..=3).filter(|node| *node != victim));
        let ports = [victim, survivors[0], survivors[1]].map(|node| port(&redis, node)).join(" ");
        let start = |arguments: &str| {
            let mut ruby = program("sidekiq");
            ruby.arg(script("redis/sentinel_sidekiq.rb")).args(arguments.split(' ')).env("PORTS", &ports);
            ruby.env("HELD", STAGE_JOBS.to_string()).env("THREADS", THREADS.to_string());
            Process::start(ruby, cluster.dir().join(format!("sidekiq {arguments}.log")))
        };
        let mut worker = start("work");
        let mut wait_for = async |file: &str, count: usize| {
            let poll = async || {
                worker.assert_running();
                let lines = std::fs::read_to_string(cluster.dir().join(file)).unwrap_or_default();
                let numbers = BTreeSet::from_iter(lines.lines().map(|line| line.parse::<usize>().unwrap()));
                if numbers.len() < count { Err(numbers.len()) } else { Ok(numbers) }
            };
            wait_until(file, 5 * TIMEOUT, poll).await.unwrap()
        };

        let churning = redis.churn().await.start_paced(&["queue:", "queues"].map(head_key), Duration::from_millis(300));
        start(&format!("0 {}", 2 * STAGE_JOBS)).succeeds(5 * TIMEOUT).await;
        wait_for("started", STAGE_JOBS + THREADS).await;
        churning.wait_moves(1).await;
        let clients = text(&mut redis.client(1).await, "CLIENT LIST").await;
        let local = format!("laddr={} ", redis.address(victim));
        assert!(clients.lines().any(|line| line.contains(&local) && line.contains("cmd=brpop")), "{clients}");
        cluster.lead_all(NodeId(victim)).await.unwrap();
        cluster.node(NodeId(victim)).kill().unwrap();
        std::fs::write(cluster.dir().join("open"), "").unwrap();
        agreed(&redis, &survivors).await;
        start(&format!("{} {}", 2 * STAGE_JOBS, 3 * STAGE_JOBS)).succeeds(5 * TIMEOUT).await;
        churning.wait_moves(1).await;
        assert_eq!(wait_for("done", 3 * STAGE_JOBS).await, BTreeSet::from_iter(0..3 * STAGE_JOBS));
        churning.finish().await;
    });
}

/// The node that hangs is both the master and the first sentinel, and never resumes.
#[tokio::test(flavor = "multi_thread")]
async fn ioredis_with_the_options_of_the_manual_leaves_a_node_that_hangs() {
    let redis = Redis::start(Cluster::builder().data_groups(1)).await;
    let dir = redis.cluster.dir();
    let victim = agreed(&redis, &[1, 2, 3]).await;
    let mut node = program("bullmq");
    node.arg(script("redis/sentinel_ioredis.cjs")).args([0, 1, 2].map(|at| port(&redis, (victim - 1 + at) % 3 + 1)));
    let mut client = Process::start(node, dir.join("ioredis.log"));
    let poll = async || {
        client.assert_running();
        dir.join("connected").metadata()
    };
    eventually("the first command", poll).await;
    redis.cluster.node(NodeId(victim)).stop().unwrap();
    std::fs::write(dir.join("hanging"), "").unwrap();
    client.succeeds(TIMEOUT).await;
}
