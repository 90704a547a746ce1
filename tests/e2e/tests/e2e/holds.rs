//! Holds, reads of changes, and absolute expiry.

use std::process::Stdio;
use std::time::Duration;

use drover_client::{
    Change, ChangesCursor, ChangesQuery, Client, Error, GroupId, Interval, KeyspaceOptions, NodeId, Reason, ScanQuery,
    Timestamp,
};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT, build_with_version, http_get};
use drover_testkit::wait::{eventually, wait_until};
use futures::TryStreamExt;

use crate::cli::Cli;
use crate::upgrade::{OWN_VERSION, cluster_version};

const ACTOR: &str = "test";
const HOUR: Duration = Duration::from_secs(3_600);
/// Lets a move finish however slow the machine is.
pub const RELAXED: &str = "--max-pause 60s --timeout 1m";

/// Groups 2 and 3, split at "n", which keep old versions for one second.
pub fn forgetful() -> ClusterBuilder {
    Cluster::builder().data_groups(2).set("storage.gc_retention_ms", "1s").set("limits.default_deadline_ms", "1s")
}

pub async fn connect(cluster: &Cluster, version: &str) -> (Client, Cli) {
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, version).await;
    (client, Cli::of(cluster))
}

/// Waits until the safe point of `key` has reached `at`, and returns it. A new leader advances it at once.
pub async fn collect(cluster: &Cluster, client: &Client, key: &'static str, at: Timestamp) -> Timestamp {
    eventually("the safe point to advance", async || {
        let found = client.route_ownership(key).await?;
        let safe_point = Timestamp::from_raw(found.ownership.map_or(0, |owned| owned.safe_point));
        if safe_point >= at {
            return Ok(safe_point);
        }
        let group = GroupId(found.route.unwrap().group_id);
        let next = cluster.leader(group, TIMEOUT).await?.0 % cluster.nodes().len() as u64 + 1;
        cluster.lead(group, NodeId(next), TIMEOUT).await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
        Err::<_, Box<dyn std::error::Error>>(format!("{safe_point} is below {at}").into())
    })
    .await
}

async fn read(client: &Client, query: ChangesQuery) -> Result<Vec<Change>, Error> {
    let mut pages = client.changes(query);
    let mut all = Vec::new();
    while let Some(page) = pages.next_page().await? {
        all.extend(page.changes);
    }
    Ok(all)
}

async fn put_until(client: &Client, keys: &[&'static str], expire_at: Timestamp) -> Result<Timestamp, Error> {
    let txn = client.begin();
    keys.iter().for_each(|key| txn.put_until(*key, "v", expire_at));
    txn.commit().await
}

/// Hazard H57.
#[tokio::test(flavor = "multi_thread")]
async fn a_hold_keeps_changes_through_a_move_and_a_merge_until_its_lease_ends() {
    let cluster = forgetful().start().await.unwrap();
    let (client, cli) = connect(&cluster, OWN_VERSION).await;
    client.put("gone", "old").await.unwrap();
    let held = client.set_hold("h", None, HOUR, ACTOR).await.unwrap().at;
    let expire_at = Timestamp::new(held.physical().saturating_add_ms(3_600_000), 7);
    let one_phase = put_until(&client, &["a", "h"], expire_at).await.unwrap();
    let two_phase = put_until(&client, &["a", "n"], expire_at).await.unwrap();
    client.delete_range(Interval::point("gone"), |_| {}).await.unwrap();
    let deleted = client.latest_commit_ts("gone").await.unwrap().unwrap();
    client.put("a", "too new").await.unwrap();
    let put = |key: &'static str, at| Change::new(key.into(), at, Some("v".into()), Some(expire_at));
    let gone = Change::new("gone".into(), deleted, None, None);
    let expect = [put("a", two_phase), put("a", one_phase), gone, put("h", one_phase), put("n", two_phase)];
    let query = ChangesQuery::new(Interval::all(), held, deleted).page(1, 0);
    let cursor = client.changes(query.clone()).next_page().await.unwrap().unwrap().cursor.unwrap();

    assert_eq!(collect(&cluster, &client, "gone", held).await, held);
    for line in ["route split 1 g --to-group 3 --wait", "route merge 1 3"] {
        cli.text(&format!("{line} {RELAXED}")).await;
        assert_eq!(read(&client, query.clone()).await.unwrap(), expect, "{line}");
        for node in cluster.node_ids() {
            let gateway = cluster.client_of(node).await.unwrap().with_deadline(TIMEOUT);
            assert_eq!(read(&gateway, query.clone().resume(cursor.clone())).await.unwrap(), expect[1..], "{line}");
        }
    }
    assert_eq!(client.get_at("gone", held).await.unwrap().unwrap().value, "old");
    let rest = Interval::new("a\0", drover_client::End::Unbounded).unwrap();
    let rows = client.scan(ScanQuery::new(rest).at(deleted)).into_stream();
    let rows = rows.map_ok(|row| (row.version.commit_ts, row.version.expire_at.unwrap()));
    assert_eq!(rows.try_collect::<Vec<_>>().await.unwrap(), [(one_phase, expire_at), (two_phase, expire_at)]);

    client.raise_hold("h", held, Duration::from_secs(1)).await.unwrap();
    collect(&cluster, &client, "gone", deleted).await;
    assert_eq!(client.renew_hold("h", HOUR).await.unwrap(), None);
    assert_eq!(read(&client, query.resume(cursor)).await.unwrap_err().reason, Reason::SnapshotTooOld);
    assert_eq!(client.set_hold("h", Some(held), HOUR, ACTOR).await.unwrap_err().reason, Reason::SnapshotTooOld);
}

/// Hazard H57.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_outlives_retention_while_its_reader_waits() {
    let cluster = forgetful().start().await.unwrap();
    let (client, cli) = connect(&cluster, OWN_VERSION).await;
    // The first page fills the pipe, and "z" is on the second.
    client.put("a", vec![b'x'; 4 << 20]).await.unwrap();
    client.put("z", "old").await.unwrap();
    let dump = cli.command("dump --timeout 1m").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let hold = wait_until("the dump's hold", TIMEOUT, async || {
        client.holds().await.ok().and_then(|mut all| all.holds.pop()).ok_or("none")
    });
    let held = hold.await.unwrap().at;
    client.delete("z").await.unwrap();
    collect(&cluster, &client, "z", held).await;
    let ended = dump.wait_with_output().await.unwrap();
    assert_eq!(String::from_utf8_lossy(&ended.stderr), format!("2 rows as of {held}\n"));
    assert!(ended.status.success() && ended.stdout.ends_with(b"z\told\n"));
    assert_eq!(client.holds().await.unwrap().holds, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_are_managed_from_the_command_line_and_bad_input_is_refused() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let (client, cli) = connect(&cluster, OWN_VERSION).await;
    let set = cli.json("hold set nightly --lease 2h").await;
    assert_eq!(cli.json("hold list").await["holds"][0], set);
    assert_eq!(cli.json("hold set nightly --lease 3h").await["at"], set["at"]);
    let at: Timestamp = set["at"].as_str().unwrap().parse().unwrap();
    assert!(cli.text("hold list").await.contains(&format!("nightly  {at}")));
    let metrics = http_get(&cluster.node(NodeId(1)).admin_address(), "/metrics").await.unwrap().body;
    assert!(metrics.contains("\ndrover_gc_holds 1\n"), "{metrics}");
    for existed in [true, false] {
        assert_eq!(cli.json("hold release nightly").await["released"], existed);
    }
    cli.refused("hold set h --lease 10ms", "INVALID_ARGUMENT").await;
    cli.refused("hold set h --lease 1h --at 0", "SNAPSHOT_TOO_OLD").await;
    cli.refused("hold set h --lease 1h --at 9999999999999.0", "TIMESTAMP_IN_FUTURE").await;

    let query = |after, through| ChangesQuery::new(Interval::point("k"), after, through);
    let everything = ChangesQuery::new(Interval::all(), at, at);
    let table = [
        (query(at, at.prev().unwrap()), Reason::InvalidArgument),
        (query(Timestamp::ZERO, Timestamp::ZERO), Reason::InvalidArgument),
        (query(at, Timestamp::MAX), Reason::TimestampInFuture),
        (query(at, at).resume(ChangesCursor::new("j", at)), Reason::CursorInvalid),
        (query(at, at).resume(ChangesCursor::new("k\0", at)), Reason::CursorInvalid),
        (everything.resume(ChangesCursor::new(vec![1; 5_000], at)), Reason::KeyTooLarge),
    ];
    for (query, reason) in table {
        assert_eq!(read(&client, query).await.unwrap_err().reason, reason);
    }
    for expire_at in [Timestamp::ZERO, Timestamp::MAX] {
        assert_eq!(put_until(&client, &["k"], expire_at).await.unwrap_err().reason, Reason::InvalidArgument);
    }
    // A huge TTL must not pass for an absolute expiry.
    let txn = client.begin();
    txn.put_ttl("k", "v", Duration::from_millis((1 << 63) + 9));
    assert_eq!(txn.commit().await.unwrap_err().reason, Reason::InvalidArgument);
    let txn = client.begin();
    txn.put_until("k", "expired", at);
    txn.put("k", "replaced");
    txn.commit().await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().expire_at, None);
}

/// Hazard H57.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_hold_binds_a_node_that_missed_it_and_survives_a_crash() {
    let cluster = forgetful().start().await.unwrap();
    connect(&cluster, OWN_VERSION).await;
    cluster.node(NodeId(3)).stop().unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    client.put("k", "old").await.unwrap();
    let held = client.set_hold("h", None, HOUR, ACTOR).await.unwrap().at;
    client.delete("k").await.unwrap();
    // Let the snapshot outlive the retention period.
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.node(NodeId(3)).resume().unwrap();
    cluster.lead(GroupId(2), NodeId(3), TIMEOUT).await.unwrap();
    assert_eq!(collect(&cluster, &client, "k", held).await, held);
    cluster.kill_all().unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    assert_eq!(collect(&cluster, &client, "z", held).await, held);
    assert_eq!(client.get_at("k", held).await.unwrap().unwrap().value, "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_depends_on_a_hold_is_refused_once_that_is_replaced() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    assert_a_hold_fences(&connect(&cluster, OWN_VERSION).await.0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_hold_also_fences_at_cluster_version_0_8_and_through_a_node_that_forwards() {
    let builds = tempfile::tempdir().unwrap();
    let old = build_with_version("0.8", builds.path()).unwrap();
    let cluster = Cluster::builder().data_groups(1).prepare().unwrap();
    cluster.nodes().iter().for_each(|node| node.set_binary(Some(old.clone())));
    cluster.start_all(TIMEOUT).await.unwrap();
    let (client, _) = connect(&cluster, "0.8").await;
    let released = assert_a_hold_fences(&client).await;
    for node in cluster.node_ids() {
        let late = cluster.client_of(node).await.unwrap().with_deadline(TIMEOUT).while_held(released).unwrap();
        assert_eq!(late.create_group(&[], ACTOR).await.unwrap_err().reason, Reason::VersionMismatch);
    }
}

/// Returns the timestamp of a hold that has ended.
async fn assert_a_hold_fences(client: &Client) -> Timestamp {
    let at = client.set_hold("claim", None, HOUR, ACTOR).await.unwrap().at;
    let fenced = client.while_held(at).unwrap();
    fenced.create_keyspace("app", KeyspaceOptions::default(), ACTOR).await.unwrap();
    fenced.set_keyspace_quota("app", Some(1_000), ACTOR).await.unwrap();

    client.set_hold("claim", None, HOUR, ACTOR).await.unwrap();
    assert_eq!(fenced.set_keyspace_quota("app", None, ACTOR).await.unwrap_err().reason, Reason::VersionMismatch);
    assert!(fenced.keyspace_status("app", false).await.unwrap().quota.is_some());
    at
}
