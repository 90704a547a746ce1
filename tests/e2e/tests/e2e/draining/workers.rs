//! Stock workers start on a full disk or over a quota, after a producer has used up the allowance. They run every job
//! of a backlog, including delayed, failing and large ones.
//!
//! `redis/programs/backlog/run.rs` describes the scripts' roles and files.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};
use drover_types::NodeId;

use super::Small;
use super::allowance::{exceed_quota, grow_until_pops_stop, use_up_allowance, use_up_heartbeats, use_up_retries};
use crate::programs::{Process, confined, program, script};
use crate::redis::{Redis, text};

const JOBS: usize = 300;
/// A quarter of it holds the log and the old versions that the producer and the large jobs leave.
const RESERVE_MEGABYTES: u64 = 400;

fn python(id: &str, name: &str) -> Command {
    let mut python = program(id);
    python.arg("-B").arg(script(name));
    python
}

async fn drain(library: impl Fn(&str) -> Command, roles: &[&str]) {
    for has_quota in [false, true] {
        drain_once(&library, roles, has_quota).await;
    }
}

async fn drain_once(library: impl Fn(&str) -> Command, roles: &[&str], has_quota: bool) {
    let small = Small::with_reserve(Cluster::builder().nodes(1).data_groups(1), RESERVE_MEGABYTES).await;
    let dir = small.cluster.dir().join("jobs");
    let address = small.cluster.node(NodeId(1)).redis_address();
    let start = |role: &str| {
        let mut program = library(role);
        program.arg(role).env("PORT", address.rsplit(':').next().unwrap()).env("JOBS", JOBS.to_string());
        program.env("RQ_REDIS_URL", format!("redis://{address}"));
        Process::start(program, dir.join(format!("{role}.log")))
    };
    let bytes = |number: usize| if number.is_multiple_of(21) { 200_000 } else { number * 10 + 1 };
    let lines: Vec<_> = (0..JOBS).map(|number| format!("{} {number}\n", "x".repeat(bytes(number)))).collect();
    let (delayed, immediate) = lines.split_at(JOBS / 10);
    fs::create_dir_all(dir.join("failing")).unwrap();
    let failing = (0..JOBS).step_by(7).map(|number| (format!("failing/{number}"), String::new()));
    let files = [("delayed", delayed.concat()), ("immediate", immediate.concat()), ("limit", ".".repeat(2 * JOBS))];
    let empty = ["count", "done"].map(|name| (name, String::new()));
    for (name, text) in files.into_iter().chain(empty).map(|(name, text)| (name.to_owned(), text)).chain(failing) {
        fs::write(dir.join(name), text).unwrap();
    }
    start("enqueue").succeeds(10 * TIMEOUT).await;

    if has_quota {
        exceed_quota(&small.cluster).await;
    } else {
        small.leave_free(1, RESERVE_MEGABYTES - 2).await;
        small.wait_reply(1, "LPUSH q x", "OOM").await;
    }
    use_up_allowance(&small.cluster).await;
    use_up_retries(&small.cluster).await;
    let mut workers: Vec<_> = roles.iter().map(|role| start(role)).collect();
    let done = || fs::read_to_string(dir.join("done")).unwrap();
    let is_done = async || {
        workers.iter_mut().for_each(Process::assert_running);
        let count = done().lines().count();
        if count >= JOBS { Ok(()) } else { Err(count) }
    };
    wait_until("every job to run", 10 * TIMEOUT, is_done).await.unwrap();
    start("settle").succeeds(10 * TIMEOUT).await;
    assert_eq!(done().lines().count(), JOBS);
    assert!(BTreeSet::from_iter(done().split_inclusive('\n')) == lines.iter().map(String::as_str).collect());
    for log in workers.iter().map(Process::log) {
        // Sidekiq's heartbeat copies the running jobs, and is skipped while they are large.
        let refusal = log.lines().find(|line| line.contains("nothing was changed") && !line.contains("heartbeat: "));
        assert_eq!(refusal, None);
    }
    assert!(has_quota || small.cluster.node_status(NodeId(1)).await.unwrap().disk_full);
}

#[test]
#[ignore = "deep tier"]
fn sidekiq_drains_a_full_disk_as_root() {
    let ruby = |_: &str| {
        let mut ruby = program("sidekiq");
        ruby.arg(script("redis/backlog/with_sidekiq.rb"));
        ruby
    };
    confined(drain(ruby, &["work"]));
}

#[test]
#[ignore = "deep tier"]
fn laravel_drains_a_full_disk_as_root() {
    let php = |_: &str| {
        let mut php = program("laravel");
        php.arg(script("redis/backlog/with_laravel.php"));
        php
    };
    confined(drain(php, &["work"]));
}

#[test]
#[ignore = "deep tier"]
fn bullmq_drains_a_full_disk_as_root() {
    let node = |_: &str| {
        let mut node = program("bullmq");
        node.arg(script("redis/backlog/with_bullmq.cjs"));
        node
    };
    confined(drain(node, &["work"]));
}

#[test]
#[ignore = "deep tier"]
fn rq_drains_a_full_disk_as_root() {
    // The stock `rq worker` runs each job in a process with a new connection.
    let rq = |role: &str| {
        if role != "worker" {
            return python("rq", "redis/backlog/with_rq.py");
        }
        let mut rq = program("rq");
        rq.args(["-B", "-m", "rq.cli"]).env("PYTHONPATH", script("redis/backlog"));
        rq
    };
    confined(drain(rq, &["worker", "schedule"]));
}

#[test]
#[ignore = "deep tier"]
fn celery_drains_a_full_disk_as_root() {
    confined(drain(|_| python("celery", "redis/draining_celery.py"), &["work"]));
}

#[test]
#[ignore = "deep tier"]
fn celery_shuts_down_or_resumes_where_pops_have_stopped_as_root() {
    confined(async {
        let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
        let cluster = &redis.cluster;
        let dir = redis.cluster.dir().join("jobs");
        let address = cluster.node(NodeId(1)).redis_address();
        let start = |role: &str| {
            let mut celery = python("celery", "redis/draining_celery.py");
            celery.arg(role).env("PORT", address.rsplit(':').next().unwrap());
            Process::start(celery, dir.join(format!("{role}.log")))
        };
        let wait_refused = async |worker: &mut Process, times: usize| {
            let before = worker.log().matches("Trying to re").count();
            let poll = async || {
                worker.assert_running();
                let count = worker.log().matches("Trying to re").count() - before;
                if count >= times { Ok(()) } else { Err(count) }
            };
            wait_until("the worker to be refused", 3 * TIMEOUT, poll).await.unwrap();
        };
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("immediate"), "job\n").unwrap();
        fs::write(dir.join("delayed"), "").unwrap();
        start("enqueue").succeeds(3 * TIMEOUT).await;
        grow_until_pops_stop(cluster).await;

        let mut worker = start("work");
        wait_refused(&mut worker, 1).await;
        // Kombu reads the reply of a pop in flight before it closes.
        let mut observer = redis.client(1).await;
        let is_popping =
            async || text(&mut observer, "CLIENT LIST").await.contains("flags=b").then_some(()).ok_or("no");
        eventually("the worker to pop again", is_popping).await;
        worker.terminate();
        worker.succeeds(TIMEOUT).await;

        let mut worker = start("work");
        wait_refused(&mut worker, 1).await;
        use_up_heartbeats(cluster).await;
        wait_refused(&mut worker, 10).await;
        cluster.client().await.unwrap().set_keyspace_quota("redis", None, "test").await.unwrap();
        let done = async || fs::metadata(dir.join("done")).map_err(|error| error.to_string());
        wait_until("the job to run", 3 * TIMEOUT, done).await.unwrap();
        worker.terminate();
        worker.succeeds(TIMEOUT).await;
        assert_eq!(fs::read_to_string(dir.join("done")).unwrap(), "job\n");
    });
}
