//! Malformed, huge and unsupported requests, and clients that stall.

use drover_testkit::Cluster;
use drover_types::NodeId;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;

use super::raw::{Raw, framed, header, stalled, whole};
use super::*;
use crate::admission::wait_metric;

const TOO_LARGE: &str = "etcdserver: request is too large";
const TOO_MANY: &str = "etcdserver: too many operations in txn request";

fn nested(levels: usize) -> Vec<u8> {
    let around = |op: pb::RequestOp| pb::TxnRequest { success: vec![op], ..Default::default() };
    (1..levels).fold(around(range("a").into()), |inner, _| around(inner.into())).encode_to_vec()
}

fn nested_json(levels: usize) -> String {
    let open = r#"{"success":[{"request_txn":"#.repeat(levels - 1);
    let close = "}]}".repeat(levels - 1);
    [&open, r#"{"success":[{"request_range":{"key":"YQ=="}}]}"#, &close].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_request_gets_etcds_error_in_bounded_memory_and_keeps_its_connection() {
    let etcd = Etcd::single().await;
    let plain = Dialer::default();
    let node = etcd.cluster.node(NodeId(1));
    let before = node.peak_resident_bytes().unwrap();
    let mut grpc = Raw::http2(&plain, &etcd.address(1)).await;
    for (method, body, code, text) in [
        ("KV/Put", whole(""), Code::Internal, "it is missing"),
        ("KV/Put", whole(header(9)), Code::Internal, "ends inside"),
        ("KV/Put", whole(vec![1, 0, 0, 0, 0]), Code::Internal, "compression"),
        ("KV/Put", framed(b"\x0a\x7fk"), Code::Internal, "error unmarshalling"),
        ("KV/Put", framed(b"\x08\x01"), Code::Internal, "error unmarshalling"),
        ("KV/Put", stalled(header(1 << 31)), Code::InvalidArgument, TOO_LARGE),
        ("KV/Put", framed(&put(vec![1; 1 << 20], "").encode_to_vec()), Code::InvalidArgument, TOO_LARGE),
        ("KV/Txn", framed(&b"\x12\0".repeat(8_000_000)), Code::InvalidArgument, TOO_MANY),
        ("KV/Txn", framed(&nested(33)), Code::InvalidArgument, TOO_MANY),
        ("KV/Txn", framed(&nested(32)), Code::Ok, ""),
        ("Watch/Watch", framed(b"\xff"), Code::Internal, "error unmarshalling"),
        ("Lease/LeaseKeepAlive", stalled(header(1 << 20)), Code::InvalidArgument, TOO_LARGE),
        ("Auth/Authenticate", stalled(header(2_000)), Code::InvalidArgument, TOO_LARGE),
        ("Maintenance/Snapshot", stalled(""), Code::Unimplemented, "drover backup create"),
        ("Maintenance/Alarm", framed(b"\x08\x01"), Code::Unimplemented, "drover health"),
        ("KV/Other", stalled(""), Code::Unimplemented, "unknown method"),
    ] {
        let status = grpc.grpc(&format!("/etcdserverpb.{method}"), body).await;
        assert!(status.code() == code && status.message().contains(text), "{method}, {text}: {status}");
        assert!(text != TOO_LARGE || status.metadata().contains_key("drover-message"), "{status}");
    }

    let mut gateway = Raw::http1(&plain, &etcd.address(1)).await;
    for (method, body, expected, text) in [
        ("kv/put", "key=a".to_owned(), 400, "expected an object"),
        ("kv/put", r#"{"key":"not base64"}"#.to_owned(), 400, "field key must be base64"),
        ("kv/put", format!(r#"{{"key":"{}"}}"#, "A".repeat(26 << 20)), 400, TOO_LARGE),
        ("kv/txn", format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(3_000_000)), 400, TOO_MANY),
        ("kv/txn", nested_json(100_000), 400, TOO_MANY),
        ("kv/txn", nested_json(32), 200, "response_range"),
        ("watch", r#"{"create_request":7}"#.to_owned(), 400, "must be an object"),
        ("auth/user/changepw", "{}".to_owned(), 501, "drover token"),
        ("auth/user/add", r#"{"name":"a b"}"#.to_owned(), 400, "ASCII letters"),
        ("auth/user/delete", r#"{"name":"root"}"#.to_owned(), 400, "built in"),
        ("other", "{}".to_owned(), 404, "unknown method"),
    ] {
        let (status, body) = gateway.json(&format!("POST /v3/{method} {body}")).await;
        assert!(status == expected && body.to_string().contains(text), "{method}, {text}: {status} {body}");
    }
    gateway.headers.push(("origin", "http://localhost".to_owned()));
    assert_eq!(gateway.json(r#"POST /v3/kv/put {"key":"YQ=="}"#).await.0, 403);

    assert_eq!(etcd.client(1).call(range_all()).await.unwrap().count, 0);
    // The empty operations alone would decode into a gigabyte.
    let grown = node.peak_resident_bytes().unwrap().saturating_sub(before);
    assert!(grown < 200 << 20, "{grown}");
    wait_metric(&node.admin_address(), "drover_inflight_bytes", |bytes| bytes < 64 << 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_client_loses_what_others_need() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("limits.inflight_bytes", "16MiB");
    let etcd = Etcd::start(builder.set("server.slow_client_timeout_ms", 300).set("server.max_connections", 5)).await;
    let plain = Dialer::default();
    let address = etcd.address(1);
    let admin = etcd.cluster.node(NodeId(1)).admin_address();
    let mut raw = Raw::http2(&plain, &address).await;
    assert_eq!(
        raw.grpc("/etcdserverpb.KV/Put", stalled(header(8 << 20))).await.message(),
        "etcdserver: too many requests"
    );
    let unfinished = stalled(format!(r#"{{"key":"{}"#, "A".repeat(4 << 20)));
    assert_eq!(raw.send("POST", "/v3/kv/put", unfinished).await.status(), 429);

    etcd.client(1).call(put("a", vec![0; 1 << 20])).await.unwrap();
    let read = "POST /v3/kv/range HTTP/1.1\r\ncontent-length: 14\r\n\r\n{\"key\":\"YQ==\"}";
    let mut deaf = Vec::new();
    for _ in 0..3 {
        let mut socket = TcpStream::connect(&address).await.unwrap();
        socket.write_all(read.repeat(30).as_bytes()).await.unwrap();
        socket.read_u8().await.unwrap();
        deaf.push(socket);
    }
    wait_metric(&admin, r#"drover_connections_closed_total{cause="slow_client",port="etcd"}"#, |count| count > 0).await;
    drop(deaf);

    wait_metric(&admin, r#"drover_connections{port="etcd"}"#, |open| open == 1).await;
    let mut clients = Vec::new();
    for expected in [200, 200, 200, 200, 429] {
        let mut client = Raw::http1(&plain, &address).await;
        assert_eq!(client.json("POST /v3/auth/status").await.0, expected);
        assert_eq!(client.json("GET /livez").await.0, 200);
        clients.push(client);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_that_consist_of_small_reads_hold_off_further_ones() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("limits.inflight_bytes", "16MiB");
    let etcd = Etcd::start(builder.set("server.slow_client_timeout_ms", "10m")).await;
    etcd.client(1).call(put("a", vec![0; 15 << 10])).await.unwrap();
    let request = pb::TxnRequest { success: vec![range("a").into(); 128], ..Default::default() }.encode_to_vec();
    let mut raw = Raw::http2(&Dialer::default(), &etcd.address(1)).await;
    let mut unread = Vec::new();
    raw.headers.push(("grpc-timeout", "3S".to_owned()));
    loop {
        let response = raw.open("/etcdserverpb.KV/Txn", framed(&request)).await;
        if let Some(status) = response.headers().get("grpc-status") {
            break assert_eq!(Code::from_bytes(status.as_bytes()), Code::Unavailable);
        }
        unread.push(response);
        assert!(unread.len() < 10, "more than the whole budget is unread");
    }
}
