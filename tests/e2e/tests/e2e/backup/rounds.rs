//! A standby shows, and is promoted to, only whole backups.

use std::num::NonZeroU64;

use drover_client::{NodeId, Reason, WatchQuery};
use drover_guards::Place;
use drover_wire::proto::v1::ChangeStandbyRequest;
use drover_wire::proto::v1::change_standby_request::Step;
use rustix::process::Signal;

use super::standby::{signal, two_sites};
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_the_claim_shows_nothing_of_a_round() {
    // Add a node that gets no routes. Then claim the cluster, and write as a follower does.
    let mut standby = Site::start(one_node()).await;
    let stale = standby.cluster.join().await.unwrap();
    let reader = standby.cluster.client_of(stale).await.unwrap().with_deadline(TIMEOUT);
    let mut watch = reader.watch(WatchQuery::new(Interval::all())).await.unwrap();
    standby.cluster.node(stale).arm(None, Some(Place::RoutesHeard.into())).unwrap();

    let current = standby.cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    let follower = current.as_follower(NonZeroU64::MIN).await.unwrap();
    let claim = ChangeStandbyRequest { step: Step::Follow.into(), epoch: 1, ..Default::default() };
    follower.change_standby(&claim).await.unwrap();
    follower.put("half", "1").await.unwrap();

    let mut begin = std::pin::pin!(reader.now());
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut begin).await.is_err(), "it waits for the routes");
    standby.cluster.node(stale).arm(None, None).unwrap();
    assert_eq!(begin.await.unwrap_err().reason, Reason::FailedPrecondition);
    let ended = async {
        loop {
            match watch.next().await {
                Ok(batch) => assert!(batch.events.is_empty(), "{:?}", batch.events),
                Err(error) => break error.reason,
            }
        }
    };
    // The watch ends if it has begun to read the round. Otherwise it waits for a whole backup.
    if let Ok(reason) = tokio::time::timeout(Duration::from_secs(2), ended).await {
        assert_eq!(reason, Reason::FailedPrecondition);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn in_the_middle_of_a_round_reads_and_a_promotion_get_the_last_whole_backup() {
    let (source, standby) = two_sites(one_node).await;
    source.run(&["put a/kept 1", "put a/deleted 1", "keyspace create old", "put k v --keyspace old"]).await;
    source.run(&["backup create REPO"]).await;
    let mut follower = standby.follow("--max-rate 300KB --parallel 1");
    standby.wait_applied(&source).await;

    let mut watch = standby.client.watch(WatchQuery::new(Interval::all())).await.unwrap();
    source.run(&["put a/watched 1", "backup create REPO --incremental"]).await;
    let whole: Timestamp = text(&standby.wait_applied(&source).await["consistent_at"]).parse().unwrap();
    let mut keys = Vec::new();
    loop {
        let batch = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        keys.extend(batch.events.into_iter().map(|event| event.key));
        if batch.resolved_ts == whole {
            break;
        }
    }
    assert_eq!(keys, ["a/watched"]);

    let expected = source.contents().await;
    let dump = source.expect("dump --format tsv", 0, "a/kept").await;
    source.run(&["put a/kept 2", "del a/deleted", "keyspace create new", "keyspace drop old --yes"]).await;
    for number in 0..100 {
        source.client.put(format!("b/{number}"), vec![0; 200_000]).await.unwrap();
    }
    source.run(&["backup create REPO --incremental"]).await;
    let has_begun = async || {
        let now = standby.client.holds().await.unwrap().now;
        standby.client.get_at("b/10", now).await.unwrap().ok_or("not yet")
    };
    eventually("a part of the backup", has_begun).await;
    signal(&follower, Signal::STOP);

    let client = &standby.client;
    assert_eq!(client.get("a/kept").await.unwrap().unwrap().value, "1");
    assert!(client.batch_get(vec!["a/deleted".into()], None).await.unwrap().versions[0].is_some());
    assert_eq!(client.begin().get("a/kept").await.unwrap().unwrap(), "1");
    assert_eq!((client.now().await.unwrap(), client.count(Interval::all(), None).await.unwrap()), (whole, 3));
    assert!(client.latest_commit_ts("a/watched").await.unwrap().is_some_and(|at| at <= whole));
    standby.expect("get k --keyspace old", 0, "v").await;
    let rows = |dump: &str| Vec::from_iter(dump.lines().filter(|line| line.contains('\t')).map(str::to_owned));
    assert_eq!(rows(&standby.expect("dump --format tsv", 0, "").await), rows(&dump));
    // The round began seconds ago, so its events would have arrived.
    let started = client.watch(WatchQuery::new(Interval::all())).await.unwrap();
    let mut watches = [watch, started];
    for watch in &mut watches {
        let has_more = async {
            while watch.next().await.is_ok_and(|batch| batch.resolved_ts <= whole && batch.events.is_empty()) {}
        };
        tokio::time::timeout(Duration::from_secs(1), has_more).await.unwrap_err();
    }

    std::fs::remove_dir_all(&source.repository).unwrap();
    standby.expect("standby promote REPO --yes", 5, "").await;
    standby.run(&["standby promote --last-applied --yes"]).await;
    // It wakes in the middle of its batches.
    signal(&follower, Signal::CONT);
    assert!(follower.wait().await.unwrap().success());
    assert_eq!(standby.contents().await, expected);
    for mut watch in watches {
        while let Ok(batch) = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap() {
            let events = batch.events.len();
            let at = batch.resolved_ts;
            assert!(events == 0 && at <= whole, "the undone round must stay unseen: {events} events up to {at}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_standby_refuses_reads_until_its_first_backup_is_whole() {
    let (source, standby) = two_sites(one_node).await;
    source.client.put("k", vec![0; 1 << 20]).await.unwrap();
    source.run(&["backup create REPO"]).await;
    let _follower = standby.follow("--max-rate 1KB");
    standby.wait_status(0, "restoring").await;
    let is_refused = async || standby.client.get("k").await.err().ok_or("not yet");
    assert_eq!(eventually("a refusal", is_refused).await.reason, Reason::FailedPrecondition);
    standby.expect("dump", 4, "has not yet applied a whole backup").await;
    standby.expect("standby promote --last-applied --yes", 4, "no whole backup").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_round_after_one_whose_settings_were_refused_returns_to_the_rows_of_that_one() {
    let (source, standby) = two_sites(|| one_node().with_tls()).await;
    source.run(&["put k 1", "backup create REPO"]).await;
    let mut follower = standby.follow("");
    standby.wait_applied(&source).await;
    // The standby has no room for the source's new role.
    for number in 0..1_024 {
        if let Err(error) = standby.client.create_role(&format!("own{number}"), &[]).await {
            assert_eq!(error.reason, Reason::FailedPrecondition, "{error}");
        }
    }
    source.run(&["put k 2", "role create new --read="]).await;
    let second = source.json("backup create REPO --incremental").await;
    let expected = source.contents().await;
    let advice = "there are 1024 roles); it stays a standby; delete some of those on the standby";
    standby.wait_status(1, advice).await;
    follower.kill().await.unwrap();
    for line in ["standby promote REPO --yes", "standby promote --last-applied --yes"] {
        standby.expect(line, 4, advice).await;
    }

    for number in 0..100 {
        source.client.put(format!("b/{number}"), vec![0; 200_000]).await.unwrap();
    }
    source.run(&["backup create REPO --incremental"]).await;
    let mut follower = standby.follow("--max-rate 300KB --parallel 1");
    let has_begun = async || {
        let now = standby.client.holds().await.unwrap().now;
        standby.client.get_at("b/10", now).await.unwrap().ok_or("not yet")
    };
    eventually("a part of the backup", has_begun).await;
    follower.kill().await.unwrap();
    standby.client.delete_role("own0").await.unwrap();
    standby.expect("standby promote --last-applied --yes", 0, text(&second["id"])).await;
    assert_eq!(standby.contents().await, expected);
    standby.expect("role list", 0, "new").await;
}

impl Site {
    /// All that a backup carries.
    async fn state(&self) -> (Vec<String>, Bytes, bool, bool) {
        let adopt = self.client.keyspaces(false).await.unwrap().adopt;
        let has_policy = self.expect("balance show", 0, "").await.contains("17m");
        (self.contents().await, self.client.export_access().await.unwrap(), adopt, has_policy)
    }

    async fn last_event(&self) -> u64 {
        self.client.audit_events(1).await.unwrap()[0].seq
    }
}

/// Most steps of a round are audit events, so the follower is killed after one more of those each time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_round_that_is_interrupted_at_any_step_is_whole_or_did_not_happen() {
    let builder = || one_node().with_tls();
    let source = Site::start(builder()).await;
    source.run(&["put gone/k 1", "put closed/k 1", "put taken/k 1", "put taken/deleted 1", "put z 1"]).await;
    for name in ["gone", "closed"] {
        source
            .run(&[&format!("keyspace create {name} --from-prefix {name}/"), &format!("keyspace adopt {name} --wait")])
            .await;
    }
    for name in ["old", "again", "other"] {
        source.run(&[&format!("keyspace create {name}"), &format!("put k 1 --keyspace {name}")]).await;
        source.run(&[&format!("keyspace quota {name} --bytes 1MiB")]).await;
    }
    source.run(&["role create reader --read= --keyspace old", "user create left --role reader"]).await;
    let first = text(&source.json("backup create REPO").await["id"]).to_owned();
    let earlier = source.state().await;
    let first_only = format!("{}-first", source.repository);
    assert!(Command::new("cp").args(["-a", &source.repository, &first_only]).status().await.unwrap().success());

    source.run(&["keyspace legacy gone refuse", "keyspace legacy closed refuse", "put k 2 --keyspace closed"]).await;
    for name in ["gone", "old", "again", "other"] {
        source.run(&[&format!("keyspace drop {name} --yes")]).await;
        source.wait_dropped(name).await;
    }
    source.run(&["put gone/l 2", "put other/l 2", "put taken/k 2", "del taken/deleted", "put z 2"]).await;
    source
        .run(&["keyspace create again", "put l 2 --keyspace again", "keyspace create other --from-prefix other/"])
        .await;
    source.run(&["keyspace create taken --from-prefix taken/", "keyspace adopt taken --wait"]).await;
    source.run(&["keyspace create new", "put k 2 --keyspace new", "keyspace quota new --bytes 2MiB"]).await;
    source.run(&["user delete left", "role delete reader", "role create writer --write= --keyspace other"]).await;
    source.run(&["user create joined --role writer", "balance set dead_after 17m"]).await;
    source.expect("backup create REPO", 0, "`drover keyspace legacy` has changed").await;
    let second = text(&source.json("backup show REPO").await["id"]).to_owned();
    let later = source.state().await;

    let mut outcomes = Vec::new();
    for events in 1.. {
        let mut standby = Site { repository: first_only.clone(), ..Site::start(builder()).await };
        let mut follower = standby.follow("");
        standby.wait_status(0, &first).await;
        follower.kill().await.unwrap();
        standby.repository.clone_from(&source.repository);
        let goal = standby.last_event().await + events;
        let mut follower = standby.follow("");
        let has_ended = async || {
            let status = standby.client.keyspaces(false).await.unwrap().standby.unwrap();
            status.progress.unwrap().backup.as_ref() == Some(&second)
        };
        let reached = async { while standby.last_event().await < goal && !has_ended().await {} };
        tokio::time::timeout(TIMEOUT, reached).await.unwrap();
        follower.kill().await.unwrap();

        let is_last = standby.last_event().await < goal;
        let promoted = standby.expect("standby promote --last-applied --yes", 0, "promoted").await;
        outcomes.push(promoted.contains(&second));
        let expected = if promoted.contains(&first) { &earlier } else { &later };
        assert_eq!(standby.state().await, *expected, "after {events} events: {promoted}");
        if is_last {
            break;
        }
    }
    assert!(outcomes.contains(&false) && outcomes.contains(&true), "{outcomes:?}");
}
