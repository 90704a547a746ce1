use std::time::Duration;

use drover_transport::{PeerOptions, Sent, Tuning};
use drover_types::{Certainty, Error, NodeId, Reason};
use drover_wire::proto::storage::v1 as stored;
use drover_wire::proto::v1;
use futures::StreamExt;
use futures::future::join_all;
use tokio::time::Instant;

use crate::node::{TestNode, eventually, options, tuning};
use crate::proxy::Proxy;

#[tokio::test]
async fn concurrent_calls_share_frames_and_get_their_own_responses() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    a.pool.set_address(b.id, &b.address);
    let keys = ["", "a", "bb", "ccc", "dddd"];
    let responses = join_all((0..1_000).map(|n| a.call(b.id, keys[n % keys.len()]))).await;
    for (n, response) in responses.into_iter().enumerate() {
        assert_eq!(response, Ok((n % keys.len()) as u64));
    }
    let stats = a.stats_of(b.id);
    assert_eq!(stats.messages_sent, 1_000);
    assert!(stats.frames_sent < 100, "1,000 messages that wait together went out in {} frames", stats.frames_sent);
    assert_eq!((stats.connects, stats.calls_not_sent, stats.calls_unknown), (1, 0, 0));
    assert_eq!(b.stats_of(a.id).messages_received, 1_000);
}

#[tokio::test]
async fn a_transaction_heartbeat_passes_a_full_operations_link() {
    let a = TestNode::start(1).await;
    let b = TestNode::start_with(options(2, 1, 2, Tuning { inbound_calls: 1, ..tuning() })).await;
    a.pool.set_address(b.id, &b.address);
    let reason = async |kind| {
        let operation = Some(stored::Operation { kind: Some(kind), ..Default::default() });
        let body = Some(v1::group_request::Body::Write(v1::GroupWrite { operation }));
        let request = v1::GroupRequest { body, ..Default::default() };
        let response = a.pool.group_call(b.id, request, false, Instant::now() + Duration::from_secs(30)).await;
        drover_wire::decode_group_response(response.unwrap()).unwrap_err().reason
    };
    let checks = async {
        eventually("the call has arrived", || b.stats_of(a.id).messages_received == 1).await;
        assert_eq!(reason(stored::operation::Kind::Put(Default::default())).await, Reason::Overloaded);
        // The test service rejects every write that reaches it.
        assert_eq!(reason(stored::operation::Kind::TxnHeartbeat(Default::default())).await, Reason::InvalidArgument);
    };
    tokio::select! {
        result = a.call(b.id, "hang") => panic!("{result:?}"),
        () = checks => {}
    }
}

#[tokio::test]
async fn the_overflow_link_has_its_own_capacity() {
    let a = TestNode::start(1).await;
    let b = TestNode::start_with(options(2, 1, 2, Tuning { inbound_calls: 1, ..tuning() })).await;
    a.pool.set_address(b.id, &b.address);
    let checks = async {
        eventually("the call has arrived", || b.stats_of(a.id).messages_received == 1).await;
        // The test service rejects every write that reaches it.
        for (overflow, expected) in [(false, Reason::Overloaded), (true, Reason::InvalidArgument)] {
            let body = Some(v1::group_request::Body::Write(v1::GroupWrite::default()));
            let request = v1::GroupRequest { body, ..Default::default() };
            let deadline = Instant::now() + Duration::from_secs(30);
            let response = a.pool.group_call(b.id, request, overflow, deadline).await.unwrap();
            assert_eq!(drover_wire::decode_group_response(response).unwrap_err().reason, expected);
        }
    };
    tokio::select! {
        result = a.call(b.id, "hang") => panic!("{result:?}"),
        () = checks => {}
    }
}

#[tokio::test]
async fn timestamps_and_the_errors_of_the_oracle_come_through() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    a.pool.set_address(b.id, &b.address);
    let deadline = Instant::now() + Duration::from_secs(30);
    let ask = |count| a.pool.ask_oracle(b.id, v1::TimestampRequest { count, ..Default::default() }, deadline);
    assert_eq!(ask(5).await.unwrap().first.raw(), 1_005);
    let error = ask(0).await.unwrap_err();
    assert_eq!(error, Error::definite(Reason::NotLeader, "no oracle here").leader_hint(Some(NodeId(9))));
}

#[tokio::test]
async fn an_export_streams_chunks_until_an_error() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    a.pool.set_address(b.id, &b.address);
    let request = v1::ExportRangeVersionsRequest { bytes: 3, ..Default::default() };
    let deadline = Instant::now() + Duration::from_secs(30);
    let chunks = a.pool.export_chunks(b.id, request, deadline).await.unwrap().collect::<Vec<_>>().await;
    let numbers = chunks.into_iter().map(|exported| exported.map(|exported| exported.chunk.unwrap().armed_at));
    let error = Error::definite(Reason::FailedPrecondition, "not armed");
    assert_eq!(numbers.collect::<Vec<_>>(), [Ok(0), Ok(1), Ok(2), Err(error)]);
}

#[tokio::test]
async fn an_import_succeeds_is_refused_or_times_out_as_unknown() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    a.pool.set_address(b.id, &b.address);
    let import = |job_id, deadline| {
        let command = Some(stored::MoveCommand { job_id, ..Default::default() });
        let request = v1::ImportRangeVersionsRequest { command, ..Default::default() };
        a.pool.import_chunk(b.id, request, deadline)
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    assert_eq!(import(5, deadline).await.unwrap().import.unwrap().job_id, 5);
    let refusal = Error::definite(Reason::NotLeader, "not here").leader_hint(Some(NodeId(9)));
    assert_eq!(import(0, deadline).await, Err(refusal));
    let error = import(u64::MAX, Instant::now() + Duration::from_millis(20)).await.unwrap_err();
    assert_eq!((error.reason, error.certainty), (Reason::TimeoutIndefinite, Certainty::Unknown), "{error}");
}

#[tokio::test]
async fn a_lost_connection_fails_sent_calls_as_unknown_and_is_replaced() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let proxy = Proxy::start(b.address.clone()).await;
    a.pool.set_address(b.id, &proxy.address);
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    let hanging = async { a.call(b.id, "hang").await };
    let cutting = async {
        eventually("the call has arrived", || b.stats_of(a.id).messages_received == 2).await;
        proxy.cut();
    };
    let (error, ()) = tokio::join!(hanging, cutting);
    let error = error.unwrap_err();
    assert_eq!((error.sent, error.reason), (Sent::Unknown, Reason::TimeoutIndefinite), "{error}");
    assert_eq!(Error::from(error).certainty, Certainty::Unknown);
    eventually("the connection is replaced", || a.stats_of(b.id).connects == 2).await;
    assert_eq!(a.call(b.id, "yy").await, Ok(2));
}

#[tokio::test]
async fn a_call_to_a_dead_or_unknown_peer_was_not_sent() {
    let a = TestNode::start(1).await;
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    a.pool.set_address(NodeId(2), &dead);
    let error = a.call(NodeId(2), "x").await.unwrap_err();
    assert_eq!((error.sent, error.reason), (Sent::NotSent, Reason::Unavailable), "{error}");
    assert_eq!(Error::from(error).certainty, Certainty::Definite);
    let error = a.call(NodeId(3), "x").await.unwrap_err();
    assert_eq!((error.sent, error.reason), (Sent::NotSent, Reason::UnknownNode), "{error}");
    assert!(!a.pool.is_connected(NodeId(2)));
}

#[tokio::test]
async fn a_sent_call_times_out_with_an_unknown_outcome() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    a.pool.set_address(b.id, &b.address);
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    let error = a.call_within(b.id, "hang", Duration::from_millis(50)).await.unwrap_err();
    assert_eq!((error.sent, error.reason), (Sent::Unknown, Reason::TimeoutIndefinite), "{error}");
    assert_eq!(a.call(b.id, "x").await, Ok(1), "the connection still works");
}

#[tokio::test]
async fn a_peer_that_does_not_answer_pings_is_noticed() {
    let quick = Tuning { keep_alive_interval_ms: 50, keep_alive_timeout_ms: 200, ..tuning() };
    let a = TestNode::start_with(options(1, 1, 1, quick)).await;
    let b = TestNode::start(2).await;
    let stuck = StuckProxy::start(b.address.clone()).await;
    a.pool.set_address(b.id, &stuck.address);
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    stuck.stop_forwarding();
    let error = a.call(b.id, "hang").await.unwrap_err();
    assert_eq!((error.sent, error.reason), (Sent::Unknown, Reason::TimeoutIndefinite));
    assert!(error.message.contains("connection was lost"), "not by its deadline: {error}");
}

#[tokio::test]
async fn a_new_address_replaces_the_connection() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    a.pool.set_address(b.id, &dead);
    assert!(a.call(b.id, "x").await.is_err());
    a.pool.set_address(b.id, &b.address);
    eventually("connected", || a.pool.is_connected(b.id)).await;
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    a.pool.remove(b.id);
    assert_eq!(a.call(b.id, "x").await.unwrap_err().sent, Sent::NotSent);
}

#[tokio::test]
async fn a_peer_is_found_at_a_fallback_address() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let c = TestNode::start(3).await;
    let dead = || std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    a.pool.add_fallback_address(b.id, &b.address);
    a.pool.add_fallback_address(b.id, &c.address);
    a.pool.set_address(b.id, &dead());
    eventually("connected", || a.pool.is_connected(b.id)).await;
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    assert_eq!(c.pool.identities().get(a.id), None, "the wrong node refused the handshake");
    // Simulate reading a stale catalog.
    a.pool.set_address(b.id, &dead());
    a.pool.set_address(b.id, &b.address);
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    assert_eq!((a.stats_of(b.id).connects, a.stats_of(b.id).disconnects), (1, 0));
}

#[tokio::test]
async fn a_moved_peer_is_found_at_its_advertised_address() {
    let a = TestNode::start(1).await;
    let advertised = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let grpc_address = advertised.local_addr().unwrap().to_string();
    let b = TestNode::start_with(PeerOptions { grpc_address, ..options(2, 1, 2, tuning()) }).await;
    let behind = b.address.clone();
    tokio::spawn(async move {
        while let Ok((mut caller, _)) = advertised.accept().await {
            let mut called = tokio::net::TcpStream::connect(&behind).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut caller, &mut called).await });
        }
    });
    // Node b connects before node a learns its old address.
    b.pool.set_address(a.id, &a.address);
    assert_eq!(b.call(a.id, "x").await, Ok(1));
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    a.pool.set_address(b.id, &dead);
    eventually("connected", || a.pool.is_connected(b.id)).await;
    assert_eq!(a.call(b.id, "x").await, Ok(1));
}

#[tokio::test]
async fn an_oversized_message_is_refused_before_it_is_sent() {
    let small = Tuning { max_message_bytes: 200, ..tuning() };
    let a = TestNode::start_with(options(1, 1, 1, small)).await;
    let b = TestNode::start(2).await;
    a.pool.set_address(b.id, &b.address);
    let long: &str = "0123456789".repeat(25).leak();
    let error = a.call(b.id, long).await.unwrap_err();
    assert_eq!((error.sent, error.reason), (Sent::NotSent, Reason::BatchTooLarge), "{error}");
    assert_eq!(a.call(b.id, "x").await, Ok(1));
}

#[tokio::test]
async fn an_oversized_response_does_not_close_the_connection() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    a.pool.set_address(b.id, &b.address);
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    let limit = u32::try_from(Tuning::default().max_message_bytes).unwrap();
    let hanging = async { a.call_within(b.id, "hang", Duration::from_secs(2)).await };
    let calling = async {
        eventually("the other call has arrived", || b.stats_of(a.id).messages_received == 2).await;
        let error = a.call_for_bytes(b.id, limit + 1).await.unwrap_err();
        assert_eq!((error.reason, error.certainty), (Reason::BatchTooLarge, Certainty::Definite), "{error}");
        assert_eq!(a.call_for_bytes(b.id, limit - 64).await, Ok(limit as usize - 64), "a little less fits");
    };
    let (other, ()) = tokio::join!(hanging, calling);
    assert!(other.unwrap_err().message.contains("deadline"), "a concurrent call keeps its connection");
    assert_eq!((a.stats_of(b.id).connects, a.stats_of(b.id).disconnects), (1, 0));
}

/// A proxy that can stop forwarding without closing its connections.
struct StuckProxy {
    address: String,
    stopped: std::sync::Arc<tokio::sync::watch::Sender<bool>>,
}

impl StuckProxy {
    async fn start(target: String) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stopped = std::sync::Arc::new(tokio::sync::watch::Sender::new(false));
        let sender = std::sync::Arc::clone(&stopped);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut server = tokio::net::TcpStream::connect(&target).await.unwrap();
                let mut stopped = sender.subscribe();
                tokio::spawn(async move {
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                        _ = stopped.wait_for(|stopped| *stopped) => {}
                    }
                    std::future::pending::<()>().await;
                });
            }
        });
        Self { address, stopped }
    }

    fn stop_forwarding(&self) {
        self.stopped.send_replace(true);
    }
}
