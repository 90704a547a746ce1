//! Long members, large trims and long histories.

use std::collections::BTreeSet;

use drover_resp::Client;
use drover_testkit::Cluster;
use drover_testkit::wait::eventually;

use super::collections::{fill, items, member, wait_rows};
use super::ranks::wait_index;
use super::{Redis, call, pipeline, show, text};
use crate::watch_service::metric;

#[tokio::test(flavor = "multi_thread")]
async fn long_jobs_with_one_score_and_a_common_prefix_leave_in_order() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let sizes = [5_000; 140].into_iter().chain([10, 200_000, 200_000, 8_000_000]);
    let jobs: Vec<_> = sizes.enumerate().map(|(number, bytes)| format!("{}{number}", "j".repeat(bytes))).collect();
    for job in &jobs {
        assert_eq!(text(client, &format!("ZADD retry 7 {job}")).await, "1");
    }
    let page = items(call(client, "ZSCAN retry 0").await);
    let rest = items(call(client, &format!("ZSCAN retry {}", show(&page[0]))).await);
    assert_eq!([page, rest].map(|mut page| items(page.remove(1)).len() / 2), [128, 16]);
    for job in BTreeSet::from_iter(jobs) {
        assert!(text(client, "ZRANGE retry -inf 7 BYSCORE LIMIT 0 1").await == format!("[{job}]"));
        assert_eq!(text(client, &format!("ZREM retry {job}")).await, "1");
    }
    wait_rows(&redis, 0).await;
}

async fn trim_to_half(redis: &Redis, count: usize, step: usize) {
    let client = &mut redis.client(1).await;
    let half = count / 2;
    let script = "for n = ARGV[1], ARGV[2] do redis.call('RPUSH', 'l', n) redis.call('XADD', 'x', n, 'f', 'v') end";
    for first in (1..=count).step_by(step) {
        let from = first.to_string();
        let to = (first + step - 1).to_string();
        assert_eq!(show(&client.call(["EVAL", script, "0", &from, &to]).await.unwrap()), "nil");
    }
    let trims = format!("LTRIM l 10 {}; XTRIM x MAXLEN {half}", half + 9);
    assert_eq!(pipeline(client, &trims).await, format!("OK; {half}"));
    // These take the places of trimmed rows while the sweeper deletes them.
    for _ in 0..20 {
        pipeline(client, "RPUSH l back; LPUSH l front").await;
    }
    wait_rows(redis, (2 + count + 40) as u64).await;
    assert_eq!(
        pipeline(client, "LRANGE l 19 20; LRANGE l -21 -20; XRANGE x - + COUNT 1; XLEN x").await,
        format!("[front, 11]; [{}, back]; [[{}-0, [f, v]]]; {half}", half + 10, half + 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_may_remove_more_than_a_transaction_can_write() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 500)).await;
    trim_to_half(&redis, 2_000, 100).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_million_elements_are_trimmed_to_half() {
    trim_to_half(&Redis::single().await, 1_000_000, 5_000).await;
}

async fn scans(redis: &Redis) -> f64 {
    metric(&redis.cluster, r#"drover_request_seconds_count{method="Scan"}"#).await
}

#[tokio::test(flavor = "multi_thread")]
async fn random_members_and_keys_come_from_everywhere_and_share_scans() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let keys: String = (0..5_000).map(|number| format!(" {} v", member(number))).collect();
    assert_eq!(text(client, &format!("MSET{keys}")).await, "OK");
    let assert_spread = async |client: &mut Client, command: &str, times: usize| {
        let before = scans(&redis).await;
        let replies = pipeline(client, &vec![command; times].join(";")).await;
        // One of five equal parts gets none of 200 draws with a probability of 2e-19.
        let thousands = replies.trim_start_matches('[').split(' ').map(|drawn| &drawn[..4]);
        assert_eq!(BTreeSet::from_iter(thousands).len(), 5, "{command}");
        scans(&redis).await - before
    };
    assert!(assert_spread(client, "RANDOMKEY", 200).await < 100.0);
    fill(client, "SADD s", "", 5_000).await;
    // One transaction cannot get an index, so its pops share their scans.
    let before = scans(&redis).await;
    pipeline(client, &format!("MULTI;{}EXEC", "SPOP s;".repeat(200))).await;
    assert!(scans(&redis).await - before < 100.0);
    wait_index(&redis, "SRANDMEMBER s").await;
    assert_spread(client, "SPOP s", 200).await;
    assert!(assert_spread(client, "SPOP s 200", 1).await < 100.0);
    assert_eq!(pipeline(client, "SCARD s; FLUSHDB; RANDOMKEY").await, "4400; OK; nil");
}

#[tokio::test(flavor = "multi_thread")]
async fn random_members_and_keys_include_those_added_since_the_last_draw() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    // Members with a long common prefix get no index, and those of "old" leave a few dozen spare draws.
    let prefix = "p".repeat(520);
    for (add, suffix, draw) in [("MSET", " v", "RANDOMKEY"), ("SADD s", "", "SPOP s")] {
        let add = |name: &str, count| {
            format!("{add}{}", (0..count).map(|number| format!(" {prefix}{name}{number}{suffix}")).collect::<String>())
        };
        let draws = vec![draw; 30].join(";");
        // The new ones come in an earlier transaction, in the same one, or in too great a number to list.
        for (new, is_pipelined) in [(4_000, false), (4_000, true), (9_000, false)] {
            pipeline(client, &format!("FLUSHDB; {}", add("old", 4_000))).await;
            text(client, draw).await;
            let drawn = if is_pipelined {
                pipeline(client, &format!("MULTI; {}; {draws}; EXEC", add("new", new))).await
            } else {
                text(client, &add("new", new)).await;
                pipeline(client, &draws).await
            };
            assert!(drawn.matches("new").count() > 2 && drawn.contains("old"), "{draw} {new} {is_pipelined}");
        }
    }
}

/// A request passes at most 50,000 rows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn listing_keys_skips_the_tombstones_of_a_queue() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    fill(client, "RPUSH l", "", 200_500).await;
    for _ in 0..40 {
        call(client, "LPOP l 5000").await;
    }
    // The sweeper scans too, but not all the time.
    let skips = async || {
        let before = scans(&redis).await;
        assert_eq!(pipeline(client, "SCAN 0; DBSIZE").await, "[0, [l]]; 1");
        let requests = scans(&redis).await - before;
        if requests <= 4.0 { Ok(()) } else { Err(requests) }
    };
    eventually("two requests for each command", skips).await;
}
