//! Replication streams and single Raft calls against a mock Raft.

use std::sync::Arc;
use std::time::Duration;

use drover_rafttypes::{CommandBytes, Entry, Payload, TypeConfig, Vote};
use drover_transport::{GroupNetwork, Tuning};
use futures::{StreamExt, stream};
use openraft::errors::RPCError;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::*;

use crate::endpoint::{Appends, HANGING_TERM, Recorder, leader_vote, log_id};
use crate::node::{GROUP, REPLICA, TestNode, eventually, options, tuning};
use crate::proxy::Proxy;

pub fn option() -> RPCOption {
    RPCOption::new(Duration::from_secs(30))
}

fn request(index: u64, bytes: usize) -> AppendEntriesRequest<TypeConfig> {
    let payload = Payload::Normal(CommandBytes(vec![3; bytes].into()));
    AppendEntriesRequest {
        vote: leader_vote(2),
        prev_log_id: Some(log_id(2, index - 1)),
        entries: vec![Entry { log_id: log_id(2, index), payload }],
        leader_commit: None,
    }
}

async fn pair(appends: Appends, tuning: Tuning) -> (TestNode, TestNode, Arc<Recorder>) {
    let a = TestNode::start_with(options(1, 1, 1, tuning)).await;
    let b = TestNode::start(2).await;
    let recorder = Arc::new(Recorder::new(appends));
    b.set_group(GROUP, Arc::<Recorder>::clone(&recorder));
    (a, b, recorder)
}

async fn network(from: &TestNode, address: &str) -> GroupNetwork {
    let node = drover_rafttypes::Node::new(address, REPLICA);
    from.pool.raft_network(GROUP).new_client(2, &node).await
}

type Responses = Vec<Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

async fn run(network: &mut GroupNetwork, requests: Vec<AppendEntriesRequest<TypeConfig>>) -> Responses {
    network.stream_append(stream::iter(requests), option()).await.unwrap().collect().await
}

#[tokio::test]
async fn requests_are_pipelined_and_responses_keep_their_order() {
    let (a, b, _) = pair(Appends::AfterAll(50), tuning()).await;
    let mut network = network(&a, &b.address).await;
    let responses = run(&mut network, (1..=50).map(|n| request(n, 10)).collect()).await;
    let acknowledged: Vec<_> =
        responses.into_iter().map(|response| response.unwrap().unwrap().unwrap().index).collect();
    assert_eq!(acknowledged, (1..=50).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_peer_below_the_version_floor_gets_no_entry() {
    let old = drover_transport::PeerOptions { version: "0.8.4".to_owned(), ..options(2, 1, 2, tuning()) };
    let a = TestNode::start(1).await;
    let b = TestNode::start_with(old).await;
    b.set_group(GROUP, Arc::new(Recorder::new(Appends::AfterAll(1))));
    for (floor, is_sent) in [("0.9", false), ("0.8", true)] {
        let mut factory = a.pool.raft_network(GROUP).with_version_floor(|| floor.parse().unwrap());
        let mut network = factory.new_client(2, &drover_rafttypes::Node::new(&b.address, REPLICA)).await;
        assert_eq!(run(&mut network, vec![request(1, 10)]).await[0].is_ok(), is_sent);
    }
}

#[tokio::test]
async fn requests_in_flight_stay_within_the_windows() {
    for narrow in [Tuning { append_window: 3, ..tuning() }, Tuning { append_window_bytes: 3_500, ..tuning() }] {
        let stalling = Tuning { append_stall_ms: 300, ..narrow };
        let (a, b, _) = pair(Appends::AfterAll(4), stalling.clone()).await;
        let mut stuck = network(&a, &b.address).await;
        let responses = run(&mut stuck, (1..=4).map(|n| request(n, 1_000)).collect()).await;
        assert!(matches!(&responses[..], [Err(_)]), "the fourth cannot be sent: {responses:?}");
        let (a, b, _) = pair(Appends::AfterAll(3), stalling).await;
        let mut fits = network(&a, &b.address).await;
        assert!(run(&mut fits, (1..=3).map(|n| request(n, 1_000)).collect()).await.iter().all(Result::is_ok));
    }
}

#[tokio::test]
async fn a_request_larger_than_every_window_passes_alone() {
    let narrow = Tuning { append_window_bytes: 100, queue_bytes: 100, frame_bytes: 10, ..tuning() };
    let (a, b, _) = pair(Appends::AfterAll(1), narrow).await;
    let mut network = network(&a, &b.address).await;
    let responses = run(&mut network, vec![request(1, 17 << 20)]).await;
    assert!(matches!(&responses[..], [Ok(Ok(Some(_)))]), "{responses:?}");
}

#[tokio::test]
async fn a_large_request_is_sent_in_parts_that_are_acknowledged_one_by_one() {
    let (a, b, _) = pair(Appends::AfterAll(4), Tuning { append_bytes: 1_000, ..tuning() }).await;
    let mut network = network(&a, &b.address).await;
    let mut whole = request(1, 600);
    whole.entries.extend((2..=4).map(|n| request(n, 600).entries.remove(0)));
    let responses = run(&mut network, vec![whole]).await;
    let acknowledged: Vec<_> =
        responses.into_iter().map(|response| response.unwrap().unwrap().unwrap().index).collect();
    assert_eq!(acknowledged, [1, 2, 3, 4]);
}

#[tokio::test]
async fn a_conflict_ends_only_its_stream() {
    let (a, b, _) = pair(Appends::ConflictAfter(2), tuning()).await;
    let mut network = network(&a, &b.address).await;
    for _ in 0..3 {
        let responses = run(&mut network, (1..=20).map(|n| request(n, 10)).collect()).await;
        assert_eq!(responses.len(), 3);
        assert!(
            matches!(&responses[2], Ok(Err(AppendError::Conflict { log_id: at, .. })) if at.index == 2),
            "{responses:?}"
        );
    }
    assert_eq!(b.stats_of(a.id).protocol_errors, 0, "requests in flight are not protocol errors");
}

#[tokio::test]
async fn a_lost_connection_ends_the_stream_with_an_error() {
    let (a, b, _) = pair(Appends::Never, tuning()).await;
    let proxy = Proxy::start(b.address.clone()).await;
    let mut network = network(&a, &proxy.address).await;
    let cutting = async {
        eventually("the request has arrived", || b.stats_of(a.id).messages_received >= 2).await;
        proxy.cut();
    };
    let (responses, ()) = tokio::join!(run(&mut network, vec![request(1, 10)]), cutting);
    assert!(matches!(&responses[..], [Err(RPCError::Network(_))]), "{responses:?}");
}

#[tokio::test]
async fn a_removed_peer_ends_its_streams_and_a_new_address_brings_it_back() {
    let (a, b, _) = pair(Appends::AfterAll(2), tuning()).await;
    let mut network = network(&a, &b.address).await;
    let removing = async {
        eventually("the request has arrived", || b.stats_of(a.id).messages_received >= 2).await;
        a.pool.remove(b.id);
    };
    let endless = stream::iter([request(1, 10)]).chain(stream::pending());
    let streaming = async {
        let responses: Responses = network.stream_append(endless, option()).await.unwrap().collect().await;
        responses
    };
    let (responses, ()) = tokio::join!(streaming, removing);
    assert!(matches!(&responses[..], [Err(RPCError::Network(_))]), "{responses:?}");
    let responses = run(&mut network, vec![request(1, 10)]).await;
    assert!(matches!(&responses[..], [Err(RPCError::Unreachable(_))]), "{responses:?}");
    a.pool.set_address(b.id, &b.address);
    let responses = run(&mut network, vec![request(1, 10), request(2, 10)]).await;
    assert!(matches!(&responses[..], [Ok(Ok(_)), Ok(Ok(_))]), "{responses:?}");
}

#[tokio::test]
async fn a_stream_to_a_missing_replica_fails_without_affecting_other_calls() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let mut network = network(&a, &b.address).await;
    let responses = run(&mut network, vec![request(1, 10)]).await;
    assert!(matches!(&responses[..], [Err(RPCError::Unreachable(_))]), "{responses:?}");
    assert_eq!(a.call(b.id, "x").await, Ok(1));
}

#[tokio::test]
async fn heartbeats_overtake_stalled_appends() {
    let slow = Tuning { append_window_bytes: 64 << 20, append_bytes: 1 << 20, ..tuning() };
    let (a, b, recorder) = pair(Appends::Never, slow).await;
    let mut bulk = network(&a, &b.address).await;
    let appends = tokio::spawn(async move { run(&mut bulk, (1..=40).map(|n| request(n, 1 << 20)).collect()).await });
    eventually("megabytes are in flight", || a.stats_of(b.id).bytes_sent > 4 << 20).await;
    let mut heartbeats =
        a.pool.raft_network(GROUP).new_heartbeat_client(2, &drover_rafttypes::Node::new("", REPLICA)).await;
    for n in 1..=20 {
        let beat = AppendEntriesRequest { entries: vec![], ..request(n, 0) };
        let responses: Responses =
            heartbeats.stream_append(stream::iter([beat]), option()).await.unwrap().collect().await;
        assert!(matches!(&responses[..], [Ok(Ok(_))]), "{responses:?}");
    }
    assert_eq!(recorder.calls.lock().unwrap().len(), 20, "as single calls");
    assert!(!appends.is_finished());
    appends.abort();
}

#[tokio::test]
async fn votes_pre_votes_and_transfers_reach_their_handlers() {
    let (a, b, recorder) = pair(Appends::Never, tuning()).await;
    let mut network = network(&a, &b.address).await;
    let mut candidate = leader_vote(4);
    candidate.committed = false;
    let mut call = VoteRequest::new(candidate, Some(log_id(3, 3)));
    assert!(!network.pre_vote(call.clone(), option()).await.unwrap().vote_granted, "a refusal is not a grant");
    call.leadership_transfer_from = Some(Vote::new_committed(call.vote.leader_id.term - 1, 2));
    assert!(network.vote(call, option()).await.unwrap().vote_granted);
    let transfer = TransferLeaderRequest::new(leader_vote(4), 2, None);
    let stopped = network.transfer_leader(transfer, option()).await.unwrap_err();
    std::assert_matches!(&stopped, RPCError::Unreachable(error) if error.to_string().contains("stopped"));
    assert_eq!(*recorder.calls.lock().unwrap(), ["pre-vote 4", "vote 4 true", "transfer to 2"]);
}

/// A replica does not respond while it installs a snapshot.
#[tokio::test]
async fn an_unresponsive_replica_does_not_exhaust_the_call_limit() {
    let a = TestNode::start(1).await;
    let b = TestNode::start_with(options(2, 1, 2, Tuning { inbound_calls: 2, raft_call_ms: 100, ..tuning() })).await;
    b.set_group(GROUP, Arc::new(Recorder::new(Appends::Never)));
    let mut network = network(&a, &b.address).await;
    let call = |term| {
        let candidate = Vote { committed: false, ..leader_vote(term) };
        VoteRequest::new(candidate, None)
    };
    for _ in 0..3 {
        let error = network.vote(call(HANGING_TERM), option()).await.unwrap_err();
        assert!(error.to_string().contains("did not respond in time"), "{error}");
    }
    assert!(network.vote(call(9), option()).await.unwrap().vote_granted);
}

#[tokio::test]
async fn a_pre_vote_that_does_not_arrive_is_not_granted() {
    let a = TestNode::start(1).await;
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let mut network = network(&a, &dead).await;
    let mut candidate = leader_vote(4);
    candidate.committed = false;
    assert!(network.pre_vote(VoteRequest::new(candidate, None), option()).await.is_err());
}

/// Messages for replica 4 reach a node that holds replica 3, which must receive none of them.
#[tokio::test]
async fn messages_for_another_replica_are_not_delivered() {
    let (a, b, _) = pair(Appends::AfterAll(1), tuning()).await;
    let later = drover_rafttypes::Node::new(&b.address, drover_types::ReplicaId(REPLICA.0 + 1));
    let mut network = a.pool.raft_network(GROUP).new_client(2, &later).await;
    let refused = "does not hold replica 4 of group 7";
    let error = network.vote(VoteRequest::new(leader_vote(9), None), option()).await.unwrap_err();
    assert!(error.to_string().contains(refused), "{error}");
    let error = network.append_entries(request(1, 1), option()).await.unwrap_err();
    assert!(error.to_string().contains(refused), "{error}");
    let responses = run(&mut network, vec![request(1, 1)]).await;
    let error = responses.into_iter().next().unwrap().unwrap_err();
    assert!(error.to_string().contains(refused), "{error}");
}
