//! Collections with rows of their own: across groups, through a restore and a recovery, and under the sweeper.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{End, GroupId, Interval, NodeId, ScanQuery};
use drover_resp::{Client, Reply};
use drover_testkit::Cluster;
use drover_testkit::wait::{eventually, wait_until};
use futures::{StreamExt, TryStreamExt};

use super::{Redis, call, head_key, show, text};
use crate::cli::Cli;
use crate::recovery::{apply_and_start, attach, layout, plan};
use crate::watch_service::metric;

const CHUNK: usize = 5_000;
const LONG: Duration = Duration::from_secs(600);

/// Sorts by its number, and does not compress well.
pub(super) fn member(number: usize) -> String {
    format!("{number:07}-{:016x}", (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Sends the first `count` members after `command`, each with `before` in front of it.
pub(super) async fn fill(client: &mut Client, command: &str, before: &str, count: usize) {
    for start in (0..count).step_by(CHUNK) {
        let members: Vec<_> = (start..count).take(CHUNK).map(|number| format!("{before} {}", member(number))).collect();
        let reply = call(client, &format!("{command} {}", members.join(" "))).await;
        std::assert_matches!(reply, Reply::Integer(_));
    }
}

pub(super) fn items(reply: Reply) -> Vec<Reply> {
    let Reply::Array(items) = reply else { panic!("{reply:?}") };
    items
}

async fn assert_members(client: &mut Client, name: &str, count: usize) {
    assert_eq!(text(client, &format!("SCARD {name}")).await, count.to_string());
    let mut cursor = "0".to_owned();
    let mut expected = (0..count).map(member);
    loop {
        let mut page = items(call(client, &format!("SSCAN {name} {cursor} COUNT {}", count / 3)).await);
        items(page.remove(1)).iter().for_each(|found| assert_eq!(Some(show(found)), expected.next()));
        cursor = show(&page[0]);
        if cursor == "0" {
            return assert_eq!(expected.next(), None);
        }
    }
}

fn rows_of(name: &str) -> Interval {
    Interval::prefix(head_key(name))
}

pub(super) async fn nth_row(redis: &Redis, name: &str, index: usize) -> Bytes {
    let rows = redis.native().await.scan(ScanQuery::new(rows_of(name))).into_stream();
    Box::pin(rows.skip(index)).try_next().await.unwrap().unwrap().key
}

/// Waits until the keys of database 0 have this many rows.
pub(super) async fn wait_rows(redis: &Redis, expected: u64) {
    let native = redis.native().await;
    let keys = Interval::new(head_key(""), End::Unbounded).unwrap();
    let poll = async || {
        let count = native.count(keys.clone(), None).await.unwrap();
        assert!(count >= expected, "live rows are gone: {count} of {expected} remain");
        // Counting competes with the sweeper.
        tokio::time::sleep(Duration::from_micros((count - expected) * 10)).await;
        if count == expected { Ok(()) } else { Err(count) }
    };
    wait_until("the sweeper", LONG, poll).await.unwrap();
}

/// Returns the cluster that the set was restored into.
async fn split_move_merge_and_restore(source: &Redis, count: usize) -> Redis {
    let client = &mut source.client(1).await;
    let churn = source.churn().await;
    fill(client, "SADD big", "", count).await;
    assert_eq!(text(client, "EXPIREAT big 9000000000").await, "1");
    let first = nth_row(source, "big", 1).await;
    let middle = nth_row(source, "big", count / 2).await;
    let home = churn.split(&first).await.unwrap();
    churn.split(&middle).await.unwrap();
    assert_members(client, "big", count).await;
    // The first half now lies apart from both the metadata row and the second half.
    churn.place(&first, *churn.groups.iter().find(|group| **group != home).unwrap()).await.unwrap();
    for command in ["SREM", "SADD"] {
        assert_eq!(text(client, &format!("{command} big {} {}", member(0), member(count - 1))).await, "2");
    }
    assert_members(client, "big", count).await;
    for key in [first, middle] {
        churn.merge(&key).await.unwrap();
    }
    assert_members(client, "big", count).await;

    let target = Redis::single().await;
    let repository = source.cluster.dir().join("backups");
    for (redis, verb) in [(source, "backup create"), (&target, "restore")] {
        Cli::of(&redis.cluster).text(&format!("{verb} {} --timeout 60s", repository.display())).await;
    }
    target.wait_serving().await;
    let restored = &mut target.client(1).await;
    assert_members(restored, "big", count).await;
    assert_eq!(text(restored, "EXPIRETIME big").await, "9000000000");
    assert_eq!(text(restored, "KEYS *").await, "[big]");
    target
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_is_equal_after_a_split_from_its_head_a_move_a_merge_and_a_restore() {
    let source = Redis::single().await;
    let client = &mut source.client(1).await;
    let script = show(&client.call(["SCRIPT", "LOAD", "return redis.call('GET', 'other')"]).await.unwrap());
    assert_eq!([text(client, "SELECT 3").await, text(client, "SET other value").await], ["OK", "OK"]);
    let long = "x".repeat(5_000);
    assert_eq!(text(client, &format!("ZADD long 1 {long}b 1 {long}a")).await, "2");
    let target = split_move_merge_and_restore(&source, 1_000).await;
    let client = &mut target.client(1).await;
    assert_eq!(text(client, "DEL big").await, "1");
    wait_rows(&target, 0).await;
    call(client, "SELECT 3").await;
    assert_eq!(text(client, &format!("EVALSHA {script} 0")).await, "value");
    assert_eq!(text(client, "ZRANGE long 0 -1").await, format!("[{long}a, {long}b]"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_million_elements_survive_the_same_and_their_space_comes_back() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(2).set("storage.gc_retention_ms", "30s")).await;
    drop(split_move_merge_and_restore(&redis, 1_000_000).await);
    let groups = redis.cluster.node(NodeId(1)).data_dir().join("groups");
    let table_bytes = || {
        let files = ["2", "3"].into_iter().flat_map(|id| std::fs::read_dir(groups.join(id).join("store-1")).unwrap());
        let tables = files.flatten().filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
        tables.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>()
    };
    assert!(table_bytes() > 5_000_000);
    let client = &mut redis.client(1).await;
    let native = redis.native().await;
    for hold in native.holds().await.unwrap().holds {
        native.release_hold(&hold.name, "test").await.unwrap();
    }
    assert_eq!(text(client, "DEL big").await, "1");
    assert!(native.count(rows_of("big"), None).await.unwrap() > 0, "DEL does not wait for the elements");
    wait_rows(&redis, 0).await;
    let is_free = async || if table_bytes() < 1_000_000 { Ok(()) } else { Err(table_bytes()) };
    wait_until("the space to come back", LONG, is_free).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_walk_deletes_overwritten_and_expired_generations_but_none_that_is_being_restored() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let native = redis.native().await;
    for name in ["expired", "overwritten", "recreated", "restored"] {
        fill(client, &format!("SADD {name}"), "", 1_500).await;
    }
    for line in ["PEXPIRE expired 1", "SET overwritten v", "SET recreated v", "DEL recreated"] {
        call(client, line).await;
    }
    fill(client, "SADD recreated", "", 200).await;
    assert_members(client, "recreated", 200).await;
    let rows: Vec<_> = native.scan(ScanQuery::new(rows_of("restored"))).into_stream().try_collect().await.unwrap();

    // The sweeper is told of a dead generation, which then comes back with its metadata row last.
    assert_eq!(text(client, "DEL restored").await, "1");
    native.detach_keyspace("redis", "test").await.unwrap();
    for rows in rows[1..].chunks(100).chain([&rows[..1]]) {
        let puts = rows.iter().map(|row| native.put(row.key.clone(), row.version.value.clone()));
        futures::future::try_join_all(puts).await.unwrap();
    }
    // The walk reaches this orphan last.
    native.put([&head_key("z")[..], b"12345678"].concat(), "").await.unwrap();
    native.attach_keyspace("redis", Default::default(), "test").await.unwrap();
    wait_rows(&redis, 1 + 201 + 1_501).await;
    assert_members(client, "recreated", 200).await;
    assert_members(client, "restored", 1_500).await;
    assert_eq!(native.get("\0\0w").await.unwrap(), None, "a short walk writes no position");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_long_walk_continues_from_its_stored_position_and_then_rests() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let native = redis.native().await;
    for chunk in 0..8 {
        let pairs: Vec<_> = (0..CHUNK).map(|number| format!("{chunk}-{number} v")).collect();
        assert_eq!(text(client, &format!("MSET {}", pairs.join(" "))).await, "OK");
    }
    fill(client, "SADD z", "", 200).await;
    call(client, "PEXPIRE z 1").await;
    let rests = async || native.get("\0\0w").await.unwrap().filter(|row| row.expire_at.is_some()).ok_or("not yet");
    wait_until("the end of the walk", LONG, rests).await.unwrap();
    assert_eq!(native.count(rows_of("z"), None).await.unwrap(), 0);
    assert_eq!(text(client, "DBSIZE").await, "40000");
}

#[tokio::test(flavor = "multi_thread")]
async fn flushes_beside_a_writer_leave_each_collection_whole_or_absent() {
    let redis = Redis::single().await;
    let writer = &mut redis.client(1).await;
    let flusher = &mut redis.client(1).await;
    for round in 0..12 {
        let write = async {
            for name in ["a", "b", "a"] {
                fill(writer, &format!("RPUSH {name}"), "", 600).await;
            }
        };
        let flush = async {
            tokio::time::sleep(Duration::from_millis(round)).await;
            assert_eq!(text(flusher, "FLUSHDB").await, "OK");
        };
        tokio::join!(write, flush);
        let mut rows = 0;
        for name in ["a", "b"] {
            let length: u64 = text(writer, &format!("LLEN {name}")).await.parse().unwrap();
            assert_eq!(items(call(writer, &format!("LRANGE {name} 0 -1")).await).len() as u64, length);
            rows += length + length.min(1);
        }
        wait_rows(&redis, rows).await;
    }
    assert_eq!(text(flusher, "FLUSHALL ASYNC").await, "OK");
    wait_rows(&redis, 0).await;
}

/// A scan request passes at most 50,000 rows, so the number of requests shows whether a pop meets the tombstones.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_pop_takes_one_scan_after_a_million_pops() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("storage.gc_retention_ms", "1h")).await;
    let client = &mut redis.client(1).await;
    let scans = async || metric(&redis.cluster, r#"drover_request_seconds_count{method="Scan"}"#).await;
    for (push, score, pop, count) in [
        ("RPUSH list", "", "LPOP list", 1_000_000),
        ("ZADD low", "1", "ZPOPMIN low", 120_000),
        ("ZADD high", "1", "ZPOPMAX high", 120_000),
        ("SADD set", "", "SPOP set", 120_000),
    ] {
        fill(client, push, score, count + 500).await;
        for _ in 0..count / CHUNK {
            assert!(items(call(client, &format!("{pop} {CHUNK}")).await).len() >= CHUNK);
        }
        // The sweeper scans too, but not all the time.
        let pops_directly = async || {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let before = scans().await;
            assert!(!items(call(client, &format!("{pop} 1")).await).is_empty());
            let requests = scans().await - before;
            if requests <= 1.0 { Ok(()) } else { Err(requests) }
        };
        eventually(pop, pops_directly).await;
    }
    assert!(scans().await > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_recovery_detaches_torn_collections_and_the_whole_ones_work_after_an_attach() {
    let redis = Redis::start(layout([&[2], &[3], &[1]])).await;
    let client = &mut redis.client(1).await;
    let churn = redis.churn().await;
    for name in ["kept", "torn", "without-head"] {
        fill(client, &format!("SADD {name}"), "", 200).await;
    }
    let lost = nth_row(&redis, "torn", 100).await;
    assert_eq!(churn.split(&nth_row(&redis, "without-head", 1).await).await.unwrap(), GroupId(3));
    churn.place(&lost, GroupId(2)).await.unwrap();
    redis.cluster.kill_all().unwrap();

    let plan = plan(&redis.cluster, &[1]).await;
    assert!(plan.warnings.iter().any(|warning| warning.contains("Redis collection")), "{plan:#?}");
    apply_and_start(&redis.cluster, &plan).await;
    attach(&redis.cluster, "redis").await;
    redis.wait_serving().await;
    let client = &mut redis.client(1).await;
    assert!(text(client, "SMEMBERS torn").await.contains("damaged"));
    assert_eq!(text(client, "DEL torn without-head").await, "1");
    wait_rows(&redis, 201).await;
    assert_members(client, "kept", 200).await;
}
