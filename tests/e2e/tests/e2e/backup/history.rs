//! The timestamps of a source, and the history of its successor. `recovery::runbook` covers a recovery.

use drover_client::{Descent, NodeId, Reason, WatchQuery};
use drover_wire::proto::v1;

use super::standby::two_sites;
use super::*;

/// How a watch that resumes after `at` ends, unless it gets past the present.
async fn resume(client: &Client, keys: Interval, at: Timestamp) -> Result<(), Reason> {
    let now = client.now().await.unwrap();
    let query = WatchQuery::new(keys).after(at).progress(Duration::from_millis(100));
    let mut watch = client.watch(query).await.map_err(|error| error.reason)?;
    while watch.next().await.map_err(|error| error.reason)?.resolved_ts < now {}
    Ok(())
}

async fn assert_refused(client: &Client, key: &'static str, at: Timestamp) {
    assert_eq!(client.get_at(key, at).await.unwrap_err().reason, Reason::SnapshotTooOld);
    assert_eq!(client.count(Interval::all(), Some(at)).await.unwrap_err().reason, Reason::SnapshotTooOld);
    assert_eq!(resume(client, Interval::all(), at).await, Err(Reason::SnapshotTooOld));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_indexer_cannot_resume_on_a_promoted_standby() {
    let (source, standby) = two_sites(one_node).await;
    source.run(&["put kept 1", "backup create REPO"]).await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    let mut running = standby.client.watch(WatchQuery::new(Interval::all())).await.unwrap();
    let saved = source.client.put("lost", "1").await.unwrap();
    let old = source.client.history().await.unwrap();
    assert!(!standby.client.history().await.unwrap().continues(&old));

    standby.run(&["standby promote REPO --yes"]).await;
    assert_refused(&standby.client, "kept", saved).await;
    let ended = async {
        loop {
            if let Err(error) = running.next().await {
                break error.reason;
            }
        }
    };
    assert_eq!(tokio::time::timeout(TIMEOUT, ended).await, Ok(Reason::SnapshotTooOld));
    let late = standby.client.begin_at(saved);
    late.put("kept", "2");
    assert!(late.commit().await.is_err());
    assert_eq!(resume(&standby.client, Interval::all(), standby.client.put("new", "1").await.unwrap()).await, Ok(()));

    let events = standby.client.audit_events(1_000).await.unwrap();
    assert!(events.iter().all(|event| event.action != "read-compat"), "the follower floods the audit log: {events:?}");

    let new = standby.client.history().await.unwrap();
    assert!(new.continues(&old) && !old.continues(&new) && new.id.is_some() && new.id != old.id);
    standby.expect("status", 0, &format!("promotion of cluster {}", old.cluster)).await;
    let shown = standby.json("status").await["history"].take();
    assert_eq!(text(&shown["ancestors"][0]["id"]), old.id.unwrap().to_string());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_position_that_the_old_site_issued_after_the_promotion_is_refused() {
    let (source, standby) = two_sites(one_node).await;
    source.run(&["backup create REPO"]).await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    standby.run(&["standby promote REPO --yes"]).await;

    let mut watch = source.client.watch(Interval::all()).await.unwrap();
    let start = watch.start_position();
    let lost = source.client.put("lost", "1").await.unwrap();
    let saved = watch.next().await.unwrap().position.unwrap();
    let resume = |position| WatchQuery::new(Interval::all()).resume(position);
    let mut again = source.client.watch(resume(start)).await.unwrap();
    assert_eq!(again.next().await.unwrap().events[0].timestamp, lost);
    let printed = source.expect(&format!("watch lost --after {start} --until {lost} --progress"), 0, "put").await;
    assert!(printed.ends_with(&format!("{lost}\tresolved\t{}\n", saved.at_most(lost))), "{printed}");

    standby.wait_past(saved.resolved_ts()).await;
    assert_eq!(standby.client.watch(resume(saved)).await.unwrap_err().reason, Reason::SnapshotTooOld);
    standby.expect(&format!("watch lost --after {saved}"), 4, "SNAPSHOT_TOO_OLD").await;
    standby.expect(&format!("watch lost --after {lost}@cut"), 2, "not the position").await;

    // A program with stubs sends the ids that it has saved with the timestamp.
    let old = source.client.history().await.unwrap();
    let keys = Some(v1::watch_create::Keys::Key("lost".into()));
    let mut request = tonic::Request::new(v1::WatchCreate { keys, after_ts: lost.raw(), ..Default::default() });
    request.metadata_mut().insert("drover-cluster", old.cluster.to_string().parse().unwrap());
    request.metadata_mut().insert("drover-history", old.id.unwrap().to_string().parse().unwrap());
    let address = format!("http://{}", standby.cluster.nodes()[0].grpc_address());
    let mut stub = v1::watch_client::WatchClient::connect(address).await.unwrap();
    assert!(stub.watch_one(request).await.unwrap_err().metadata().contains_key("drover-successor"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_promotion_outwaits_a_source_whose_clock_was_ahead() {
    let (source, standby) = two_sites(one_node).await;
    source.run(&["backup create REPO"]).await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    let ahead = Timestamp::new(source.client.now().await.unwrap().physical().saturating_add_ms(20_000), 0);
    source.cluster.node(NodeId(1)).shift_clock(20_000);
    source.cluster.kill_all().unwrap();
    source.cluster.start_all(TIMEOUT).await.unwrap();
    source.wait_past(ahead).await;
    source.run(&["put kept 1", "backup create REPO --incremental"]).await;
    standby.wait_applied(&source).await;

    let saved = source.client.put("lost", "1").await.unwrap();
    standby.run(&["standby promote --last-applied --yes"]).await;
    assert_refused(&standby.client, "kept", saved).await;
    standby.wait_past(saved).await;
    assert_refused(&standby.client, "kept", saved).await;
    // A lead that no backup has shown.
    let future = Timestamp::new(standby.client.now().await.unwrap().physical().saturating_add_ms(600_000), 0);
    assert_refused(&standby.client, "kept", future).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_restore_refuses_older_timestamps_only_where_it_has_replaced_the_history() {
    let (source, live) = two_sites(|| Cluster::builder().nodes(1).data_groups(2)).await;
    source.run(&["put a/1 v", "keyspace create app", "put k v --keyspace app", "backup create REPO"]).await;
    live.run(&["put z v", "backup create REPO-own"]).await;
    let old = source.client.history().await.unwrap();
    let saved = source.client.put("a/2", "lost").await.unwrap();

    // A part of another cluster's backup. The live cluster's own chain continues.
    live.run(&["restore REPO --prefix a/", "backup create REPO-own --incremental"]).await;
    assert_refused(&live.client, "a/1", saved).await;
    assert!(live.client.get_at("z", saved).await.unwrap().is_some());
    assert_eq!(resume(&live.client, Interval::prefix("z"), saved).await, Ok(()));
    assert_eq!(live.client.history().await.unwrap().ancestors, []);

    // The whole of it. The break outlasts an adoption and a restart.
    live.clear().await;
    live.run(&["restore REPO", "keyspace create a --from-prefix a/", "keyspace adopt a --wait"]).await;
    live.cluster.kill_all().unwrap();
    live.cluster.start_all(TIMEOUT).await.unwrap();
    assert_refused(&live.client, "z", saved).await;
    for (keyspace, key) in [("app", "k"), ("a", "1")] {
        assert_refused(&live.client.keyspace(keyspace).await.unwrap(), key, saved).await;
    }
    let new = live.client.history().await.unwrap();
    assert!(!new.continues(&old) && new.descent_from(&old).is_some_and(|one| one.descent == Descent::Restore));

    // A cluster's own backup is only writes, except in a keyspace that was dropped.
    source.run(&["del a/1", "restore REPO --prefix a/ --missing-only", "keyspace drop app --yes"]).await;
    source.wait_dropped("app").await;
    source.run(&["restore REPO --keyspace app"]).await;
    assert_eq!(resume(&source.client, Interval::all(), saved).await, Ok(()));
    assert_refused(&source.client.keyspace("app").await.unwrap(), "k", saved).await;
    assert_eq!(source.client.history().await.unwrap(), old);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_restore_from_a_descendant_keeps_the_history_id_and_the_running_clients() {
    let (live, staging) = two_sites(one_node).await;
    live.run(&["put k 1", "backup create REPO"]).await;
    let old = live.client.history().await.unwrap();
    let saved = live.client.now().await.unwrap();
    staging.run(&["restore REPO", "put k 2", "backup create REPO-staging"]).await;

    live.run(&["restore REPO-staging --overwrite"]).await;
    assert_eq!(live.client.get("k").await.unwrap().unwrap().value, "2");
    assert_refused(&live.client, "k", saved).await;
    let new = live.client.history().await.unwrap();
    let parent = staging.client.history().await.unwrap();
    assert!(new.is(&old));
    assert_eq!(Vec::from_iter(new.ancestors.iter().map(|one| one.id)), [parent.id]);
}
