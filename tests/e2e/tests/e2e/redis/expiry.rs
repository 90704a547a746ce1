//! Commands whose keys expire while they run.

use std::time::{Duration, Instant};

use drover_resp::Client;
use drover_testkit::Cluster;
use drover_testkit::wait::eventually;

use super::{Redis, head_key, pipeline, show, text};

const DELETE_ALL: &str = "local keys, deleted = redis.call('keys', 'cache:*'), 0
    for _, key in ipairs(keys) do deleted += redis.call('del', key) end
    return deleted == #keys and deleted";

async fn eval(client: &mut Client, script: &str) -> String {
    show(&client.call(["EVAL", script, "0"]).await.unwrap())
}

/// Sets `count` keys, of which one expires every `step_ms`, and returns their names.
async fn fill(client: &mut Client, count: usize, step_ms: usize) -> String {
    for first in (0..count).step_by(100).rev() {
        let set = format!("redis.call('set', 'cache:' .. n, n, 'px', 1 + n * {step_ms})");
        assert_eq!(eval(client, &format!("for n = {first}, {first} + 99 do {set} end")).await, "nil");
    }
    (0..count).map(|n| format!("cache:{n}")).collect::<Vec<_>>().join(" ")
}

/// Fails if the command ended only because all its keys had expired.
#[track_caller]
fn assert_found_keys(count: &str) {
    assert!(count.parse::<u32>().is_ok_and(|count| count > 0), "{count}");
}

async fn spread(redis: &Redis) {
    let churn = redis.churn().await;
    let owner = churn.split(&head_key("cache:2")).await.unwrap();
    let other = redis.cluster.data_groups().into_iter().find(|group| *group != owner).unwrap();
    churn.place(&head_key("cache:2"), other).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_end_although_their_keys_keep_expiring() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let names = fill(client, 3_000, 10).await;
    assert_found_keys(&text(client, &format!("DEL {names}")).await);

    spread(&redis).await;
    fill(client, 3_000, 10).await;
    let replies = pipeline(client, &format!("MULTI; EXISTS {names}; INCR runs; EXEC")).await;
    assert_found_keys(replies.trim_start_matches("OK; QUEUED; QUEUED; [").trim_end_matches(", 1]"));
    // This reader meets the rows that the transaction has left postponed.
    assert_found_keys(&text(client, &format!("EXISTS {names}")).await);
    assert_found_keys(&eval(client, "return redis.call('incrby', 'found', #redis.call('keys', 'cache:*'))").await);
    assert_found_keys(&eval(client, DELETE_ALL).await);
    assert_eq!(text(client, "KEYS *").await, "[found, runs]");
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_does_not_see_the_rewrites_of_an_expiry() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 100)).await;
    let [worker, watcher, loser] = &mut [redis.client(1).await, redis.client(1).await, redis.client(1).await];
    pipeline(worker, "SET kept 1 EX 300; SET changed 1 EX 300; SET brief 1 EX 2; SET clock 1 EX 2").await;
    let expiry = text(worker, "PEXPIRETIME kept").await;
    text(watcher, "WATCH kept").await;
    pipeline(loser, "WATCH changed; SET changed 1 KEEPTTL").await;
    let native = redis.native().await;
    let written = async || native.get(head_key("kept")).await.unwrap().unwrap().commit_ts;
    let before = written().await;
    let script = "redis.call('exists', 'kept', 'changed', 'brief') for n = 1, 200 do redis.call('set', n, n) end";
    assert_eq!(eval(worker, script).await, "nil");
    assert!(written().await > before, "the script postpones the key");
    let has_expired = async || (text(worker, "GET clock").await == "nil").then_some(()).ok_or("it exists");
    eventually("the TTL to end", has_expired).await;
    // The read deletes one key, and restores the other.
    assert_eq!(pipeline(watcher, "WATCH brief; MGET brief kept").await, "OK; [nil, 1]");
    assert_eq!(pipeline(watcher, "MULTI; PEXPIRETIME kept; EXEC").await, format!("OK; QUEUED; [{expiry}]"));
    assert_eq!(pipeline(loser, "MULTI; GET changed; EXEC").await, "OK; QUEUED; nil");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_busy_cache_is_emptied_and_no_key_returns() {
    let redis = Redis::start(Cluster::builder().data_groups(2).set("limits.default_deadline_ms", "10s")).await;
    let [client, writer, reader] = &mut [redis.client(1).await, redis.client(2).await, redis.client(3).await];
    for is_spread in [false, true] {
        if is_spread {
            spread(&redis).await;
        }
        let names = fill(client, 5_000, 20).await;
        let started = Instant::now();
        assert_found_keys(&text(client, &format!("DEL {names}")).await);
        eprintln!("DEL took {:?}", started.elapsed());

        text(client, "DEL done").await;
        let names = fill(client, 12_000, 50).await;
        let started = Instant::now();
        // The script records how many of the first keys it found. No earlier reader may have found fewer.
        let first: Vec<_> = names.split(' ').take(2_000).collect();
        let count = format!("redis.call('exists', unpack({{'{}'}}))", first.join("', '"));
        let script = format!("redis.call('set', 'done', {count}) {DELETE_ALL}");
        let probe = format!("return redis.call('exists', 'done') == 0 and {count}");
        let mut fewest = u32::MAX;
        let mut longest = Duration::ZERO;
        let read = async {
            while let Ok(found) = eval(reader, &probe).await.parse::<u32>() {
                assert!(found <= fewest);
                fewest = found;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            text(reader, "GET done").await.parse::<u32>().unwrap()
        };
        let write = async {
            while text(writer, "EXISTS done").await == "0" {
                let sent = Instant::now();
                assert_eq!(text(writer, &format!("SET cache:new:{:?} 1 PX 1500", started.elapsed())).await, "OK");
                longest = longest.max(sent.elapsed());
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let ((), found, ()) = tokio::join!(async { assert_found_keys(&eval(client, &script).await) }, read, write);
        assert!(found <= fewest, "the script found {found} keys after a reader had found {fewest}");
        eprintln!("the script took {:?}, and a SET up to {longest:?}", started.elapsed());
    }
}
