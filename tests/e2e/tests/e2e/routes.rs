//! Routes are durable, can be split under traffic, and can be watched without gaps.

use std::sync::Arc;

use bytes::Bytes;
use drover_client::{CatalogVersion, Client, NodeId, Reason, RouteEventKind, RouteId, RouteWatch, Routes};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Split, TIMEOUT};
use drover_testkit::ledger::Ledger;
use drover_testkit::load::Load;
use drover_testkit::moves::route_of;
use drover_testkit::wait::eventually;
use tokio_util::sync::CancellationToken;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

fn assert_tiled(routes: &Routes) {
    assert!(routes.routes[0].start.is_empty());
    for pair in routes.routes.windows(2) {
        assert_eq!(pair[0].end.as_ref(), Some(&pair[1].start));
    }
    assert_eq!(routes.routes.last().unwrap().end, None);
}

/// Splits at `key`, retrying if the node returned slightly stale routes.
async fn split(client: &Client, key: &str) -> drover_client::SplitRangeResponse {
    loop {
        let routes = client.routes().await.unwrap();
        let route = RouteId(route_of(&routes, key.as_bytes()).unwrap().route_id);
        match client.split_route(routes.version, route, key.to_owned(), "test").await {
            Err(error) if error.reason == Reason::VersionMismatch => {}
            done => return done.unwrap(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn many_splits_under_heavy_writes_cause_no_errors_or_loss() {
    const SPLITS: u64 = 150;
    let cluster = Cluster::builder().start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let rows = (0u64..).map(|n| (format!("{:08}", n * 7_919 % 100_000_000).into(), "value".into()));
    let load = Load { rows, on_row: Arc::new(|_, _| {}) };
    let reader = Client::connect(cluster.endpoints()).await.unwrap();
    let reading = async {
        let mut reads = 0u64;
        while !stop.is_cancelled() {
            // This scan crosses every route boundary.
            reader.count(drover_client::Interval::all(), None).await.unwrap();
            reader.get(format!("{:08}", reads * 104_729 % 100_000_000)).await.unwrap();
            reads += 1;
        }
        reads
    };
    let splitter = Client::connect(cluster.endpoints()).await.unwrap();
    let before = splitter.routes().await.unwrap();
    let splitting = async {
        for n in 0..SPLITS {
            let done = split(&splitter, &format!("{:08}", (n * 61 + 17) * 1_000_003 % 100_000_000)).await;
            let left = done.left.unwrap();
            let right = done.right.unwrap();
            assert_eq!((left.group_id, left.shard_id), (right.group_id, right.shard_id), "a split moves nothing");
            assert_eq!(left.end.unwrap(), right.start);
        }
        stop.cancel();
    };
    let (_, (), reads) = tokio::join!(load.run(vec![client; 16], &ledger, &stop), splitting, reading);
    let (acknowledged, refused, unknown) = ledger.tally();
    assert!(acknowledged > 100 && reads > 0, "only {acknowledged} writes and {reads} reads");
    assert_eq!((refused, unknown), (0, 0));
    let routes = splitter.routes().await.unwrap();
    assert_eq!(routes.version.0, before.version.0 + SPLITS);
    assert_eq!(routes.routes.len(), before.routes.len() + SPLITS as usize);
    assert_tiled(&routes);
    cluster.audit(&ledger).await.unwrap();
}

/// The map exceeds one response, and changes faster than a client could page through it.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_route_map_is_read_consistently_during_continuous_splits() {
    let starts: Vec<Vec<u8>> = (1..1_200).map(|n| format!("{n:04}").into_bytes()).collect();
    let cluster = Cluster::builder().nodes(1).data_groups(2).split(Split::At(starts)).start().await.unwrap();
    let splitter = Client::connect(cluster.endpoints()).await.unwrap();
    let first = splitter.routes().await.unwrap();
    assert_eq!(first.routes.len(), 1_200);
    let stop = CancellationToken::new();
    let splitting = async {
        let mut version = first.version;
        let mut routes: Vec<_> = first.routes.iter().map(|route| (route.route_id, route.start.clone())).collect();
        // Repeatedly split a piece off the end of every route.
        for suffix in (1u8..b'0').rev() {
            for (id, start) in &mut routes {
                if stop.is_cancelled() {
                    return version;
                }
                let key = [start.as_ref(), &[suffix]].concat();
                let split = splitter.split_route(version, RouteId(*id), key, "test").await.unwrap();
                version = CatalogVersion(split.version);
                *id = split.left.unwrap().route_id;
            }
        }
        panic!("ran out of split keys");
    };
    let reading = async {
        for _ in 0..10 {
            let client = Client::connect(cluster.endpoints()).await.unwrap();
            let routes = client.list_routes(true).await.unwrap();
            assert_tiled(&routes);
            assert_eq!(routes.routes.len() as u64, 1_200 + routes.version.0 - first.version.0);
            assert!(routes.routes.iter().all(|route| route.approximate_bytes.is_some() && route.leader == 1));
        }
        stop.cancel();
    };
    let (last, ()) = tokio::join!(splitting, reading);
    assert!(last > first.version, "no split overlapped the reads");
}

/// Operators need the routes most during an outage.
#[tokio::test(flavor = "multi_thread")]
async fn routes_are_listed_although_no_group_has_a_leader() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let [first, others @ ..] = cluster.nodes() else { panic!("there are no nodes") };
    let client = cluster.builder_of(first.id()).deadline(std::time::Duration::from_secs(4)).connect().await.unwrap();
    let before = client.list_routes(true).await.unwrap();
    assert!(before.routes.iter().all(|route| route.approximate_bytes.is_some()), "{before:?}");
    others.iter().for_each(|node| node.kill().unwrap());
    // A leader keeps responding until its lease expires.
    let routes = eventually("the groups to stop responding", async || {
        let routes = client.list_routes(true).await.unwrap();
        match routes.routes.iter().all(|route| route.approximate_bytes.is_none()) {
            true => Ok(routes),
            false => Err(format!("{routes:?}")),
        }
    })
    .await;
    assert_tiled(&routes);
    let named = |routes: &Routes| routes.routes.iter().map(|route| route.group_id).collect::<Vec<_>>();
    assert_eq!((routes.version, named(&routes)), (before.version, named(&before)));
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_survive_a_full_restart() {
    let cluster = Cluster::builder().start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    for key in ["b", "bb", "x"] {
        split(&client, key).await;
    }
    let before = client.routes().await.unwrap();
    cluster.kill_all().unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    // A killed node first replays the entries that it had not flushed.
    let after = eventually("the routes to be recovered", || async {
        let routes = client.routes().await.map_err(|error| error.to_string())?;
        if routes.version >= before.version { Ok(routes) } else { Err(format!("version {}", routes.version)) }
    })
    .await;
    let facts = |routes: &Routes| -> Vec<(u64, Bytes, u64, u64)> {
        routes.routes.iter().map(|r| (r.route_id, r.start.clone(), r.group_id, r.shard_id)).collect()
    };
    assert_eq!((after.version, facts(&after)), (before.version, facts(&before)));
    client.put("bbb", "1").await.unwrap();
    let owner = client.route_ownership("bbb").await.unwrap();
    let owned = owner.ownership.unwrap();
    assert_eq!(owned.acquired_version, CatalogVersion::FIRST.0, "a split leaves ownership alone");
}

type Distribution = drover_wire::proto::v1::distribution_client::DistributionClient<tonic::transport::Channel>;

async fn distribution(cluster: &Cluster, node: NodeId) -> Distribution {
    Distribution::connect(format!("http://{}", cluster.node(node).grpc_address())).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn intersecting_routes_are_returned_at_exactly_the_requested_version() {
    use drover_wire::proto::v1::GetIntersectingRoutesRequest;
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    for key in ["d", "h"] {
        split(&client, key).await;
    }
    let mut raw = distribution(&cluster, NodeId(1)).await;
    let present = client.routes().await.unwrap().version.0;
    // By default, the boundary between groups 2 and 3 is "n".
    let request = |start: &str, end: Option<&str>, version, timeout_ms| GetIntersectingRoutesRequest {
        keyspace_id: 0,
        start: Bytes::copy_from_slice(start.as_bytes()),
        end: end.map(|end| Bytes::copy_from_slice(end.as_bytes())),
        version,
        timeout_ms,
    };
    let table: [(&str, Option<&str>, &[&str]); 8] = [
        ("", None, &["", "d", "h", "n"]),
        ("d", Some("h"), &["d"]),
        ("d", Some("h\0"), &["d", "h"]),
        ("c", Some("d"), &[""]),
        ("c", Some("d\0"), &["", "d"]),
        ("e", Some("f"), &["d"]),
        ("z", None, &["n"]),
        ("", Some("a"), &[""]),
    ];
    for (start, end, expect) in table {
        let returned =
            raw.get_intersecting_routes(request(start, end, present, 5_000)).await.unwrap().into_inner().routes;
        let starts: Vec<_> = returned.iter().map(|route| std::str::from_utf8(&route.start).unwrap()).collect();
        assert_eq!(starts, expect, "[{start}, {end:?})");
        assert!(returned.iter().all(|route| route.group_id == if route.start == "n" { 3 } else { 2 }), "{returned:?}");
    }
    let refusals = [
        (request("", None, present - 1, 5_000), Reason::VersionMismatch, "an older version is not kept"),
        (request("", None, present + 1, 50), Reason::VersionMismatch, "a future version times out"),
        (request("", None, 0, 5_000), Reason::VersionMismatch, "a version is needed"),
        (request("m", Some("b"), present, 5_000), Reason::RangeReversed, "the bounds are reversed"),
        (request("m", Some(""), present, 5_000), Reason::RangeReversed, "an empty end is not unbounded"),
    ];
    for (request, reason, why) in refusals {
        let error = drover_wire::status_to_error(&raw.get_intersecting_routes(request).await.unwrap_err());
        assert_eq!((error.reason, error.is_unknown()), (reason, false), "{why}: {error}");
    }
    // The node waits for a version that arrives within the timeout.
    let mut waiter = raw.clone();
    let (returned, _) =
        tokio::join!(waiter.get_intersecting_routes(request("", None, present + 1, 30_000)), split(&client, "x"));
    assert_eq!(returned.unwrap().into_inner().routes.len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_catalog_refuses_route_queries() {
    use drover_wire::proto::v1::distribution_client::DistributionClient;
    use drover_wire::proto::v1::{GetIntersectingRoutesRequest, GetRouteOwnershipRequest, ListRoutesRequest};
    // One of three founders is not a quorum, so there is no catalog.
    let cluster = Cluster::builder().prepare().unwrap();
    let node = &cluster.nodes()[0];
    node.start().unwrap();
    let connect = async || {
        DistributionClient::connect(format!("http://{}", node.grpc_address())).await.map_err(|error| error.to_string())
    };
    let mut raw = eventually("the node to listen", connect).await;
    let returned = [
        raw.list_routes(ListRoutesRequest::default()).await.map(|returned| format!("{returned:?}")),
        raw.get_route_ownership(GetRouteOwnershipRequest::default()).await.map(|returned| format!("{returned:?}")),
        raw.get_intersecting_routes(GetIntersectingRoutesRequest::default())
            .await
            .map(|returned| format!("{returned:?}")),
    ];
    for returned in returned {
        let error = drover_wire::status_to_error(&returned.unwrap_err());
        assert!(error.is_transient() && error.message.contains("does not know the routes yet"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn route_sizes_reflect_written_data() {
    use drover_wire::proto::v1::ListRoutesRequest;
    // Sizes come from files, so writes count only after a flush.
    let cluster = Cluster::builder().data_groups(2).set("storage.flush_interval_ms", 200).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    split(&client, "d").await;
    const WRITTEN: usize = 4 << 20;
    let value = || (0..WRITTEN / 64).map(|_| rand::random::<u8>()).collect::<Vec<u8>>();
    for n in 0..64 {
        client.put(format!("e{n:03}"), value()).await.unwrap();
    }
    // Every node reports the sizes, across pages, whether or not it leads.
    for node in cluster.node_ids() {
        let mut raw = distribution(&cluster, node).await;
        eventually("the sizes to reflect the writes", async || {
            let mut routes = Vec::new();
            let mut start = Some(Bytes::new());
            while let Some(from) = start {
                let request = ListRoutesRequest { start: from, limit: 2, with_sizes: true, ..Default::default() };
                let page = raw.list_routes(request).await.map_err(|status| status.to_string())?.into_inner();
                routes.extend(page.routes);
                start = page.next;
            }
            let found = |key: &str| routes.iter().find(|route| route.start == key).cloned().unwrap();
            let empty = found("");
            let full = found("d");
            let other = found("n");
            assert!(routes.iter().all(|route| route.leader != 0), "sizes come from leaders: {routes:?}");
            assert!(routes.iter().all(|route| route.acquired_version == Some(CatalogVersion::FIRST.0)), "{routes:?}");
            let bytes = [&empty, &full, &other].map(|route| route.approximate_bytes.unwrap());
            let about = WRITTEN as u64 / 2..WRITTEN as u64 * 3;
            match about.contains(&bytes[1]) && bytes[0] < WRITTEN as u64 / 8 && bytes[2] < WRITTEN as u64 / 8 {
                true => Ok(()),
                false => Err(format!("{bytes:?}")),
            }
        })
        .await;
        // Sizes are omitted unless requested.
        let routes = raw.list_routes(ListRoutesRequest::default()).await.unwrap().into_inner().routes;
        let omitted = |route: &drover_client::Route| (route.approximate_bytes, route.acquired_version) == (None, None);
        assert!(routes.iter().all(omitted), "{routes:?}");
    }
}

/// The services that a node lists by reflection, in alphabetical order.
const SERVICES: &[&str] = &[
    "drover.v1.Activity",
    "drover.v1.Auth",
    "drover.v1.Balance",
    "drover.v1.Cluster",
    "drover.v1.Compat",
    "drover.v1.Diagnostics",
    "drover.v1.Distribution",
    "drover.v1.Feeds",
    "drover.v1.History",
    "drover.v1.Ingestion",
    "drover.v1.Init",
    "drover.v1.Internal",
    "drover.v1.Keyspaces",
    "drover.v1.Kv",
    "drover.v1.Merge",
    "drover.v1.Objects",
    "drover.v1.Reservations",
    "drover.v1.Transactions",
    "drover.v1.Txn",
    "drover.v1.Watch",
    "grpc.health.v1.Health",
    "grpc.reflection.v1.ServerReflection",
];

/// Lists the services by reflection, and checks that one service's descriptor is available.
async fn list_services(channel: tonic::transport::Channel) -> Vec<String> {
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
    let request = |message| ServerReflectionRequest { host: String::new(), message_request: Some(message) };
    let requests = [
        request(MessageRequest::FileContainingSymbol("drover.v1.Kv".to_owned())),
        request(MessageRequest::ListServices(String::new())),
    ];
    let mut client = ServerReflectionClient::new(channel);
    let mut responses = client.server_reflection_info(futures::stream::iter(requests)).await.unwrap().into_inner();
    let file = responses.message().await.unwrap().unwrap().message_response.unwrap();
    std::assert_matches!(file, MessageResponse::FileDescriptorResponse(file) if !file.file_descriptor_proto.is_empty());
    let Some(MessageResponse::ListServicesResponse(list)) =
        responses.message().await.unwrap().unwrap().message_response
    else {
        panic!("reflection lists no services")
    };
    let mut names: Vec<String> = list.service.into_iter().map(|service| service.name).collect();
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_expires_after_its_ttl() {
    let cluster = Cluster::builder().start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let written = client.put_ttl("k", "v", std::time::Duration::from_millis(300)).await.unwrap();
    let before = client.get_at("k", written).await.unwrap().unwrap();
    assert_eq!((before.commit_ts, &before.value[..]), (written, &b"v"[..]));
    let expiry = before.expire_at.unwrap();
    eventually("the value to expire", async || match client.get("k").await.unwrap() {
        None => Ok(()),
        Some(version) => Err(format!("{version:?}")),
    })
    .await;
    assert!(client.latest_commit_ts("k").await.unwrap() == Some(written), "the expired version still exists");
    assert!(client.put("other", "x").await.unwrap() >= expiry, "it lived at least that long");
    let rows = client.scan(drover_client::ScanQuery::new(drover_client::Interval::all())).next_page().await.unwrap();
    assert_eq!(rows.unwrap().entries.len(), 1, "a scan does not show it either");
}

/// Uses raw calls, so that the client library does not pick the node.
#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_requests_reflection_and_health_checks() {
    use drover_wire::proto::v1;
    let cluster = Cluster::builder().start().await.unwrap();
    for (n, node) in cluster.nodes().iter().enumerate() {
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", node.grpc_address())).unwrap();
        let channel = channel.connect().await.unwrap();
        let mut kv = v1::kv_client::KvClient::new(channel.clone());
        // Use one key in each data group, so that the node has to forward requests for the groups that it does not
        // lead.
        for key in ["0", "k", "z"] {
            let value = format!("{key}{n}");
            let put = v1::PutRequest { key: key.into(), value: value.clone().into(), ..Default::default() };
            kv.put(put).await.unwrap();
            let got = kv.get(v1::GetRequest { key: key.into(), ..Default::default() }).await.unwrap().into_inner();
            let version = got.version.unwrap();
            assert_eq!(version.value, value);
            let latest = v1::LatestCommitTsRequest { key: key.into(), ..Default::default() };
            let latest = kv.latest_commit_ts(latest).await.unwrap().into_inner();
            assert_eq!(latest.commit_ts, version.commit_ts);
        }
        let never = v1::LatestCommitTsRequest { key: "never".into(), ..Default::default() };
        assert_eq!(kv.latest_commit_ts(never).await.unwrap().into_inner().commit_ts, 0, "the key was never written");
        assert_eq!(list_services(channel.clone()).await, SERVICES);
        for reverse in [false, true] {
            let scanned = kv.scan(v1::ScanRequest { reverse, ..Default::default() }).await.unwrap().into_inner();
            let mut keys: Vec<_> = scanned.entries.into_iter().map(|entry| entry.key).collect();
            if reverse {
                keys.reverse();
            }
            assert_eq!(keys, ["0", "k", "z"], "over the groups in key order, reverse: {reverse}");
        }
        let mut health = HealthClient::new(channel);
        for service in ["", "drover.v1.Kv", "drover.v1.Distribution"] {
            wait_health(&mut health, service, ServingStatus::Serving).await;
        }
    }
    // Without a quorum, the remaining node reports that it is not serving.
    cluster.nodes()[0].kill().unwrap();
    cluster.nodes()[1].kill().unwrap();
    let left = cluster.nodes()[2].grpc_address();
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{left}")).unwrap().connect().await.unwrap();
    let mut health = HealthClient::new(channel);
    wait_health(&mut health, "", ServingStatus::NotServing).await;
}

/// Waits until the gRPC health service, which follows the node's readiness, reports `wanted`.
async fn wait_health(health: &mut HealthClient<tonic::transport::Channel>, service: &str, wanted: ServingStatus) {
    eventually("the expected health status", async || {
        let check = tonic_health::pb::HealthCheckRequest { service: service.to_owned() };
        match health.check(check).await.map_err(|status| status.to_string())?.into_inner().status() {
            status if status == wanted => Ok(()),
            other => Err(format!("{service:?} is {other:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_splits_are_refused_and_change_nothing() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    split(&client, "b").await;
    let before = client.routes().await.unwrap();
    let at = |key: &str| RouteId(route_of(&before, key.as_bytes()).unwrap().route_id);
    let long = "k".repeat(5_000);
    let stale = CatalogVersion(before.version.0 - 1);
    let table = [
        ("an old version", stale, at("c"), "c", Reason::VersionMismatch),
        ("a future version", CatalogVersion(before.version.0 + 1), at("c"), "c", Reason::VersionMismatch),
        ("no such route", before.version, RouteId(999), "c", Reason::UnknownRoute),
        ("the key of another route", before.version, at("a"), "c", Reason::InvalidArgument),
        ("an existing boundary", before.version, at("b"), "b", Reason::InvalidArgument),
        ("the empty key", before.version, at("a"), "", Reason::InvalidArgument),
        ("a key that is too long", before.version, at(&long), &long, Reason::KeyTooLarge),
    ];
    for (case, version, route, key, reason) in table {
        let error = client.split_route(version, route, key.to_owned(), "test").await.unwrap_err();
        assert_eq!(error.reason, reason, "{case}: {error}");
        assert!(!error.is_unknown(), "{case}: {error}");
    }
    assert_eq!(client.routes().await.unwrap(), before);
}

/// Follows a watch up to version `last` and asserts that it has no gaps. Returns the versions and the resulting route
/// count.
async fn follow(watch: &mut RouteWatch, last: CatalogVersion) -> (Vec<u64>, usize) {
    let mut versions = Vec::new();
    let mut routes = 0;
    loop {
        match watch.next().await.unwrap().unwrap().event.unwrap() {
            RouteEventKind::Snapshot(part) => {
                routes += part.routes.len();
                if !part.more {
                    versions.push(part.version);
                }
            }
            RouteEventKind::Delta(delta) => {
                assert_eq!(Some(delta.version - 1), versions.last().copied().or(Some(delta.version - 1)));
                routes += delta.upserted.len() - 1;
                versions.push(delta.version);
            }
        }
        if versions.last() == Some(&last.0) {
            return (versions, routes);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sends_a_snapshot_then_deltas_and_resumes_on_another_node() {
    let cluster = Cluster::builder().start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let first = client.routes().await.unwrap();
    let mut watch = client.watch_routes(None).await.unwrap();
    for key in ["1", "2", "3"] {
        split(&client, key).await;
    }
    let then = CatalogVersion(first.version.0 + 3);
    let (versions, routes) = follow(&mut watch, then).await;
    assert_eq!(versions, (first.version.0..=then.0).collect::<Vec<_>>());
    assert_eq!(routes, first.routes.len() + 3);
    drop(watch);

    // Resume on another node, without a snapshot.
    for key in ["4", "5"] {
        split(&client, key).await;
    }
    let other = cluster.node(cluster.node_ids()[1]);
    let elsewhere = Client::connect([other.grpc_address()]).await.unwrap();
    let mut watch = elsewhere.watch_routes(Some(then)).await.unwrap();
    let (versions, _) = follow(&mut watch, CatalogVersion(then.0 + 2)).await;
    assert_eq!(versions, [then.0 + 1, then.0 + 2]);
}

/// A lone node has no catalog. It must not send empty route maps in the meantime.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_sends_nothing_until_the_node_has_a_catalog() {
    use drover_wire::proto::v1::WatchRoutesRequest;
    use drover_wire::proto::v1::distribution_client::DistributionClient;
    use drover_wire::proto::v1::route_event::Event;
    let cluster = Cluster::builder().data_groups(1).prepare().unwrap();
    let alone = cluster.node(NodeId(3));
    alone.start().unwrap();
    let address = format!("http://{}", alone.grpc_address());
    let mut client = eventually("the node to respond", || DistributionClient::connect(address.clone())).await;
    let mut events = client.watch_routes(WatchRoutesRequest::default()).await.unwrap().into_inner();
    let (returned, ()) = tokio::join!(events.message(), async {
        for id in [1, 2] {
            cluster.node(NodeId(id)).start().unwrap();
        }
    });
    let Some(Event::Snapshot(first)) = returned.unwrap().unwrap().event else {
        panic!("a watch begins with the whole map")
    };
    assert!(first.version >= 1 && !first.routes.is_empty(), "{first:?}");
}
