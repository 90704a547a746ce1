//! Real workers that leave, or whose node stops gracefully, while they hold a job. No job may return.

use std::process::Command;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use drover_types::NodeId;
use tokio::time::sleep;

use crate::programs::{Process, confined, program, script};
use crate::redis::Redis;
use crate::redis::deliveries::settled_length;
use crate::redis::sentinel::port;

async fn start_node() -> Redis {
    Redis::start(Cluster::builder().nodes(1).data_groups(1)).await
}

fn celery(redis: &Redis, role: &str) -> Process {
    let mut python = program("celery");
    python.arg(script("redis/leaving_celery.py")).arg(role).env("PORT", port(redis, 1));
    Process::start(python, redis.cluster.dir().join(format!("{role}.log")))
}

/// Call it only in a `confined` test.
fn set_loopback(state: &str) {
    assert!(Command::new("ip").args(["link", "set", "lo", state]).status().unwrap().success());
}

#[test]
#[ignore = "deep tier"]
fn a_finished_task_does_not_return_when_its_workers_network_goes_as_root() {
    confined(async {
        let redis = start_node().await;
        let dir = redis.cluster.dir();
        celery(&redis, "send").succeeds(5 * TIMEOUT).await;
        let worker = celery(&redis, "work");
        wait_until("the task to start", 5 * TIMEOUT, async || dir.join("started").metadata()).await.unwrap();
        worker.terminate();
        let is_stopping = async || worker.log().contains("Warm shutdown").then_some(()).ok_or("running");
        wait_until("a warm shutdown", TIMEOUT, is_stopping).await.unwrap();
        std::fs::write(dir.join("open"), "").unwrap();
        worker.succeeds(5 * TIMEOUT).await;

        sleep(Duration::from_millis(500)).await;
        set_loopback("down");
        // Longer than the node waits for a closing client.
        sleep(Duration::from_secs(6)).await;
        set_loopback("up");
        assert_eq!(settled_length(&redis, "celery").await, "0");
    });
}

#[test]
#[ignore = "deep tier"]
fn a_kombu_consumer_that_stores_no_tasks_gets_each_once_as_root() {
    confined(async {
        let redis = start_node().await;
        for role in ["no_ack", "no_ack_emulation"] {
            celery(&redis, "send").succeeds(5 * TIMEOUT).await;
            celery(&redis, role).succeeds(5 * TIMEOUT).await;
            assert_eq!(settled_length(&redis, "celery").await, "0", "{role}");
        }
    });
}

#[test]
#[ignore = "deep tier"]
fn a_graceful_restart_returns_no_job_that_sidekiq_is_running_as_root() {
    const THREADS: usize = 10;
    confined(async {
        let redis = start_node().await;
        let dir = redis.cluster.dir();
        let sidekiq = |arguments: &str| {
            let mut ruby = program("sidekiq");
            ruby.arg(script("redis/sentinel_sidekiq.rb")).args(arguments.split(' ')).env("PORTS", port(&redis, 1));
            ruby.env("HELD", "0").env("THREADS", THREADS.to_string());
            Process::start(ruby, dir.join(format!("sidekiq {arguments}.log")))
        };
        sidekiq(&format!("0 {THREADS}")).succeeds(5 * TIMEOUT).await;
        let _worker = sidekiq("work");
        let all_started = async || {
            let count = std::fs::read_to_string(dir.join("started")).unwrap_or_default().lines().count();
            if count == THREADS { Ok(()) } else { Err(count) }
        };
        wait_until("every thread to have a job", 5 * TIMEOUT, all_started).await.unwrap();
        sleep(Duration::from_secs(5)).await;

        let node = redis.cluster.node(NodeId(1));
        node.terminate(TIMEOUT).await.unwrap();
        node.start_and_wait().await.unwrap();
        redis.wait_serving().await;
        assert_eq!(settled_length(&redis, "queue:default").await, "0");
    });
}
