//! A backlog fills the disk, and its space comes back without an operator.

use std::ops::Range;

use bytes::Bytes;
use drover_resp::{Client, Reply};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};
use drover_types::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{RESERVE_MEGABYTES, Small};
use crate::cli::Cli;
use crate::redis::{call, show, text};

/// The Raft log keeps its default limits, which exceed the disk.
async fn start(nodes: u64, reserve_megabytes: u64) -> Small {
    let builder = Cluster::builder().nodes(nodes).data_groups(1).set("storage.gc_retention_ms", 10_000);
    let builder = builder.set("limits.default_deadline_ms", 10_000);
    let builder = builder.set("storage.flush_interval_ms", 2_000).set("storage.write_buffer_bytes", 8 << 20);
    Small::with_reserve(builder, reserve_megabytes).await
}

/// 50 KB that do not compress.
fn job(number: u64) -> Bytes {
    let mut job = vec![0; 50_000];
    StdRng::seed_from_u64(number).fill(&mut job[..]);
    job.into()
}

/// Returns the first number that was refused, or the end.
async fn produce(client: &mut Client, numbers: Range<u64>) -> u64 {
    for number in numbers.clone() {
        if let reply @ Reply::Error(_) = client.call(["LPUSH".into(), "q".into(), job(number)]).await.unwrap() {
            assert!(show(&reply).starts_with("OOM"), "{reply:?}");
            return number;
        }
    }
    numbers.end
}

/// Waits until the only node has flushed what it has applied so far.
async fn wait_flushed(cluster: &Cluster) {
    let replicas = async || cluster.node_status(NodeId(1)).await.unwrap().replicas;
    let before = replicas().await;
    let poll = async || {
        let now = replicas().await;
        let is_flushed = now.iter().zip(&before).all(|(now, before)| now.flushed_index >= before.applied_index);
        if is_flushed { Ok(()) } else { Err(format!("{now:?}")) }
    };
    eventually("a flush", poll).await;
}

/// Takes and acknowledges each job, which also writes a copy of it. Calls `on_refusal` whenever the disk is too full.
async fn consume(client: &mut Client, numbers: Range<u64>, mut on_refusal: impl AsyncFnMut()) {
    for number in numbers {
        for (command, expected) in [("RPOPLPUSH q active", Reply::Bulk(job(number))), ("DEL active", Reply::Integer(1))]
        {
            let attempt = async || match call(client, command).await {
                reply if reply == expected => Ok(()),
                reply => {
                    assert!(show(&reply).starts_with("OOM"), "job {number}: {:.200}", show(&reply));
                    on_refusal().await;
                    Err(show(&reply))
                }
            };
            wait_until(&format!("space for job {number}"), 6 * TIMEOUT, attempt).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_backlog_that_filled_every_disk_is_drained_despite_a_restart_as_root() {
    // A compaction may rewrite the whole replica, so the manual asks for a reserve of twice its size.
    let small = start(3, 240).await;
    let jobs = produce(&mut small.redis(2).await, 0..4_000).await;
    assert!((500..4_000).contains(&jobs), "{jobs} jobs");
    small.cluster.node(NodeId(1)).restart().unwrap();
    consume(&mut small.redis(3).await, 0..jobs, async || {}).await;
    assert_eq!(text(&mut small.redis(3).await, "EXISTS q").await, "0");
    for node in 1..=3 {
        small.wait_reply(node, "SET k v", "OK").await;
    }
    small.cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn consumers_resume_after_using_up_their_part_of_the_reserve_as_root() {
    let small = start(1, RESERVE_MEGABYTES).await;
    let mut client = small.redis(1).await;
    assert_eq!(produce(&mut client, 0..600).await, 600);
    // The log's 30 MB come back first, although nothing was deleted. A later flush would take too much of them.
    wait_flushed(&small.cluster).await;
    small.leave_free(1, 60).await;
    small.wait_reply(1, "SET k v", "OK").await;
    small.leave_free(1, 56).await;
    // The hold keeps all garbage until the consumer has stopped, however slow it is.
    let admin = small.cluster.client().await.unwrap();
    let mut is_held = true;
    admin.set_hold("test", None, 100 * TIMEOUT, "test").await.unwrap();
    let release = async || {
        if std::mem::take(&mut is_held) {
            admin.release_hold("test", "test").await.unwrap();
        }
    };
    consume(&mut client, 0..600, release).await;
    assert!(!is_held, "the consumer never ran out of space");
    small.wait_reply(1, "SET k v", "OK").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_sweeper_frees_a_list_that_is_deleted_on_a_full_disk_as_root() {
    let small = start(1, RESERVE_MEGABYTES).await;
    let mut client = small.redis(1).await;
    // The log fills the disk before the list does.
    let mut jobs = 0;
    while jobs < 900 {
        jobs = produce(&mut client, jobs..900).await;
        small.wait_reply(1, "SET k v", "OK").await;
    }
    small.leave_free(1, 47).await;
    assert_eq!(text(&mut client, "DEL q").await, "1");
    small.wait_reply(1, "SET k v", "OK").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_next_backup_frees_a_drained_backlog_that_the_last_one_held_as_root() {
    let small = start(1, 320).await;
    let cli = Cli::of(&small.cluster);
    let mut client = small.redis(1).await;
    let backup = format!("backup create {}/backups --timeout 60s", small.cluster.dir().display());
    let first = cli.json(&backup).await;
    let jobs = produce(&mut client, 0..4_000).await;
    assert!((500..4_000).contains(&jobs), "{jobs} jobs");
    for number in 0..jobs {
        assert!(call(&mut client, "RPOP q").await == Reply::Bulk(job(number)), "job {number}");
    }
    assert!(text(&mut client, "LPUSH q job").await.starts_with("OOM"));
    let health = cli.run("health").await.out;
    assert!(health.contains(&format!("hold backup/{} keeps the space", first["id"].as_str().unwrap())), "{health}");

    assert_eq!(cli.json(&format!("{backup} --incremental")).await["parent"], first["id"]);
    small.wait_reply(1, "LPUSH q job", "1").await;
    assert!(!cli.run("health").await.out.contains("keeps the space"));
}
