//! Workers that repeat a blocking pop after each timeout.

use std::time::Duration;

use drover_guards::Place;
use drover_testkit::Cluster;
use drover_testkit::wait::eventually;
use drover_types::NodeId;
use futures::future::join_all;

use super::blocking::{next, send};
use super::forwarding::{self, forwarded, make_busy};
use super::*;

const POLL: &str = "BRPOP urgent jobs 0.5";

async fn poll(workers: &mut [Client]) -> Vec<String> {
    join_all(workers.iter_mut().map(|worker| text(worker, POLL))).await
}

/// Returns a worker whose next poll skips its first run, unless the machine is slow.
async fn idle_worker(redis: &Redis) -> Client {
    let mut workers = [redis.client(1).await, redis.client(1).await];
    assert_eq!(poll(&mut workers).await, ["nil"; 2]);
    let [worker, mut other] = workers;
    send(&mut other, POLL).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    worker
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_workers_share_their_reads_and_miss_no_job() {
    const WORKERS: usize = 50;
    let redis = forwarding::start(Cluster::builder().set("redis.redeliver", "jobs")).await;
    let mut workers = join_all((0..WORKERS).map(|_| redis.client(1))).await;
    let share = async || {
        // Node 1 counts the runs of commands on a busy key, because it forwards them.
        make_busy(&redis, "jobs").await;
        let before = forwarded(&redis.cluster, 1, "ran").await;
        assert_eq!(poll(&mut workers).await, ["nil"; WORKERS]);
        let runs = forwarded(&redis.cluster, 1, "ran").await - before;
        (1..=3).contains(&runs).then_some(()).ok_or(runs)
    };
    eventually("a round of polls with few runs", share).await;

    let jobs = Vec::from_iter((0..WORKERS).map(|job| format!("{job:02}")));
    text(&mut redis.client(3).await, &format!("LPUSH jobs {}", jobs.join(" "))).await;
    let mut popped = poll(&mut workers).await;
    popped.sort();
    assert_eq!(popped, Vec::from_iter(jobs.iter().map(|job| format!("[jobs, {job}]"))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_that_skips_its_first_run_replies_as_any_other() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let root = redis.cluster.client().await.unwrap();
    let admin = &mut redis.client(1).await;
    root.create_user("guest", &[]).await.unwrap();
    let token = root.create_token("guest", Duration::from_secs(3600)).await.unwrap().token;

    let worker = &mut idle_worker(&redis).await;
    assert_eq!(text(worker, &format!("AUTH {token}")).await, "OK");
    assert!(text(worker, POLL).await.starts_with("NOPERM"));

    let worker = &mut idle_worker(&redis).await;
    pipeline(admin, "SET urgent text; LPUSH jobs a b").await;
    assert!(text(worker, POLL).await.starts_with("WRONGTYPE"));
    text(admin, "DEL urgent jobs").await;

    // Without a read, nothing shows that the lists are still empty.
    let worker = &mut idle_worker(&redis).await;
    let node = redis.cluster.node(NodeId(1));
    node.arm(None, Place::ReadProven.into()).unwrap();
    send(worker, POLL).await;
    assert!(tokio::time::timeout(Duration::from_secs(1), next(worker)).await.is_err());
    node.arm(None, None).unwrap();
    assert_eq!(next(worker).await, "nil");
}
