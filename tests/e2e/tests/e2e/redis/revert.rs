//! Redis keys in `drover objects`, `history` and `revert`.

use std::sync::atomic::{AtomicBool, Ordering};

use drover_resp::Client;
use drover_testkit::Cluster;
use drover_types::NodeId;
use drover_wire::proto::v1::RevertObjectsRequest;

use super::collections::{fill, items, member, wait_rows};
use super::{Redis, call, pipeline, show, text};
use crate::cli::Cli;

const STATE: &str = "GET greeting; PEXPIRETIME greeting; LRANGE jobs 0 -1; PEXPIRETIME jobs; HGETALL hash; BITCOUNT bits; \
                     ZRANGE due 0 -1 WITHSCORES; XINFO STREAM events FULL; SELECT 1; GET other; SELECT 0";

/// The counts that are not zero.
async fn revert(cli: &Cli, arguments: &str) -> String {
    let report = cli.json(&format!("revert --keyspace redis --yes --timeout 1m {arguments}")).await;
    let names = ["created", "replaced", "deleted", "unchanged", "kept", "newer", "lost"];
    let counts = names.iter().filter(|name| report[name] != 0).map(|name| format!("{} {name}", report[name]));
    counts.collect::<Vec<_>>().join(", ")
}

async fn write_each_type(client: &mut Client) {
    fill(client, "RPUSH jobs", "", 1_100).await;
    let commands = format!(
        "SET greeting hello EX 9999; LPOP jobs; EXPIRE jobs 9999; HSET hash field {}; SETBIT bits 80000 1; \
         ZADD due 2 a 1.5 b; XADD events 1 f v; XGROUP CREATE events g 0; XREADGROUP GROUP g c STREAMS events >; \
         SELECT 1; SET other 1; SELECT 0",
        "v".repeat(200_000)
    );
    assert!(!pipeline(client, &commands).await.contains("ERR"));
}

/// Hazard H76.
#[tokio::test(flavor = "multi_thread")]
async fn a_flush_is_undone_from_history_and_from_a_backup_while_a_client_writes() {
    let redis = Redis::single().await;
    let directory = tempfile::tempdir().unwrap();
    let cli = Cli::of(&redis.cluster);
    let native = redis.native().await;
    let client = &mut redis.client(1).await;
    let worker = &mut redis.client(1).await;
    let writer = &mut redis.client(1).await;
    write_each_type(client).await;
    pipeline(client, &format!("SET busy -9; SET gone 1; RPUSH awaited job; SET {} 1", "k".repeat(5_000))).await;
    let before = pipeline(client, STATE).await;
    let to = native.now().await.unwrap();
    let repository = format!("{} --timeout 1m", directory.path().display());
    cli.text(&format!("backup create {repository}")).await;
    for suffix in ["", "-1"] {
        cli.text(&format!("restore {repository} --keyspace redis{suffix} --to-keyspace old{suffix}")).await;
    }

    for source in [&format!("--to {to}"), "--from-keyspace old"] {
        assert_eq!(text(client, "FLUSHALL").await, "OK");
        let arguments = format!("--all --all-databases {source} --until {}", native.now().await.unwrap());
        pipeline(client, "SET busy 0; SET gone 2; DEL gone").await;
        worker.send(["BLPOP", "awaited", "60"]).await.unwrap();
        let is_done = AtomicBool::new(false);
        let writing = async {
            for count in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                assert_eq!(text(writer, "INCR busy").await, count.to_string());
                let length = text(writer, "LLEN jobs").await;
                assert!(length == "0" || length == "1099", "a client saw a part of the list: {length}");
            }
        };
        tokio::join!(writing, async {
            assert_eq!(revert(&cli, &arguments).await, "9 created, 2 newer");
            is_done.store(true, Ordering::Relaxed);
        });
        assert_eq!(show(&worker.receive().await.unwrap()), "[awaited, job]");
        assert!(pipeline(client, STATE).await == before);
        assert_eq!(revert(&cli, &arguments).await, "8 unchanged, 3 newer");
        assert_eq!(revert(&cli, &format!("--key busy --as busy.old {source}")).await, "1 created");
        assert_eq!(pipeline(client, "GET busy.old; GET gone").await, "-9; nil");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_shown_by_type_and_only_a_revert_with_an_end_overwrites_them() {
    let redis = Redis::single().await;
    let cli = Cli::of(&redis.cluster);
    let native = redis.native().await;
    let client = &mut redis.client(1).await;
    write_each_type(client).await;
    let run = async |line: &str| cli.text(&format!("{line} --keyspace redis")).await;
    assert_eq!(run("objects list --limit 2").await, "bits\tstring\tlength=10001\ndue\tzset\tlength=2\n");
    assert_eq!(run("objects show due").await, "due\tzset\tlength=2\nb\t1.5\na\t2\n");
    assert!(run("objects show events").await.ends_with("\n1-0\tf=v\n"));
    let jobs = (0..1_099).map(|index| format!("{index}\t{}", member(index + 1)));
    assert!(run("objects show jobs").await.lines().skip(1).eq(jobs));

    let to = native.now().await.unwrap();
    pipeline(client, "SET greeting wrong; LSET jobs -1 wrong; SET added 1; XTRIM events MAXLEN 0").await;
    let until = native.now().await.unwrap();
    assert_eq!(text(client, "XACK events g 1").await, "1");
    assert_eq!(revert(&cli, &format!("--all --to {to}")).await, "4 kept");
    assert_eq!(revert(&cli, &format!("--all --to {to} --until {until}")).await, "2 replaced, 1 deleted, 1 newer");
    assert_eq!(pipeline(client, "LINDEX jobs -1; GET added; XLEN events").await, member(1_099) + "; nil; 0");
    let acknowledged = format!("--key events --to {until} --until {}", native.now().await.unwrap());
    assert_eq!(revert(&cli, &acknowledged).await, "1 replaced");
    assert_eq!(text(client, "XACK events g 1").await, "1");
    let history = cli.objects("history greeting --keyspace redis").await;
    assert_eq!(history.iter().map(|version| &version["value"]).collect::<Vec<_>>(), ["hello", "wrong", "hello"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_backlog_returns_whole_although_the_sweeper_visits_its_draft_and_the_node_restarts() {
    const JOBS: usize = 100_000;
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let native = redis.native().await;
    let client = &mut redis.client(1).await;
    let job = |number| member(number).repeat(171);
    for start in (0..JOBS).step_by(250) {
        call(client, &format!("RPUSH jobs {}", (start..start + 250).map(job).collect::<Vec<_>>().join(" "))).await;
    }
    let to = native.now().await.unwrap();
    text(client, "FLUSHALL").await;
    let keyspace = "redis".to_owned();
    let until = native.now().await.unwrap().raw();
    let request = RevertObjectsRequest { keyspace, to: to.raw(), until, ..Default::default() };
    assert_eq!(native.revert_objects(&request).await.unwrap().objects, []);
    assert_eq!(pipeline(client, "SET a 1; FLUSHALL; DBSIZE").await, "OK; OK; 0");
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    redis.cluster.node(NodeId(1)).restart().unwrap();
    redis.wait_serving().await;

    assert_eq!(revert(&Cli::of(&redis.cluster), &format!("--all --to {to}")).await, "1 created");
    wait_rows(&redis, JOBS as u64 + 1).await;
    let client = &mut redis.client(1).await;
    for start in (0..JOBS).step_by(1_000) {
        let found = items(call(client, &format!("LRANGE jobs {start} {}", start + 999)).await);
        assert!(found.iter().map(show).eq((start..start + 1_000).map(job)));
    }
}
