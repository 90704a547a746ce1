//! Commands and scripts that need the large transaction.

use std::time::Duration;

use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_resp::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::NodeId;
use futures::future::join_all;

use super::batches::{assert_waits, reply, send};
use super::collections::fill;
use super::{Redis, head_key, pipeline, show, text};
use crate::watch_service::metric;

/// Moves all due jobs as Laravel does.
const MIGRATE: &str = "local jobs = redis.call('zrangebyscore', KEYS[1], '-inf', 9)
    redis.call('zremrangebyrank', KEYS[1], 0, #jobs - 1)
    for i = 1, #jobs, 100 do
        redis.call('rpush', KEYS[2], unpack(jobs, i, math.min(i + 99, #jobs)))
        for j = i, math.min(i + 99, #jobs) do redis.call('rpush', KEYS[3], 1) end
    end
    return #jobs";

/// Has no timeout.
async fn run(client: &mut Client, line: &str) -> String {
    send(client, line).await;
    reply(client).await
}

async fn eval(client: &mut Client, script: &str, keys: &[&str]) -> String {
    let count = keys.len().to_string();
    show(&client.call([&["EVAL", script, &count], keys].concat()).await.unwrap())
}

/// Runs `command` for each of `count` distinct values `job` of `bytes`.
async fn add_jobs(client: &mut Client, command: &str, count: usize, bytes: usize) {
    for first in (0..count).step_by(100) {
        let body = format!("local job = string.format('%07d', n) .. ('j'):rep({bytes} - 7) redis.call({command})");
        assert_eq!(eval(client, &format!("for n = {first}, {first} + 99 do {body} end"), &[]).await, "nil");
    }
}

async fn terms(redis: &Redis) -> Vec<u64> {
    redis.cluster.node_status(NodeId(1)).await.unwrap().replicas.iter().map(|replica| replica.term).collect()
}

/// A producer on another node keeps writing the list meanwhile.
async fn migrate(redis: &Redis, jobs: usize, bytes: usize) {
    let client = &mut redis.client(1).await;
    let producer = &mut redis.client(2).await;
    add_jobs(client, "'zadd', 'delayed', 7, job", jobs, bytes).await;
    let mut pushed = 0;
    let push = async {
        while text(producer, "EXISTS delayed").await == "1" {
            run(producer, "LPUSH ready new").await.parse::<u64>().unwrap();
            pushed += 1;
        }
    };
    let (moved, ()) = tokio::join!(eval(client, MIGRATE, &["delayed", "ready", "notify"]), push);
    assert_eq!(moved, jobs.to_string());
    assert_eq!(pipeline(client, "LLEN ready; LLEN notify").await, format!("{}; {jobs}", jobs + pushed));
    assert!(text(client, "LINDEX ready -1").await.starts_with(&format!("{:07}j", jobs - 1)));
    text(client, "DEL ready notify").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_may_write_more_than_a_request_while_its_keys_are_contended() {
    let redis = Redis::start(Cluster::builder().nodes(2).data_groups(2).set("txn.max_mutations", 1_000)).await;
    let churn = redis.churn().await;
    churn.place(&head_key("notify"), churn.groups[0]).await.unwrap();
    churn.place(&head_key("ready"), churn.groups[1]).await.unwrap();
    migrate(&redis, 2_500, 20).await;

    let client = &mut redis.client(1).await;
    let waiter = &mut redis.client(1).await;
    send(waiter, "BLMPOP 0 1 bulk LEFT COUNT 1500").await;
    assert_waits(waiter).await;
    fill(client, "RPUSH bulk", "", 1_501).await;
    assert_eq!(reply(waiter).await.matches(", ").count(), 1_500);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_script_needs_few_requests_for_its_undeclared_keys() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 400)).await;
    let client = &mut redis.client(1).await;
    add_jobs(client, "'set', 'job:' .. n, job", 3_000, 20).await;
    let requests = async || metric(&redis.cluster, "drover_request_seconds_count").await;
    let script = "local found = 0
        for n = 1, 3001 do found += redis.call('del', 'job:' .. n * 997 % 3001, 'job:' .. n .. ':log') end
        return found";
    let before = requests().await;
    assert_eq!(eval(client, script, &[]).await, "3000");
    let used = requests().await - before;
    assert!((400.0..1_000.0).contains(&used), "{used}");
    assert_eq!(text(client, "DBSIZE").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn backlogs_move_in_one_command_without_an_election() {
    let redis = Redis::start(Cluster::builder().data_groups(1).set("limits.default_deadline_ms", "10s")).await;
    let client = &mut redis.client(1).await;
    let before = terms(&redis).await;
    for (jobs, bytes) in [(9_000, 2_000), (40_000, 500), (100_000, 1_000)] {
        migrate(&redis, jobs, bytes).await;
    }
    fill(client, "RPUSH long", "", 120_000).await;
    assert_eq!(pipeline(client, "RENAME long renamed; LLEN renamed; EXISTS long").await, "OK; 120000; 0");
    add_jobs(client, "'rpush', 'wide', job", 40_000, 1_000).await;
    let middle = text(client, "LINDEX wide 20000").await;
    assert_eq!(pipeline(client, &format!("LREM wide 1 {middle}; LLEN wide")).await, "1; 39999");
    add_jobs(client, "'zadd', 'scores', n, job", 200_000, 20).await;
    assert_eq!(pipeline(client, "ZREMRANGEBYSCORE scores 50000 149999; ZCARD scores").await, "100000; 100000");
    assert_memory(&redis);
    assert_eq!(terms(&redis).await, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_transaction_writes_a_million_rows_and_no_more() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let client = &mut redis.client(1).await;
    let before = terms(&redis).await;
    let push = |count| format!("local v = ('v'):rep(110) for n = 1, {count} do redis.call('rpush', 'l', v) end");
    assert!(eval(client, &push(1_000_000), &["l"]).await.contains("more than 1000000 rows"));
    assert_eq!(eval(client, &push(999_999), &["l"]).await, "nil");
    assert_eq!(text(client, "LLEN l").await, "999999");
    assert_memory(&redis);
    assert_eq!(terms(&redis).await, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn scripts_that_fill_their_heaps_share_one_budget() {
    let redis = Redis::single().await;
    let script = "local t, s = {}, ('a'):rep(1e5) for n = 1, 1e9 do t[n] = s .. n end";
    for error in join_all((0..16).map(async |_| eval(&mut redis.client(1).await, script, &[]).await)).await {
        assert!(error.contains("384 MiB of memory"), "{error}");
    }
    assert_memory(&redis);
}

/// The manual advises 1 GiB.
fn assert_memory(redis: &Redis) {
    for node in redis.cluster.nodes() {
        let peak_mib = node.peak_resident_bytes().unwrap() >> 20;
        eprintln!("node {} took {peak_mib} MiB", node.id());
        assert!(peak_mib < 1024);
    }
}

/// BullMQ checks a job's lock in the script that also removes the old jobs.
///
/// Hazard H79.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_outlasts_the_large_script_that_has_read_it_and_no_longer() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 100)).await;
    let node = redis.cluster.node(NodeId(1));
    let point = CrashPoint::Txn(TxnEntry::PreparePrimary, Moment::Unsent);
    let [worker, getter, lister] = &mut [redis.client(1).await, redis.client(1).await, redis.client(1).await];
    pipeline(worker, "SET lock mine EX 5; SET other mine EX 5; SET later mine EX 300; SET clock 1 EX 5").await;
    let later = text(worker, "PEXPIRETIME later").await;
    let script = "if redis.call('exists', 'lock', 'other', 'later') < 3 then return 'lost' end
        for n = 1, 200 do redis.call('set', 'job:' .. n, n) end return 'held'";
    node.arm(None, Some(point)).unwrap();
    worker.send(["EVAL", script, "0"]).await.unwrap();
    node.wait_held(point, 1, TIMEOUT).await.unwrap();
    let has_expired = async || (text(getter, "GET clock").await == "nil").then_some(()).ok_or("it exists");
    eventually("the TTL to end", has_expired).await;
    for (client, command) in [(&mut *getter, "GET lock"), (&mut *lister, "DBSIZE")] {
        send(client, command).await;
        assert_waits(client).await;
    }
    node.arm(None, None).unwrap();
    assert_eq!([reply(worker).await, reply(getter).await, reply(lister).await], ["held", "nil", "201"]);
    assert_eq!(pipeline(worker, "PEXPIRETIME later; GET later").await, format!("{later}; mine"));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_outwait_a_slow_script_until_it_is_killed() {
    let redis = Redis::start(Cluster::builder().nodes(2).data_groups(1).set("limits.default_deadline_ms", "3s")).await;
    let slow = &mut redis.client(1).await;
    let killer = &mut redis.client(2).await;
    assert!(text(killer, "SCRIPT KILL").await.starts_with("NOTBUSY"));
    slow.send(["EVAL", "redis.call('incrby', 'n', 100) while true do end", "3", "n", "s", "t"]).await.unwrap();
    let native = redis.native().await;
    let is_large = async || native.get(&b"\0\0l"[..]).await.unwrap().ok_or("no notice");
    eventually("the script to become large", is_large).await;
    for abandoned in ["INCRBY n 10", "SET s 2"] {
        send(&mut redis.client(2).await, abandoned).await;
    }
    let delayed = [(1, "INCR n"), (2, "INCR n"), (2, "SET t 1")];
    let delayed = delayed.map(async |(node, line)| run(&mut redis.client(node).await, line).await);
    let kill = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        text(killer, "SCRIPT KILL").await
    };
    let (mut replies, killed) = tokio::join!(join_all(delayed), kill);
    replies.sort();
    assert_eq!((replies.join(" "), killed), ("1 2 OK".to_owned(), "OK".to_owned()));
    assert_eq!(reply(slow).await, "ERR Script killed by user with SCRIPT KILL; nothing was changed");
    assert_eq!(text(killer, "MGET n s").await, "[2, nil]");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_large_commit_is_atomic_if_its_coordinator_dies() {
    let builder = Cluster::builder().data_groups(1).set("txn.max_mutations", 1_000).set("txn.lock_ttl_ms", "2s");
    let redis = Redis::start(builder).await;
    let node = redis.cluster.node(NodeId(1));
    let other = &mut redis.client(2).await;
    add_jobs(other, "'rpush', 'old', job", 6_000, 20).await;
    for (entry, survivor) in [(TxnEntry::PrepareSecondary, "old"), (TxnEntry::Decide, "new")] {
        let point = CrashPoint::Txn(entry, Moment::Answered);
        let mut client = redis.client(1).await;
        node.arm(Some(point), None).unwrap();
        client.call(["RENAME", "old", "new"]).await.unwrap_err();
        node.wait_crash(point, TIMEOUT).await.unwrap();
        node.arm(None, None).unwrap();
        node.start().unwrap();
        redis.wait_serving().await;
        // No reader helps the sweep.
        redis.cluster.wait_unlocked(TIMEOUT).await.unwrap();
        assert_eq!(text(other, "KEYS *").await, format!("[{survivor}]"));
        assert_eq!(text(other, &format!("LRANGE {survivor} 0 -1")).await.matches(", ").count(), 5_999);
    }
}
