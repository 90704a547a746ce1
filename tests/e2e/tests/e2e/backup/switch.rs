//! `drover standby stop-writes`, and the running clients of a cluster that is replaced. The balancer of these tests leads
//! to the first of its sites that runs.

use std::sync::atomic::{AtomicU64, Ordering};

use drover_client::{ClientBuilder, Error, LockOptions, Reason, Settled, WatchQuery, WriteKind, WriteOptions};
use drover_resp::Reply;

use super::standby::two_sites;
use super::*;
use crate::compat::released_binary;
use crate::port::{wait_all_serving, with_all_ports};
use crate::programs::balancer;
use crate::recovery::{apply_and_start, plan};

async fn balanced(sites: &[&Site]) -> ClientBuilder {
    let port = balancer::over(sites.iter().flat_map(|site| site.cluster.endpoints()).collect(), 0).await;
    Client::builder().endpoints([format!("127.0.0.1:{port}")]).deadline(TIMEOUT).connect_timeout(TIMEOUT)
}

/// Lets `standby` apply a last backup of `source`, and ends `source`.
async fn hand_over(source: &Site, standby: &Site) {
    source.run(&["backup create REPO"]).await;
    let mut follower = standby.follow("");
    standby.wait_applied(source).await;
    follower.kill().await.unwrap();
    source.cluster.kill_all().unwrap();
}

async fn wait_value(client: &Client, key: &'static str, value: &str) {
    let read = async || client.get(key).await;
    assert_eq!(eventually("the client to follow", read).await.unwrap().value, value);
}

/// Waits until a node of another cluster has answered the client, and checks that it is still refused afterwards.
async fn assert_refused(client: &Client, part: &str) {
    for _ in 0..2 {
        let is_refused = async || match client.with_deadline(Duration::from_secs(2)).get("k").await {
            Err(error) if error.message.contains(part) => Ok(()),
            Err(error) => Err(error),
            Ok(found) => panic!("the client has followed, and read {found:?}"),
        };
        eventually("a refusal", is_refused).await;
    }
}

#[track_caller]
fn assert_ended<T: std::fmt::Debug>(result: Result<T, Error>, is_unknown: bool) {
    let error = result.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::WrongCluster, is_unknown), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_client_follows_a_planned_switch_and_what_it_had_begun_ends() {
    let (source, standby) = two_sites(one_node).await;
    // The keyspace `app` gets another id in the standby.
    source.run(&["keyspace create old", "keyspace create app", "keyspace drop old --yes"]).await;
    source.wait_dropped("old").await;
    let builder = balanced(&[&source, &standby]).await;
    let client = builder.connect().await.unwrap().keyspace("app").await.unwrap();
    let id = client.keyspace_id();
    let idempotency = client.new_idempotency();
    let put = WriteKind::Put { key: "k".into(), value: "1".into(), ttl_ms: None };
    let options = WriteOptions { idempotency: Some(idempotency.clone()), ..WriteOptions::default() };
    client.write(put.clone(), options.clone()).await.unwrap();
    let lock = client.lock_with("lock", LockOptions::default().ttl(HOUR)).await.unwrap().unwrap();
    let mut watch = client.watch(Interval::point("k")).await.unwrap();
    let txn = client.begin();
    let snapshot = client.snapshot(None);
    let pinned = client.pinned();
    let mut scan = client.scan(ScanQuery::new(Interval::all()).page(1, 0));
    scan.next_page().await.unwrap();
    txn.put("lost", txn.get("k").await.unwrap().unwrap());

    source.run(&["backup create REPO"]).await;
    source.expect("standby stop-writes REPO", 0, "writes are stopped").await;
    assert_eq!(client.put("k", "2").await.unwrap_err().reason, Reason::FailedPrecondition);
    hand_over(&source, &standby).await;
    standby.expect("standby stop-writes REPO", 4, "is a standby").await;
    standby.run(&["standby promote REPO --yes"]).await;

    wait_value(&client, "k", "1").await;
    assert_ne!(client.keyspace_id(), id);
    client.put("k", "3").await.unwrap();
    standby.expect("get k --keyspace app", 0, "3").await;
    assert_ended(watch.next().await, false);
    assert_ended(scan.next_page().await, false);
    assert_ended(snapshot.get("k").await, false);
    assert_ended(pinned.get("k").await, false);
    let txn_id = txn.id();
    let start_ts = txn.start_ts().unwrap();
    assert_ended(txn.commit().await, false);
    assert!(lock.is_lost() && lock.check(&client.begin()).await.is_err());
    assert_ended(client.settle("k", &idempotency).await, true);
    assert_ended(client.write(put, options).await, true);
    assert_ended(client.abort_transaction(txn_id, "lost", start_ts).await, true);

    // Another process cannot tell which cluster an id was for. It learns what this one has recorded, and nothing else.
    let other = standby.client.keyspace("app").await.unwrap();
    let error = other.settle("k", &idempotency).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::IdempotencyExpired, true), "{error}");
    assert_eq!(other.abort_transaction(txn_id, "lost", start_ts).await.unwrap_err().reason, Reason::TxnTooOld);
    let applied = client.new_idempotency();
    let unsent = client.new_idempotency();
    let options = WriteOptions { idempotency: Some(applied.clone()), ..WriteOptions::default() };
    client.write(WriteKind::Delete { key: "k".into() }, options).await.unwrap();
    std::assert_matches!(other.settle("k", &applied).await.unwrap(), Settled::Applied { .. });
    for settler in [&other, &client] {
        assert_eq!(settler.settle("k", &unsent).await.unwrap(), Settled::Never);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_is_refused_until_the_last_backup_is_complete_and_the_source_then_issues_no_snapshot() {
    let (source, standby) = two_sites(|| one_node().with_tls()).await;
    source.run(&["role create backups --backup --read= --all-keyspaces", "user create nightly --role backups"]).await;
    source.run(&["backup create REPO"]).await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;

    // This user may take the first of the command's two backups, but not stop the writes.
    let token = source.cluster.dir().join("nightly.token");
    std::fs::write(&token, source.command("token create nightly --ttl 1d").output().await.unwrap().stdout).unwrap();
    source.expect(&format!("standby stop-writes REPO --token-file {}", token.display()), 4, "PERMISSION_DENIED").await;
    source.run(&["put late 1"]).await;
    standby.expect("standby promote REPO --yes", 4, "lacks the source's last writes").await;

    let mut watch = source.client.watch(Interval::point("k")).await.unwrap();
    source.run(&["standby stop-writes REPO"]).await;
    standby.run(&["standby promote REPO --yes"]).await;
    standby.expect("get late", 0, "1").await;

    let ended = async {
        loop {
            if let Err(error) = watch.next().await {
                break error.reason;
            }
        }
    };
    assert_eq!(tokio::time::timeout(TIMEOUT, ended).await, Ok(Reason::FailedPrecondition));
    assert_eq!(source.client.now().await.unwrap_err().reason, Reason::FailedPrecondition);
    for line in ["get late", "scan", "dump", "watch late"] {
        source.expect(line, 4, "resume-writes").await;
    }
    source.run(&["standby resume-writes", "get late"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_has_followed_sends_no_timestamp_that_the_source_issued_after_the_promotion() {
    let (source, standby) = two_sites(one_node).await;
    source.run(&["backup create REPO"]).await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    let client = balanced(&[&source, &standby]).await.connect().await.unwrap();
    standby.run(&["standby promote REPO --yes", "put k new"]).await;
    source.wait_past(standby.client.now().await.unwrap()).await;
    let saved = client.put("k", "lost").await.unwrap();
    standby.wait_past(saved).await;
    source.cluster.kill_all().unwrap();

    wait_value(&client, "k", "new").await;
    assert_eq!(client.get_at("k", saved).await.unwrap_err().reason, Reason::SnapshotTooOld);
    let resumed = client.watch(WatchQuery::new(Interval::all()).after(saved)).await;
    assert_eq!(resumed.err().map(|error| error.reason), Some(Reason::SnapshotTooOld));
    assert!(client.get_at("k", client.now().await.unwrap()).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_client_follows_from_the_last_release_there_and_back_but_never_returns() {
    let first = one_node().prepare().unwrap();
    first.nodes()[0].set_binary(Some(released_binary()));
    first.start_all(TIMEOUT).await.unwrap();
    let first = Site::of(first).await;
    eventually("the cluster version to allow holds", async || first.client.holds().await).await;
    let id = first.client.cluster_id().await.unwrap();
    let (second, back) =
        tokio::join!(Site::start(one_node()), Site::start(one_node().set("cluster.id", id.to_string())));
    let second = Site { repository: first.repository.clone(), ..second };
    let builder = balanced(&[&first, &second, &back]).await;
    let client = builder.clone().connect().await.unwrap();
    let strict = builder.expect_cluster(id).connect().await.unwrap();
    client.put("k", "1").await.unwrap();

    hand_over(&first, &second).await;
    assert_refused(&client, &format!("not {id}")).await;
    second.run(&["standby promote REPO --yes"]).await;
    wait_value(&client, "k", "1").await;
    assert_refused(&strict, "has replaced the client's").await;
    client.put("k", "2").await.unwrap();

    let second = Site { repository: back.repository.clone(), ..second };
    second.run(&["backup create REPO", "standby stop-writes REPO"]).await;
    hand_over(&second, &back).await;
    assert_refused(&strict, "another founding").await;
    back.run(&["standby promote REPO --yes"]).await;
    wait_value(&client, "k", "2").await;
    wait_value(&strict, "k", "2").await;

    back.cluster.kill_all().unwrap();
    second.cluster.start_all(TIMEOUT).await.unwrap();
    assert_refused(&client, &format!("not {id}")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_client_follows_a_recovery_but_neither_a_restore_nor_another_founding() {
    let source = Site::start(Cluster::builder().data_groups(1)).await;
    let id = source.client.cluster_id().await.unwrap();
    let (drill, again) =
        tokio::join!(Site::start(one_node()), Site::start(one_node().set("cluster.id", id.to_string())));
    let drill = Site { repository: source.repository.clone(), ..drill };
    let client = balanced(&[&source, &drill, &again]).await.connect().await.unwrap();
    // Its only endpoint is not among the survivors.
    let direct = Client::connect(&source.cluster.endpoints()[..1]).await.unwrap();
    source.run(&["put k 1", "backup create REPO"]).await;
    drill.run(&["restore REPO"]).await;

    source.cluster.kill_all().unwrap();
    assert_refused(&client, &format!("not {id}")).await;
    drill.cluster.kill_all().unwrap();
    assert_refused(&client, "another founding").await;
    again.cluster.kill_all().unwrap();
    apply_and_start(&source.cluster, &plan(&source.cluster, &[2, 3]).await).await;
    wait_value(&client, "k", "1").await;
    wait_value(&direct, "k", "1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn nothing_commits_after_a_stop_of_writes_until_they_are_resumed() {
    let (source, target) = tokio::join!(Site::start(with_all_ports(Cluster::builder())), Site::start(one_node()));
    let target = Site { repository: source.repository.clone(), ..target };
    wait_all_serving(&source.cluster).await;
    let redis = async |command: &str| {
        let mut connection = drover_resp::Client::connect(source.cluster.nodes()[1].redis_address()).await.unwrap();
        connection.call(command.split(' ')).await.unwrap()
    };
    assert_eq!(redis("INCR n").await, Reply::Integer(1));
    for number in 0..50 {
        source.client.put(format!("app/{number}"), vec![0; 1_000]).await.unwrap();
    }
    source.run(&["keyspace create app --from-prefix app/", "keyspace adopt app --max-rate 64KiB"]).await;

    // Each transaction spans the groups and the adoption.
    let commits = AtomicU64::new(0);
    let write = async |writer: u8| loop {
        let txn = source.client.begin();
        let number = commits.fetch_add(1, Ordering::Relaxed);
        ["0", "app/w", "z", "~"].iter().for_each(|key| txn.put(format!("{key}{writer}"), number.to_string()));
        match txn.commit().await {
            Err(error) if error.reason == Reason::FailedPrecondition => return,
            Err(error) => assert_eq!(error.reason, Reason::TxnConflict, "{error}"),
            Ok(_) => {}
        }
    };
    let rows = async || source.rows(Some(source.client.holds().await.unwrap().now)).await;
    let stop = async {
        let is_busy = async || if commits.load(Ordering::Relaxed) > 40 { Ok(()) } else { Err("too few") };
        eventually("some commits", is_busy).await;
        source.client.set_writes_stopped(true, "test").await.unwrap();
        rows().await
    };
    let (_, last) = tokio::join!(futures::future::join_all((0..8).map(write)), stop);
    assert_eq!(rows().await, last);

    source.cluster.kill_all().unwrap();
    source.cluster.start_all(TIMEOUT).await.unwrap();
    for line in ["put k v", "user create grace", "keyspace quota app --bytes 1", "balance set dead_after 17m"] {
        source.expect(line, 4, "resume-writes").await;
    }
    std::assert_matches!(redis("INCR n").await, Reply::Error(_));
    source.expect("standby status", 1, "stopped").await;
    source.expect("audit --limit 1000", 0, "stop-writes").await;
    let health = source.command("health").output().await.unwrap();
    assert!(String::from_utf8(health.stdout).unwrap().contains("writes are stopped"));
    source.run(&["backup create REPO", "standby stop-writes REPO"]).await;
    target.run(&["restore REPO --with-settings"]).await;
    assert_eq!(target.rows(None).await, last);
    target.run(&["put k v"]).await;

    source.run(&["standby resume-writes", "put k v"]).await;
    wait_all_serving(&source.cluster).await;
    assert_eq!(redis("INCR n").await, Reply::Integer(2));

    source.run(&["standby stop-writes REPO"]).await;
    source.cluster.kill_all().unwrap();
    apply_and_start(&source.cluster, &plan(&source.cluster, &[1, 2, 3]).await).await;
    source.expect("put k v", 4, "resume-writes").await;
    source.run(&["standby resume-writes", "put k v"]).await;
}
