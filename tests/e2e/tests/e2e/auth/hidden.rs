//! Monitors and operators do their work without seeing the keys that they may not read.

use drover_client::{GroupId, Interval, RouteId};
use drover_guards::{CrashPoint, Place};
use drover_testkit::cluster::http_request;
use drover_wire::proto::v1::ListPreparedRequest;
use drover_wire::proto::v1::txn_client::TxnClient;
use serde_json::Value;
use tonic::codegen::http::Request;

use super::*;
use crate::cli::Cli;
use crate::redis::{Redis, pipeline};
use crate::registered::all_can_move;

/// Every key that the users may not read has this in its name.
const SECRET: &str = "s3cr3t";

async fn split(root: &Client, key: &'static str) {
    let found = root.route_ownership(key).await.unwrap();
    let route = RouteId(found.route.unwrap().route_id);
    let version = root.split_route(root.routes().await.unwrap().version, route, key, "").await.unwrap().version;
    let known = async || root.routes().await.ok().filter(|map| map.version.0 >= version).ok_or("older routes");
    eventually("the split", known).await;
}

async fn route_of(root: &Client, key: &'static str) -> drover_client::Route {
    root.route_ownership(key).await.unwrap().route.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_reader_sees_a_key_in_routes_statistics_jobs_plans_errors_and_the_audit_log() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).with_tls().start().await.unwrap();
    let root = as_user(&cluster, 1, "root").await;
    let cli = Cli::of(&cluster);
    all_can_move(&root).await;
    create(&root, "mona", &[Grant::Read("open/".into())]).await;
    create(&root, "writer", &[Grant::Write("session:".into())]).await;
    root.grant_roles("mona", &["monitor"]).await.unwrap();
    create(&root, "olga", &[Grant::Read("p".into())]).await;
    root.grant_roles("olga", &["operator"]).await.unwrap();
    ["mona", "olga"].into_iter().for_each(|user| cluster.certs().issue(user));
    for key in ["open/k", "session:a-s3cr3t", "session:m-s3cr3t"] {
        split(&root, key).await;
    }
    cli.json("kv delete-range --prefix session:z-s3cr3t").await;
    let mona = as_user(&cluster, 1, "mona").await;
    let writer = as_user(&cluster, 1, "writer").await;

    // The masked routes are the real ones, in their order.
    let real = root.routes().await.unwrap().routes;
    let masked = mona.routes().await.unwrap().routes;
    assert!(real.iter().map(|route| route.route_id).eq(masked.iter().map(|route| route.route_id)));
    assert!(
        masked.windows(2).all(|pair| pair[0].start < pair[1].start && pair[0].end.as_ref() == Some(&pair[1].start))
    );
    assert!(masked.iter().any(|route| route.start == "open/k"));
    let own = writer.routes().await.unwrap().routes;
    let watched = mona.watch_routes(None).await.unwrap().next().await.unwrap();
    assert!(own.len() == 3 && !format!("{own:?} {masked:?} {watched:?}").contains(SECRET));
    writer.put("session:b-s3cr3t", "v").await.unwrap();
    assert_eq!(
        [outcome(mona.route_ownership("open/k").await), outcome(mona.route_ownership("s").await)],
        ["OK", "PERMISSION_DENIED"]
    );

    let denied = cli.run("route show s --user mona --timeout 60s").await;
    assert!(denied.out.is_empty() && denied.err.contains("PERMISSION_DENIED"), "{}{}", denied.out, denied.err);

    let hot = wait_until("a hot key", TIMEOUT, async || {
        futures::future::join_all((0..200).map(|_| root.get("session:b-s3cr3t"))).await;
        let hottest = mona.hot_routes().await.unwrap().remove(0);
        hottest.statistics.and_then(|statistics| statistics.hot_key).ok_or("none")
    });
    assert!(!format!("{:?}", hot.await.unwrap()).contains(SECRET));
    let left = route_of(&root, "session:b").await;
    let right = route_of(&root, "session:n").await;
    let id = left.route_id;
    let other = if left.group_id == 2 { 3 } else { 2 };
    assert_reports_hide(&cluster, id, &["route hot"], &["hot-ranges"]).await;

    // The operator names hidden bounds by their stand-ins.
    let olga = async |line: &str| {
        let result = cli.run(&format!("{line} --user olga --timeout 60s")).await;
        assert!(!result.out.contains(SECRET) && !result.err.contains(SECRET), "{line}: {}{}", result.out, result.err);
        result
    };
    let plan: Value =
        serde_json::from_str(&olga(&format!("route move {id} --to-group {other} --dry-run --json")).await.out).unwrap();
    assert!(plan["refusal"].is_null() && plan["keys"].is_null(), "{plan}");
    assert!(olga(&format!("route split {id} pp")).await.err.contains("does not contain"));
    assert_no_search(&cluster, id, other).await;
    for line in [format!("route move {id} --to-group {other} --wait"), format!("route merge {id} {}", right.route_id)] {
        let result = olga(&line).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    }
    let first = root.job(drover_client::JobId(1)).await.unwrap().job.unwrap();
    assert_eq!((&first.start, &first.end), (&left.start, &left.end));
    let merged = route_of(&root, "session:n").await;
    assert_eq!((&merged.start, &merged.end), (&left.start, &right.end));
    let before = route_of(&root, "p").await;
    let other = if before.group_id == 2 { 3 } else { 2 };
    let result = olga(&format!("route move {} --from p --to-group {other} --wait", before.route_id)).await;
    assert_eq!(result.code, 0, "{}", result.err);
    let moved = route_of(&root, "p").await;
    assert_eq!((&moved.start[..], moved.end, GroupId(moved.group_id)), (&b"p"[..], Some(left.start), GroupId(other)));
    assert_eq!(root.count(Interval::prefix("session:"), None).await.unwrap(), 1);

    assert_reports_hide(&cluster, id, &["job list", "job show 1", "audit"], &["jobs", "jobs/1", "audit"]).await;
}

/// Checks that the operator gets one answer for keys before, at, inside and after the route, which has hidden bounds.
async fn assert_no_search(cluster: &Cluster, route: u64, group: u64) {
    let olga = as_user(cluster, 1, "olga").await;
    let cli = Cli::of(cluster);
    let version = olga.routes().await.unwrap().version;
    let mut answers = std::collections::BTreeSet::new();
    for key in ["session:", "session:a-s3cr3t", "session:b", "session:n"] {
        answers.insert(olga.route_ownership(key).await.unwrap_err().message);
        answers.insert(olga.split_route(version, RouteId(route), key, "").await.unwrap_err().message);
        let merge = drover_client::MergePlan { boundary: key.into(), ..Default::default() };
        answers.insert(olga.advance_merge(&merge, Default::default(), "").await.unwrap_err().message);
        for line in [
            format!("route move {route} --to-group {group} --dry-run --from {key}"),
            format!("route move {route} --to-group {group} --to-key {key}"),
            format!("keyspace create probe --from-prefix {key}"),
        ] {
            let result = cli.run(&format!("{line} --user olga --timeout 60s")).await;
            assert!(result.out.is_empty() && result.err.contains("where hidden keys lie"), "{line}: {}", result.err);
        }
    }
    assert!(answers.len() == 1 && answers.iter().all(|one| one.contains("where hidden keys lie")), "{answers:?}");
}

/// Checks that each report shows hidden keys to `root`, and not to the monitor.
async fn assert_reports_hide(cluster: &Cluster, route: u64, commands: &[&str], paths: &[&str]) {
    let explain = format!("balance why route {route}");
    let explain_path = format!("balance/explain/route/{route}");
    for (user, sees) in [("root", true), ("mona", false)] {
        for command in commands.iter().chain(&["route list", &explain]) {
            let shown = Cli::of(cluster).text(&format!("{command} --user {user} --json")).await;
            assert_eq!(shown.contains(SECRET), sees, "{command} as {user}: {shown}");
        }
        for path in paths.iter().chain(&["routes", &explain_path]) {
            let request = Request::get(format!("/v1/{path}")).body(String::new()).unwrap();
            let dialer = cluster.certs().dialer(Some(user));
            let address = cluster.node(NodeId(1)).admin_address();
            let reply = http_request(&dialer, &address, request).await.unwrap();
            assert!(reply.status() == 200 && reply.body().contains(SECRET) == sees, "{path} as {user}: {reply:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_monitor_pages_through_locks_and_sees_only_the_keys_that_it_may_read() {
    let (cluster, _) = crate::cli::with_lost_transaction(Cluster::builder()).await;
    let anyone = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    create(&anyone, "mona", &[Grant::Read("z".into())]).await;
    anyone.grant_roles("mona", &["monitor"]).await.unwrap();
    let bearer = format!("Bearer {}", anyone.create_token("mona", DAY).await.unwrap().token);
    let mut txns = TxnClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap();
    let mut cursor = bytes::Bytes::new();
    let mut keys = Vec::new();
    for number in 1_u16.. {
        let mut request = tonic::Request::new(ListPreparedRequest { limit_locks: 1, cursor, timeout_ms: 30_000 });
        request.metadata_mut().insert("authorization", bearer.parse().unwrap());
        let page = txns.list_prepared(request).await.unwrap().into_inner();
        assert!(page.transactions.iter().all(|txn| txn.primary == "\0hidden"), "{page:?}");
        keys.extend(page.transactions.into_iter().flat_map(|txn| txn.keys));
        if page.cursor.is_empty() {
            break;
        }
        assert_eq!(page.cursor, number.to_be_bytes()[..]);
        cursor = page.cursor;
    }
    assert_eq!(keys, ["\0hidden", "z"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_reader_of_default_sees_no_key_that_a_flush_of_several_databases_has_locked() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.lock_ttl_ms", 60_000)).await;
    let cluster = &redis.cluster;
    let node = redis.cluster.node(NodeId(1));
    let anyone = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    create(&anyone, "mona", &[Grant::Read("".into())]).await;
    anyone.grant_roles("mona", &["monitor"]).await.unwrap();
    let token = anyone.create_token("mona", DAY).await.unwrap().token;
    let commands = format!("SET {SECRET} v; SELECT 1; SET {SECRET} v");
    assert_eq!(pipeline(&mut redis.client(1).await, &commands).await, "OK; OK; OK");

    let point = CrashPoint::At(Place::TxnPrepared);
    node.crash_at(Some(&point.to_string()));
    node.restart().unwrap();
    redis.wait_serving().await;
    redis.client(1).await.call(["FLUSHALL"]).await.unwrap_err();
    node.wait_crash(point, TIMEOUT).await.unwrap();
    node.crash_at(None);
    node.start().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();

    for (builder, sees) in [(Client::builder(), true), (Client::builder().token(&*token), false)] {
        let client = connect(cluster, 1, builder).await.unwrap();
        let listed = async || client.prepared_transactions(None).await.ok()?.transactions.pop();
        let flush = eventually("the locks", async || listed().await.ok_or("none")).await;
        assert_eq!((flush.keys.len(), format!("{flush:?}").contains(SECRET)), (2, sees), "{flush:?}");
    }
}
