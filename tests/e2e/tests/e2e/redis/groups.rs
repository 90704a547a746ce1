//! Consumer groups: waiting members, their rows, and a large number of pending entries.

use std::time::Instant;

use drover_testkit::Cluster;

use super::blocking::{block, next};
use super::collections::{nth_row, wait_rows};
use super::forwarding::{self, make_busy};
use super::*;
use crate::cli::Cli;
use crate::watch_service::metric;

/// Adds entries, and leaves them pending in the group `g`. The consumer `b` has the last 200, and `a` the others.
async fn fill(client: &mut Client, key: &str, count: usize) {
    const ADD: &str = "for id = tonumber(ARGV[1]), tonumber(ARGV[2]) do redis.call('XADD', KEYS[1], id, 'f', 'v') end";
    assert_eq!(text(client, &format!("XGROUP CREATE {key} g 0 MKSTREAM")).await, "OK");
    let parts = (0..count - 200).step_by(5_000).map(|start| ("a", start, (start + 5_000).min(count - 200)));
    for (consumer, start, end) in parts.chain([("b", count - 200, count)]) {
        let added = client.call(["EVAL", ADD, "1", key, &(start + 1).to_string(), &end.to_string()]).await;
        assert_eq!(show(&added.unwrap()), "nil");
        let read = text(client, &format!("XREADGROUP GROUP g {consumer} STREAMS {key} >")).await;
        assert_eq!(read.matches("[f, v]").count(), end - start);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_group_serves_one_waiter_and_the_others_learn_when_it_ends() {
    let redis = forwarding::start(Cluster::builder()).await;
    for (key, node, is_busy) in [("same", 1, false), ("other", 3, false), ("busy", 2, true)] {
        let client = &mut redis.client(node).await;
        for (group, id) in [("ahead", 9), ("g", 0), ("h", 0)] {
            assert_eq!(text(client, &format!("XGROUP CREATE {key} {group} {id} MKSTREAM")).await, "OK");
        }
        let lines = ["ahead a", "g a", "g b", "g c", "h a"]
            .map(|who| format!("XREADGROUP GROUP {who} BLOCK 0 STREAMS {key} >"));
        let [ahead, first, second, third, other] = &mut block(&redis, lines.each_ref().map(String::as_str)).await;
        let entry = |id| format!("[[{key}, [[{id}-0, [f, v]]]]]");
        for (line, waiters, expected) in [
            (format!("XADD {key} 1 f v"), vec![first, other], entry(1)),
            (format!("XGROUP SETID {key} g 0"), vec![second], entry(1)),
            (format!("XGROUP DESTROY {key} g"), vec![third], "NOGROUP".to_owned()),
            (format!("DEL {key}"), vec![ahead], "UNBLOCKED".to_owned()),
        ] {
            if is_busy {
                make_busy(&redis, key).await;
            }
            call(client, &line).await;
            for waiter in waiters {
                let reply = next(waiter).await;
                assert!(reply.starts_with(&expected), "{line}: {reply}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_survive_a_move_a_merge_and_a_restore_and_their_rows_are_swept() {
    const ALL: &str = "XINFO STREAM s FULL COUNT 0";
    let (source, target) = tokio::join!(Redis::single(), Redis::single());
    let client = &mut source.client(1).await;
    let churn = source.churn().await;
    fill(client, "s", 1_001).await;
    let middle = nth_row(&source, "s", 1_500).await;
    let home = churn.split(&middle).await.unwrap();
    churn.place(&middle, *churn.groups.iter().find(|group| **group != home).unwrap()).await.unwrap();
    assert_eq!(pipeline(client, "XACK s g 1; XDEL s 1").await, "1; 1");
    let expected = text(client, ALL).await;
    churn.merge(&middle).await.unwrap();
    let repository = source.cluster.dir().join("backups");
    for (redis, verb) in [(&source, "backup create"), (&target, "restore")] {
        Cli::of(&redis.cluster).text(&format!("{verb} {} --timeout 60s", repository.display())).await;
    }
    target.wait_serving().await;
    let client = &mut target.client(1).await;
    assert_eq!(text(client, ALL).await, expected);

    for (line, rows) in [
        ("RENAME s t", 1_001 + 6 + 3 * 1_000),
        ("XGROUP DELCONSUMER t g a", 1_001 + 5 + 3 * 200),
        ("XTRIM t MAXLEN 0", 1 + 5 + 3 * 200),
        ("XGROUP DESTROY t g", 1),
    ] {
        call(client, line).await;
        wait_rows(&target, rows).await;
    }
    // A new stream does not inherit the rows that a blind write has left.
    let replies = pipeline(&mut source.client(1).await, "SET s v; DEL s; XADD s 1 f v; XINFO GROUPS s; FLUSHDB").await;
    assert_eq!(replies, "OK; 1; 1-0; []; OK");
    wait_rows(&source, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_million_pending_entries_cost_a_call_no_more_requests_than_ten_thousand() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    fill(client, "few", 10_000).await;
    fill(client, "many", 1_000_000).await;
    let requests = async || metric(&redis.cluster, "drover_request_seconds_count").await;
    for line in [
        "XADD $ 2000000 f v",
        "XREADGROUP GROUP g b STREAMS $ >",
        "XREADGROUP GROUP g b COUNT 10 STREAMS $ 0",
        "XACK $ g 1 5000 2000000",
        "XPENDING $ g",
        "XPENDING $ g - + 10 b",
        "XPENDING $ g IDLE 1 - + 10",
        "XPENDING $ g IDLE 86400000 - + 10",
        "XPENDING $ g IDLE 86400000 - + 10 a",
        "XCLAIM $ g c 0 7000",
        "XAUTOCLAIM $ g c 0 0",
        "XAUTOCLAIM $ g c 86400000 0",
        "XINFO GROUPS $",
        "XINFO CONSUMERS $ g",
        "XINFO STREAM $ FULL",
        "XGROUP DELCONSUMER $ g b",
        "XGROUP DELCONSUMER $ g a",
        "XGROUP DESTROY $ g",
    ] {
        let mut costs = Vec::new();
        for key in ["few", "many"] {
            let before = requests().await;
            let started = Instant::now();
            let reply = call(client, &line.replace('$', key)).await;
            assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
            costs.push((started.elapsed(), requests().await - before));
        }
        println!("{line}: {costs:?}");
        // The sweeper sends requests too.
        assert!(costs[0].1 > 0.0 && costs[1].1 <= costs[0].1 + 40.0, "{line}: {costs:?}");
    }
}
