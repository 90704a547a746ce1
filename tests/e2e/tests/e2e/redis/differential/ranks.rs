//! Takes a sorted set and a list across each threshold of the index of ranks, and of a list's gaps.

use std::ops::Range;

use drover_testkit::Cluster;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::servers::Servers;
use crate::redis::Redis;
use crate::redis::ranks::wait_index;
use crate::size::seed;

/// Repeats `pattern` with each number in the place of `#`.
fn each(numbers: Range<u32>, pattern: &str) -> String {
    numbers.map(|number| pattern.replace('#', &number.to_string())).collect()
}

/// Repeats `pattern` with a random number in the place of each `#`. `@` repeats the last one.
fn random(rng: &mut StdRng, numbers: &Range<u32>, times: usize, pattern: &str) -> String {
    let mut last = 0;
    let expand = |symbol: char| {
        if symbol == '#' {
            last = rng.random_range(numbers.clone());
        }
        if "#@".contains(symbol) { last.to_string() } else { symbol.to_string() }
    };
    pattern.repeat(times).chars().map(expand).collect()
}

/// With equal scores, the padding makes the start of each leaf long, so that a node has only a few entries.
async fn compare_sorted_sets(score: &str, padding: usize, size: u32, times: usize) {
    let drover = Redis::single().await;
    let rng = &mut StdRng::seed_from_u64(seed());
    let mut servers = Servers::start(&drover).await;
    let m = "m".repeat(padding);
    let by_member = format!("ZLEXCOUNT z [{m}# ({m}#; ZREVRANGEBYLEX z + [{m}# LIMIT # 2;");
    let mix = format!(
        "ZRANK z {m}#; ZREVRANK z {m}#; ZCOUNT z # (#; ZRANGE z # @; ZREVRANGE z # @; ZRANGEBYSCORE z {score} inf LIMIT # 2; \
         ZADD z {score} {m}# {score} {m}#; ZREMRANGEBYRANK z # @; ZREM z {m}#; ZPOPMIN z; {}",
        if score == "0" { by_member.as_str() } else { "" }
    );
    let add = |numbers| format!("ZADD z{}", each(numbers, &format!(" {score} {m}#")));
    // The set gets an index, outgrows its leaves, loses whole nodes and then the index, and gets a new one.
    for (change, awaits_index) in [
        (add(0..511), false),
        (add(511..900), true),
        (add(900..size), true),
        (format!("ZREMRANGEBYRANK z 300 {}", size / 2), true),
        ("ZREMRANGEBYRANK z 0 -513".to_owned(), false),
        ("ZPOPMAX z 200".to_owned(), false),
        (add(0..1_600), true),
        ("RENAME z y; COPY y z".to_owned(), true),
    ] {
        servers.check(&change).await;
        if awaits_index {
            wait_index(&drover, "ZRANDMEMBER z").await;
        }
        servers.check(&each(63..67, "ZRANGE z # #; ZREVRANGE z # #;")).await;
        for numbers in [0..size, 0..size, 0..600] {
            servers.check(&random(rng, &numbers, times, &mix)).await;
        }
    }
    servers.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ranks_equal_those_of_valkey_across_the_thresholds_of_the_index() {
    compare_sorted_sets("0", 480, 2_400, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn ranks_of_many_or_long_members_equal_those_of_valkey() {
    compare_sorted_sets("#", 1, 20_000, 20).await;
    compare_sorted_sets("#", 5_000, 2_400, 5).await;
}

async fn compare_lists(halvings: u32, times: usize) {
    let drover = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 1_000)).await;
    let mut servers = Servers::start(&drover).await;
    let rng = &mut StdRng::seed_from_u64(seed());
    let mix = "LINDEX l #; LRANGE l -# -@; LSET l # #; LPOS l # RANK -1; LREM l 1 #; LREM l -2 #; LINSERT l BEFORE # #; \
               LINSERT l AFTER # #; LPUSH l # #; RPOPLPUSH l l; LPOP l 2; RPUSH l # #; LTRIM l 0 -2;";
    let push = format!("RPUSH l{};", each(0..1_500, " #"));
    // Each insert goes between the two before it, which uses up the digits of a position.
    let halve =
        |number: u32| format!("LINSERT l {} h{number} h{};", ["AFTER", "BEFORE"][number as usize % 2], number + 1);
    let halve = format!("LSET l {} h0; {}", halvings / 6, String::from_iter((0..halvings).map(halve)));
    // The trim leaves rows at fractions on both sides, and the pushes reach them before the sweeper can.
    let trim = format!(
        "LSET l 500 p; {0} MULTI; LTRIM l 510 530; LPUSH l a b; RPUSH l c d; LPOP l; RPOP l 3; LPUSH l{1}; RPUSH l{1}; EXEC",
        each(0..40, "LINSERT l AFTER p f#;"),
        each(0..20, " n#")
    );
    for (change, awaits_index) in [
        (format!("{push} LREM l 1 32; LINSERT l AFTER 31 x; LREM l 1 33"), true),
        (halve, true),
        (trim, false),
        (push.clone(), true),
        ("RENAME l k; COPY k l".to_owned(), true),
        ("LTRIM l 0 1199; LTRIM l 0 1023; LINDEX l 500; LPOP l; LINDEX l 500".to_owned(), false),
        // So many deletions move the rest back into the metadata row.
        ("LPOP l 480; RPOP l 480".to_owned(), false),
        (push, true),
    ] {
        servers.check(&format!("{change}; LRANGE l 0 -1")).await;
        if awaits_index {
            wait_index(&drover, "LINDEX l 600").await;
        }
        servers.check(&random(rng, &(1..1_500), times, mix)).await;
    }
    servers.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_with_gaps_equal_those_of_valkey() {
    compare_lists(520, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn lists_equal_those_of_valkey_after_wide_renumberings() {
    compare_lists(2_800, 15).await;
}
