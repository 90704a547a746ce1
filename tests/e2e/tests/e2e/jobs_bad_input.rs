//! Invalid, stale and impossible moves are refused as `docs/reference/errors.md` describes, before anything changes. A
//! dry run reports the same refusal.

use drover_client::{GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
use drover_testkit::wait::eventually;
use drover_types::{Certainty, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::replica_status::Role;
use drover_wire::proto::v1::start_split_migration_request::What;
use drover_wire::status_to_error;
use tokio::process::Command;

use crate::disk_full::SmallDisk;
use crate::job_requests::{Fixture, LEFT, RIGHT, key_range, noise, options};
use crate::registered::all_can_move;

#[tokio::test]
async fn invalid_moves_are_refused_and_change_nothing() {
    let mut this = Fixture::new().await;
    let good = this.good().await;
    type Request = v1::StartSplitMigrationRequest;
    let version = good.expected_version;
    let route = good.route_id;
    let table: [(&str, Reason, &str, Request); 19] = [
        ("an unknown route", Reason::UnknownRoute, "999", Request { route_id: 999, ..good.clone() }),
        ("an unknown route and a range", Reason::UnknownRoute, "999", {
            Request { route_id: 999, what: key_range("a", Some("b")), ..good.clone() }
        }),
        ("an unknown group", Reason::UnknownGroup, "99", Request { target_group: 99, ..good.clone() }),
        ("no group", Reason::UnknownGroup, "group 0", Request { target_group: 0, ..good.clone() }),
        ("the current owner", Reason::FailedPrecondition, "group 2", Request { target_group: LEFT, ..good.clone() }),
        ("a key of another route", Reason::InvalidArgument, "z", {
            Request { what: Some(What::SplitKey("z".into())), ..good.clone() }
        }),
        ("the first key of the route", Reason::InvalidArgument, "nothing to split", {
            Request { what: Some(What::SplitKey("".into())), ..good.clone() }
        }),
        ("the end key of the route", Reason::InvalidArgument, "nothing to split", {
            Request { what: Some(What::SplitKey("n".into())), ..good.clone() }
        }),
        ("a range over the end of the route", Reason::InvalidArgument, "does not contain all", {
            Request { what: key_range("c", Some("z")), ..good.clone() }
        }),
        ("a range without end", Reason::InvalidArgument, "does not contain all", {
            Request { what: key_range("c", None), ..good.clone() }
        }),
        ("a reversed range", Reason::RangeReversed, "", Request { what: key_range("d", Some("c")), ..good.clone() }),
        ("no range", Reason::InvalidArgument, "split_key", Request { what: None, ..good.clone() }),
        ("a future version", Reason::VersionMismatch, "read the routes", {
            Request { expected_version: version + 1, ..good.clone() }
        }),
        ("no pause at all", Reason::InvalidArgument, "from 10 to 60000", {
            Request { options: options(&[("max_pause_ms", "0")]), ..good.clone() }
        }),
        ("a pause of weeks", Reason::InvalidArgument, "from 10 to 60000", {
            Request { options: options(&[("max_pause_ms", "9999999999")]), ..good.clone() }
        }),
        ("one byte per second", Reason::InvalidArgument, "at least 65536", {
            Request { options: options(&[("max_bytes_per_second", "1")]), ..good.clone() }
        }),
        ("a negative rate", Reason::InvalidArgument, "whole number", {
            Request { options: options(&[("max_bytes_per_second", "-5")]), ..good.clone() }
        }),
        (
            "an unknown option",
            Reason::InvalidArgument,
            "there is no option \"speed\"; valid options are max_pause_ms",
            { Request { options: options(&[("speed", "1")]), ..good.clone() } },
        ),
        ("a key that is too long", Reason::KeyTooLarge, "", {
            Request { what: Some(What::SplitKey(vec![b'c'; 5_000].into())), ..good.clone() }
        }),
    ];
    for (case, reason, fragment, request) in table {
        let message = this.refused(request, reason, case).await;
        assert!(message.contains(fragment), "{case}: {message}");
    }

    // The request uses a stale route map.
    let observed = drover_client::CatalogVersion(version);
    let route = drover_client::RouteId(route);
    let halves = this.client.split_route(observed, route, "k", "test").await.unwrap();
    this.wait_version(halves.version).await;
    let message = this.refused(good.clone(), Reason::VersionMismatch, "an old version").await;
    assert!(message.contains("read the routes"), "{message}");

    // A move needs a valid request id so that retries are recognized. A dry run does not.
    let bad_id = Request { request_id: "short".into(), ..this.good().await };
    let error = this.start(bad_id.clone()).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::InvalidArgument, false), "{error}");
    assert_eq!(this.plan(bad_id).await.refusal, None);
    assert_eq!(this.ids().await, [0u64; 0]);
}

#[tokio::test]
async fn a_dry_run_estimates_the_move_and_creates_nothing() {
    let mut this = Fixture::new().await;
    for key in ["a", "c", "d", "e", "z"] {
        this.client.put(key, "v").await.unwrap();
    }
    let good = this.good().await;
    let audit = this.audit().await;
    let plan = this.plan(good.clone()).await;
    assert_eq!((plan.refusal, plan.start, plan.end), (None, "c".into(), Some("n".into())));
    assert_eq!((plan.source_group, plan.target_group, plan.keys), (LEFT, RIGHT, Some(3)));
    let bytes = plan.row_bytes.unwrap();
    assert!(bytes > 0, "unflushed rows count");
    assert_eq!(plan.copy_ms, Some(bytes * 1_000 / (50 << 20)));
    let rooms: Vec<(u64, &str)> = plan.rooms.iter().map(|room| (room.node_id, room.error.as_str())).collect();
    assert_eq!(rooms, [(1, "")]);
    assert!(plan.rooms[0].free_bytes > plan.rooms[0].reserve_bytes, "{:?}", plan.rooms);

    let all = v1::StartSplitMigrationRequest { what: key_range("", Some("n")), ..good.clone() };
    let unlimited = v1::StartSplitMigrationRequest { options: options(&[("max_bytes_per_second", "0")]), ..all };
    let plan = this.plan(unlimited).await;
    assert_eq!((plan.refusal, plan.keys, plan.copy_ms), (None, Some(4), None));

    assert_eq!((this.ids().await, this.audit().await), (Vec::new(), audit));
    // The dry run has not consumed the request id.
    let job = this.start(good.clone()).await.unwrap();
    assert_eq!((job.start.clone(), job.end.clone(), job.from_route), ("c".into(), Some("n".into()), good.route_id));
    assert_eq!(this.audit().await, [(format!("job {}", job.job_id), "test".to_owned())]);
}

#[tokio::test]
async fn a_dry_run_estimates_copy_time_from_an_earlier_move() {
    let mut this = Fixture::new().await;
    this.fill().await;
    let good = this.good().await;
    assert_eq!(this.plan(good.clone()).await.likely_copy_ms, None);
    // Copy slowly enough for the measured time to be meaningful.
    let slow = v1::StartSplitMigrationRequest { options: options(&[("max_bytes_per_second", "4194304")]), ..good };
    let job = this.start(slow).await.unwrap().job_id;
    this.wait_done(job).await;
    let rest = v1::StartSplitMigrationRequest { what: key_range("", Some("c")), ..this.good().await };
    let plan = this.plan(rest).await;
    assert!(plan.likely_copy_ms.is_some() && plan.likely_copy_ms >= plan.copy_ms, "{plan:?}");
}

#[tokio::test]
async fn a_retried_start_returns_the_original_job_after_routes_change() {
    let mut this = Fixture::new().await;
    this.fill().await;
    let good = this.slow().await;
    let job = this.start_paused(good.clone()).await;
    assert_eq!(this.start(good.clone()).await.unwrap(), job);
    // Split the other route, which makes the request's version stale.
    let right = this.client.routes().await.unwrap();
    let route = drover_client::RouteId(right.routes[1].route_id);
    let split = this.client.split_route(right.version, route, "t", "test").await.unwrap();
    assert!(split.version > good.expected_version);
    this.wait_version(split.version).await;
    assert_eq!(this.start(good.clone()).await.unwrap(), job);
    assert_eq!(this.ids().await, [job.job_id]);
    // A different request with the same id is not a retry.
    let other = v1::StartSplitMigrationRequest { target_group: 1, ..good };
    let error = this.start(other).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::IdempotencyReused, false), "{error}");
}

#[tokio::test]
async fn a_job_that_overlaps_a_running_job_is_refused() {
    let mut this = Fixture::new().await;
    this.fill().await;
    let slow = this.slow().await;
    let job = this.start_paused(slow).await;
    let again = this.good().await;
    let table = [
        ("the same", again.what.clone()),
        ("a part of it", key_range("d", Some("e"))),
        ("more than it", key_range("a", Some("n"))),
        ("all of the route", key_range("", Some("n"))),
    ];
    for (case, what) in table {
        let request = v1::StartSplitMigrationRequest { what, target_group: 1, ..again.clone() };
        let message = this.refused(request, Reason::FailedPrecondition, case).await;
        assert!(message.contains(&format!("job {} is moving keys of", job.job_id)), "{case}: {message}");
    }
    // An adjacent range may move, because its end key is exclusive.
    let adjacent = v1::StartSplitMigrationRequest { what: key_range("", Some("c")), ..again };
    let adjacent = this.start(adjacent).await.unwrap();
    assert_eq!((adjacent.job_id, adjacent.end), (job.job_id + 1, Some("c".into())));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_is_refused_without_a_quorum_or_with_an_incapable_node() {
    let mut this = Fixture::over(Cluster::builder().nodes(3).data_groups(2).start().await.unwrap()).await;
    // Register a live node of an older build that does not support moves.
    let mut cluster = ClusterClient::connect(format!("http://{}", this.cluster.endpoints()[0])).await.unwrap();
    let old = v1::RegisterNodeRequest {
        store_id: vec![9; 16].into(),
        grpc_address: "127.0.0.1:1".to_owned(),
        admin_address: "127.0.0.1:2".to_owned(),
        version: Some(v1::SoftwareVersion {
            major: env!("CARGO_PKG_VERSION_MAJOR").parse().unwrap(),
            minor: env!("CARGO_PKG_VERSION_MINOR").parse().unwrap(),
        }),
        capabilities: vec!["catalog".to_owned()],
        request_id: vec![200; 16].into(),
        actor: "test".to_owned(),
        timeout_ms: 20_000,
        ..v1::RegisterNodeRequest::default()
    };
    let node = cluster.register_node(old).await.unwrap().into_inner().node_id;
    let good = this.good().await;
    let message = this.refused(good, Reason::FailedPrecondition, "an old node").await;
    assert!(message.contains("\"moves\"") && message.contains(&format!("node {node}")), "{message}");
    this.client.remove_node(NodeId(node), "test").await.unwrap();
    let good = this.good().await;
    assert_eq!(this.plan(good).await.refusal, None);

    // Shrink the target group to one node, and kill that node.
    let target = GroupId(RIGHT);
    for node in [1, 2].map(NodeId) {
        this.client.remove_replicas(target, &[node], "test").await.unwrap();
        eventually("the replica to be gone", || async {
            let groups = this.client.groups().await.map_err(|error| error.to_string())?;
            let group = groups.into_iter().find(|group| group.group_id == RIGHT).unwrap();
            if group.replicas.iter().any(|replica| replica.node_id == node.0) {
                Err(format!("{group:?}"))
            } else {
                Ok(())
            }
        })
        .await;
    }
    this.cluster.node(NodeId(3)).kill().unwrap();
    eventually("the node to be reported as down", || async {
        let nodes = this.client.nodes().await.map_err(|error| error.to_string())?;
        if nodes.iter().any(|node| node.node_id == 3 && node.live) { Err(format!("{nodes:?}")) } else { Ok(()) }
    })
    .await;
    let good = this.good().await;
    let message = this.refused(good, Reason::FailedPrecondition, "no quorum").await;
    assert!(message.contains("only 0 of the 1 voters of group 3 are on live nodes"), "{message}");
}

#[tokio::test]
async fn a_move_to_a_group_with_stopped_replicas_is_refused() {
    let mut this = Fixture::new().await;
    let node = this.cluster.node(NodeId(1));
    node.terminate(TIMEOUT).await.unwrap();
    // The replica cannot open without this file, which names its store.
    std::fs::remove_file(node.data_dir().join("groups").join(RIGHT.to_string()).join("ACTIVE")).unwrap();
    node.start().unwrap();
    eventually("the replica to have stopped", || async {
        let status = this.cluster.node_status(NodeId(1)).await.map_err(|error| error.to_string())?;
        let is_stopped = |replica: &v1::ReplicaStatus| replica.group_id == RIGHT && replica.role() == Role::Stopped;
        if status.replicas.iter().any(is_stopped) { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;
    this.reconnect().await;
    all_can_move(&this.client).await;
    this.client.put("c", "the source serves").await.unwrap();
    let good = v1::StartSplitMigrationRequest { timeout_ms: 8_000, ..this.good().await };
    let message = this.refused(good, Reason::FailedPrecondition, "a target that has stopped").await;
    assert!(message.contains("the leader of group 3, the move's target, does not respond"), "{message}");
}

/// Waits until `is` accepts the status of node 1 and its free bytes above the reserve.
async fn wait_disk(this: &Fixture, is: impl Fn(&v1::NodeStatus, u64) -> bool) {
    eventually("the node to check its disk", || async {
        let status = this.cluster.node_status(NodeId(1)).await.map_err(|error| error.to_string())?;
        let above = status.disk_free_bytes.saturating_sub(status.disk_reserve_bytes);
        if is(&status, above) { Ok(()) } else { Err(format!("{above} bytes above the reserve: {status:?}")) }
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn starting_or_retrying_a_move_is_refused_without_space_on_the_target_as_root() {
    const RESERVE: u64 = 32 << 20;
    let builder = Cluster::builder().nodes(1).data_groups(2).set("disk.reserve_bytes", RESERVE as i64);
    let builder = builder.set("disk.check_interval_ms", 50).set("storage.write_buffer_bytes", 1 << 20);
    let builder = builder.set("storage.raftlog_file_bytes", 4 << 20).set("storage.raftlog_max_bytes", 16 << 20);
    // To reclaim its files, the log may copy the entries that it keeps. They must fit this small reserve.
    let builder = builder.set("raft.log_retention_bytes", 4 << 20);
    let cluster = builder.set("migration.catch_up_ms", 1_000).prepare().unwrap();
    let node = cluster.node(NodeId(1));
    let disk = SmallDisk::mount(node.data_dir(), 512);
    node.start_and_wait().await.unwrap();
    let mut this = Fixture::over(cluster).await;
    for n in 0..64 {
        this.client.put(format!("d{n:02}"), noise(1 << 20)).await.unwrap();
    }
    let good = this.good().await;
    let bytes = eventually("the range to be on disk", || {
        let mut distribution = this.distribution.clone();
        let request = v1::StartSplitMigrationRequest { dry_run: true, ..good.clone() };
        async move {
            let response = distribution.start_split_migration(request).await.map_err(|status| status.to_string())?;
            let bytes = response.into_inner().plan.unwrap().approximate_bytes.unwrap();
            if bytes > 48 << 20 { Ok(bytes) } else { Err(format!("{bytes} bytes")) }
        }
    })
    .await;
    assert_eq!(this.plan(good.clone()).await.refusal, None, "there is space for {bytes} bytes");
    // The disk is not full, but the copy does not fit above the reserve even if the Raft log frees space.
    let ballast = disk.leave_free(((RESERVE * 5 / 4) >> 20) + 4);
    wait_disk(&this, |status, above| {
        assert!(!status.disk_full, "{status:?}");
        above < bytes
    })
    .await;
    let message = this.refused(good.clone(), Reason::FailedPrecondition, "no space").await;
    assert!(message.contains("node 1 holds a replica of group 3 and has no space"), "{message}");
    std::fs::remove_file(ballast).unwrap();
    wait_disk(&this, |_, above| above > 3 * bytes).await;
    // The space that this move needs is unavailable to other moves.
    let slow = v1::StartSplitMigrationRequest { options: options(&[("max_bytes_per_second", "1048576")]), ..good };
    let job = this.start_paused(slow).await;
    let adjacent = v1::StartSplitMigrationRequest { what: key_range("a", Some("b")), ..this.good().await };
    let plan = this.plan(adjacent.clone()).await;
    assert_eq!(plan.refusal, None);
    let pending = plan.rooms[0].pending_bytes;
    assert!((40 << 20..80 << 20).contains(&pending), "{pending} bytes of 64 MiB");
    // The job fails on a full disk. Then some space is freed, but too little.
    let resume = this.change(job.job_id);
    let retry = this.change(job.job_id);
    let ballast = disk.leave_free((RESERVE >> 20) - 8);
    // A full node frees its Raft log, which may be larger than the shortfall.
    let keep_full = async {
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            disk.leave_free((RESERVE >> 20) - 8);
        }
    };
    // `job watch` reports the failure and exits instead of waiting for an operator.
    let mut watch = Command::new(drover_binary().unwrap());
    watch.args(["job", "watch", &job.job_id.to_string(), "--endpoints", &this.cluster.endpoints().join(",")]);
    let fail = async {
        wait_disk(&this, |status, _| status.disk_full).await;
        this.distribution.resume_split_job(resume).await.unwrap();
        tokio::time::timeout(TIMEOUT, watch.kill_on_drop(true).output()).await.unwrap().unwrap()
    };
    let watched = tokio::select! {
        watched = fail => watched,
        never = keep_full => never,
    };
    let out = String::from_utf8(watched.stdout).unwrap();
    let err = String::from_utf8(watched.stderr).unwrap();
    assert_eq!(watched.status.code(), Some(6), "{out}{err}");
    assert!(out.lines().last().unwrap().contains(": failed: "), "{out}");
    assert!(err.contains(&format!("drover job retry {}", job.job_id)), "{err}");
    std::fs::remove_file(ballast).unwrap();
    let ballast = disk.leave_free(((RESERVE * 5 / 4) >> 20) + 4);
    wait_disk(&this, |status, above| !status.disk_full && above < 40 << 20).await;
    let refused = status_to_error(&this.distribution.retry_split_job(retry.clone()).await.unwrap_err());
    assert_eq!((refused.reason, refused.certainty), (Reason::FailedPrecondition, Certainty::Definite), "{refused}");
    assert!(refused.message.contains("has no space for a copy"), "{refused}");
    std::fs::remove_file(ballast).unwrap();
    wait_disk(&this, |_, above| above > 3 * bytes).await;
    this.distribution.retry_split_job(retry).await.unwrap();

    let change = this.change(job.job_id);
    this.distribution.abandon_split_job(change).await.unwrap();
    eventually("no bytes to be pending", || {
        let mut distribution = this.distribution.clone();
        let request = v1::StartSplitMigrationRequest { dry_run: true, ..adjacent.clone() };
        async move {
            let response = distribution.start_split_migration(request).await.map_err(|status| status.to_string())?;
            let pending = response.into_inner().plan.unwrap().rooms[0].pending_bytes;
            if pending == 0 { Ok(()) } else { Err(pending.to_string()) }
        }
    })
    .await;
    // Stop the node before unmounting its disk.
    drop(this);
    drop(disk);
}
