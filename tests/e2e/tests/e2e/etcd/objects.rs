//! `drover objects`, `history` and `revert` on etcd's keys.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use drover_client::{Reason, Timestamp};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use futures::{StreamExt, stream};

use super::restore::{all, attached_keys, delete, grant, put_leased, revision};
use super::*;
use crate::cli::Cli;

const PODS: &str = "/registry/pods/";
/// More than one page of 4 KB values.
const KEYS: usize = 300;

/// Runs a command in the keyspace `etcd` unless it names another, and returns all that it printed.
pub async fn expect(cli: &Cli, line: &str, code: i32, part: &str) -> String {
    let output = cli.command(line).args(["--timeout", "1m"]).env("DROVER_KEYSPACE", "etcd").output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(code) && text.contains(part), "{line}: {}: {text}", output.status);
    text
}

/// The command that `output` suggests after `phrase`.
fn suggested(output: &str, phrase: &str) -> String {
    let line = output.split_once(phrase).unwrap().1.lines().nth(1).unwrap();
    line.strip_prefix("  drover ").unwrap().replace('\'', "")
}

async fn now(etcd: &Etcd) -> Timestamp {
    etcd.native().await.now().await.unwrap()
}

async fn state(client: &Client) -> BTreeMap<Bytes, Bytes> {
    all(client).await.into_iter().map(|kv| (kv.key, kv.value)).collect()
}

async fn copy_to_old(etcd: &Etcd) {
    let cli = Cli::of(&etcd.cluster);
    let repository = etcd.cluster.dir().join("backups");
    expect(&cli, &format!("backup create {}", repository.display()), 0, "").await;
    expect(&cli, &format!("restore {} --to-keyspace old", repository.display()), 0, "").await;
}

async fn undo_a_deleted_prefix(from_backup: bool) {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    let key = |number: usize| Bytes::from(format!("{PODS}{number:03}"));
    for first in (0..KEYS).step_by(100) {
        let success = (first..first + 100).map(|n| put(key(n), format!("{n:4096}")).into()).collect();
        client.call(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    let mut model = state(&client).await;
    let to = now(&etcd).await;
    let mut source = format!("--to {to}");
    if from_backup {
        copy_to_old(&etcd).await;
        expect(&cli, &format!("revert --all --from-keyspace old --yes {source}"), 4, "restored after").await;
        source = "--from-keyspace old".to_owned();
    }
    let range_end = Bytes::from("/registry/pods0");
    client
        .call(pb::DeleteRangeRequest { key: PODS.into(), range_end: range_end.clone(), prev_kv: false })
        .await
        .unwrap();
    let until = now(&etcd).await;
    let deleted = revision(&client).await;
    client.call(pb::CompactionRequest { revision: deleted, physical: false }).await.unwrap();
    let create =
        pb::WatchCreateRequest { key: PODS.into(), range_end, start_revision: deleted + 1, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut watch: tonic::Streaming<pb::WatchResponse> =
        client.stream(stream::iter([create]).chain(stream::pending())).await.unwrap();

    // The deletion lies behind more versions of another key than one page has.
    let busy = (0..70).map(|_| client.call(put(key(1), "busy")));
    futures::future::try_join_all(busy).await.unwrap();
    model.insert(key(1), "busy".into());
    client.call(put(key(2), "brief")).await.unwrap();
    delete(&client, key(2)).await;
    model.remove(&key(2));
    let is_done = Cell::new(false);
    let revert = async {
        let line = format!("revert --prefix {PODS} {source} --until {until} --yes");
        let output = expect(&cli, &line, 0, "(newer write): /registry/pods/001, /registry/pods/002").await;
        is_done.set(true);
        output
    };
    let write = async {
        for (round, number) in (3..KEYS).step_by(3).cycle().take_while(|_| !is_done.get()).enumerate() {
            client.call(put(key(number), round.to_string())).await.unwrap();
            model.insert(key(number), round.to_string().into());
        }
    };
    let (output, ()) = tokio::join!(revert, write);
    assert!(state(&client).await == model, "{output}");

    let mut watched = BTreeMap::new();
    let mut revisions = BTreeSet::new();
    while watched != model {
        for event in tokio::time::timeout(TIMEOUT, watch.message()).await.unwrap().unwrap().unwrap().events {
            let kv = event.kv.unwrap();
            assert!(revisions.insert(kv.mod_revision), "each event has its own revision");
            _ = if kv.version == 0 { watched.remove(&kv.key) } else { watched.insert(kv.key, kv.value) };
        }
    }
    expect(&cli, &suggested(&output, "continue with"), 0, "0 objects reverted").await;
    expect(&cli, &suggested(&output, "to list"), 0, "newer\tetcd\t/registry/pods/002\t").await;
    expect(&cli, &suggested(&output, "to copy"), 0, "1 put back").await;
    assert_eq!(client.call(range("old/registry/pods/001")).await.unwrap().kvs[0].value, format!("{:4096}", 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_prefix_returns_from_history_while_a_client_writes_and_watches() {
    undo_a_deleted_prefix(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_prefix_returns_from_a_backup_while_a_client_writes_and_watches() {
    undo_a_deleted_prefix(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_overwrites_only_with_until_and_respects_leases_and_locks() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    for id in 1..=3 {
        grant(&client, id, 3_600).await;
    }
    for (key, lease) in [("\0changed", 0), ("ended", 2), ("leader", 1), ("leased", 1), ("lock/1", 1)] {
        put_leased(&client, key, lease).await;
    }
    let old = state(&client).await;
    let to = now(&etcd).await;
    client.call(pb::LeaseRevokeRequest { id: 2 }).await.unwrap();
    delete(&client, "leased").await;
    delete(&client, "lock/1").await;
    for (key, lease) in [("\0changed", 0), ("added", 0), ("leader", 3), ("lock/3", 3)] {
        put_leased(&client, key, lease).await;
    }
    let line = format!("revert --all --to {to} --yes");
    let until = now(&etcd).await;
    expect(&cli, &line, 0, "4 kept, because without --until").await;
    assert_eq!(attached_keys(&client, 1).await.unwrap().1, ["leased"]);

    let before = state(&client).await;
    let mut listed = cli.objects(&format!("{line} --until {until} --list --keyspace etcd")).await;
    let result = listed.pop().unwrap();
    let outcomes = Vec::from_iter(listed.iter().map(|one| &one["outcome"]));
    assert_eq!(outcomes, ["replaced", "deleted", "lost", "kept", "lost", "kept"], "{listed:?}");
    assert_eq!([&result["lost"], &result["unchanged"], &result["locks"]], [2, 1, 0]);
    assert_eq!(state(&client).await.first_key_value(), old.first_key_value());
    let back = format!(
        "revert --all --yes --keyspace etcd --to {} --until {}",
        result["id"].as_str().unwrap(),
        now(&etcd).await
    );
    expect(&cli, &back, 0, "2 objects reverted").await;
    assert_eq!(state(&client).await, before);

    for (line, code, part) in [
        ("--key ended --as copy", 0, "1 put back"),
        ("--key lock/1 --as lock/copy", 0, "1 cannot be brought back"),
        ("--prefix le --as leader/", 4, "overlap"),
        ("--all --as x", 2, "--as"),
        ("--key a --item {}", 4, "have no items"),
        ("--all --all-databases", 2, "only one database"),
        ("--all --until 1ms --undo 5.0", 2, "no record"),
        ("--all --until 2999-01-01T00:00:00Z", 4, "in the future"),
        ("--all --from-keyspace none", 4, "no keyspace"),
        ("--all --from-keyspace etcd --keyspace default", 2, "--missing-only"),
    ] {
        expect(&cli, &format!("revert --to {to} --yes {line}"), code, part).await;
    }
    expect(&cli, "revert --all --to 9m --until 1ms --yes", 4, "was created").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_listed_and_shown_with_their_history() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    let large = "x".repeat(1_100_000);
    grant(&client, 255, 3_600).await;
    put_leased(&client, "leased", 255).await;
    client.call(put("k", "one")).await.unwrap();
    let last = client.call(put("k", large.clone())).await.unwrap().header.unwrap().revision;
    let at = now(&etcd).await;
    delete(&client, "k").await;

    assert_eq!(expect(&cli, "objects list", 0, "version=1\tlease=ff\n").await.lines().count(), 1);
    let listed = cli.json(&format!("objects list --keyspace etcd --at {at} --limit 1")).await;
    assert!(listed["length"] == large.len() && listed["attributes"]["mod_revision"] == last.to_string().as_str());
    let shown = cli.objects(&format!("objects show k --keyspace etcd --at {at}")).await;
    assert!(
        shown[0] == listed && String::from_iter(shown[1..].iter().filter_map(|part| part["value"].as_str())) == large
    );
    let history = cli.objects("history k --keyspace etcd").await;
    assert!(history.iter().map(|one| one["value"].as_str()).eq([None, Some(large.as_str()), Some("one")]));
    assert!(history.iter().map(|one| &one["deleted"]).eq([true, false, false]));
    assert!(cli.json(&format!("history k --keyspace etcd --at {at} --limit 1")).await == history[1]);
    expect(&cli, "objects show k", 1, "no such object").await;
    expect(&cli, "history none", 1, "no retained version").await;
    expect(&cli, "history leased --raw", 0, "put\t\\x01").await;
    expect(&cli, "keyspace detach etcd", 0, "").await;
    expect(&cli, "history leased", 0, "put\t\\x01").await;
    expect(&cli, "objects list", 4, "detached").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_not_reverted_to_before_its_creation_or_its_restore() {
    let redis = crate::redis::Redis::start(Cluster::builder().nodes(1).data_groups(1).etcd()).await;
    let cli = Cli::of(&redis.cluster);
    let native = redis.native().await;
    let mut client = redis.client(1).await;
    let mut send = async |lines: &[&str]| {
        for line in lines {
            assert_eq!(crate::redis::text(&mut client, line).await, "OK");
        }
        native.now().await.unwrap()
    };
    let to = send(&["SET a 1", "SELECT 1", "SET b 2"]).await;
    let repository = redis.cluster.dir().join("backups").display().to_string();
    cli.text(&format!("backup create {repository} --timeout 1m")).await;
    for suffix in ["", "-1"] {
        expect(&cli, &format!("restore {repository} --keyspace redis{suffix} --to-keyspace old{suffix}"), 0, "").await;
    }
    send(&["FLUSHALL", "SELECT 2", "SET c 3"]).await;
    for (line, code, part) in [
        (format!("redis-2 --to {to}"), 4, "was created after"),
        (format!("old --to {to}"), 4, "was restored after"),
        ("redis --from-keyspace etcd".to_owned(), 4, "serves etcd"),
        ("redis --from-keyspace old --all-databases --dry-run".to_owned(), 0, "2 put back: a, b"),
        (format!("redis --to {to} --all-databases"), 0, "2 put back: a, b\n  1 kept as it is: c"),
    ] {
        expect(&cli, &format!("revert --all --yes --keyspace {line}"), code, part).await;
    }
    assert_eq!(expect(&cli, "history a --keyspace redis", 0, "put\t1\tstring").await.lines().count(), 3);
    expect(&cli, r"kv history a\x00\x01 --keyspace redis", 0, "delete").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_revert_reaches_into_kept_history_and_warns_once_that_is_gone() {
    let node = Cluster::builder().nodes(1).data_groups(1).set("storage.flush_interval_ms", "2s");
    let etcd = Etcd::start(node.set("storage.gc_retention_ms", "10s").set("limits.default_deadline_ms", "10s")).await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    let native = etcd.native().await;
    for key in ["a", "b"] {
        put_leased(&client, key, 0).await;
    }
    copy_to_old(&etcd).await;
    // A backup leaves a hold for the next incremental one.
    for hold in native.holds().await.unwrap().holds {
        native.release_hold(&hold.name, "test").await.unwrap();
    }
    let to = now(&etcd).await;
    delete(&client, "a").await;
    delete(&client, "b").await;
    let until = now(&etcd).await;
    put_leased(&client, "b", 0).await;
    delete(&client, "b").await;
    let last = now(&etcd).await;
    let rows = native.keyspace("etcd").await.unwrap();
    let collected = async |key: &'static str| {
        let read =
            async || rows.get_at(key, last).await.err().filter(|e| e.reason == Reason::SnapshotTooOld).ok_or("kept");
        wait_until("garbage collection", 3 * TIMEOUT, read).await.unwrap();
    };
    collected("\0\0c").await;
    assert_eq!(expect(&cli, "history b", 0, "").await.lines().count(), 4);
    let line = format!("revert --all --until {until} --yes --hold 10s");
    let output = expect(&cli, &format!("{line} --to {to}"), 0, "1 put back: a\n  1 skipped (newer write): b").await;
    assert!(output.contains("too old for a hold"), "{output}");
    client.call(pb::CompactionRequest { revision: revision(&client).await, physical: false }).await.unwrap();
    collected("b").await;
    expect(&cli, &format!("{line} --to {to}"), 4, "use a backup").await;
    expect(&cli, &format!("{line} --from-keyspace old"), 0, "deletions since then cannot be seen").await;
    assert_eq!(all(&client).await.len(), 2);
}

/// Each of these commits has two phases, and reads the same lease.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn thousands_of_keys_return_to_a_lease_in_another_group() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    let route = cli.json("route show k --keyspace etcd").await["route"].take();
    let id = &route["route"];
    let target = if route["group"] == 2 { 3 } else { 2 };
    expect(&cli, &format!("route move {id} --from k1 --to-key l --to-group {target} --max-pause 10s --wait"), 0, "")
        .await;
    grant(&client, 1, 3_600).await;
    for first in (0..3_000).step_by(100) {
        let leased = |n| pb::PutRequest { lease: 1, ..put(format!("k{n:04}"), format!("{n:4096}")) }.into();
        client
            .call(pb::TxnRequest { success: (first..first + 100).map(leased).collect(), ..Default::default() })
            .await
            .unwrap();
    }
    let to = now(&etcd).await;
    client.call(pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false }).await.unwrap();
    expect(&cli, &format!("revert --prefix k --to {to} --yes"), 0, "put back").await;
    assert_eq!(attached_keys(&client, 1).await.unwrap().1.len(), 3_000);
    assert_eq!(expect(&cli, "objects list", 0, "").await.matches("length=4096").count(), 3_000);
}
