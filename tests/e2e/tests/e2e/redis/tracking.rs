//! `CLIENT TRACKING`. `auth::redis` tests its grants, and `programs::caches` runs real clients.

use std::time::Duration;

use drover_resp::{Client, Reply};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::valkey::ReferenceValkey;
use drover_types::{GroupId, NodeId};
use tokio::time::timeout;

use super::blocking::{last, next, send};
use super::{Redis, head_key, pipeline, show, text};
use crate::cli::Cli;
use crate::port::with_all_ports;
use crate::upgrade::mixed::{self, NEW, OLD};

const FLUSH: &str = "[invalidate, nil]";
/// What rueidis 1.0.76 sends when it connects, and for a cached read. valkey-go is its fork.
const RUEIDIS_SETUP: &str =
    "HELLO 3; CLIENT TRACKING ON OPTIN; CLIENT SETINFO LIB-NAME rueidis; CLIENT SETINFO LIB-VER 1.0.76";
const RUEIDIS_READ: &str = "CLIENT CACHING YES; MULTI; PTTL k; GET k; EXEC";

/// Pipelines of the tracking connection, and after `>` of another one.
const SCENARIO: &str = "\
    > MSET k 1 ka 1 kb 1 other 1
    MGET k ka kmissing other; HGET kb wrongtype
    > MSET k 2 kb 2 kmissing 2 other 2 kunread 2
    > DEL k ka
    CLIENT CACHING YES; MULTI; PTTL k; GET k; EXEC; GET ka
    > MSET k 3 ka 3
    CLIENT CACHING YES; GET k; GET ka; CLIENT CACHING NO; GET kb; GET other
    > MSET k 4 ka 4 kb 4 other 4
    CLIENT CACHING YES; EVAL return(redis.call('GET','k')) 1 k
    > SETNX k 5; INCR k
    EVAL redis.call('SET','klock',1,'NX')return(redis.call('GET','klock')) 1 klock
    > DEL klock
    CLIENT CACHING YES; EXISTS kown khash
    SET kown 1
    HSET khash field 1
    CLIENT TRACKINGINFO";
const OPTIONS: [&str; 16] = [
    "",
    "maybe",
    "ON PREFIX a",
    "ON OPTIN OPTOUT",
    "ON BCAST OPTIN",
    "ON REDIRECT 99999",
    "ON REDIRECT",
    "ON OPTIN NOLOOP",
    "ON OPTOUT",
    "ON BCAST",
    "OFF",
    "ON BCAST PREFIX ab PREFIX a",
    "ON BCAST PREFIX b PREFIX a",
    "ON BCAST PREFIX bc",
    "ON BCAST",
    "OFF",
];

/// Runs a pipeline, and sets aside the messages that arrive among its replies.
async fn run(client: &mut Client, lines: &str, messages: &mut Vec<String>) -> Vec<Reply> {
    let mut received = client.pipeline(lines.split(';').map(str::split_whitespace)).await.unwrap();
    while let Some(at) = received.iter().position(|reply| matches!(reply, Reply::Push(_))) {
        messages.push(show(&received.remove(at)));
        received.push(client.receive().await.unwrap());
    }
    received
}

async fn tracker(redis: &Redis, node: u64, options: &str) -> Client {
    let mut client = redis.client(node).await;
    assert_eq!(last(&mut client, &format!("HELLO 3; CLIENT TRACKING ON {options}")).await, "OK");
    client
}

/// Subscribes in RESP2, and returns the option that redirects there.
async fn listen(target: &mut Client) -> String {
    let id = text(target, "CLIENT ID").await;
    text(target, "SUBSCRIBE __redis__:invalidate").await;
    format!("REDIRECT {id}")
}

/// The replies and invalidations of each line of [`SCENARIO`].
async fn transcript([near, far]: [String; 2], options: &str, redirects: bool) -> Vec<String> {
    let connect = async |address: &str| Client::connect(address).await.unwrap();
    let [client, writer, target] = &mut [connect(&near).await, connect(&far).await, connect(&far).await];
    let (hello, redirect) = if redirects { (2, listen(target).await) } else { (3, String::new()) };
    assert_eq!(last(client, &format!("FLUSHALL; HELLO {hello}; CLIENT TRACKING ON {options} {redirect}")).await, "OK");
    let mut lines = Vec::new();
    let target_id = format!("Integer({})", text(client, "CLIENT GETREDIR").await);
    for line in SCENARIO.lines().map(str::trim) {
        let mut messages = Vec::new();
        let sender = if line.starts_with('>') { &mut *writer } else { &mut *client };
        let replies = format!("{:?}", run(sender, line.trim_start_matches('>'), &mut messages).await);
        // Invalidations arrive in order, so that of a last write shows that no other is coming.
        run(client, "CLIENT CACHING YES; GET kend", &mut messages).await;
        // After its reply, a read may repeat an invalidation that overtook it. That ends before the next command, so
        // the write below is reported only once.
        run(client, "PING", &mut messages).await;
        text(writer, "INCR kend").await;
        while !messages.iter().any(|message| message.contains("kend")) {
            messages.push(next(if redirects { &mut *target } else { &mut *client }).await);
            assert_ne!(messages.last().unwrap(), "closed");
        }
        // Valkey may put several keys in one message.
        let words =
            std::collections::BTreeSet::from_iter(messages.iter().flat_map(|text| text.split(['[', ']', ',', ' '])));
        let replies = if line.contains("INFO") { replies.replace(&target_id, "target") } else { replies };
        lines.push(format!("{line}: {replies} {words:?}"));
    }
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn every_mode_invalidates_the_same_keys_as_valkey() {
    let redis = Redis::start(Cluster::builder().nodes(2).data_groups(1)).await;
    let valkey = ReferenceValkey::start(&[]).await.unwrap();
    let ours = &mut redis.client(1).await;
    let theirs = &mut Client::connect(valkey.address()).await.unwrap();
    for options in OPTIONS {
        let lines =
            format!("CLIENT TRACKING {options}; CLIENT GETREDIR; CLIENT CACHING yes; CLIENT TRACKINGINFO; PING");
        assert_eq!(pipeline(ours, &lines).await, pipeline(theirs, &lines).await, "{options}");
    }
    let modes =
        [("", true), ("OPTIN", false), ("OPTOUT NOLOOP", false), ("BCAST PREFIX k", true), ("BCAST NOLOOP", false)];
    for (options, redirects) in modes {
        let expected = transcript([valkey.address(), valkey.address()], options, redirects).await;
        let found = transcript([redis.address(1), redis.address(2)], options, redirects).await;
        found.iter().zip(&expected).for_each(|(found, expected)| assert_eq!(found, expected, "{options}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn expiries_flushes_reverts_and_drops_invalidate_and_own_writes_do_so_at_once() {
    let redis = Redis::single().await;
    let cli = Cli::of(&redis.cluster);
    let writer = &mut redis.client(1).await;
    pipeline(writer, "SELECT 1; SET a 1; SET unread 1 PX 3000; SELECT 0; SET read 1 PX 3000").await;
    let [client, broadcast] = &mut [tracker(&redis, 1, "").await, tracker(&redis, 1, "BCAST PREFIX un").await];
    assert_eq!(text(client, "EVAL return(redis.call('GET','read')) 0").await, "1");
    assert_eq!([next(client).await, next(broadcast).await], ["[invalidate, [read]]", "[invalidate, [unread]]"]);
    text(writer, "SET unseen 1 PX 1000").await;
    assert_eq!([next(broadcast).await, next(broadcast).await], ["[invalidate, [unseen]]"; 2]);
    assert_eq!(text(writer, "EXISTS read unseen").await, "0");

    let long = "un".repeat(3_000);
    let mut messages = Vec::new();
    run(client, &format!("MGET k {long}; PING; SET k 1; PING"), &mut messages).await;
    assert_eq!(messages, ["[invalidate, [k]]"]);
    send(client, "BLPOP jobs 0").await;
    text(writer, &format!("SET {long} 1")).await;
    assert_eq!([next(client).await, next(broadcast).await], [format!("[invalidate, [{long}]]"), FLUSH.into()]);
    assert_eq!([text(writer, "RPUSH jobs 1").await, next(client).await], ["1", "[jobs, 1]"]);

    let to = redis.native().await.now().await.unwrap();
    assert_eq!([text(client, "GET k").await, text(writer, "FLUSHDB").await], ["1", "OK"]);
    assert_eq!([next(client).await, text(client, "GET k").await], ["[invalidate, [k]]", "nil"]);
    cli.json(&format!("revert --keyspace redis --yes --timeout 1m --key k --to {to}")).await;
    assert_eq!([next(client).await, last(client, "SELECT 1; GET a").await], ["[invalidate, [k]]", "1"]);
    for command in ["detach redis-1", "drop redis-1 --yes"] {
        assert_eq!(cli.run(&format!("keyspace {command} --timeout 1m")).await.code, 0);
    }
    assert_eq!([next(client).await, text(client, "GET a").await], [FLUSH, "nil"]);
    pipeline(writer, "SELECT 1; SET a 2").await;
    assert_eq!(next(client).await, FLUSH);

    // Tracking resumes in the other databases while the first is detached.
    assert_eq!(cli.run("keyspace detach redis --timeout 1m").await.code, 0);
    let resumed = async || {
        assert_eq!([text(client, "GET a").await, text(writer, "SET a 2").await], ["2", "OK"]);
        Some(next(client).await).filter(|message| message == "[invalidate, [a]]").ok_or("a flush")
    };
    drover_testkit::wait::eventually("an invalidation by name", resumed).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_full_table_flushes_only_its_largest_client() {
    let redis = Redis::single().await;
    let [small, large] = &mut [tracker(&redis, 1, "").await, tracker(&redis, 1, "").await];
    let mut messages = Vec::new();
    text(small, "GET k").await;
    for round in 0..60 {
        let names: Vec<_> = (0..10).map(|index| format!("{round}.{index:060000}")).collect();
        run(large, &format!("EXISTS {}; PING", names.join(" ")), &mut messages).await;
    }
    assert_eq!(messages, [FLUSH]);
    assert_eq!([text(large, "SET k 1").await, next(small).await], ["OK", "[invalidate, [k]]"]);
}

/// Caches `k` as rueidis does, which ignores an invalidation that precedes the reply, until it has seen `wanted`.
async fn converge(client: &mut Client, wanted: usize) {
    while show(run(client, RUEIDIS_READ, &mut Vec::new()).await.last().unwrap()) != format!("[-1, {wanted}]") {
        assert!(next(client).await.starts_with("[invalidate"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn no_cache_stays_stale_while_reads_race_with_writes_moves_and_leader_changes() {
    let redis = Redis::start(Cluster::builder().data_groups(2)).await;
    let [writer, first, second] = &mut [redis.client(1).await, redis.client(2).await, redis.client(3).await];
    assert_eq!([last(first, RUEIDIS_SETUP).await, last(second, RUEIDIS_SETUP).await], ["OK"; 2]);
    let churn = redis.churn().await.start_paced(&[head_key("k")], Duration::from_millis(100));
    for round in (1..).take_while(|round| *round < 300 || churn.moves() < 4) {
        let write = async {
            if round % 25 == 0 {
                let group = GroupId(round as u64 / 25 % 3 + 1);
                let node = NodeId(round as u64 / 75 % 3 + 1);
                redis.cluster.lead(group, node, TIMEOUT).await.unwrap();
            }
            assert_eq!(last(writer, "INCR k; PING; INCR k").await, (2 * round).to_string());
        };
        tokio::join!(write, converge(first, 2 * round), converge(second, 2 * round));
    }
    churn.finish().await;

    // This script replies long after the change has passed its node.
    let slow = "local value = redis.call('GET', 'slow') for i = 1, 2e6 do end return value";
    for round in 1..=10 {
        let client = &mut tracker(&redis, 2, "").await;
        let (read, _) = tokio::join!(client.call(["EVAL", slow, "0"]), text(writer, "INCR slow"));
        let read = show(&read.unwrap());
        assert!(read == round.to_string() || next(client).await.starts_with("[invalidate"), "{read}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_cut_off_node_flushes_its_clients_and_their_targets_on_other_nodes_close() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_proxies()).await;
    for group in [GroupId::DEFAULT, GroupId(2)] {
        redis.cluster.lead(group, NodeId(3), TIMEOUT).await.unwrap();
    }
    let [target, kept, writer] = &mut [redis.client(2).await, redis.client(2).await, redis.client(3).await];
    // A source that leaves ends its lease, and one whose target leaves is told.
    drop(tracker(&redis, 1, &listen(kept).await).await);
    let mut leaving = redis.client(2).await;
    let orphan = &mut tracker(&redis, 1, &format!("BCAST {}", listen(&mut leaving).await)).await;
    assert_eq!([text(&mut leaving, "QUIT").await, text(writer, "SET k 1").await], ["OK"; 2]);
    assert!(next(orphan).await.starts_with("[tracking-redir-broken"));

    let _source = tracker(&redis, 1, &format!("BCAST {}", listen(target).await)).await;
    let client = &mut tracker(&redis, 1, "OPTIN").await;
    converge(client, 1).await;
    redis.cluster.isolate(NodeId(1));
    let told = timeout(Duration::from_secs(12), async { [next(client).await, next(target).await] });
    assert_eq!(told.await.unwrap(), [FLUSH, "closed"]);
    assert_eq!(text(kept, "PING").await, "[pong, ]");
    redis.cluster.heal();
    redis.wait_serving().await;
    tokio::join!(converge(client, 2), text(writer, "INCR k"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn writes_through_the_last_release_invalidate_whichever_release_leads() {
    let redis = Redis::of(mixed::start(with_all_ports(Cluster::builder()).data_groups(1)).await.0);
    let writer = &mut redis.client(OLD.0).await;
    for (from, to) in [(OLD, NEW), (NEW, OLD)] {
        let target = &mut redis.client(to.0).await;
        let _source = tracker(&redis, from.0, &format!("BCAST {}", listen(target).await)).await;
        text(writer, "INCR redirected").await;
        assert_eq!(next(target).await, "[message, __redis__:invalidate, [redirected]]");
    }
    for leader in [OLD, NEW] {
        redis.cluster.lead_all(leader).await.unwrap();
        let [client, broadcast] = &mut [tracker(&redis, NEW.0, "").await, tracker(&redis, NEW.0, "BCAST").await];
        for write in ["SET k 1", "INCR k", "DEL k", "HSET k field 1", "PEXPIRE k 3000"] {
            text(client, "EXISTS k").await;
            text(writer, write).await;
            assert_eq!([next(client).await, next(broadcast).await], ["[invalidate, [k]]"; 2], "{write}");
        }
        assert_eq!(text(client, "EXISTS k").await, "1");
        assert_eq!([next(client).await, next(broadcast).await], ["[invalidate, [k]]"; 2]);
    }
}
