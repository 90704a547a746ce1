//! The index of ranks, and lists with gaps.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_client::{GroupId, Interval, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};
use futures::TryStreamExt;

use super::collections::{fill, items, member, wait_rows};
use super::{Redis, call, head_key, pipeline, show, text};
use crate::cli::Cli;
use crate::recovery::{apply_and_start, attach, layout, plan};
use crate::watch_service::metric;

async fn rows(redis: &Redis, name: &str) -> BTreeSet<(Bytes, Bytes)> {
    let rows = redis.native().await.scan(ScanQuery::new(Interval::prefix(head_key(name)))).into_stream();
    rows.map_ok(|row| (row.key, row.version.value)).try_collect().await.unwrap()
}

/// Repeats a read until its key has an index, whose log is the only row of 512 bytes.
pub(super) async fn wait_index(redis: &Redis, read: &str) {
    let client = &mut redis.client(1).await;
    let name = read.split(' ').nth(1).unwrap();
    let has_log = async || {
        call(client, read).await;
        rows(redis, name).await.iter().skip(1).any(|(_, value)| value.len() == 512).then_some(()).ok_or("no index")
    };
    eventually(read, has_log).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_build_an_index_that_watch_ignores_and_that_ends_with_its_collection() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    for (command, before) in [("ZADD z", "1"), ("SADD s", "")] {
        fill(client, command, before, 1_500).await;
    }
    assert_eq!(text(client, "WATCH z s").await, "OK");
    let rank = format!("ZRANK z {}", member(700));
    for read in [rank.as_str(), "SRANDMEMBER s"] {
        wait_index(&redis, read).await;
    }
    assert_eq!(pipeline(client, &format!("MULTI; {rank}; EXEC")).await, "OK; QUEUED; [700]");

    // A quota counts these bytes, and must see an update as free.
    let bytes = async || rows(&redis, "z").await.iter().skip(1).map(|row| row.0.len() + row.1.len()).sum::<usize>();
    let before = bytes().await;
    assert_eq!(pipeline(client, &format!("ZADD z 2 {}; {rank}", member(0))).await, "0; 699");
    assert_eq!(bytes().await, before);

    let mut popped = BTreeSet::new();
    for count in [1, 2, 3, 5].repeat(10).into_iter().chain([390]) {
        popped.extend(items(call(client, &format!("SPOP s {count}")).await).iter().map(show));
    }
    assert_eq!(popped.len(), 500);
    popped.extend(items(call(client, "SMEMBERS s").await).iter().map(show));
    assert!(popped.into_iter().eq((0..1_500).map(member)));
    assert_eq!(text(client, "DEL z").await, "1");
    wait_rows(&redis, 1_001).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ranks_stay_exact_while_each_node_writes_and_builds() {
    let redis = &Redis::start(Cluster::builder().data_groups(1)).await;
    let work = async |node: u64, name: &str| {
        let client = &mut redis.client(node).await;
        for turn in 0..10 {
            let commands = format!("MULTI; ZADD {name} 0 {node}-{turn}; ZRANK {name} {}; ZCARD {name}", member(400));
            pipeline(client, &commands).await;
            let replies = items(call(client, "EXEC").await);
            let [rank, len] = [1, 2].map(|at| show(&replies[at]).parse::<u64>().unwrap());
            assert_eq!(len - rank, 400);
            assert_eq!(text(client, &format!("ZREVRANK {name} {}", member(400))).await, "399");
        }
    };
    for name in ["a", "b", "c"] {
        fill(&mut redis.client(1).await, &format!("ZADD {name}"), "1", 800).await;
        tokio::join!(work(1, name), work(2, name), work(3, name));
        wait_index(redis, &format!("ZCARD {name}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_in_the_middle_of_a_list_writes_one_element_at_any_size() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    for (name, size) in [("short", 200), ("long", 3_000)] {
        fill(client, &format!("RPUSH {name}"), "", size).await;
        let pivot = member(size / 2);
        // As Bull's priorities do, each run keeps inserting at one place.
        for (command, times) in [
            (format!("LREM {name} 1 {}", member(size / 3)), 1),
            (format!("LINSERT {name} BEFORE {pivot} job"), 80),
            (format!("LINSERT {name} AFTER {pivot} job"), 80),
        ] {
            let before = rows(&redis, name).await;
            pipeline(client, &vec![command; times].join(";")).await;
            // The metadata row counts with its old and its new value.
            assert_eq!(rows(&redis, name).await.symmetric_difference(&before).count(), 2 + times);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_into_a_list_with_gaps_reads_no_skipped_values() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let value = |number: usize| format!("{number:02}").repeat(50_000);
    for number in 0..80 {
        call(client, &format!("RPUSH l {}", value(number))).await;
    }
    assert_eq!(text(client, &format!("LREM l 1 {}", value(35))).await, "1");
    let scans = async || metric(&redis.cluster, r#"drover_request_seconds_count{method="Scan"}"#).await;
    for (command, expected) in [("LINDEX l 37", value(38)), ("LINDEX l 42", value(43)), ("LSET l 39 x", "OK".into())] {
        // The skipped values would fill four pages. The sweeper scans too, but not all the time.
        let skips_by_keys = async || {
            let before = scans().await;
            assert!(text(client, command).await == expected);
            let requests = scans().await - before;
            if (1.0..=2.0).contains(&requests) { Ok(()) } else { Err(requests) }
        };
        eventually(command, skips_by_keys).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_indexed_list_with_gaps_is_shown_restored_and_reverted() {
    let redis = Redis::single().await;
    let target = Redis::single().await;
    let client = &mut redis.client(1).await;
    let cli = Cli::of(&redis.cluster);
    fill(client, "RPUSH l", "", 1_500).await;
    pipeline(client, &format!("LREM l 1 {}; LINSERT l AFTER {} new", member(300), member(700))).await;
    wait_index(&redis, "LINDEX l 700").await;
    assert_eq!(text(client, "LPOP l").await, member(0));
    let values = items(call(client, "LRANGE l 0 -1").await);
    let lines = values.iter().enumerate().map(|(index, value)| format!("{index}\t{}", show(value)));
    assert!(cli.text("objects show l --keyspace redis").await.lines().skip(1).eq(lines));

    let repository = redis.cluster.dir().join("backups");
    let to = redis.native().await.now().await.unwrap();
    for (redis, verb) in [(&redis, "backup create"), (&target, "restore")] {
        Cli::of(&redis.cluster).text(&format!("{verb} {} --timeout 60s", repository.display())).await;
    }
    target.wait_serving().await;
    assert_eq!(text(client, "DEL l").await, "1");
    cli.json(&format!("revert --keyspace redis --yes --timeout 1m --all --to {to}")).await;
    for client in [client, &mut target.client(1).await] {
        assert_eq!(pipeline(client, "LPUSH l a; RPUSH l z; LINDEX l 700").await, "1500; 1501; new");
        assert_eq!(items(call(client, "LRANGE l 1 -2").await), values);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn readers_rebuild_an_index_whose_root_a_recovery_has_lost() {
    let redis = Redis::start(layout([&[2], &[3], &[1]])).await;
    let churn = redis.churn().await;
    let rank = format!("ZRANK z {}", member(400));
    fill(&mut redis.client(1).await, "ZADD z", "1", 800).await;
    wait_index(&redis, &rank).await;
    let (root, _) = rows(&redis, "z").await.into_iter().skip_while(|row| row.1.len() != 512).nth(1).unwrap();
    assert_eq!(churn.split(&Bytes::from([&root[..], b"x"].concat())).await.unwrap(), GroupId(3));
    churn.place(&root, GroupId(2)).await.unwrap();
    redis.cluster.kill_all().unwrap();
    apply_and_start(&redis.cluster, &plan(&redis.cluster, &[1]).await).await;
    attach(&redis.cluster, "redis").await;
    redis.wait_serving().await;

    let client = &mut redis.client(1).await;
    let has_root = async || rows(&redis, "z").await.iter().any(|row| row.0 == root);
    assert!(!has_root().await);
    // The catalog was lost too, and the builder ignores requests until the cluster version has risen again.
    let is_rebuilt = async || {
        assert_eq!(text(client, &rank).await, "400");
        has_root().await.then_some(()).ok_or("no root")
    };
    eventually("the builder", is_rebuilt).await;
    assert_eq!(pipeline(client, &format!("ZREMRANGEBYRANK z 0 49; {rank}")).await, "50; 350");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn collections_over_a_quota_are_indexed_and_drained() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    fill(client, "ZADD z", "1", 1_500).await;
    fill(client, "RPUSH l", "", 1_500).await;
    redis.native().await.set_keyspace_quota("redis", Some(1_000), "test").await.unwrap();
    let is_full = async || text(client, "SET k v").await.starts_with("OOM").then_some(()).ok_or("a SET passed");
    wait_until("the quota", 3 * TIMEOUT, is_full).await.unwrap();

    assert!(text(client, &format!("LINSERT l AFTER {} new", member(700))).await.starts_with("OOM"));
    assert_eq!(text(client, &format!("LREM l 1 {}", member(1_400))).await, "1");
    let rank = format!("ZRANK z {}", member(700));
    for read in [rank.as_str(), "LINDEX l 700"] {
        wait_index(&redis, read).await;
    }
    // Both logs fill up, and are folded into their nodes.
    for turn in 0..60 {
        let replies = pipeline(client, &format!("ZADD z 2 {}; {rank}; LPOP l; LINDEX l 699", member(turn))).await;
        assert_eq!(replies, format!("0; {}; {}; {}", 699 - turn, member(turn), member(700 + turn)));
    }
    assert_eq!(pipeline(client, "ZREMRANGEBYRANK z 0 999; LTRIM l 0 499").await, "1000; OK");
    assert_eq!([rows(&redis, "z").await.len(), rows(&redis, "l").await.len()], [1_001, 501]);
}
