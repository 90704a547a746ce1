//! What users can learn about, and do to, each other's keys and requests.

use drover_client::{
    GroupId, Interval, Route, RouteEventKind, RouteId, RouteWatch, Settled, TransactionStatus, WriteKind, WriteOptions,
};
use drover_coordinator::cursor::{Cursor, request_hash};
use drover_wire::proto::v1;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::proto::v1::reservations_client::ReservationsClient;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::{encode_key_range, status_bytes_to_error};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn users_reach_only_their_own_keys_routes_and_requests() {
    let (cluster, root) = start().await;
    create(&root, "ada", &read_write("m/")).await;
    root.create_user("bob", &["ada"]).await.unwrap();
    let ada = as_user(&cluster, 1, "ada").await;
    let bob = as_user(&cluster, 1, "bob").await;
    idempotency_keys_are_private(&ada, &bob).await;
    transactions_are_private(&ada, &bob).await;
    an_administrator_gets_the_truth_or_a_refusal(&root, &ada).await;
    session_calls_are_checked_one_by_one(&cluster, &root).await;
    routes_are_clipped(&cluster, &root, &ada).await;
    only_writable_ranges_are_reserved(&cluster, &root).await;

    let status = ada.node_status(&cluster.endpoints()[0]).await.unwrap();
    assert_eq!(status, v1::NodeStatus { node_id: 1, ..Default::default() });
    root.grant_roles("bob", &["operator"]).await.unwrap();
    let digest = async || bob.compare_digests(GroupId(2)).await.unwrap();
    let first = digest().await;
    let second = digest().await;
    assert!(first.equal && first.digests[0].digest != second.digests[0].digest);
}

async fn idempotency_keys_are_private(ada: &Client, bob: &Client) {
    let key = ada.new_idempotency();
    let put = async |client: &Client, key: &drover_client::Idempotency| {
        let options = WriteOptions { idempotency: Some(key.clone()), ..Default::default() };
        client.write(WriteKind::Put { key: "m/k".into(), value: "v".into(), ttl_ms: None }, options).await
    };
    assert_eq!(bob.settle("m/k", &key).await, Ok(Settled::Never));
    assert_eq!(put(ada, &key).await.unwrap(), put(ada, &key).await.unwrap());
    std::assert_matches!(ada.settle("m/k", &key).await, Ok(Settled::Applied { .. }));
    assert_eq!(outcome(put(bob, &key).await), "IDEMPOTENCY_SETTLED");
    let too_long = drover_client::Idempotency { key: vec![1; 65].into(), ..key };
    assert_eq!(outcome(put(ada, &too_long).await), "INVALID_ARGUMENT");
}

async fn transactions_are_private(ada: &Client, bob: &Client) {
    for (aborter, expected) in [(bob, "OK"), (ada, "TXN_ABORTED")] {
        let txn = ada.begin();
        txn.get("m/t").await.unwrap();
        txn.put("m/t", "v");
        let id = txn.id();
        aborter.abort_transaction(id, "m/t", txn.start_ts().unwrap()).await.unwrap();
        assert_eq!(outcome(txn.commit().await), expected);
        let own = ada.transaction_status(id, "m/t").await.unwrap();
        assert_eq!(matches!(own, TransactionStatus::Committed { .. }), expected == "OK");
        assert_ne!(bob.transaction_status(id, "m/t").await.unwrap(), own);
        assert_ne!(bob.keep_transaction_alive(id, "m/t").await.unwrap(), own);
    }
    let txn = ada.begin();
    txn.put("m/half", "v");
    txn.put("z/half", "v");
    assert_eq!(outcome(txn.commit().await), "PERMISSION_DENIED");
    assert_eq!(ada.get("m/half").await, Ok(None));
}

async fn an_administrator_gets_the_truth_or_a_refusal(root: &Client, ada: &Client) {
    let put = async |client: &Client, key: &drover_client::Idempotency| {
        let options = WriteOptions { idempotency: Some(key.clone()), ..Default::default() };
        client.write(WriteKind::Put { key: "m/k".into(), value: "v".into(), ttl_ms: None }, options).await
    };
    let [applied, shared, late] = [(); 3].map(|()| ada.new_idempotency());
    put(ada, &applied).await.unwrap();
    let Ok(Settled::Applied { commit_ts }) = ada.settle("m/k", &applied).await else { panic!("it applied") };
    // Root may mean a write of its own, which was lost.
    for _ in 0..2 {
        let refusal = root.settle("m/k", &applied).await.unwrap_err().message;
        assert!(refusal.contains(&format!("user ada applied at {commit_ts}, and your own never applies")), "{refusal}");
    }
    assert_eq!(outcome(put(root, &applied).await), "IDEMPOTENCY_SETTLED");
    put(ada, &shared).await.unwrap();
    let commit_ts = put(root, &shared).await.and(root.latest_commit_ts("m/k").await).unwrap().unwrap();
    assert_eq!(root.settle("m/k", &shared).await, Ok(Settled::Applied { commit_ts }));
    assert_eq!(root.settle("m/k", &late).await, Ok(Settled::Never));
    assert_eq!(outcome(put(ada, &late).await), "IDEMPOTENCY_SETTLED");

    for aborts_first in [true, false] {
        let txn = ada.begin();
        txn.get("m/t").await.unwrap();
        txn.put("m/t", "v");
        let id = txn.id();
        let start_ts = txn.start_ts().unwrap();
        if aborts_first {
            root.abort_transaction(id, "m/t", start_ts).await.unwrap();
        }
        assert_eq!(outcome(txn.commit().await), if aborts_first { "TXN_ABORTED" } else { "OK" });
        let own = ada.transaction_status(id, "m/t").await;
        for answer in [root.abort_transaction(id, "m/t", start_ts).await, root.transaction_status(id, "m/t").await] {
            let is_refused = answer.as_ref().is_err_and(|error| error.message.contains("user ada committed at"));
            assert!(if aborts_first { answer == own } else { is_refused }, "{answer:?}");
        }
    }
}

async fn session_calls_are_checked_one_by_one(cluster: &Cluster, root: &Client) {
    let read_ts = root.put("a/secret", "v").await.unwrap();
    let own = Interval::prefix("m/");
    let range = || Some(encode_key_range(&own));
    let cursor = |flags: &[bool], next: &'static str| {
        Cursor { request: request_hash(&own, flags), read_ts, next: next.into() }.encode()
    };
    let scan = |reverse, next| {
        let cursor = cursor(&[reverse, false, false], next);
        Call::Scan(v1::ScanRequest { range: range(), reverse, cursor, ..Default::default() })
    };
    let get = |key: &'static str| Call::Get(v1::GetRequest { key: key.into(), options: None });
    let delete = v1::DeleteRangeRequest { range: range(), cursor: cursor(&[], "a"), options: None };
    let table = [
        (get("a/secret"), "PERMISSION_DENIED"),
        (get("m/k"), "OK"),
        (scan(false, "m/k"), "OK"),
        (scan(false, "a"), "CURSOR_INVALID"),
        (scan(true, "z"), "CURSOR_INVALID"),
        (Call::DeleteRange(delete), "CURSOR_INVALID"),
    ];
    let calls = (0..).zip(&table).map(|(id, (call, _))| v1::SessionCall { id, call: Some(call.clone()) }).collect();
    let mut kv = KvClient::new(channel(cluster, Some("ada")));
    let mut session = kv.session(futures::stream::iter([v1::SessionRequest { calls }])).await.unwrap().into_inner();
    let mut outcomes = table.each_ref().map(|_| "no response");
    while let Some(response) = session.message().await.unwrap() {
        for v1::SessionAnswer { id, leader_hint, answer } in response.answers {
            let name =
                if let Some(Answer::Error(bytes)) = answer { status_bytes_to_error(&bytes).name() } else { "OK" };
            assert_eq!(leader_hint != 0, name == "OK");
            outcomes[id as usize] = name;
        }
    }
    assert_eq!(outcomes, table.map(|(_, expected)| expected));
}

async fn split(root: &Client, key: &'static str) {
    let map = root.routes().await.unwrap();
    let last = RouteId(map.routes.last().unwrap().route_id);
    let version = root.split_route(map.version, last, key, "").await.unwrap().version;
    let known = async || root.routes().await.ok().filter(|map| map.version.0 >= version).ok_or("older routes");
    eventually("the split", known).await;
}

fn bounds(routes: &[Route]) -> Vec<String> {
    let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
    routes.iter().map(|route| format!("{}..{}", text(&route.start), text(route.end.as_ref().unwrap()))).collect()
}

async fn next_snapshot(watch: &mut RouteWatch) -> Vec<String> {
    match watch.next().await.unwrap().unwrap().event.unwrap() {
        RouteEventKind::Snapshot(part) => bounds(&part.routes),
        delta => panic!("{delta:?}"),
    }
}

async fn routes_are_clipped(cluster: &Cluster, root: &Client, ada: &Client) {
    split(root, "a/secret").await;
    let mut watch = ada.watch_routes(None).await.unwrap();
    assert_eq!(next_snapshot(&mut watch).await, ["m/..m0"]);
    let halves = ["m/..m/half", "m/half..m0"];
    for key in ["m/half", "z/secret"] {
        split(root, key).await;
        assert_eq!(next_snapshot(&mut watch).await, halves);
    }
    let map = ada.list_routes(true).await.unwrap();
    assert_eq!(bounds(&map.routes), halves);
    assert!(map.routes.iter().all(|route| route.leader == 1 && route.approximate_bytes.is_none()));

    let mut raw = DistributionClient::new(channel(cluster, Some("ada")));
    let page = raw.list_routes(v1::ListRoutesRequest { limit: 2, ..Default::default() }).await.unwrap();
    assert_eq!(page.into_inner().next, None);
    for (start, expected) in [("", &halves[..]), ("n", &[])] {
        let start = start.into();
        let version = map.version.0;
        let found =
            raw.get_intersecting_routes(v1::GetIntersectingRoutesRequest { start, version, ..Default::default() });
        assert_eq!(bounds(&found.await.unwrap().into_inner().routes), expected);
    }
    root.create_user("idle", &[]).await.unwrap();
    let idle = as_user(cluster, 1, "idle").await;
    assert!(next_snapshot(&mut idle.watch_routes(None).await.unwrap()).await.is_empty());
}

async fn only_writable_ranges_are_reserved(cluster: &Cluster, root: &Client) {
    root.add_grants("ada", &[Grant::Read("a/".into())]).await.unwrap();
    let mut raw = ReservationsClient::new(channel(cluster, Some("ada")));
    for (prefixes, granted) in [(&["a/"][..], None), (&["a/", "m/"], Some(false)), (&["m/"], Some(true))] {
        let ranges = prefixes.iter().map(|prefix| encode_key_range(&Interval::prefix(*prefix))).collect();
        let reservation = Some(v1::Reservation { txn_id: vec![1; 16].into(), ranges, lease_ms: 0 });
        let reserved = raw.reserve(v1::ReserveRequest { reservation, timeout_ms: 0, keyspace_id: 0 }).await;
        assert_eq!(reserved.ok().map(|response| response.into_inner().granted), granted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_authenticated_connections_take_slots_and_only_a_certificate_makes_a_peer() {
    let cluster = Cluster::builder().with_tls().set("server.max_connections", 16).start_alone(None).await.unwrap();
    let get = async |channel: &Channel| {
        let response = KvClient::new(channel.clone()).get(v1::GetRequest { key: "k".into(), options: None }).await;
        outcome(response.map_err(|status| drover_wire::status_to_error(&status)))
    };
    let mut open = Vec::new();
    for _ in 0..17 {
        let anonymous = channel(&cluster, None);
        assert_eq!(get(&anonymous).await, "UNAUTHENTICATED");
        let mut health = tonic_health::pb::health_client::HealthClient::new(anonymous.clone());
        let probe = |bytes| tonic_health::pb::HealthCheckRequest { service: "s".repeat(bytes) };
        health.check(probe(0)).await.unwrap();
        assert!(health.check(probe(2_000)).await.unwrap_err().message().contains("was not read"));
        open.push(anonymous);
    }
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", cluster.endpoints()[0])).unwrap();
    let endpoint = endpoint.user_agent("drover-node").unwrap();
    let dialer = cluster.certs().dialer(Some("root"));
    let mut outcomes = Vec::new();
    for _ in 0..17 {
        open.push(dialer.connect(endpoint.clone()).await.unwrap());
        outcomes.push(get(open.last().unwrap()).await);
    }
    assert!(outcomes[0] == "OK" && outcomes.contains(&"OVERLOADED"), "{outcomes:?}");
    assert_eq!(get(&channel(&cluster, Some("node"))).await, "OK");
}
