//! A flush takes effect at one instant.

use std::cell::Cell;

use drover_guards::{CrashPoint, Moment, Place, TxnEntry};
use drover_resp::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::NodeId;

use super::collections::fill;
use super::{Redis, head_key, pipeline, show, text};

async fn add_keys(client: &mut Client, count: usize) {
    let pairs: String = (0..count).map(|number| format!(" m{number} v")).collect();
    assert_eq!(text(client, &format!("MSET{pairs}")).await, "OK");
}

/// Runs `flush` while one client writes pairs of keys in turn to `databases`. Only the last pairs may remain, and whole.
async fn assert_one_instant(redis: &Redis, nodes: [u64; 2], flush: &str, databases: usize) {
    let writer = &mut redis.client(nodes[0]).await;
    let flusher = &mut redis.client(nodes[1]).await;
    let written = tokio::sync::watch::Sender::new(0);
    let is_flushed = Cell::new(false);
    let write = async {
        while !is_flushed.get() {
            let pair = *written.borrow();
            let commands = format!("SELECT {}; MSET a{pair} v z{pair} v", pair % databases);
            assert_eq!(pipeline(writer, &commands).await, "OK; OK");
            written.send_replace(pair + 1);
        }
    };
    let flush = async {
        written.subscribe().wait_for(|pairs| *pairs >= 4).await.unwrap();
        assert_eq!(text(flusher, flush).await, "OK");
        is_flushed.set(true);
    };
    tokio::join!(write, flush);
    let pairs = *written.borrow();
    let mut found = String::new();
    for pair in 0..pairs {
        found += &pipeline(writer, &format!("SELECT {}; EXISTS a{pair} z{pair}", pair % databases)).await[4..];
    }
    assert!(found.starts_with("0000") && found.trim_start_matches('0').trim_end_matches('2').is_empty(), "{found}");
    assert_eq!(text(flusher, "KEYS [^az]*").await, "[]");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_beside_a_writer_takes_effect_at_one_instant_or_not_at_all() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(2).set("txn.max_mutations", 500)).await;
    let client = &mut redis.client(1).await;
    let churn = redis.churn().await;
    for (key, group) in [head_key("a"), head_key("n")].iter().zip(&churn.groups) {
        churn.place(key, *group).await.unwrap();
    }
    for (flush, databases) in [("FLUSHDB", 1), ("FLUSHALL", 2)] {
        fill(client, "SADD m", "", 1_500).await;
        add_keys(client, 3_000).await;
        assert_one_instant(&redis, [1, 1], flush, databases).await;
    }

    // All databases get one commit timestamp, also if the first has nothing to delete.
    pipeline(client, "FLUSHALL; SELECT 1; SET k v; SELECT 2; SET k v; SELECT 0; FLUSHALL").await;
    let mut commits = Vec::new();
    for name in ["redis-1", "redis-2"] {
        let keyspace = redis.native().await.keyspace(name).await.unwrap();
        assert_eq!(keyspace.get(head_key("k")).await.unwrap(), None);
        commits.push(keyspace.latest_commit_ts(head_key("k")).await.unwrap().unwrap());
    }
    assert_eq!(commits[0], commits[1]);

    assert_eq!(pipeline(client, "SET kept v; SELECT 1").await, "OK; OK");
    add_keys(client, 5_000).await;
    let replies = pipeline(client, "SET last v; FLUSHALL; DBSIZE; SELECT 0; DBSIZE").await;
    assert!(replies.contains("ERR too many keys to flush") && replies.ends_with("; 5001; OK; 1"), "{replies}");
    redis.cluster.assert_no_warnings(&[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_large_flush_outlasts_expiries_and_the_writers_of_other_nodes() {
    let redis = Redis::start(Cluster::builder().data_groups(2)).await;
    let client = &mut redis.client(1).await;
    add_keys(client, 120_000).await;
    // One key expires every 10 ms for two minutes.
    let cache = "for i = 1, 12000 do redis.call('set', 'cache' .. i, i, 'px', 10 * i) end";
    assert_eq!(show(&client.call(["EVAL", cache, "0"]).await.unwrap()), "nil");
    assert_one_instant(&redis, [2, 3], "FLUSHALL", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_includes_a_database_that_gets_its_first_key_meanwhile() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let flusher = &mut redis.client(1).await;
    let writer = &mut redis.client(1).await;
    let node = redis.cluster.node(NodeId(1));
    let point = CrashPoint::At(Place::TxnPrepared);
    assert_eq!(text(writer, "SET old v").await, "OK");
    node.arm(None, Some(point)).unwrap();
    let write = async {
        node.wait_held(point, 1, TIMEOUT).await.unwrap();
        assert_eq!(pipeline(writer, "SELECT 5; SET new v").await, "OK; OK");
        node.arm(None, None).unwrap();
    };
    assert_eq!(tokio::join!(text(flusher, "FLUSHALL"), write).0, "OK");
    assert_eq!(pipeline(writer, "DBSIZE; SELECT 0; DBSIZE").await, "0; OK; 0");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_flush_whose_coordinator_died_completes_after_the_keyspace_of_its_primary_is_dropped() {
    // Only a reader resolves the locks.
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.lock_ttl_ms", 600_000)).await;
    let cluster = &redis.cluster;
    let node = redis.cluster.node(NodeId(1));
    let client = &mut redis.client(1).await;
    assert_eq!(pipeline(client, "SET k v; SELECT 1; SET k v").await, "OK; OK; OK");
    let point = CrashPoint::Txn(TxnEntry::Decide, Moment::Answered);
    node.arm(Some(point), None).unwrap();
    client.call(["FLUSHALL"]).await.unwrap_err();
    node.wait_crash(point, TIMEOUT).await.unwrap();
    node.arm(None, None).unwrap();
    // The port's background tasks must not be that reader.
    let config = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), config.replace("[redis]\n", "[redis]\nkeyspace = \"other\"\n")).unwrap();
    node.start().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();

    let native = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    native.detach_keyspace("redis", "test").await.unwrap();
    native.drop_keyspace("redis", "test").await.unwrap();
    let is_gone = async || {
        let status = native.keyspaces(false).await.map_err(|error| error.message)?;
        status.keyspaces.iter().all(|one| one.name != "redis").then_some(()).ok_or("dropping".to_owned())
    };
    eventually("the drop", is_gone).await;
    assert_eq!(native.prepared_transactions(None).await.unwrap().transactions.len(), 1);
    assert_eq!(native.keyspace("redis-1").await.unwrap().get(head_key("k")).await, Ok(None));
}
