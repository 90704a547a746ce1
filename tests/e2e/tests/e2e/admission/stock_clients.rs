use std::time::Duration;

use drover_types::Reason;
use drover_wire::proto::v1::compat_client::CompatClient;
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::status_to_error;
use hyper_util::rt::TokioExecutor;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use super::*;

#[tokio::test]
async fn a_full_scan_page_fits_the_default_message_limit() {
    let cluster = one_node().start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    // The keys and values of four rows make exactly 4 MiB.
    for key in ["a", "b", "c", "d", "e"] {
        client.put(key, vec![7; (1 << 20) - 1]).await.unwrap();
    }
    let mut kv = KvClient::new(endpoint(cluster.node(FIRST)).connect_lazy());
    for (reverse, expect) in [(false, ["abc", "de"]), (true, ["edc", "ba"])] {
        let mut request = v1::ScanRequest { range: Some(v1::KeyRange::default()), reverse, ..Default::default() };
        for expect in expect {
            let page = kv.scan(request.clone()).await.unwrap().into_inner();
            let keys: String = page.entries.iter().map(|entry| char::from(entry.key[0])).collect();
            assert_eq!((keys.as_str(), page.count), (expect, expect.len() as u64));
            request.cursor = page.cursor;
        }
        assert!(request.cursor.is_empty());
    }
}

#[tokio::test]
async fn a_paused_client_keeps_its_connection_and_a_paused_peer_does_not() {
    let builder =
        one_node().set("server.http2_keepalive_interval_ms", 100).set("server.http2_keepalive_timeout_ms", 100);
    let cluster = builder.start().await.unwrap();
    let node = cluster.node(FIRST);
    let (calls, outgoing) = futures::channel::mpsc::unbounded();
    let mut session = KvClient::new(endpoint(node).connect_lazy()).session(outgoing).await.unwrap().into_inner();
    let peer = KvClient::new(endpoint(node).user_agent("drover-node").unwrap().connect_lazy());
    eventually("the peer's call", async || peer.clone().get(get("k")).await).await;

    // Blocking the runtime's only thread pauses both connections.
    let admin = node.admin_address();
    let pause = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(500));
        let peer_closed = wait_metric(&admin, "drover_connections{port=\"grpc\"}", |open| open <= 1);
        tokio::runtime::Runtime::new().unwrap().block_on(peer_closed);
    });
    pause.join().unwrap();

    let call = v1::SessionCall { id: 7, call: Some(v1::session_call::Call::Get(get("k"))) };
    calls.unbounded_send(v1::SessionRequest { calls: vec![call] }).unwrap();
    assert_eq!(session.message().await.unwrap().unwrap().answers[0].id, 7);
    drop(calls);
    assert_eq!(session.message().await.unwrap(), None);
}

fn with_deadline<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(Duration::from_millis(200));
    request
}

#[tokio::test]
async fn a_grpc_deadline_ends_with_a_reason() {
    let cluster = one_node().nodes(2).start().await.unwrap();
    cluster.node(NodeId(2)).kill().unwrap();
    // Unlike a channel, this client has no timer of its own that could win on a busy machine.
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let origin = endpoint(cluster.node(FIRST)).uri().clone();
    let put = v1::PutRequest { key: "k".into(), ..Default::default() };
    let freeze = v1::CompatRequest { request_id: vec![1; 16].into(), ..Default::default() };
    for status in [
        KvClient::with_origin(http.clone(), origin.clone()).put(with_deadline(put)).await.unwrap_err(),
        CompatClient::with_origin(http, origin).freeze(with_deadline(freeze)).await.unwrap_err(),
    ] {
        assert!(!status.details().is_empty(), "{status:?}");
        assert!(matches!(status_to_error(&status).reason, Reason::Timeout | Reason::TimeoutIndefinite), "{status:?}");
    }
}

#[tokio::test]
async fn reflection_describes_the_error_details() {
    let cluster = one_node().start().await.unwrap();
    let mut client = ServerReflectionClient::new(endpoint(cluster.node(FIRST)).connect_lazy());
    for wanted in [
        MessageRequest::FileContainingSymbol("google.rpc.ErrorInfo".to_owned()),
        MessageRequest::FileContainingSymbol("google.rpc.Status".to_owned()),
        MessageRequest::FileByFilename("google/protobuf/duration.proto".to_owned()),
        MessageRequest::FileByFilename("google/protobuf/any.proto".to_owned()),
    ] {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(wanted) };
        let mut responses = client.server_reflection_info(futures::stream::iter([request])).await.unwrap().into_inner();
        let response = responses.message().await.unwrap().unwrap().message_response;
        std::assert_matches!(response, Some(MessageResponse::FileDescriptorResponse(_)));
    }
}

#[tokio::test]
async fn a_wrong_method_content_type_or_compression_is_refused_on_every_path() {
    let cluster = one_node().start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let send = async |path: &str, method: &str, content_type: &str, encoding: &str| {
        let uri = format!("http://{}/drover.v1.{path}", cluster.node(FIRST).grpc_address());
        let request = tonic::codegen::http::Request::builder().method(method).uri(uri);
        let request = request.header("content-type", content_type).header("grpc-encoding", encoding);
        // One message, whose first field is the key `k`.
        http.request(request.body("\0\0\0\0\x03\x0a\x01k".to_owned()).unwrap()).await.unwrap()
    };
    for path in ["Kv/Put", "Kv/Get", "Kv/Session", "Kv/Scan", "Watch/Watch", "Watch/WatchOne"] {
        assert_eq!(send(path, "GET", "application/grpc", "identity").await.status(), 405, "{path}");
        for content_type in ["text/plain", "application/grpc-web"] {
            assert_eq!(send(path, "POST", content_type, "identity").await.status(), 415, "{path}");
        }
        let compressed = send(path, "POST", "application/grpc", "gzip").await;
        assert_eq!(compressed.headers()["grpc-status"], "12", "{path}");
        assert_eq!(compressed.headers()["grpc-accept-encoding"], "identity", "{path}");
    }
    assert!(client.get("k").await.unwrap().is_none());
    send("Kv/Put", "POST", "application/grpc+proto", "identity").await;
    assert!(client.get("k").await.unwrap().is_some());
}
