//! Keyspace notifications. `differential` compares the events of each command with Valkey's.

use std::time::Duration;

use drover_resp::Client;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{End, GroupId, Interval, NodeId};
use futures::future::join_all;

use super::blocking::{block, last, next};
use super::{Redis, TIMEOUT, dial, head_key, pipeline, text};
use crate::cli::Cli;
use crate::recovery::{apply_and_start, attach, layout, plan};

const SET: &str = "CONFIG SET notify-keyspace-events";

async fn subscribe(redis: &Redis, node: u64) -> Client {
    let mut client = redis.client(node).await;
    assert_eq!(text(&mut client, "PSUBSCRIBE *").await, "[psubscribe, *, 1]");
    client
}

/// The channel and the payload of the next message.
async fn message(subscriber: &mut Client) -> String {
    let shown = next(subscriber).await;
    let fields = shown.strip_prefix("[pmessage, *, ").and_then(|rest| rest.strip_suffix(']'));
    fields.unwrap_or_else(|| panic!("{shown}")).replacen(", ", " ", 1)
}

/// All messages so far in the publisher's database.
pub async fn drain(publisher: &mut Client, subscriber: &mut Client) -> Vec<String> {
    text(publisher, "PUBLISH the end").await;
    let mut messages = Vec::new();
    loop {
        match message(subscriber).await {
            end if end == "the end" => return messages,
            other => messages.push(other),
        }
    }
}

async fn expect(client: &mut Client, subscriber: &mut Client, commands: &str, events: &str) {
    pipeline(client, commands).await;
    assert_eq!(drain(client, subscriber).await.join("; ").replace("__keyevent@0__:", ""), events, "{commands}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_of_a_write_notifies_if_it_commits() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let subscriber = &mut subscribe(&redis, 1).await;
    let _waiters = block(&redis, ["BLMOVE q r LEFT RIGHT 0"]).await;
    for (commands, events) in [
        ("SET a 1; CONFIG SET notify-keyspace-events EA", ""),
        ("SET a 1", "set a"),
        ("SET a 1 PXAT 1", "expired a"),
        ("SET a 1 EX 900; SET b 2", "set a; expire a; set b"),
        ("LPUSH a x; SET a 2 NX; DEL b none a b", "del b; del a"),
        ("RPUSH q x", "rpush q; rpush r; lpop q; del q"),
        ("MULTI; INCR n; SELECT 0; RENAME n m; EXEC", "incrby n; rename_from n; rename_to m"),
        ("EVAL redis.call('sadd','s',1)redis.call('select',0)redis.call('spop','s') 0", "sadd s; spop s; del s"),
        ("EVAL redis.call('incr','m')redis.call('select',1) 0", ""),
        ("MULTI; INCR m; COPY m n DB 1; EXEC", ""),
        ("CONFIG SET notify-keyspace-events KEn; MSET m 1 n 1", "__keyspace@0__:n new; new n"),
        ("CONFIG SET notify-keyspace-events Ex; SELECT 3; SET gone 1 PX 900000; PEXPIRE gone 0", ""),
    ] {
        expect(client, subscriber, commands, events).await;
    }
    text(client, "SET brief 1 PX 100").await;
    assert_eq!(message(subscriber).await, "__keyevent@3__:expired brief");
    assert!(text(client, "EVAL return(redis.call('info')) 0").await.contains("redis_version:7.0.15\r\n"));
    // StackExchange.Redis selects its database again after a command that it does not know.
    assert_eq!(last(client, "MULTI; INCR n; SELECT 3; GET n; EXEC").await, "[1, OK, 1]");
}

/// Sends the commands of Spring Session's `ConfigureNotifyKeyspaceEventsAction` and `RedisSessionExpirationPolicy`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn spring_session_hears_of_its_own_sessions_only() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let cli = Cli::of(&redis.cluster);
    let root = &mut redis.client(1).await;
    cli.text("role create app --keyspace redis --read spring: --write spring:").await;
    cli.text("user create app --role app").await;
    let connect = async || dial(&redis.cluster.certs().dialer(Some("app")), &redis.address(1)).await;
    let [app, listener] = &mut [connect().await, connect().await];
    assert!(text(app, &format!("{SET} Egx")).await.starts_with("NOPERM"));
    assert_eq!([text(root, &format!("{SET} xgE")).await, text(app, &format!("{SET} Egx")).await], ["OK", "OK"]);
    assert_eq!(text(app, "CONFIG GET notify-keyspace-events").await, "[notify-keyspace-events, gxE]");
    assert!(text(app, "PUBLISH __keyevent@0__:del spring:forged").await.starts_with("NOPERM"));
    let subscriptions = "SUBSCRIBE __keyevent@0__:del; SUBSCRIBE __keyevent@0__:expired; PSUBSCRIBE __key*@1__:*";
    assert!(last(listener, subscriptions).await.ends_with("3]"));
    pipeline(root, "SET secret 1; DEL secret; SET secret 1 PX 1; SELECT 1; SET spring:far 1 PX 1").await;
    let key = "spring:session:sessions:expires:1";
    for (end, event) in [(format!("DEL {key}"), "del"), (format!("EXPIRE {key} 1"), "expired")] {
        app.call(["APPEND", key, ""]).await.unwrap();
        assert_eq!(pipeline(app, &format!("EXPIRE {key} 1800; {end}")).await, "1; 1");
        assert_eq!(next(listener).await, format!("[message, __keyevent@0__:{event}, {key}]"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn each_expiry_is_reported_once_and_before_its_key_returns_while_ranges_move() {
    let redis = Redis::start(Cluster::builder().nodes(3).data_groups(2)).await;
    let mut subscribers = [subscribe(&redis, 1).await, subscribe(&redis, 2).await];
    assert_eq!(text(&mut redis.client(3).await, &format!("{SET} Exn")).await, "OK");
    let churning = redis.churn().await.start(&[b"\0\0n".to_vec(), b"\0\0y".to_vec()]);
    let contend = async |node| {
        let mut client = redis.client(node).await;
        let mut taken = 0;
        while taken < 20 {
            let command = format!("EVAL return(redis.call('set',KEYS[1],1,'nx','px',{})) 1 lock", 1 + 10 * taken);
            taken += usize::from(text(&mut client, &command).await == "OK");
            tokio::time::sleep(Duration::from_millis(100 * node)).await;
        }
    };
    join_all([1, 2, 3].map(contend)).await;
    churning.finish().await;
    for subscriber in &mut subscribers {
        for event in ["new", "expired"].repeat(60) {
            assert_eq!(message(subscriber).await, format!("__keyevent@0__:{event} lock"));
        }
    }
    expect(&mut redis.client(3).await, &mut subscribers[0], "PING", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn timers_cover_older_keys_survive_a_crash_and_end_with_their_keys() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let long = "k".repeat(5_000);
    let mut names: Vec<_> = (0..600).map(|number| format!("old{number}")).chain([long]).collect();
    pipeline(client, &format!("{SET} Ex; SET unseen 1 EX 30; {SET} E; DEL unseen")).await;
    pipeline(client, &names.iter().map(|name| format!("SET {name} 1 EX 31")).collect::<Vec<_>>().join(";")).await;
    pipeline(client, &format!("{SET} Ex; SETEX a 25 1; SETEX b 25 1; SETEX c 25 1; SETEX d 31 1")).await;
    pipeline(client, "PERSIST a; SET b 2; EXPIRE c 900; RENAME d e; SELECT 1; SETEX f 25 1; FLUSHDB").await;
    redis.cluster.node(NodeId(1)).restart().unwrap();
    redis.wait_serving().await;
    let subscriber = &mut subscribe(&redis, 1).await;
    let mut expired = Vec::new();
    names.push("e".to_owned());
    for _ in &names {
        expired.push(message(subscriber).await.replace("__keyevent@0__:expired ", ""));
    }
    names.sort();
    expired.sort();
    assert_eq!(expired, names);
    expect(&mut redis.client(1).await, subscriber, "SET e 1", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_rows_have_these_bytes_and_there_are_none_while_off() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let native = redis.native().await;
    let mut watch = native
        .watch(drover_client::WatchQuery::new(Interval::new("", End::Key("\0\0y".into())).unwrap()))
        .await
        .unwrap();
    pipeline(client, &format!("SET a 1 EX 900; DEL a; {SET} K$x; SET k 1 PXAT {}", 1_u64 << 42)).await;
    let mut rows = Vec::new();
    while rows.len() < 4 {
        let events = watch.next().await.unwrap().events.into_iter();
        rows.extend(events.map(|event| (event.key.to_vec(), event.version.unwrap().value.to_vec())));
    }
    let (flags, epoch) = rows[0].1.split_at(2);
    let at = b"\0\0\x04\0\0\0\0\0";
    let id = 0xb997e0ecd5bd1692335093f2d904d8ef_u128.to_be_bytes();
    assert_eq!([&rows[0].0[..], flags, &rows[1].1], [&b"\0\0n"[..], b"\x08\x42", b"\x40\x03setk"]);
    assert_eq!(rows[2], ([&b"\0\0x"[..], epoch, b"k", &id].concat(), at.to_vec()));
    assert_eq!(rows[3], ([&b"\0\0x"[..], epoch, b"t", at, &id].concat(), b"k".to_vec()));
    text(client, &format!("{SET} K")).await;
    let mut deleted = Vec::<Vec<u8>>::new();
    while deleted != [rows[2].0.clone(), rows[3].0.clone()] {
        let batch = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        deleted.extend(batch.events.iter().filter(|event| event.version.is_none()).map(|event| event.key.to_vec()));
        deleted.truncate(2);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_revert_restores_and_cancels_expiries() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let subscriber = &mut subscribe(&redis, 1).await;
    pipeline(client, &format!("{SET} Ex; SETEX restored 20 1")).await;
    let to = redis.native().await.now().await.unwrap();
    pipeline(client, "FLUSHALL; SETEX undone 15 1").await;
    let until = redis.native().await.now().await.unwrap();
    Cli::of(&redis.cluster).json(&format!("revert --keyspace redis --yes --all --to {to} --until {until}")).await;
    assert_eq!(message(subscriber).await, "__keyevent@0__:expired restored");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_setting_is_restored_and_dropped_with_database_0() {
    let (source, target) = tokio::join!(Redis::single(), Redis::start(Cluster::builder().nodes(2).data_groups(1)));
    pipeline(&mut source.client(1).await, &format!("{SET} E$x; SETEX restored 40 1")).await;
    let repository = source.cluster.dir().join("backups");
    for (redis, verb) in [(&source, "backup create"), (&target, "restore")] {
        Cli::of(&redis.cluster).text(&format!("{verb} {} --timeout 60s", repository.display())).await;
    }
    target.wait_serving().await;
    let client = &mut target.client(2).await;
    let subscriber = &mut subscribe(&target, 1).await;
    expect(client, subscriber, "SET a 1", "set a").await;
    assert_eq!(message(subscriber).await, "__keyevent@0__:expired restored");

    let native = target.cluster.client().await.unwrap();
    native.detach_keyspace("redis", "test").await.unwrap();
    native.drop_keyspace("redis", "test").await.unwrap();
    for node in [1, 2] {
        wait_for_match!("a new database 0", TIMEOUT, text(&mut target.client(node).await, "EXISTS a").await,
            found if found == "0");
    }
    let client = &mut target.client(2).await;
    let subscriber = &mut subscribe(&target, 1).await;
    expect(client, subscriber, "SET a 1", "").await;
    expect(client, subscriber, &format!("{SET} E$x; SET b 1"), "set b").await;
    let events = native.audit_events(1000).await.unwrap();
    assert_eq!(events.iter().filter(|event| event.action == "config-set").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_key_expires_with_an_event_after_a_recovery_that_loses_its_timer() {
    let redis = Redis::start(layout([&[1], &[2], &[1]])).await;
    let churn = redis.churn().await;
    assert_eq!(churn.split(&head_key("a")).await.unwrap(), GroupId(3));
    for key in [b"\0\0x", b"\0\0y"] {
        churn.split(key).await.unwrap();
    }
    churn.place(b"\0\0x", GroupId(2)).await.unwrap();
    assert_eq!(pipeline(&mut redis.client(1).await, &format!("{SET} Ex; SETEX kept 40 1")).await, "OK; OK");
    redis.cluster.wait_unlocked(TIMEOUT).await.unwrap();
    redis.cluster.kill_all().unwrap();
    apply_and_start(&redis.cluster, &plan(&redis.cluster, &[1]).await).await;
    attach(&redis.cluster, "redis").await;
    redis.wait_serving().await;
    assert_eq!(message(&mut subscribe(&redis, 1).await).await, "__keyevent@0__:expired kept");
}
