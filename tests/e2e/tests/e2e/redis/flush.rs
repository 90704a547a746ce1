//! A flush takes effect at one instant.

use std::cell::Cell;

use drover_resp::Client;
use drover_testkit::Cluster;

use super::collections::fill;
use super::{Redis, head_key, pipeline, show, text};

async fn add_keys(client: &mut Client, count: usize) {
    let pairs: String = (0..count).map(|number| format!(" m{number} v")).collect();
    assert_eq!(text(client, &format!("MSET{pairs}")).await, "OK");
}

/// Runs `flush` while one client writes pairs of keys in turn to `databases`. Only the last pairs may remain, and whole.
async fn assert_one_instant(redis: &Redis, nodes: [u64; 2], flush: &str, databases: usize) {
    let (writer, flusher) = (&mut redis.client(nodes[0]).await, &mut redis.client(nodes[1]).await);
    let (written, is_flushed) = (tokio::sync::watch::Sender::new(0), Cell::new(false));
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
    let (pairs, mut found) = (*written.borrow(), String::new());
    for pair in 0..pairs {
        found += &pipeline(writer, &format!("SELECT {}; EXISTS a{pair} z{pair}", pair % databases)).await[4..];
    }
    assert!(found.starts_with("0000") && found.trim_start_matches('0').trim_end_matches('2').is_empty(), "{found}");
    assert_eq!(text(flusher, "KEYS [^az]*").await, "[]");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_beside_a_writer_takes_effect_at_one_instant_or_not_at_all() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(2).set("txn.max_mutations", 500)).await;
    let (client, churn) = (&mut redis.client(1).await, redis.churn().await);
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
