//! Tests the client against a scripted server over a real socket.

mod atomic;
mod common;
mod locks;
mod timestamps;
mod transactions;
mod updates;
mod watches;

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use common::{Action, AdminResponses, ClusterIdentity, Script, Server, failed, written};
use drover_client::{
    CatalogVersion, Certainty, Client, ClientBuilder, CompatAction, End, Error, GroupId, IdempotencyKeys, Interval,
    Limits, NodeId, NodeStatus, Reason, RetryPolicy, Route, RouteId, ScanQuery, Settled, Timestamp, WriteAnswer,
    WriteKind, WriteOptions,
};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::*;
use parking_lot::Mutex;
use tokio::net::{TcpSocket, TcpStream};

fn script(action: impl Fn(&Call) -> Action + Send + Sync + 'static) -> Script {
    Arc::new(action)
}

/// Performs the actions in order, then repeats the last one.
fn in_sequence(actions: Vec<fn() -> Action>) -> Script {
    let next = AtomicUsize::new(0);
    script(move |_| actions[next.fetch_add(1, Ordering::SeqCst).min(actions.len() - 1)]())
}

async fn single_server(script: Script) -> Server {
    Server::start(1, Vec::new(), Vec::new(), script).await
}

fn short_deadline(server: &Server) -> ClientBuilder {
    Client::builder().endpoints([server.endpoint()]).deadline(Duration::from_millis(400))
}

fn certainty(error: &Error) -> (Reason, Certainty) {
    (error.reason, error.certainty)
}

fn options(call: &Call) -> Options {
    match call {
        Call::Put(put) => put.options.clone().unwrap_or_default(),
        Call::Settle(settle) => settle.options.clone().unwrap_or_default(),
        Call::DeleteRange(batch) => batch.options.clone().unwrap_or_default(),
        other => panic!("{other:?} is not expected"),
    }
}

#[tokio::test]
async fn a_thousand_concurrent_calls_share_one_connection_and_far_fewer_messages() {
    let server = single_server(script(|call| match call {
        Call::Get(get) => {
            let version = Version { value: get.key.clone(), commit_ts: 7, expire_at: 0 };
            Action::Answer(Answer::Get(GetResponse { version: Some(version), read_ts: 0 }), 1)
        }
        other => panic!("{other:?} is not expected"),
    }))
    .await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let calls = (0..1_000).map(|i| {
        let client = client.clone();
        async move {
            let key = Bytes::from(format!("key-{i}"));
            assert_eq!(client.get(key.clone()).await.unwrap().unwrap().value, key);
        }
    });
    futures::future::join_all(calls).await;
    assert_eq!(server.calls.load(Ordering::SeqCst), 1_000);
    assert_eq!(server.connections.load(Ordering::SeqCst), 1);
    assert!(server.messages.load(Ordering::SeqCst) < 100, "{:?}", server.messages);
}

#[tokio::test]
async fn a_lost_write_is_retried_with_the_same_idempotency_key() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    let server = single_server(script(move |call| {
        let mut log = log.lock();
        log.push(options(call));
        if log.len() < 3 { Action::HangUp } else { written(42) }
    }))
    .await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    assert_eq!(client.put("k", "v").await.unwrap(), Timestamp::from_raw(42));
    let seen = seen.lock();
    let idempotency_keys: HashSet<_> = seen.iter().map(|o| (o.idempotency_key.clone(), o.not_after)).collect();
    assert_eq!((seen.len(), idempotency_keys.len()), (3, 1));
    assert_eq!(seen[0].idempotency_key.len(), 16);
}

/// This happens when the client's clock is behind, or a server's clock is far ahead.
#[tokio::test]
async fn a_write_with_an_expired_key_is_retried_once_with_a_new_key() {
    let expired = || failed(&Error::unknown(Reason::IdempotencyExpired, "too late"));
    for (refusals, expect) in
        [(1, Ok(Timestamp::from_raw(42))), (9, Err((Reason::IdempotencyExpired, Certainty::Definite)))]
    {
        let idempotency_keys = Arc::new(Mutex::new(Vec::new()));
        let log = idempotency_keys.clone();
        let server = single_server(script(move |call| {
            let mut log = log.lock();
            log.push(options(call).idempotency_key);
            if log.len() <= refusals { expired() } else { written(42) }
        }))
        .await;
        let client = Client::connect([server.endpoint()]).await.unwrap();
        assert_eq!(client.put("k", "v").await.map_err(|error| certainty(&error)), expect);
        let idempotency_keys = idempotency_keys.lock();
        assert!(idempotency_keys.len() == 2 && idempotency_keys[0] != idempotency_keys[1], "{idempotency_keys:?}");
    }
}

#[tokio::test]
async fn a_lost_write_stays_unknown_after_a_permanent_refusal() {
    let refused = || failed(&Error::definite(Reason::DiskFull, "disk full"));
    let server = single_server(in_sequence(vec![|| Action::HangUp, refused])).await;
    let error = short_deadline(&server).connect().await.unwrap().put("k", "v").await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::DiskFull, Certainty::Unknown), "{error}");
}

#[tokio::test]
async fn a_denial_is_not_retried_and_leaves_a_lost_write_unknown() {
    let denied = || failed(&Error::permission_denied("no"));
    let server = single_server(in_sequence(vec![|| Action::HangUp, denied])).await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    for (is_unknown, calls) in [(true, 2), (false, 3)] {
        let error = client.put("k", "v").await.unwrap_err();
        assert!(error.is_permission_denied(), "{error}");
        assert_eq!((error.is_unknown(), server.calls.load(Ordering::SeqCst)), (is_unknown, calls));
    }
}

#[tokio::test]
async fn a_lost_write_stays_unknown_through_transient_refusals() {
    let refused = || failed(&Error::definite(Reason::NotLeader, "not here"));
    let server = single_server(in_sequence(vec![|| Action::HangUp, refused])).await;
    let error = short_deadline(&server).connect().await.unwrap().put("k", "v").await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::TimeoutIndefinite, Certainty::Unknown), "{error}");
    assert!(server.calls.load(Ordering::SeqCst) > 2);
}

#[tokio::test]
async fn an_apply_result_makes_a_lost_write_definite() {
    let settled = || failed(&Error::definite(Reason::IdempotencySettled, "settled"));
    let server = single_server(in_sequence(vec![|| Action::HangUp, settled])).await;
    let error = short_deadline(&server).connect().await.unwrap().put("k", "v").await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::IdempotencySettled, Certainty::Definite));
}

#[tokio::test]
async fn a_write_whose_attempts_were_all_refused_is_definite() {
    // The last backoff must end the call. An attempt cut off by the deadline would have an unknown outcome.
    fn refused(after_ms: u64) -> Action {
        failed(&Error::definite(Reason::Unavailable, "no quorum").retry_after_ms(after_ms))
    }
    let server = single_server(in_sequence(vec![|| refused(1), || refused(1), || refused(60_000)])).await;
    let error = short_deadline(&server).connect().await.unwrap().put("k", "v").await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::Timeout, Certainty::Definite), "{error}");
    assert_eq!(server.calls.load(Ordering::SeqCst), 3);
    assert!(error.message.contains("no quorum"), "{error}");
}

#[tokio::test]
async fn a_timeout_is_unknown_for_a_write_and_definite_for_a_read() {
    let server = single_server(script(|_| Action::Silence)).await;
    let client = short_deadline(&server).connect().await.unwrap();
    let put = client.put("k", "v").await.unwrap_err();
    assert_eq!(certainty(&put), (Reason::TimeoutIndefinite, Certainty::Unknown), "{put}");
    let get = client.get("k").await.unwrap_err();
    assert_eq!(certainty(&get), (Reason::Timeout, Certainty::Definite), "{get}");
}

#[tokio::test]
async fn a_write_without_a_key_is_retried_after_a_refusal_but_not_after_a_loss() {
    let refused = || failed(&Error::definite(Reason::NotLeader, "not here"));
    let server = single_server(in_sequence(vec![refused, refused, || Action::HangUp, || written(1)])).await;
    let client = short_deadline(&server).idempotency_keys(IdempotencyKeys::Off).connect().await.unwrap();
    let error = client.put("k", "v").await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::Unavailable, Certainty::Unknown));
    assert_eq!(server.calls.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn without_retries_a_write_is_sent_once_and_carries_no_key() {
    let server = single_server(script(|call| {
        assert_eq!(options(call).idempotency_key, Bytes::new());
        failed(&Error::definite(Reason::NotLeader, "not here"))
    }))
    .await;
    let client = short_deadline(&server).retry(RetryPolicy::never()).connect().await.unwrap();
    assert_eq!(certainty(&client.put("k", "v").await.unwrap_err()), (Reason::NotLeader, Certainty::Definite));
    assert_eq!(server.calls.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_write_is_settled_with_the_caller_supplied_key() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    let server = single_server(script(move |call| {
        let Options { idempotency_key, not_after, .. } = options(call);
        log.lock().push((idempotency_key, not_after));
        match call {
            Call::Settle(_) => {
                let verdict = settle_response::Verdict::Applied.into();
                Action::Answer(Answer::Settle(SettleResponse { verdict, succeeded: true, commit_ts: 9 }), 0)
            }
            _ => Action::Silence,
        }
    }))
    .await;
    let client = short_deadline(&server).connect().await.unwrap();
    let idempotency = client.new_idempotency();
    let kind = WriteKind::Put { key: "k".into(), value: "v".into(), ttl_ms: None };
    let options = WriteOptions { idempotency: Some(idempotency.clone()), ..WriteOptions::default() };
    assert!(client.write(kind, options).await.unwrap_err().is_unknown());
    let settled = client.settle("k", &idempotency).await.unwrap();
    assert_eq!(settled, Settled::Applied { commit_ts: Timestamp::from_raw(9) });
    assert!(seen.lock().iter().all(|seen| *seen == (idempotency.key.clone(), idempotency.not_after.raw())));
}

#[tokio::test]
async fn the_server_timeout_is_shorter_than_the_deadline() {
    let server = single_server(script(|call| {
        let timeout_ms = options(call).timeout_ms;
        assert!((1..400).contains(&timeout_ms), "{timeout_ms}");
        written(1)
    }))
    .await;
    short_deadline(&server).connect().await.unwrap().put("k", "v").await.unwrap();
}

#[tokio::test]
async fn an_unlimited_deadline_still_bounds_the_idempotency_key_lifetime() {
    let server = single_server(script(|_| written(1))).await;
    let client = short_deadline(&server).deadline(Duration::MAX).connect().await.unwrap();
    let not_after_ms = |client: &Client| client.new_idempotency().not_after.physical().unix_ms();
    let soon_ms = not_after_ms(&client.with_deadline(Duration::ZERO));
    for unlimited in [client.with_deadline(Duration::MAX), client] {
        assert!(not_after_ms(&unlimited) < soon_ms + 2 * 24 * 3_600_000);
        unlimited.put("k", "v").await.unwrap();
    }
}

fn one_route(leader: u64) -> Vec<Route> {
    vec![Route { route_id: 1, group_id: 1, shard_id: 1, leader, ..Route::default() }]
}

/// Starts two nodes. The first advertises the second, so the client can discover it.
async fn pair(believed_leader: u64, first: Script, second: Script) -> (Server, Server) {
    let second = Server::start(2, one_route(believed_leader), Vec::new(), second).await;
    let nodes = vec![NodeStatus { node_id: 2, grpc_address: second.endpoint(), ..NodeStatus::default() }];
    (Server::start(1, one_route(believed_leader), nodes, first).await, second)
}

#[tokio::test]
async fn a_route_map_is_read_consistently_while_it_changes_between_pages() {
    let route = |n: u64| {
        let key = |n: u64| Bytes::from(format!("{n:03}"));
        let start = if n == 1 { Bytes::new() } else { key(n) };
        let end = (n < 7).then(|| key(n + 1));
        Route { route_id: n, start, end, group_id: 1, shard_id: 1, leader: 1, ..Route::default() }
    };
    let routes: Vec<Route> = (1..=7).map(route).collect();
    let server = Server::start(1, routes.clone(), Vec::new(), script(|_| written(1))).await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    assert_eq!(client.routes().await.unwrap().routes, routes);
    let sized = client.list_routes(true).await.unwrap();
    assert_eq!(sized.routes.iter().map(|r| r.approximate_bytes).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6, 7].map(Some));
    assert_eq!(sized.routes.iter().map(|r| r.leader).collect::<Vec<_>>(), [1; 7]);
}

#[tokio::test]
async fn jobs_are_read_page_by_page_up_to_the_limit() {
    let server = single_server(script(|_| written(1))).await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    for (limit, expect) in [(None, 5), (Some(9), 5), (Some(5), 5), (Some(3), 3), (Some(1), 1), (Some(0), 0)] {
        let filter = drover_client::JobFilter { limit, ..drover_client::JobFilter::default() };
        let found = client.jobs(&filter).await.unwrap();
        let ids: Vec<u64> = found.into_iter().map(|status| status.job.unwrap().job_id).collect();
        assert_eq!(ids, [5, 4, 3, 2, 1][..expect], "{limit:?}");
    }
}

#[tokio::test]
async fn a_client_pins_a_cluster_id_that_it_learns_late() {
    let identity = Arc::new(ClusterIdentity::default());
    let server = Server::unidentified(one_route(1), Arc::clone(&identity)).await;
    let _client = Client::connect([server.endpoint()]).await.unwrap();
    identity.id.set("ours".to_owned()).unwrap();
    // The timeout exceeds the client's refresh interval.
    tokio::time::timeout(Duration::from_secs(60), identity.header_seen.notified())
        .await
        .expect("the client should request the cluster id again");
}

#[tokio::test]
async fn requests_go_to_a_cached_leader_that_is_not_an_endpoint() {
    let (first, second) = pair(2, script(|_| written(1)), script(|_| written(2))).await;
    let client = Client::connect([first.endpoint()]).await.unwrap();
    assert_eq!(client.put("k", "v").await.unwrap(), Timestamp::from_raw(2));
    assert_eq!((first.calls.load(Ordering::SeqCst), second.calls.load(Ordering::SeqCst)), (0, 1));
}

#[tokio::test]
async fn the_next_call_follows_the_leader_hint_in_a_response() {
    let hinting = script(|_| Action::Answer(Answer::Put(PutResponse { commit_ts: 1 }), 2));
    let first = Server::start(1, one_route(1), Vec::new(), hinting).await;
    let second = Server::start(2, one_route(1), Vec::new(), script(|_| written(2))).await;
    let third = Server::start(3, one_route(1), Vec::new(), script(|_| panic!("node 3 is not the leader"))).await;
    let endpoints = [first.endpoint(), second.endpoint(), third.endpoint()];
    let client = Client::connect(endpoints).await.unwrap();
    assert_eq!(client.put("k", "v").await.unwrap(), Timestamp::from_raw(1));
    assert_eq!(client.put("k", "v").await.unwrap(), Timestamp::from_raw(2));
}

#[tokio::test]
async fn a_leader_hint_in_a_refusal_is_followed_immediately() {
    let refusing = script(|_| failed(&Error::definite(Reason::NotLeader, "node 2 leads").leader_hint(Some(NodeId(2)))));
    let first = Server::start(1, one_route(1), Vec::new(), refusing).await;
    let second = Server::start(2, one_route(1), Vec::new(), script(|_| written(2))).await;
    let client = Client::connect([first.endpoint(), second.endpoint()]).await.unwrap();
    assert_eq!(client.put("k", "v").await.unwrap(), Timestamp::from_raw(2));
    assert_eq!(first.calls.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn other_nodes_are_tried_after_the_leader_times_out() {
    for late in [Error::definite(Reason::Timeout, "no quorum"), Error::unknown(Reason::TimeoutIndefinite, "no quorum")]
    {
        let first = Server::start(1, one_route(1), Vec::new(), script(move |_| failed(&late))).await;
        let second = Server::start(2, one_route(1), Vec::new(), script(|_| written(2))).await;
        let client = Client::builder().endpoints([first.endpoint(), second.endpoint()]).retry(RetryPolicy::never());
        let client = client.connect().await.unwrap();
        client.put("k", "v").await.unwrap_err();
        // The client now picks nodes round-robin.
        let answers = [client.put("k", "v").await, client.put("k", "v").await];
        assert!(answers.iter().any(Result::is_ok), "{answers:?}");
    }
}

#[tokio::test]
async fn a_call_to_a_silent_leader_is_hedged() {
    let (first, second) = pair(1, script(|_| Action::Silence), script(|_| written(2))).await;
    let endpoints = [first.endpoint(), second.endpoint()];
    let client = Client::connect(endpoints.clone()).await.unwrap();
    let blind = Client::builder().endpoints(endpoints).idempotency_keys(IdempotencyKeys::Off);
    let blind = blind.deadline(Duration::from_secs(3)).connect().await.unwrap();
    let (keyed, blind) = tokio::join!(client.put("k", "v"), blind.put("k", "v"));
    assert_eq!(keyed, Ok(Timestamp::from_raw(2)));
    // A write without an idempotency key is not hedged, because it could apply twice.
    assert!(blind.unwrap_err().is_unknown());
    assert_eq!((first.calls.load(Ordering::SeqCst), second.calls.load(Ordering::SeqCst)), (2, 1));
    assert_eq!(client.put("k", "v").await, Ok(Timestamp::from_raw(2)));
    assert_eq!(first.calls.load(Ordering::SeqCst), 2, "the client should avoid a silent node");
}

/// Returns an address where connecting hangs, and the sockets that the caller must hold to keep it that way.
async fn unreachable() -> (SocketAddr, Vec<Box<dyn std::any::Any>>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    // The listener never accepts, so its backlog soon fills.
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let mut held: Vec<Box<dyn std::any::Any>> = vec![Box::new(listener)];
    while let Ok(connected) = tokio::time::timeout(Duration::from_millis(100), TcpStream::connect(address)).await {
        held.push(Box::new(connected.unwrap()));
    }
    (address, held)
}

/// A call that cannot be hedged may still go to another node as long as it is unsent.
#[tokio::test]
async fn an_unsent_call_goes_to_another_node_if_the_leader_is_unreachable() {
    let (address, _held) = unreachable().await;
    let nodes = vec![NodeStatus { node_id: 2, grpc_address: address.to_string(), ..NodeStatus::default() }];
    let first = Server::start(1, one_route(2), nodes, script(|_| written(1))).await;
    let timeout = Duration::from_secs(20);
    let client = Client::builder().endpoints([first.endpoint()]).deadline(timeout).connect_timeout(timeout);
    let blind = client.clone().idempotency_keys(IdempotencyKeys::Off).connect().await.unwrap();
    let client = client.connect().await.unwrap();
    let (large, blind) = tokio::join!(client.put("k", vec![0; 2 << 20]), blind.put("k", "v"));
    assert_eq!((large, blind), (Ok(Timestamp::from_raw(1)), Ok(Timestamp::from_raw(1))));
}

/// The node's old address is one of the client's endpoints.
#[tokio::test]
async fn a_moved_node_is_found_at_its_advertised_address() {
    // Shutting down this runtime closes the old server's connections.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let before = Server::start(2, one_route(2), Vec::new(), script(|_| written(1)));
    let before = runtime.spawn(before).await.unwrap();
    let after = Server::start(2, one_route(2), Vec::new(), script(|_| written(2))).await;
    let nodes = vec![NodeStatus { node_id: 2, grpc_address: after.endpoint(), ..NodeStatus::default() }];
    let follows = Error::definite(Reason::NotLeader, "node 2 leads").leader_hint(Some(NodeId(2)));
    let first = Server::start(1, one_route(2), nodes, script(move |_| failed(&follows))).await;
    let client = Client::connect([first.endpoint(), before.endpoint()]).await.unwrap();
    assert_eq!(client.put("k", "v").await, Ok(Timestamp::from_raw(1)));
    runtime.shutdown_background();
    assert_eq!(client.put("k", "v").await, Ok(Timestamp::from_raw(2)));
}

#[tokio::test]
async fn a_refused_hedge_is_retried_on_a_third_node() {
    let full = || script(|_| failed(&Error::definite(Reason::DiskFull, "disk full")));
    let silent = Server::start(1, one_route(1), Vec::new(), script(|_| Action::Silence)).await;
    let refuses = Server::start(2, one_route(1), Vec::new(), full()).await;
    let answers = Server::start(3, one_route(1), Vec::new(), script(|_| written(3))).await;
    let endpoints = [silent.endpoint(), refuses.endpoint(), answers.endpoint()];
    let client = Client::builder().endpoints(endpoints).deadline(Duration::from_secs(60)).connect().await.unwrap();
    assert_eq!(client.put("k", "v").await, Ok(Timestamp::from_raw(3)));
    assert_eq!(silent.calls.load(Ordering::SeqCst), 1);
}

/// A server closes the session when it rejects an oversized call.
#[tokio::test]
async fn losing_the_session_of_a_large_call_does_not_affect_other_calls() {
    let gets = Arc::new(AtomicUsize::new(0));
    let puts = AtomicUsize::new(0);
    let received = gets.clone();
    let server = single_server(script(move |call| match call {
        Call::Get(_) => {
            received.fetch_add(1, Ordering::SeqCst);
            Action::Silence
        }
        _ if puts.fetch_add(1, Ordering::SeqCst) == 0 => Action::HangUp,
        _ => written(1),
    }));
    let server = server.await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let mut waits = Box::pin(client.get("k"));
    assert!(futures::poll!(&mut waits).is_pending());
    client.put("k", vec![0; 2 << 20]).await.unwrap();
    // This put follows the read on the shared session.
    client.put("k", "v").await.unwrap();
    assert!(futures::poll!(&mut waits).is_pending());
    assert_eq!(gets.load(Ordering::SeqCst), 1, "the read should not be resent");
}

#[tokio::test]
async fn a_client_restricted_to_its_endpoints_never_contacts_another_leader() {
    let hinting = || Action::Answer(Answer::Put(PutResponse { commit_ts: 1 }), 2);
    let refusing = || failed(&Error::definite(Reason::NotLeader, "node 2 leads").leader_hint(Some(NodeId(2))));
    let (first, second) = pair(2, in_sequence(vec![hinting, refusing, hinting]), script(|_| written(2))).await;
    let client = Client::builder().endpoints([first.endpoint()]).only_these_endpoints().connect().await.unwrap();
    for _ in 0..2 {
        assert_eq!(client.put("k", "v").await.unwrap(), Timestamp::from_raw(1));
    }
    assert_eq!(first.calls.load(Ordering::SeqCst), 3);
    assert_eq!(second.connections.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn when_a_node_is_gone_its_calls_go_to_another_endpoint() {
    let first = Server::start(1, one_route(1), Vec::new(), script(|_| Action::HangUp)).await;
    let second = Server::start(2, one_route(1), Vec::new(), script(|_| written(2))).await;
    let client = Client::connect([first.endpoint(), second.endpoint()]).await.unwrap();
    first.stop().await;
    assert_eq!(client.put("k", "v").await.unwrap(), Timestamp::from_raw(2));
}

#[tokio::test]
async fn a_client_starts_while_some_endpoints_are_down_and_not_if_all_are() {
    let server = single_server(script(|_| written(1))).await;
    let gone = single_server(script(|_| written(1))).await;
    let gone_endpoint = gone.endpoint();
    gone.stop().await;
    let client = Client::connect([gone_endpoint.clone(), server.endpoint()]).await.unwrap();
    client.put("k", "v").await.unwrap();
    let error = Client::connect([gone_endpoint]).await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::Unavailable, Certainty::Definite));
}

#[tokio::test]
async fn the_server_enforces_size_limits_by_default() {
    let server = single_server(script(|call| match call {
        Call::Get(get) if get.key.is_empty() => failed(&Error::definite(Reason::KeyEmpty, "server limit")),
        Call::Put(put) if put.value.len() == 9 << 20 => failed(&Error::definite(Reason::ValueTooLarge, "server limit")),
        Call::Delete(delete) if delete.key.len() == 5_000 => {
            failed(&Error::definite(Reason::KeyTooLarge, "server limit"))
        }
        other => panic!("{other:?} must not be sent"),
    }))
    .await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let refused = |error: Error, reason| assert_eq!((error.reason, error.message.as_str()), (reason, "server limit"));
    refused(client.get("").await.unwrap_err(), Reason::KeyEmpty);
    refused(client.put("k", vec![0; 9 << 20]).await.unwrap_err(), Reason::ValueTooLarge);
    refused(client.delete(vec![1; 5_000]).await.unwrap_err(), Reason::KeyTooLarge);
    // This value exceeds the maximum message size, whatever the server's limits.
    let error = client.put("k", vec![0; 256 << 20]).await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::BatchTooLarge, Certainty::Definite), "{error}");
}

#[tokio::test]
async fn client_side_limits_reject_a_request_before_sending() {
    let server = single_server(script(|_| panic!("nothing may be sent"))).await;
    let client = Client::builder().endpoints([server.endpoint()]).limits(Limits::default()).connect().await.unwrap();
    assert_eq!(client.get("").await.unwrap_err().reason, Reason::KeyEmpty);
    assert_eq!(client.put("k", vec![0; 9 << 20]).await.unwrap_err().reason, Reason::ValueTooLarge);
    assert_eq!(client.delete(vec![1; 5_000]).await.unwrap_err().reason, Reason::KeyTooLarge);
}

#[tokio::test]
async fn a_raw_transaction_step_is_rejected_before_sending() {
    use drover_types::{Attempt, TxnFinish, TxnId, TxnRef, TxnWrite, WriteKind};
    let server = single_server(script(|_| panic!("nothing may be sent"))).await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 1 } };
    let step = WriteKind::Txn(Box::new(TxnWrite::Finish(TxnFinish { txn, primary: "k".into() })));
    let error = client.write(step, Default::default()).await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::InvalidArgument, Certainty::Definite));
}

#[tokio::test]
async fn calls_beyond_max_in_flight_queue_and_time_out_definitely() {
    let server = single_server(script(|_| Action::Silence)).await;
    let client = short_deadline(&server).max_in_flight(1).connect().await.unwrap();
    let long_deadline = client.with_deadline(Duration::from_secs(600));
    let waiting = tokio::select! {
        biased;
        in_flight = long_deadline.put("a", "v") => panic!("{in_flight:?} completed without a server response"),
        waiting = client.put("b", "v") => waiting.unwrap_err(),
    };
    assert_eq!(certainty(&waiting), (Reason::Timeout, Certainty::Definite));
}

fn row(key: u64) -> KeyValue {
    KeyValue {
        key: Bytes::from(format!("{key:03}")),
        version: Some(Version { value: Bytes::from(key.to_string()), commit_ts: 5, expire_at: 0 }),
    }
}

/// Serves ten rows, three per page, with one empty page. The cursor is the index of the next row.
fn ten_rows() -> Script {
    script(|call| {
        let Call::Scan(scan) = call else { panic!("{call:?} is not expected") };
        let cursor = std::str::from_utf8(&scan.cursor).unwrap();
        if cursor == "6" {
            let page = ScanResponse { entries: Vec::new(), count: 0, cursor: "6 again".into(), read_ts: 77 };
            return Action::Answer(Answer::Scan(page), 0);
        }
        let from: u64 = cursor.trim_end_matches(" again").parse().unwrap_or(0);
        let rows = if scan.limit_rows == 0 { 3 } else { scan.limit_rows.min(3) };
        let to = (from + rows).min(10);
        let entries = if scan.count_only { Vec::new() } else { (from..to).map(row).collect() };
        let cursor = if to == 10 { Bytes::new() } else { to.to_string().into() };
        Action::Answer(Answer::Scan(ScanResponse { entries, count: to - from, cursor, read_ts: 77 }), 0)
    })
}

#[tokio::test]
async fn a_scan_continues_past_empty_pages_and_stops_at_its_limit() {
    use futures::TryStreamExt;
    let server = single_server(ten_rows()).await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let keys = |query: ScanQuery| {
        let scan = client.scan(query);
        async move {
            let rows: Vec<_> = scan.into_stream().try_collect().await.unwrap();
            rows.into_iter().map(|row| String::from_utf8(row.key.to_vec()).unwrap()).collect::<Vec<_>>()
        }
    };
    let all: Vec<String> = (0..10).map(|i| format!("{i:03}")).collect();
    assert_eq!(keys(ScanQuery::new(Interval::all())).await, all);
    assert_eq!(keys(ScanQuery::new(Interval::all()).limit(7)).await, all[..7]);
    assert_eq!(keys(ScanQuery::new(Interval::all()).limit(3)).await, all[..3]);
    assert_eq!(client.count(Interval::all(), None).await.unwrap(), 10);
}

#[tokio::test]
async fn each_range_delete_batch_has_its_own_idempotency_key() {
    let idempotency_keys = Arc::new(Mutex::new(HashSet::new()));
    let log = idempotency_keys.clone();
    let server = single_server(script(move |call| {
        let Call::DeleteRange(batch) = call else { panic!("{call:?} is not expected") };
        assert_eq!(batch.range.as_ref().unwrap().end.as_deref(), Some(&b"z"[..]));
        log.lock().insert(options(call).idempotency_key);
        let next = match &batch.cursor[..] {
            b"" => "1",
            b"1" => "2",
            _ => "",
        };
        Action::Answer(Answer::DeleteRange(DeleteRangeResponse { deleted: 10, cursor: next.into(), commit_ts: 3 }), 0)
    }))
    .await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let interval = Interval::new("a", End::Key("z".into())).unwrap();
    let mut reported = Vec::new();
    let done = client.delete_range(interval, |progress| reported.push(progress.deleted)).await.unwrap();
    assert_eq!((done.deleted, done.batches, reported), (30, 3, vec![10, 20, 30]));
    assert_eq!(idempotency_keys.lock().len(), 3);
}

#[tokio::test]
async fn cluster_calls_return_the_server_response_or_error() {
    let server = single_server(script(|_| written(1))).await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    assert_eq!(client.transfer_leader(GroupId(1), NodeId(3)).await.unwrap().leader, NodeId(3));
    let error = client.compare_digests(GroupId(4)).await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::UnknownGroup, Certainty::Definite));
    assert!(error.message.contains("no group 4"), "{error}");
}

async fn refusing(node_id: u64, refusal: &Error) -> Server {
    let refusal = drover_wire::error_to_status(refusal);
    Server::admin_only(node_id, Vec::new(), AdminResponses { refusal, ..AdminResponses::default() }).await
}

#[tokio::test]
async fn a_read_with_a_lost_response_is_retried_on_the_next_node() {
    let lost = Error::unknown(Reason::TimeoutIndefinite, "the connection broke");
    let nodes = [refusing(1, &lost).await, refusing(2, &Error::definite(Reason::DiskFull, "disk full")).await];
    let client = Client::connect(nodes.iter().map(Server::endpoint)).await.unwrap();
    let listed = client.groups().await.unwrap_err();
    assert_eq!(certainty(&listed), (Reason::DiskFull, Certainty::Definite), "{listed}");
}

#[tokio::test]
async fn a_lost_cluster_request_stays_unknown_when_the_next_node_refuses() {
    let lost = || Error::unknown(Reason::Unavailable, "the response was lost");
    let rejected = || Error::definite(Reason::Unavailable, "no leader");
    let unknown = Certainty::Unknown;
    let definite = Certainty::Definite;
    let table = [
        (lost(), Reason::DiskFull, (Reason::DiskFull, unknown)),
        (lost(), Reason::ShuttingDown, (Reason::ShuttingDown, unknown)),
        (lost(), Reason::FailedPrecondition, (Reason::FailedPrecondition, unknown)),
        (lost(), Reason::Timeout, (Reason::TimeoutIndefinite, unknown)),
        (rejected(), Reason::DiskFull, (Reason::DiskFull, definite)),
        (rejected(), Reason::ShuttingDown, (Reason::ShuttingDown, definite)),
    ];
    for (first, second, expect) in table {
        let nodes = [refusing(1, &first).await, refusing(2, &Error::definite(second, "disk full")).await];
        let connect = || Client::connect(nodes.iter().map(Server::endpoint));
        // Use a new client for each request, because a client tries a node that has just failed last.
        let client = connect().await.unwrap();
        let frozen = client.compat(CompatAction::Freeze, "test").await.unwrap_err();
        assert_eq!(certainty(&frozen), expect, "freeze: {frozen}");
        assert!(frozen.message.contains("disk full"), "{frozen}");
        let client = connect().await.unwrap();
        let split = client.split_route(CatalogVersion(1), RouteId(1), "k", "test").await.unwrap_err();
        assert_eq!(certainty(&split), expect, "split: {split}");
        let client = connect().await.unwrap();
        let added = client.add_replica(GroupId(1), NodeId(1), "test").await.unwrap_err();
        assert_eq!(certainty(&added), expect, "add replica: {added}");
        // A read changes nothing on either node.
        let listed = connect().await.unwrap().groups().await.unwrap_err();
        assert_eq!(certainty(&listed), (second, definite), "list: {listed}");
    }
}

#[tokio::test]
async fn a_compat_outcome_that_does_not_match_the_action_is_an_error() {
    use CompatAction::{Freeze, Show, Unfreeze};
    let table = [(Show, vec![1]), (Freeze, vec![2, 3]), (Unfreeze, vec![4, 5])];
    // The unspecified outcome, the known outcomes, and one from a future version.
    for outcome in [0, 1, 2, 3, 4, 5, 99] {
        let admin = AdminResponses { outcome: Some(outcome), ..AdminResponses::default() };
        let server = Server::admin_only(1, Vec::new(), admin).await;
        let client = Client::connect([server.endpoint()]).await.unwrap();
        for (action, fitting) in &table {
            match client.compat(*action, "test").await {
                Ok(_) => assert!(fitting.contains(&outcome), "{action:?} {outcome}"),
                Err(error) => {
                    assert!(!fitting.contains(&outcome), "{action:?} {outcome}: {error}");
                    assert_eq!(certainty(&error), (Reason::Internal, Certainty::Unknown), "{error}");
                }
            }
        }
    }
}

#[tokio::test]
async fn an_unreachable_node_does_not_make_the_outcome_unknown() {
    let gone = single_server(script(|_| Action::Silence)).await;
    let other = refusing(2, &Error::definite(Reason::DiskFull, "disk full")).await;
    let endpoints = [gone.endpoint(), other.endpoint()];
    gone.stop().await;
    let client = Client::connect(endpoints).await.unwrap();
    let error = client.compat(CompatAction::Freeze, "test").await.unwrap_err();
    assert_eq!(certainty(&error), (Reason::DiskFull, Certainty::Definite), "{error}");
}

#[tokio::test]
async fn a_response_of_the_wrong_type_does_not_panic() {
    let server = single_server(script(|_| Action::Answer(Answer::Delete(DeleteResponse { commit_ts: 1 }), 0))).await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    assert_eq!(client.get("k").await.unwrap_err().reason, Reason::Internal);
    let kind = WriteKind::Put { key: "k".into(), value: "v".into(), ttl_ms: None };
    let answer = client.write(kind, WriteOptions::default()).await.unwrap();
    std::assert_matches!(answer, WriteAnswer::Written { .. });
}
