//! Tests of hashes, sets, lists and sorted sets. The scripts' replies are Redis 7.0's, with the members of sets sorted.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use drover_kit::adapter::Txn;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::testing::{empty_db, golden, run, words};
use crate::{Db, Reply, dispatch};

/// Runs a script three times. Each `~` expands to nothing, then to a string too long to store inline, then to one too
/// long for a row's key.
async fn small_and_large(script: &str) {
    for bytes in [0, 2100, 5000] {
        golden(&script.replace('~', &"~".repeat(bytes))).await;
    }
}

/// Members that sort like their numbers, each after `before`.
fn members(numbers: Range<u32>, before: &str) -> String {
    numbers.map(|number| format!("{before} {number:05} ")).collect()
}

fn items(reply: &str) -> BTreeSet<String> {
    reply.trim_matches(['[', ']']).split(", ").map(str::to_owned).collect()
}

#[tokio::test]
async fn keys_with_long_names_hold_long_elements() {
    let [a, b] = ["a", "b"].map(|last| "k".repeat((64 << 10) - 1) + last);
    let member = "m".repeat(5000);
    golden(&format!(
        "> ZADD {a} 1 {member}\n1\n> EXPIRE {a} 9\n1\n> RENAME {a} {b}\nOK\n> SCAN 0 TYPE zset\n[0, [{b}]]\n\
         > RANDOMKEY\n{b}\n> TTL {b}\n9\n> BZPOPMIN {a} {b} 0\n[{b}, {member}, 1]\n> KEYS *\n[]"
    ))
    .await;
}

#[tokio::test]
async fn hashes_reply_as_in_redis() {
    small_and_large(include_str!("testscripts/hash.txt")).await;
}

#[tokio::test]
async fn sets_reply_as_in_redis() {
    small_and_large(include_str!("testscripts/set.txt")).await;
}

#[tokio::test]
async fn lists_reply_as_in_redis() {
    small_and_large(include_str!("testscripts/list.txt")).await;
}

#[tokio::test]
async fn sorted_sets_reply_as_in_redis() {
    small_and_large(include_str!("testscripts/zset.txt")).await;
}

#[tokio::test]
async fn resp3_has_maps_sets_doubles_and_nested_pairs() {
    let db = &mut Db { resp3: true, ..empty_db() };
    let pair = |member: &'static str, score| Reply::array([Reply::bulk(member), Reply::Double(score)]);
    for (line, expected) in [
        ("HSET h a b", Reply::Integer(1)),
        ("HGETALL h", Reply::Map(vec![(Reply::bulk("a"), Reply::bulk("b"))])),
        ("SPOP s 1", Reply::Set(Vec::new())),
        ("ZADD z 1 a 2 b", Reply::Integer(2)),
        ("ZRANGE z 0 0 WITHSCORES", Reply::array([pair("a", 1.0)])),
        ("ZPOPMIN z", pair("a", 1.0)),
        ("ZPOPMIN z 1", Reply::array([pair("b", 2.0)])),
    ] {
        assert_eq!(dispatch::call(db, &words(line)).await, Ok(expected), "{line}");
    }
}

#[tokio::test]
async fn a_blocking_command_that_finds_nothing_waits_for_its_sources() {
    let db = &mut empty_db();
    for (line, sources, reply) in [
        ("BLPOP a b 2", "a b", Reply::NullArray),
        ("BLMPOP 2 2 a b LEFT", "a b", Reply::NullArray),
        ("BRPOPLPUSH a b 2", "a", Reply::Null),
        ("BZPOPMIN a b 2", "a b", Reply::NullArray),
        ("BZMPOP 2 1 a MAX COUNT 3", "a", Reply::NullArray),
    ] {
        assert_eq!(dispatch::call(db, &words(line)).await, Ok(reply), "{line}");
        let blocked = db.blocked.take().unwrap();
        assert_eq!((blocked.names, blocked.timeout), (words(sources), Some(Duration::from_secs(2))), "{line}");
    }
    assert!(!db.txn.has_writes());
}

#[tokio::test]
async fn changes_in_the_middle_of_a_long_list_match_a_vector() {
    let db = &mut empty_db();
    let mut rng = StdRng::seed_from_u64(1);
    let mut model: Vec<i32> = Vec::new();
    for step in 0..900 {
        let value = rng.random_range(0..60);
        let count = rng.random_range(-2..=2_i32);
        let mut found: Vec<_> = (0..model.len()).filter(|&index| model[index] == value).collect();
        if step > 300 && step % 3 == 0 {
            if count < 0 {
                found.reverse();
            }
            found.truncate(if count == 0 { usize::MAX } else { count.unsigned_abs() as usize });
            assert_eq!(run(db, &format!("LREM l {count} {value}")).await, found.len().to_string());
            model = (0..model.len()).filter(|index| !found.contains(index)).map(|index| model[index]).collect();
        } else if let Some(index) = found.first() {
            model.insert(index + 1, step % 61);
            run(db, &format!("LINSERT l AFTER {value} {}", step % 61)).await;
        } else {
            model.push(value);
            run(db, &format!("RPUSH l {value}")).await;
        }
        assert_eq!(run(db, "LRANGE l 0 -1").await, format!("{model:?}"), "step {step}");
    }
}

#[tokio::test]
async fn operands_are_combined_across_chunks() {
    let set = members(0..2048, "");
    let sorted = members(1..2500, "2");
    golden(&format!(
        "> SADD s {set}
        2048
        > ZADD z {sorted}
        2499
        > ZINTERCARD 2 z s
        2047
        > ZINTERCARD 2 z s LIMIT 1500
        1500
        > ZDIFF 2 s z
        [00000]
        > ZUNIONSTORE u 2 s z
        2500
        > ZCOUNT u 3 3
        2047
        > ZREMRANGEBYSCORE u 3 3
        2047
        > ZCARD u
        453"
    ))
    .await;
}

#[tokio::test]
async fn removing_most_of_a_huge_collection_keeps_the_rest_and_the_expiry() {
    let rows = Txn::default().limits().txn_mutations as u32 / 2;
    let list = members(0..rows + 2, "");
    let sorted = members(0..rows / 2 + 2, "0");
    let list = format!("RPUSH k {list}");
    let sorted = format!("ZADD k {sorted}");
    let last = rows / 2 + 1;
    for (fill, remove, read, rest) in [
        (&list, "LTRIM k 1 2", "LRANGE", "00001, 00002"),
        (&sorted, "ZREMRANGEBYRANK k 1 -2", "ZRANGE", &format!("00000, {last}")),
        (&sorted, &format!("ZREMRANGEBYLEX k (00000 ({last}"), "ZRANGE", &format!("00000, {last}")),
    ] {
        golden(&format!("> {fill}\n*\n> EXPIRE k 9\n1\n> {remove}\n*\n> {read} k 0 -1\n[{rest}]\n> TTL k\n9")).await;
    }
}

#[tokio::test]
async fn samples_reach_every_member_and_pops_return_each_once() {
    let db = &mut empty_db();
    run(db, &format!("SADD s {}", members(0..700, ""))).await;
    let all = items(&run(db, "SMEMBERS s").await);
    assert_eq!(items(&run(db, "SRANDMEMBER s 699").await).intersection(&all).count(), 699);
    assert_eq!(items(&run(db, "SRANDMEMBER s -30000").await), all);
    assert!(run(db, "SRANDMEMBER s -9223372036854775807").await.starts_with("ERR the command needs over"));
    let mut popped = BTreeSet::new();
    for _ in 0..100 {
        popped.extend(items(&run(db, "SPOP s 7").await));
    }
    assert_eq!(popped, all);
}
