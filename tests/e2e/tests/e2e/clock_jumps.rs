//! Cluster time follows the clocks of a majority of the default group, and neither a failover nor a pause moves it.

use std::time::{Duration, Instant};

use drover_client::Client;
use drover_guards::Place;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::preload::{AHEAD, NORMAL_RATE};
use drover_testkit::wait::{eventually, wait_until};
use drover_types::{GroupId, NodeId};

use crate::admission::wait_metric;
use crate::cli::Cli;
use crate::redis::{Redis, text};
use crate::upgrade::{OWN_VERSION, cluster_version};

const DAY_MS: i64 = 86_400_000;
const TTL: Duration = Duration::from_secs(600);

/// Writes a key, and returns its timestamp's lead over this machine's clock, in seconds.
async fn lead_s(client: &Client) -> i64 {
    let written = client.put("k", "v").await.unwrap().physical().unix_ms() / 1_000;
    written.cast_signed() - std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed()
}

fn set_ms_ahead(cluster: &Cluster, node: u64, ms: i64) {
    cluster.node(NodeId(node)).faults().set_day(ms, NORMAL_RATE).unwrap();
    std::thread::sleep(AHEAD);
}

fn set_days_ahead(cluster: &Cluster, node: u64, days: i64) {
    set_ms_ahead(cluster, node, days * DAY_MS);
}

fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// Requests a timestamp, and returns its time.
async fn time_ms(client: &Client) -> Result<u64, String> {
    let read = client.batch_get(Vec::new(), None).await.map_err(|error| error.to_string())?;
    Ok(read.read_ts.physical().unix_ms())
}

/// Checks for two polls of the clocks that each timestamp is the time of its request, by this machine's clock.
async fn assert_time_is_right(client: &Client) {
    let until = Instant::now() + Duration::from_secs(2);
    while Instant::now() < until {
        let sent = now_ms();
        let time = time_ms(client).await.unwrap();
        // A slow response to a poll makes time late, but never early.
        assert!((sent - 1_000..now_ms() + 100).contains(&time), "{time} was issued between {sent} and {}", now_ms());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_wrong_clock_moves_no_time_and_health_names_it() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_preload()).await;
    let cluster = &redis.cluster;
    let mut locker = redis.client(3).await;
    let client = cluster.client_of(NodeId(3)).await.unwrap().with_deadline(TIMEOUT);
    cluster.lead(GroupId::DEFAULT, NodeId(1), TIMEOUT).await.unwrap();
    set_ms_ahead(cluster, 2, 45_000);
    assert_eq!(text(&mut locker, "SET lock a NX PX 40000").await, "OK");
    cluster.lead(GroupId::DEFAULT, NodeId(2), TIMEOUT).await.unwrap();
    assert_eq!(text(&mut locker, "SET lock b NX PX 40000").await, "nil");
    assert_time_is_right(&client).await;
    eventually("health to name the node", async || match Cli::of(cluster).run("health").await {
        health if health.code == 1 && health.out.contains("the clock of node 2 is 4") => Ok(()),
        health => Err(health.out),
    })
    .await;

    // Only two clocks are left, and the leader's jumps both ways.
    cluster.node(NodeId(1)).kill().unwrap();
    for ms in [-45_000, 45_000] {
        set_ms_ahead(cluster, 2, ms);
        assert_time_is_right(&client).await;
    }
    // It restarts with that clock, and has nothing to compare it with but the log.
    cluster.node(NodeId(2)).restart().unwrap();
    cluster.lead(GroupId::DEFAULT, NodeId(2), TIMEOUT).await.unwrap();
    assert_time_is_right(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_lasts_for_its_ttl_across_a_failover() {
    let redis = Redis::start(Cluster::builder().data_groups(1)).await;
    let cluster = &redis.cluster;
    let mut locker = redis.client(3).await;
    let client = cluster.client_of(NodeId(3)).await.unwrap().with_deadline(TIMEOUT);
    cluster.lead(GroupId(2), NodeId(3), TIMEOUT).await.unwrap();
    cluster.lead(GroupId::DEFAULT, NodeId(1), TIMEOUT).await.unwrap();
    let logged = [2, 3].map(|id| (cluster.node(NodeId(id)), cluster.node(NodeId(id)).log().len()));
    let sent = Instant::now();
    assert_eq!(text(&mut locker, "SET lock a NX PX 2000").await, "OK");
    cluster.node(NodeId(1)).kill().unwrap();
    let taken_again = wait_until("the lock to expire", TIMEOUT, async || {
        let reply = text(&mut locker, "SET lock b NX PX 2000").await;
        if reply == "OK" { Ok(sent.elapsed()) } else { Err(reply) }
    });
    let (held, ()) = tokio::join!(taken_again, assert_time_is_right(&client));
    let held = held.unwrap();
    assert!(held >= Duration::from_millis(1_900), "{held:?}");
    // A busy machine prolongs the election, which only shortens the wait that follows it.
    let logs = logged.map(|(node, before)| node.log().split_off(before)).concat();
    for (_, wait) in logs.lines().filter_map(|line| line.split_once("the previous ceiling wait_ms=")) {
        assert!(wait.parse::<u64>().unwrap() <= 250, "the new leader waited for {wait} ms");
    }
}

/// The commit of a ceiling is held instead of delayed, so a timestamp that is issued meanwhile has not waited for it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_ceiling_outlasts_a_commit_of_500_ms_and_delays_a_failover_by_at_most_250_ms() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let oracle = cluster.node(NodeId(1));
    let point = Place::OracleCeiling.into();
    let client = cluster.client_of(oracle.id()).await.unwrap().with_deadline(TIMEOUT);
    let impatient = client.clone().with_deadline(Duration::from_secs(2));
    // On a busy machine, a renewal can begin late or the test can see it late. Both only hide a part of the headroom.
    let headroom = wait_until("a renewal that leaves 500 ms", 4 * TIMEOUT, async || {
        oracle.arm(None, None).unwrap();
        cluster.lead(GroupId::DEFAULT, oracle.id(), TIMEOUT).await.unwrap();
        assert_time_is_right(&client).await;
        oracle.arm(None, Some(point)).unwrap();
        oracle.wait_held(point, 1, TIMEOUT).await.unwrap();
        let held = now_ms();
        let mut last = 0;
        while last < held + 2_000
            && let Ok(time) = time_ms(&impatient).await
        {
            last = time;
        }
        match last.saturating_sub(held) {
            headroom @ 500..2_000 => Ok(headroom),
            other => Err(format!("timestamps for {other} ms")),
        }
    });
    // The fastest election takes 900 ms, and a new leader may start 50 ms early.
    let headroom = headroom.await.unwrap();
    assert!(headroom <= 900 + 250 + 50, "{headroom}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_ttl_that_starts_just_after_the_oracle_was_paused_with_its_clocks_lasts() {
    const PAUSE: Duration = Duration::from_millis(1_200);
    let builder = Cluster::builder().set("raft.election_min_ms", 3_000).set("raft.election_max_ms", 4_000);
    let cluster = builder.data_groups(1).with_preload().start().await.unwrap();
    let oracle = cluster.node(NodeId(1));
    cluster_version(&cluster.client().await.unwrap(), OWN_VERSION).await;
    cluster.lead(GroupId::DEFAULT, oracle.id(), TIMEOUT).await.unwrap();
    // The oracle polls a voter for its own node's request, and node 2 sends its clock along.
    for writer in [1, 2, 1, 2].map(NodeId) {
        cluster.lead(GroupId(2), writer, TIMEOUT).await.unwrap();
        let client = cluster.client_of(writer).await.unwrap().with_deadline(TIMEOUT);
        assert_time_is_right(&client).await;
        oracle.stop().unwrap();
        // The signal takes a moment to reach every thread.
        tokio::time::sleep(Duration::from_millis(200)).await;
        tokio::time::sleep(PAUSE).await;
        oracle.faults().frozen(PAUSE).unwrap();
        let sent = now_ms();
        oracle.resume().unwrap();
        let start = client.put_ttl("k", "v", TTL).await.unwrap().physical().unix_ms();
        // A slow response to the poll makes time late too, so the margin is wider than the promise.
        assert!(start + PAUSE.as_millis() as u64 / 2 > sent, "the TTL starts {} ms early", sent - start);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn time_ignores_a_jump_until_a_majority_confirms_it() {
    let cluster = Cluster::builder().data_groups(1).with_preload().start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let before = client.put_ttl("ttl", "v", TTL).await.unwrap().physical();

    // No two clocks agree, so time continues on the monotonic clock.
    (1..=3).for_each(|node| set_days_ahead(&cluster, node, node.cast_signed()));
    cluster.lead(GroupId::DEFAULT, NodeId(2), TIMEOUT).await.unwrap();
    eventually("time to advance", async || match client.put("k", "v").await.unwrap() {
        now if now.physical() > before.saturating_add_ms(4_000) => Ok(()),
        now => Err(now.to_string()),
    })
    .await;
    assert!(lead_s(&client).await.abs() < 30);
    cluster.lead(GroupId::DEFAULT, NodeId(1), TIMEOUT).await.unwrap();
    cluster.node(NodeId(1)).wait_log("no majority of group 1 confirms", TIMEOUT).await.unwrap();

    // The other two are corrected.
    set_days_ahead(&cluster, 1, 0);
    set_days_ahead(&cluster, 3, 0);
    cluster.node(NodeId(1)).wait_log("agrees with the majority again", TIMEOUT).await.unwrap();
    assert!(lead_s(&client).await.abs() < 30);
    assert!(client.get("ttl").await.unwrap().is_some());

    // The leader joins the third, and the next write already has the new time.
    set_days_ahead(&cluster, 1, 2);
    assert!((lead_s(&client).await - 2 * DAY_MS / 1_000).abs() < 30);
    assert!(client.get("ttl").await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_write_after_a_founding_or_a_long_stop_has_the_time_of_the_majority() {
    let cluster = Cluster::builder().data_groups(1).with_preload().prepare().unwrap();
    // Node 1 founds the groups, so it leads first.
    set_days_ahead(&cluster, 1, 9);
    for days in [0, 1] {
        set_days_ahead(&cluster, 2, days);
        set_days_ahead(&cluster, 3, days);
        cluster.start_all(TIMEOUT).await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        assert!((lead_s(&client).await - days * DAY_MS / 1_000).abs() < 30);
        cluster.kill_all().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_a_metric_show_that_time_stays_ahead_of_a_corrected_clock() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).prepare().unwrap();
    let node = cluster.node(NodeId(1));
    for shift_ms in [3_900_000, 0] {
        cluster.kill_all().unwrap();
        node.shift_clock(shift_ms);
        cluster.start_all(TIMEOUT).await.unwrap();
    }
    wait_metric(&node.admin_address(), "drover_cluster_time_lead_seconds", |lead| (3_600..3_910).contains(&lead)).await;
    let health = Cli::of(&cluster).run("health").await;
    assert!(health.code == 1 && health.out.contains("cluster time is 1h "), "{}", health.out);
}
