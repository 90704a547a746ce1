//! Invalid requests are refused with the documented reason, change nothing, and do not affect other requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{Client, RetryPolicy, WriteOptions};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::{Certainty, Error, GroupId, Idempotency, NodeId, Reason, Timestamp, WriteKind};
use drover_wire::proto::v1;
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::status_to_error;
use futures::stream;
use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;

/// Starts a single node, since these tests do not involve replication.
async fn cluster() -> Cluster {
    let builder = Cluster::builder().nodes(1).data_groups(2);
    builder.set("limits.value_bytes", 100_000).set("limits.batch_bytes", 150_000).start().await.unwrap()
}

/// Connects a client without retries or local limits, so that any refusal comes from the server.
async fn client_without_retries(cluster: &Cluster) -> Client {
    Client::builder().endpoints(cluster.endpoints()).retry(RetryPolicy::never()).connect().await.unwrap()
}

async fn raw(cluster: &Cluster) -> KvClient<Channel> {
    let address = format!("http://{}", cluster.endpoints()[0]);
    KvClient::connect(address).await.unwrap()
}

fn assert_refused<T: std::fmt::Debug>(response: Result<T, Error>, reason: Reason) {
    let error = response.unwrap_err();
    assert_eq!((error.reason, error.certainty), (reason, Certainty::Definite), "{error}");
    assert!(!error.message.is_empty());
}

fn refused<T: std::fmt::Debug>(response: Result<T, tonic::Status>, reason: Reason) {
    assert_refused(response.map_err(|status| status_to_error(&status)), reason);
}

#[tokio::test]
async fn oversized_keys_values_and_batches_are_refused() {
    let cluster = cluster().await;
    let mut kv = raw(&cluster).await;
    let client = client_without_retries(&cluster).await;
    let put = |key: Bytes, value: Bytes| v1::PutRequest { key, value, ..v1::PutRequest::default() };
    refused(kv.put(put(Bytes::new(), "v".into())).await, Reason::KeyEmpty);
    refused(kv.get(v1::GetRequest::default()).await, Reason::KeyEmpty);
    refused(kv.delete(v1::DeleteRequest::default()).await, Reason::KeyEmpty);
    assert_refused(client.put(vec![b'k'; 4097], "v").await, Reason::KeyTooLarge);
    assert_refused(client.get(vec![b'k'; 4097]).await, Reason::KeyTooLarge);
    assert_refused(client.put("k", vec![0; 100_001]).await, Reason::ValueTooLarge);
    let keys: Vec<Bytes> = (0..40u32).map(|n| format!("{n:04000}").into()).collect();
    assert_refused(client.batch_get(keys, None).await, Reason::BatchTooLarge);
    // Far above the limit, the error still names the limit and the stream stays open.
    let huge = client.put("k", vec![0; 10 << 20]).await.unwrap_err();
    assert!(!huge.is_unknown() && huge.message.contains("100000"), "{huge}");
    assert_eq!(huge.reason, Reason::ValueTooLarge);
    refused(kv.put(put("k".into(), vec![0; 10 << 20].into())).await, Reason::ValueTooLarge);
    // This exceeds the largest message that the node accepts.
    let unread = client.put("k", vec![0; 40 << 20]).await.unwrap_err();
    assert!(
        unread.message.contains("limits.batch_bytes") && unread.message.contains("nothing was changed"),
        "{unread}"
    );
    assert_refused(Err::<(), _>(unread), Reason::BatchTooLarge);
    refused(kv.put(put("k".into(), vec![0; 40 << 20].into())).await, Reason::BatchTooLarge);
    assert_refused(client.put("k", vec![0; 300 << 20]).await, Reason::BatchTooLarge);
    client.put(vec![b'k'; 4096], vec![0; 100_000]).await.unwrap();
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_message_does_not_fail_concurrent_calls() {
    let cluster = cluster().await;
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    for round in 0..3 {
        let small = (0..200).map(|n| client.put(format!("{round} {n:03}"), "v"));
        let (unread, small) = tokio::join!(client.put("huge", vec![0; 40 << 20]), futures::future::join_all(small));
        assert_refused(unread, Reason::BatchTooLarge);
        for written in small {
            written.unwrap();
        }
    }
    let rows = cluster.all_rows(NodeId(1)).await.unwrap();
    assert!(rows.len() == 600 && !rows.contains_key(&b"huge"[..]), "{} rows", rows.len());
    cluster.assert_no_warnings(&[]);
}

/// Sends requests that cover key `k`, each with one oversized field.
async fn oversized(kv: &mut KvClient<Channel>) -> Vec<(&'static str, Reason, Result<(), tonic::Status>)> {
    let named = |bytes: usize| {
        let not_after = Timestamp::MAX.raw();
        Some(v1::Options { idempotency_key: vec![b'i'; bytes].into(), not_after, ..v1::Options::default() })
    };
    let put = |ttl_ms, options| v1::PutRequest { key: "k".into(), value: "new".into(), ttl_ms, options };
    let cas = |ttl_ms, options| {
        let expect = Some(v1::Expectation { expect: Some(v1::expectation::Expect::Present(v1::Unit {})) });
        let update = Some(v1::compare_and_set_request::Update::Put(v1::PutUpdate { value: "new".into(), ttl_ms }));
        v1::CompareAndSetRequest { key: "k".into(), expect, update, options }
    };
    let range = |start: usize, end: Option<usize>| {
        let start = vec![b'a'; start].into();
        Some(v1::KeyRange { start, end: end.map(|bytes| vec![b'z'; bytes].into()) })
    };
    let scan = |range| v1::ScanRequest { range, ..v1::ScanRequest::default() };
    let clear = |range, options| v1::DeleteRangeRequest { range, options, ..v1::DeleteRangeRequest::default() };
    let invalid = Reason::InvalidArgument;
    let large = Reason::KeyTooLarge;
    let century = 100 * 365 * 24 * 3_600 * 1_000;
    vec![
        ("put, 65-byte idempotency key", invalid, kv.put(put(0, named(65))).await.map(drop)),
        ("put, 1 MiB idempotency key", invalid, kv.put(put(0, named(1 << 20))).await.map(drop)),
        ("compare, 65-byte idempotency key", invalid, kv.compare_and_set(cas(0, named(65))).await.map(drop)),
        ("clear, 65-byte idempotency key", invalid, kv.delete_range(clear(range(1, None), named(65))).await.map(drop)),
        ("delete, 65-byte idempotency key", invalid, {
            kv.delete(v1::DeleteRequest { key: "k".into(), options: named(65) }).await.map(drop)
        }),
        ("settle, 65-byte idempotency key", invalid, {
            kv.settle(v1::SettleRequest { key: "k".into(), options: named(65), ..Default::default() }).await.map(drop)
        }),
        ("put, time to live above a century", invalid, kv.put(put(century + 1, None)).await.map(drop)),
        ("put, endless time to live", invalid, kv.put(put(u64::MAX, None)).await.map(drop)),
        ("compare, time to live above a century", invalid, kv.compare_and_set(cas(century + 1, None)).await.map(drop)),
        ("compare, endless time to live", invalid, kv.compare_and_set(cas(u64::MAX, None)).await.map(drop)),
        ("scan, start of 4098 bytes", large, kv.scan(scan(range(4098, None))).await.map(drop)),
        ("scan, end of 4098 bytes", large, kv.scan(scan(range(1, Some(4098)))).await.map(drop)),
        ("clear, start of 4098 bytes", large, kv.delete_range(clear(range(4098, None), None)).await.map(drop)),
        ("clear, end of 4098 bytes", large, kv.delete_range(clear(range(1, Some(4098)), None)).await.map(drop)),
    ]
}

#[tokio::test]
async fn oversized_idempotency_keys_ttls_and_bounds_are_refused() {
    let cluster = cluster().await;
    let mut kv = raw(&cluster).await;
    let client = cluster.client().await.unwrap();
    client.put("k", "old").await.unwrap();
    let before = client.get("k").await.unwrap();
    for (what, reason, response) in oversized(&mut kv).await {
        let error = status_to_error(&response.expect_err(what));
        assert_eq!((error.reason, error.certainty), (reason, Certainty::Definite), "{what}: {error}");
        assert!(error.message.contains("limit"), "{what}: {error}");
        assert_eq!(client.get("k").await.unwrap(), before, "{what}");
    }
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), 1);
}

#[tokio::test]
async fn idempotency_keys_ttls_and_bounds_at_the_limits_are_accepted() {
    let cluster = cluster().await;
    let mut kv = raw(&cluster).await;
    let client = cluster.client().await.unwrap();
    let name = v1::Options { idempotency_key: vec![b'i'; 64].into(), ..v1::Options::default() };
    let not_after = client.new_idempotency().not_after.raw();
    let century = 100 * 365 * 24 * 3_600 * 1_000;
    for (key, ttl_ms, options) in [("kept", 0, None), ("named", century, Some(v1::Options { not_after, ..name }))] {
        kv.put(v1::PutRequest { key: key.into(), value: "v".into(), ttl_ms, options }).await.unwrap();
    }
    let kept = client.get("kept").await.unwrap().unwrap();
    assert_eq!(kept.expire_at, None, "a TTL of zero means no expiry");
    let named = client.get("named").await.unwrap().unwrap();
    let lives_ms = named.expire_at.unwrap().physical().unix_ms() - named.commit_ts.physical().unix_ms();
    assert_eq!(lives_ms, century);
    let range = Some(v1::KeyRange { start: vec![b'a'; 4097].into(), end: Some(vec![b'z'; 4097].into()) });
    let found = kv.scan(v1::ScanRequest { range: range.clone(), ..v1::ScanRequest::default() }).await.unwrap();
    assert_eq!(found.into_inner().entries.len(), 2);
    let mut clear = v1::DeleteRangeRequest { range, ..v1::DeleteRangeRequest::default() };
    loop {
        clear.cursor = kv.delete_range(clear.clone()).await.unwrap().into_inner().cursor;
        if clear.cursor.is_empty() {
            break;
        }
    }
    assert!(cluster.all_rows(NodeId(1)).await.unwrap().is_empty());
}

#[tokio::test]
async fn reversed_or_empty_ranges_are_refused() {
    let cluster = cluster().await;
    let mut kv = raw(&cluster).await;
    let range = |start: &'static str, end: Option<&'static str>| {
        Some(v1::KeyRange { start: start.into(), end: end.map(Into::into) })
    };
    for bad in [range("b", Some("a")), range("a", Some("a")), range("", Some(""))] {
        let scan = v1::ScanRequest { range: bad.clone(), ..v1::ScanRequest::default() };
        refused(kv.scan(scan).await, Reason::RangeReversed);
        let delete = v1::DeleteRangeRequest { range: bad, ..v1::DeleteRangeRequest::default() };
        refused(kv.delete_range(delete).await, Reason::RangeReversed);
    }
}

#[tokio::test]
async fn timestamps_and_cursors_that_the_cluster_did_not_issue_are_refused() {
    let cluster = cluster().await;
    let mut kv = raw(&cluster).await;
    let client = cluster.client().await.unwrap();
    let written = client.put("k", "v").await.unwrap();
    let later = Timestamp::from_raw(written.raw() + (3_600_000 << 16));
    assert_refused(client.get_at("k", later).await, Reason::TimestampInFuture);
    assert_refused(client.get_at("k", Timestamp::MAX).await, Reason::TimestampInFuture);
    let range = Some(v1::KeyRange { start: "a".into(), end: None });
    for cursor in [&b"nonsense"[..], &[0], &[0xff; 100]] {
        let cursor = Bytes::copy_from_slice(cursor);
        let scan = v1::ScanRequest { range: range.clone(), cursor: cursor.clone(), ..v1::ScanRequest::default() };
        refused(kv.scan(scan).await, Reason::CursorInvalid);
        let delete = v1::DeleteRangeRequest { range: range.clone(), cursor, ..v1::DeleteRangeRequest::default() };
        refused(kv.delete_range(delete).await, Reason::CursorInvalid);
    }
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
    // The refused timestamps have not advanced the cluster's clock.
    assert!(client.put("k", "w").await.unwrap() < later);
}

#[tokio::test]
async fn a_forged_cursor_for_a_future_snapshot_is_refused() {
    use drover_coordinator::cursor::{Cursor, request_hash};
    let cluster = cluster().await;
    let mut raw = raw(&cluster).await;
    let request = request_hash(&drover_types::Interval::all(), &[false, false, false]);
    let cursor = Cursor { request, read_ts: Timestamp::MAX, next: "k".into() }.encode();
    let range = Some(v1::KeyRange::default());
    let scan = v1::ScanRequest { range, cursor, ..v1::ScanRequest::default() };
    refused(raw.scan(scan).await, Reason::TimestampInFuture);
}

#[tokio::test]
async fn an_idempotency_key_without_an_expiry_is_refused() {
    let cluster = cluster().await;
    let mut raw = raw(&cluster).await;
    let options = Some(v1::Options { idempotency_key: "i".into(), ..v1::Options::default() });
    let put = v1::PutRequest { key: "k".into(), value: "v".into(), options, ..v1::PutRequest::default() };
    refused(raw.put(put).await, Reason::InvalidArgument);
    assert_eq!(client_without_retries(&cluster).await.get("k").await.unwrap(), None);
}

/// The top bit of the expiry has no special meaning: a record lives until its expiry, however late that is.
#[tokio::test]
async fn an_idempotency_key_may_expire_at_any_timestamp() {
    let cluster = cluster().await;
    let mut kv = raw(&cluster).await;
    for not_after in [(1 << 63) - 1, 1 << 63, (1 << 63) + 1, u64::MAX] {
        let key = Bytes::from(format!("k{not_after}"));
        let options =
            |not_after| Some(v1::Options { idempotency_key: "i".into(), not_after, ..v1::Options::default() });
        let put = |value: &'static str, not_after| v1::PutRequest {
            key: key.clone(),
            value: value.into(),
            options: options(not_after),
            ..v1::PutRequest::default()
        };
        let settle = || v1::SettleRequest { key: key.clone(), options: options(not_after), ..Default::default() };
        let first = kv.put(put("first", not_after)).await.unwrap().into_inner();
        let again = kv.put(put("first", not_after)).await.unwrap().into_inner();
        assert_eq!(first.commit_ts, again.commit_ts, "{not_after}");
        refused(kv.put(put("second", not_after)).await, Reason::IdempotencyReused);
        refused(kv.put(put("first", not_after - 1)).await, Reason::IdempotencyReused);
        let settled = kv.settle(settle()).await.unwrap().into_inner();
        assert_eq!((settled.succeeded, settled.commit_ts), (true, first.commit_ts), "{not_after}");
    }
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), 4);
}

/// The outcome is unknown because an earlier attempt's record may be gone. Retrying would not reveal more.
#[tokio::test]
async fn an_expired_idempotency_key_fails_writes_and_settles_immediately() {
    let cluster = cluster().await;
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let past = |name: &str| Idempotency { key: name.to_owned().into(), not_after: Timestamp::from_raw(1) };
    let put = |value: &'static str| WriteKind::Put { key: "k".into(), value: value.into(), ttl_ms: None };
    let options = WriteOptions { idempotency: Some(past("put")), ..WriteOptions::default() };
    let error = client.write(put("late"), options).await.unwrap_err();
    assert_eq!((error.reason, error.certainty), (Reason::IdempotencyExpired, Certainty::Unknown), "{error}");
    assert_eq!(client.get("k").await.unwrap(), None);
    // The first settle writes a record that has already expired. Once that is swept, the outcome is unknown.
    let error = eventually("the record to be swept", async || match client.settle("k", &past("settle")).await {
        Ok(settled) => Err(format!("{settled:?}")),
        Err(error) => Ok(error),
    })
    .await;
    assert_eq!((error.reason, error.certainty), (Reason::IdempotencyExpired, Certainty::Unknown), "{error}");
}

#[tokio::test]
async fn unknown_groups_and_nodes_are_refused() {
    let cluster = cluster().await;
    let client = cluster.client().await.unwrap();
    assert_refused(client.compare_digests(GroupId(99)).await, Reason::UnknownGroup);
    assert_refused(client.transfer_leader(GroupId(99), NodeId(1)).await, Reason::UnknownGroup);
    assert_refused(client.transfer_leader(GroupId(2), NodeId(99)).await, Reason::UnknownNode);
}

/// Calls a method with messages of the wrong type.
async fn call_with_wrong_type<M: prost::Message + Default + 'static, A: prost::Message + Default + 'static>(
    cluster: &Cluster,
    method: &'static str,
    messages: Vec<M>,
) -> Result<tonic::Streaming<A>, tonic::Status> {
    let channel = Channel::from_shared(format!("http://{}", cluster.endpoints()[0])).unwrap().connect().await.unwrap();
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let method = PathAndQuery::from_static(method);
    let codec = tonic_prost::ProstCodec::<M, A>::default();
    grpc.streaming(tonic::Request::new(stream::iter(messages)), method, codec).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn malformed_requests_are_refused_after_earlier_ones_are_served() {
    let cluster = cluster().await;
    cluster.client().await.unwrap().put("k", "v").await.unwrap();
    // Send a number in place of the key.
    for method in ["/drover.v1.Kv/Get", "/drover.v1.Kv/Put", "/drover.v1.Txn/Status"] {
        let wrong = vec![v1::TransferLeaderRequest { group_id: 7, to_node: 7, timeout_ms: 7 }];
        let response = call_with_wrong_type::<_, v1::GetResponse>(&cluster, method, wrong).await;
        let status = match response {
            Ok(mut answers) => answers.message().await.unwrap_err(),
            Err(status) => status,
        };
        refused::<()>(Err(status), Reason::InvalidArgument);
    }
    // In a session, a malformed message ends the stream after the responses to earlier calls.
    let get = v1::GetRequest { key: "k".into(), ..v1::GetRequest::default() };
    let call = v1::SessionCall { id: 5, call: Some(v1::session_call::Call::Get(get)) };
    // Field 1 is the call list in `SessionRequest`, and raw bytes in `GetRequest`.
    let message = |bytes: Vec<u8>| v1::GetRequest { key: bytes.into(), ..v1::GetRequest::default() };
    let messages = vec![message(call.encode_to_vec()), message(vec![0xff; 3]), message(call.encode_to_vec())];
    let mut answers =
        call_with_wrong_type::<_, v1::SessionResponse>(&cluster, "/drover.v1.Kv/Session", messages).await.unwrap();
    let first = answers.message().await.unwrap().unwrap().answers;
    assert_eq!(first.iter().map(|response| response.id).collect::<Vec<_>>(), [5]);
    refused(answers.message().await, Reason::InvalidArgument);
    cluster.assert_no_warnings(&[]);
}

#[tokio::test]
async fn garbage_on_a_port_is_ignored_without_a_warning() {
    let cluster = cluster().await;
    let client = cluster.client().await.unwrap();
    let mut rng = StdRng::seed_from_u64(5);
    let node = &cluster.nodes()[0];
    for address in [node.grpc_address(), node.admin_address()] {
        for round in 0..50 {
            let mut garbage = vec![0u8; rng.random_range(1..4096)];
            rng.fill(&mut garbage[..]);
            // Half of the inputs start with a valid HTTP/2 preface.
            let preface: &[u8] = if round % 2 == 0 { b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" } else { b"" };
            let mut stream = TcpStream::connect(&address).unwrap();
            stream.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
            // The server may hang up at any time.
            let _ = stream.write_all(&[preface, &garbage].concat());
            let _ = stream.read(&mut [0; 1024]);
        }
    }
    client.put("k", "v").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
    cluster.assert_no_warnings(&[]);
}
