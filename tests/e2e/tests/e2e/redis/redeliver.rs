//! Pops from the lists of `redis.redeliver`.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use drover_client::Grant;
use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{GroupId, Interval, NodeId};

use super::batches::{assert_waits, reply, send};
use super::forwarding::{self, forwarded, make_busy};
use super::*;
use crate::cli::Cli;
use crate::port::wait_rows;
use crate::recovery::{apply_and_start, attach, layout, plan};
use crate::watch_service::wait_metric;

const FIRST: NodeId = NodeId(1);

/// Only node 1 has the setting.
fn builder() -> ClusterBuilder {
    Cluster::builder().data_groups(1).set_on(FIRST, "redis.redeliver", "jobs*")
}

async fn wait_reply(client: &mut Client, command: &str, expected: &str) {
    wait_for_match!(command, TIMEOUT, text(client, command).await, found if found == expected);
}

/// Waits until the list `jobs` has this many elements in flight.
async fn wait_records(redis: &Redis, expected: u64) {
    let keyspace = redis.native().await.keyspace("redis").await.unwrap();
    let records = Interval::prefix([&head_key("jobs")[..], b"\0popped\0"].concat());
    wait_rows(&keyspace, records, expected, TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_element_returns_unless_its_client_confirms_it() {
    let redis = Redis::start(builder().nodes(1).with_tls()).await;
    let root = redis.cluster.client().await.unwrap();
    let admin = &mut redis.client(1).await;
    let grants = [Grant::ReadIn("redis".into(), "jobs".into()), Grant::WriteIn("redis".into(), "jobs".into())];
    root.create_role("worker", &grants).await.unwrap();
    root.create_user("worker", &["worker"]).await.unwrap();
    let connect = async || dial(&redis.cluster.certs().dialer(Some("worker")), &redis.address(1)).await;
    text(admin, "RPUSH jobs a b c d e f").await;

    // A later command confirms, also while it blocks, and so does a clean close.
    let mut worker = connect().await;
    assert_eq!([text(&mut worker, "LPOP jobs").await, text(&mut worker, "LPOP jobs").await], ["a", "b"]);
    wait_records(&redis, 1).await;
    send(&mut worker, "BLPOP jobs-idle 0").await;
    assert_eq!(text(&mut connect().await, "BRPOP jobs 0").await, "[jobs, f]");
    wait_records(&redis, 0).await;
    assert_eq!(text(admin, "LRANGE jobs 0 -1").await, "[c, d, e]");

    // A close with an unread reply does not. The return recreates the list, and wakes a blocked client.
    let mut worker = connect().await;
    let mut waiter = connect().await;
    send(&mut worker, "LMPOP 1 jobs RIGHT COUNT 9").await;
    wait_records(&redis, 3).await;
    send(&mut waiter, "BLPOP jobs 0").await;
    assert_waits(&mut waiter).await;
    drop(worker);
    assert_eq!(reply(&mut waiter).await, "[jobs, c]");

    // Nor does a command that was sent with the pop.
    let mut worker = connect().await;
    let id = text(&mut worker, "CLIENT ID").await;
    assert_eq!(pipeline(&mut worker, "LPOP jobs; PING").await, "d; PONG");
    text(admin, &format!("CLIENT KILL ID {id}")).await;
    wait_reply(admin, "LRANGE jobs 0 -1", "[d, e]").await;
    text(admin, "CLIENT KILL USER worker").await;
    wait_reply(admin, "LRANGE jobs 0 -1", "[c, d, e]").await;
    wait_metric(&redis.cluster, "drover_redis_redelivered_total", 5).await;

    for commands in [
        "MULTI; LPOP jobs; EXEC",
        "EVAL return(redis.call('lpop','jobs')) 0",
        "LMOVE jobs other LEFT LEFT; LPOP other",
        "LPOP jobs; DEL jobs",
        "LPOP jobs; FLUSHDB",
    ] {
        let mut worker = redis.client(1).await;
        let id = text(&mut worker, "CLIENT ID").await;
        pipeline(&mut worker, &format!("DEL jobs; RPUSH jobs a; {commands}")).await;
        text(admin, &format!("CLIENT KILL ID {id}")).await;
        wait_records(&redis, 0).await;
        assert_eq!(text(admin, "DBSIZE").await, "0", "{commands}");
    }
    redis.cluster.assert_no_warnings(&[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_only_the_jobs_of_known_libraries_return() {
    let redis =
        Redis::start(Cluster::builder().nodes(2).data_groups(1).set_on(NodeId(2), "redis.redeliver", "none")).await;
    let admin = &mut redis.client(1).await;
    let native = redis.native().await.keyspace("redis").await.unwrap();
    let sidekiq = r#"{"class":"Mail","args":[],"jid":"b4a577edbccf1d805744efa9"}"#;
    let celery = r#"{"properties": {"correlation_id": "1", "delivery_tag": "1bfbc086-b020-40cb-af18-c22650d4b3ab"}}"#;
    assert_eq!(pipeline(admin, "RPUSH queue:a 1; LPOP queue:a").await, "1; 1");
    assert_eq!(native.count(Interval::prefix("\0\0o"), None).await.unwrap(), 0, "there is no lease without a worker");

    let mut workers = Vec::new();
    for (node, list, element, pop) in [
        (2, "queue:off", sidekiq, "BRPOP queue:off 0"),
        (1, "queue:tokens", "token", "BRPOP queue:tokens 0"),
        (1, "queue:reliable", sidekiq, "BRPOPLPUSH queue:reliable working 0"),
        (1, "queue:default", sidekiq, "BRPOP queue:tokens queue:default 0"),
        (1, "celery", celery, "BRPOP celery 0"),
    ] {
        admin.call(["LPUSH", list, element]).await.unwrap();
        let mut worker = redis.client(node).await;
        assert!(text(&mut worker, pop).await.contains(element));
        workers.push(worker);
    }
    assert_eq!(native.count(Interval::prefix("\0\0p"), None).await.unwrap(), 2, "only two lists have records");
    text(admin, "CLIENT KILL TYPE normal").await;
    wait_reply(admin, "KEYS *", "[celery, queue:default, working]").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn by_default_a_job_returns_when_the_only_node_with_workers_dies() {
    let redis = Redis::start(Cluster::builder().data_groups(1)).await;
    let worker = &mut redis.client(1).await;
    let other = &mut redis.client(2).await;
    text(other, "RPUSH rq:queue:default job").await;
    assert_eq!(text(worker, "BLPOP rq:queue:default 0").await, "[rq:queue:default, job]");
    redis.cluster.node(FIRST).kill().unwrap();
    assert_eq!(text(other, "BLPOP rq:queue:default 0").await, "[rq:queue:default, job]");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_element_returns_if_its_client_closes_in_two_steps() {
    let redis = Redis::start(builder().nodes(1)).await;
    let admin = &mut redis.client(1).await;
    text(admin, "RPUSH jobs a").await;
    for (how, pause_ms) in [(Shutdown::Write, 100), (Shutdown::Both, 500)] {
        let mut worker = TcpStream::connect(redis.address(1)).unwrap();
        worker.write_all(b"LPOP jobs\r\n").unwrap();
        worker.peek(&mut [0]).unwrap();
        worker.shutdown(how).unwrap();
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        drop(worker);
        wait_reply(admin, "LRANGE jobs 0 -1", "[a]").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_pop_returns_unless_it_is_confirmed() {
    let redis = forwarding::start(builder()).await;
    let large = "v".repeat(200_000);
    let mut worker = make_busy(&redis, "jobs").await;
    let other = &mut redis.client(2).await;
    text(other, &format!("RPUSH jobs a b c {large}")).await;
    let before = forwarded(&redis.cluster, 1, "ran").await;
    assert_eq!([text(&mut worker, "LPOP jobs 2").await, text(&mut worker, "LPOP jobs").await], ["[a, b]", "c"]);
    assert!(text(&mut worker, "RPOP jobs").await == large);
    assert_eq!(forwarded(&redis.cluster, 1, "ran").await, before + 3);
    text(other, "CLIENT KILL TYPE normal").await;
    wait_reply(other, "LLEN jobs", "1").await;
    assert!(text(other, "LPOP jobs").await == large);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_without_the_setting_returns_a_pop_whose_node_died_before_the_reply() {
    let redis = forwarding::start(builder()).await;
    let point = CrashPoint::Txn(TxnEntry::Commit, Moment::Answered);
    let mut worker = make_busy(&redis, "jobs").await;
    let other = &mut redis.client(3).await;
    // The first pop opens a segment, so that the second commits in one phase.
    assert_eq!(pipeline(&mut worker, "RPUSH jobs a b; LPOP jobs").await, "2; a");
    let executor = redis.cluster.node(NodeId(2));
    executor.arm(None, Some(point)).unwrap();
    send(&mut worker, "BLPOP jobs 0").await;
    wait_reply(other, "LLEN jobs", "0").await;
    redis.cluster.node(FIRST).kill().unwrap();
    executor.arm(None, None).unwrap();
    wait_reply(other, "LREM jobs 0 b", "1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_paused_node_loses_its_pops_once_and_then_keeps_new_ones() {
    let redis = Redis::start(Cluster::builder().data_groups(1).set("redis.redeliver", "jobs")).await;
    let worker = &mut redis.client(1).await;
    let other = &mut redis.client(2).await;
    assert_eq!(pipeline(worker, "RPUSH jobs a b; LPOP jobs").await, "2; a");
    redis.cluster.node(FIRST).stop().unwrap();
    wait_reply(other, "LRANGE jobs 0 -1", "[a, b]").await;
    redis.cluster.node(FIRST).resume().unwrap();
    let second = &mut redis.client(1).await;
    // A pop that precedes the next renewal may return too.
    let native = redis.native().await.keyspace("redis").await.unwrap();
    let is_renewed =
        async || (native.count(Interval::prefix("\0\0o"), None).await.ok() == Some(3)).then_some(()).ok_or("no");
    eventually("three leases", is_renewed).await;
    assert_eq!(text(second, "LPOP jobs 2").await, "[a, b]");
    assert_eq!(text(other, "BLPOP jobs 25").await, "nil", "a live connection keeps its pops beyond a lease");
    redis.cluster.node(FIRST).kill().unwrap();
    wait_reply(other, "LRANGE jobs 0 -1", "[a, b]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_in_flight_outlasts_a_move_a_merge_and_a_revert_but_not_a_drop() {
    let redis = Redis::start(builder().nodes(1).data_groups(2)).await;
    let native = redis.native().await;
    let admin = &mut redis.client(1).await;
    let pop = async || {
        let mut worker = redis.client(1).await;
        assert_eq!(text(&mut worker, "LPOP jobs").await, "a");
        worker
    };
    text(admin, "RPUSH jobs a b").await;
    let _moved = pop().await;
    redis.churn().await.start(&[head_key("jobs")]).finish().await;
    text(admin, "CLIENT KILL TYPE normal").await;
    wait_reply(admin, "LRANGE jobs 0 -1", "[a, b]").await;

    let to = native.now().await.unwrap();
    let _reverted = pop().await;
    let times = format!("--to {to} --until {}", native.now().await.unwrap());
    Cli::of(&redis.cluster).json(&format!("revert --keyspace redis --yes --timeout 1m --all {times}")).await;
    text(admin, "CLIENT KILL TYPE normal").await;
    wait_reply(admin, "LRANGE jobs 0 -1", "[a, a, b]").await;

    let _dropped = pop().await;
    native.detach_keyspace("redis", "test").await.unwrap();
    native.drop_keyspace("redis", "test").await.unwrap();
    wait_reply(admin, "LLEN jobs", "0").await;
    text(admin, "RPUSH jobs a").await;
    let _recreated = pop().await;
    text(admin, "CLIENT KILL TYPE normal").await;
    wait_records(&redis, 0).await;
    assert_eq!(text(admin, "LRANGE jobs 0 -1").await, "[a]");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_pop_in_flight_returns_after_a_recovery_that_loses_the_index() {
    let redis = Redis::start(layout([&[1], &[2], &[1]]).set("redis.redeliver", "jobs")).await;
    let churn = redis.churn().await;
    let worker = &mut redis.client(1).await;
    assert_eq!(churn.split(&head_key("a")).await.unwrap(), GroupId(3));
    churn.split(b"\0\0p").await.unwrap();
    churn.place(b"\0\0p", GroupId(2)).await.unwrap();
    assert_eq!(pipeline(worker, "RPUSH jobs a b; LPOP jobs").await, "2; a");
    wait_records(&redis, 1).await;
    redis.cluster.kill_all().unwrap();
    apply_and_start(&redis.cluster, &plan(&redis.cluster, &[1]).await).await;
    attach(&redis.cluster, "redis").await;
    redis.wait_serving().await;
    wait_reply(&mut redis.client(1).await, "LRANGE jobs 0 -1", "[a, b]").await;
}
