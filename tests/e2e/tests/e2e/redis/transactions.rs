//! `MULTI`, `EXEC` and `WATCH`.

use drover_guards::Place;
use drover_resp::Client;
use futures::future::join_all;

use super::batches::{UNSENT, assert_waits, hold, release, reply, send, wait_expired};
use super::{Redis, head_key, pipeline, show, text};

/// Whether the client's watched keys let a transaction run.
pub async fn commits(client: &mut Client) -> bool {
    match pipeline(client, "MULTI; SET result 1; EXEC").await.as_str() {
        "OK; QUEUED; [OK]" => true,
        "OK; QUEUED; nil" => false,
        other => panic!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_command_keeps_the_others_but_a_refused_one_discards_them() {
    let redis = Redis::single().await;
    let mut client = redis.client(1).await;
    let replies = pipeline(&mut client, "MULTI; INCR n; LPOP n; CLIENT SETNAME me; BLPOP none 0; INCR n; EXEC").await;
    assert!(replies.contains("[1, WRONGTYPE") && replies.ends_with(", OK, nil, 2]"), "{replies}");
    for refused in ["GET", "GEOPOS n", "SELECT 1", "FLUSHDB", "SUBSCRIBE news"] {
        let replies = pipeline(&mut client, &format!("MULTI; INCR n; {refused}; INCR n; EXEC; GET n")).await;
        assert!(
            replies.ends_with("QUEUED; EXECABORT Transaction discarded because of previous errors.; 2"),
            "{replies}"
        );
    }
    assert_eq!(pipeline(&mut client, "MULTI; INCR n; DISCARD; MULTI; EXEC; GET n").await, "OK; QUEUED; OK; OK; []; 2");

    let value = "v".repeat(1 << 20);
    // A large transaction must not be limited to the budget of small requests.
    client.call(["SET", "medium", &value[..200_000]]).await.unwrap();
    let replies = pipeline(&mut client, &format!("MULTI; {} EXEC", "GET medium;".repeat(80))).await;
    assert!(replies.ends_with("v]"), "{replies}");

    assert_eq!(text(&mut client, "MULTI").await, "OK");
    let replies = client.pipeline([["SET", "n", &value]; 65]).await.unwrap();
    assert!(replies.iter().any(|reply| show(reply).contains("exceeds 64 MiB")), "{replies:?}");
    assert!(pipeline(&mut client, "EXEC; GET n").await.ends_with("previous errors.; 2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_sees_every_change_and_nothing_else() {
    let redis = Redis::single().await;
    let mut watcher = redis.client(1).await;
    let mut other = redis.client(1).await;
    let large = format!("HSET k large {} f 1", "v".repeat(4096));
    for (before, between, is_change) in [
        ("SET k 1", "SET k 1", true),
        ("SET k 1", "DEL k", true),
        ("SET k 1", "EXPIRE k 600", true),
        ("SET k 1", "FLUSHDB", true),
        ("DEL k", "SET k 1; PING; DEL k", true),
        ("DEL k", "MULTI; RPUSH k 1; LPOP k; EXEC", true),
        (large.as_str(), "HSET k f 2", true),
        ("SET k 1", "GET k; SETNX k 2; LPUSH k 2; SET other 2", false),
        ("SET k 1; DEL k", "DEL k; LPOP k; SET k 1 XX", false),
    ] {
        pipeline(&mut watcher, &format!("DEL k; {before}; WATCH k")).await;
        pipeline(&mut other, between).await;
        assert_eq!(text(&mut watcher, "WATCH k").await, "OK");
        assert_eq!(commits(&mut watcher).await, !is_change, "{between}");
        assert!(commits(&mut watcher).await);
    }

    // On a slow machine, the key can expire before it is watched.
    while pipeline(&mut watcher, "SET k 1 PX 200; WATCH k; EXISTS k").await != "OK; OK; 1" {
        text(&mut watcher, "UNWATCH").await;
    }
    wait_expired(&mut other, "k").await;
    assert!(!commits(&mut watcher).await);
    assert_eq!(text(&mut watcher, &format!("WATCH k {}", "k".repeat(5000))).await, "OK");
    assert!(commits(&mut watcher).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_sees_a_write_in_the_same_batch() {
    let redis = Redis::single().await;
    let mut one = redis.client(1).await;
    let mut two = redis.client(1).await;
    let _first = hold(&redis, UNSENT, "INCR hot").await;
    for client in [&mut one, &mut two] {
        pipeline(client, "WATCH k; MULTI; INCR hot; INCR k; DEL k").await;
        send(client, "EXEC").await;
    }
    assert_waits(&mut two).await;
    release(&redis);
    let mut replies = [reply(&mut one).await, reply(&mut two).await];
    replies.sort();
    assert_eq!(replies, ["[2, 1, 1]", "nil"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_write_in_flight_is_either_read_after_watch_or_seen_by_it() {
    let redis = Redis::single().await;
    let mut watcher = redis.client(1).await;
    let mut writer = hold(&redis, Place::WriteTimestamped.into(), "SET k new").await;
    let finish = async {
        assert_waits(&mut writer).await;
        release(&redis);
        assert_eq!(reply(&mut writer).await, "OK");
    };
    let (read, ()) = tokio::join!(pipeline(&mut watcher, "WATCH k; GET k"), finish);
    assert_eq!(commits(&mut watcher).await, read == "OK; new", "{read}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn optimistic_updates_across_groups_lose_nothing() {
    let redis = Redis::single().await;
    let churn = redis.churn().await;
    let groups = redis.cluster.data_groups();
    let owner = churn.split(&head_key("z")).await.unwrap();
    churn.place(&head_key("z"), groups.into_iter().find(|group| *group != owner).unwrap()).await.unwrap();
    assert_eq!(text(&mut redis.client(1).await, "SET a 0").await, "OK");
    let update = async |_| {
        let mut client = redis.client(1).await;
        let mut done = 0;
        while done < 5 {
            assert_eq!(text(&mut client, "WATCH a").await, "OK");
            let next = text(&mut client, "GET a").await.parse::<u32>().unwrap() + 1;
            let replies = pipeline(&mut client, &format!("MULTI; SET a {next}; INCR z; EXEC")).await;
            if !replies.ends_with("nil") {
                assert!(replies.ends_with(&format!("[OK, {next}]")), "{replies}");
                done += 1;
            }
        }
    };
    join_all((0..4).map(update)).await;
    assert_eq!(text(&mut redis.client(1).await, "MGET a z").await, "[20, 20]");
}
