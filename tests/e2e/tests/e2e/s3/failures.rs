//! Lost replies, slow copies, a full disk and a lost majority.

use drover_client::{GroupId, Interval, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use futures::future::join_all;
use http_body_util::BodyExt;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::bad_http::{expect, send_head};
use super::storage::{CHUNK, LONG, assert_data, assert_verified, open, upload, wait_chunks};
use super::{S3, completion, content};
use crate::disk_full::SmallDisk;
use crate::port::wait_rows;
use crate::recovery::{apply_and_start, layout, plan};

const CREATE: (&str, &str) = ("if-none-match", "*");
const COPY: (&str, &str) = ("x-amz-copy-source", "box/source");

/// Moves the rows from `start` to `end` to group 2, and leaves the others in group 3.
async fn move_away(s3: &S3, start: &[u8], end: &[u8]) {
    let churn = s3.churn().await;
    assert_eq!(churn.split(end).await.unwrap(), GroupId(3));
    churn.place(start, GroupId(2)).await.unwrap();
}

/// Sends a put without its last byte.
async fn start_put(s3: &S3, path: &str, data: &[u8]) -> TcpStream {
    let mut socket = send_head(s3, &format!("PUT {path}"), &format!("Content-Length: {}", data.len())).await;
    socket.write_all(&data[..data.len() - 1]).await.unwrap();
    socket
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_resend_of_the_same_write_succeeds_again() {
    let s3 = S3::single().await;
    let client = open(&s3).await;
    let native = s3.native().await;
    let data = content(1, 4096);
    let ids = ["a".repeat(36), "b".repeat(36), "1".into()];
    let [id, other_id, short_id] = ids.each_ref().map(|id| ("amz-sdk-invocation-id", id.as_str()));
    let [first, second] = ["attempt=1; max=3", "attempt=2; max=3"].map(|text| ("amz-sdk-request", text));
    let put = client.ok("PUT", "/box/source", &[CREATE, id, first], &data).await;
    let row = native.get("box/source").await.unwrap();
    assert_eq!(client.ok("PUT", "/box/source", &[CREATE, id, second], &data).await.etag(), put.etag());
    for headers in
        [&[CREATE, other_id, second][..], &[CREATE, id, first], &[CREATE, id, ("x-amz-meta-a", "b")], &[CREATE]]
    {
        assert_eq!(client.send("PUT", "/box/source", headers, &data).await.status, 412, "{headers:?}");
    }
    let other = client.send("PUT", "/box/source", &[CREATE, id, second], "other").await;
    assert!(other.all("Condition") == ["If-None-Match"] && other.text().contains("pre-conditions"), "{other:?}");
    assert_eq!(native.get("box/source").await.unwrap(), row);
    for status in [200, 412] {
        assert_eq!(client.send("PUT", "/box/short", &[CREATE, short_id, second], &data).await.status, status);
    }

    let source = ("x-amz-copy-source-if-match", put.etag());
    for attempt in [first, second] {
        client.ok("PUT", "/box/copy", &[COPY, source, CREATE, id, attempt], "").await;
        client.ok("PUT", "/box/source", &[("if-match", put.etag()), other_id, attempt], "new").await;
    }
    assert_data(&client, "/box/copy", &data).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_slow_copy_sends_white_space_and_then_its_result_or_an_error() {
    let s3 = S3::start(layout([&[1], &[2], &[1]])).await;
    let client = open(&s3).await;
    let data = content(1, CHUNK + 1);
    move_away(&s3, b"\0\0d", b"\0\0e").await;
    client.put("/box/source", &data).await;
    let part = client.start_upload("/box/parts", &[]).await + "&partNumber=1";
    s3.cluster.node(NodeId(2)).stop().unwrap();
    let copies = [
        ("/box/copy", &[COPY][..], "<CopyObjectResult"),
        (&part, &[COPY], "<CopyPartResult"),
        ("/box/taken", &[COPY, CREATE], "<Error><Code>InternalError</Code><Message>PreconditionFailed"),
    ];
    let bodies = join_all(copies.map(async |(url, headers, _)| {
        let mut response = client.open("PUT", url, headers, b"").await.unwrap();
        assert_eq!(response.status(), 200);
        for start in ["<?xml", " "] {
            assert!(response.frame().await.unwrap().unwrap().into_data().unwrap().starts_with(start.as_bytes()));
        }
        response.into_body()
    }))
    .await;
    client.put("/box/taken", "first").await;
    // An SDK's retry learns the real status.
    assert_eq!(client.send("PUT", "/box/taken", &[COPY, CREATE], "").await.status, 412);
    s3.cluster.node(NodeId(2)).resume().unwrap();
    for (body, (_, _, start)) in bodies.into_iter().zip(copies) {
        let rest = body.collect().await.unwrap().to_bytes();
        assert!(rest.trim_ascii_start().starts_with(start.as_bytes()), "{rest:?}");
    }
    assert_data(&client, "/box/copy", &data).await;
    assert_data(&client, "/box/taken", "first").await;
    wait_chunks(&s3, 3 * 2 + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_full_disk_refuses_puts_until_deletes_have_freed_it_as_root() {
    let builder = Cluster::builder().nodes(1).data_groups(1).s3().set("storage.gc_retention_ms", "10s");
    let builder = builder.set("disk.reserve_bytes", "64MiB").set("disk.check_interval_ms", 50);
    let builder = builder.set("storage.raftlog_file_bytes", "2MiB").set("raft.log_retention_bytes", "1MiB");
    let s3 = S3::of(
        builder.set("storage.flush_interval_ms", "2s").set("storage.write_buffer_bytes", "8MiB").prepare().unwrap(),
    );
    let disk = SmallDisk::mount(s3.cluster.node(NodeId(1)).data_dir(), 256);
    s3.cluster.start_all(TIMEOUT).await.unwrap();
    s3.wait_serving().await;
    let client = open(&s3).await;
    let data = content(1, 2 * CHUNK);
    client.put("/box/big", content(2, 96 * CHUNK)).await;
    client.put("/box/source", &data).await;
    let (url, parts) = upload(&client, "/box/open", &data).await;
    let mut late = start_put(&s3, "/box/late", &data).await;
    wait_chunks(&s3, 96 + 2 + 3 + 1).await;

    // A full node first frees its log, and the ballast takes that space too.
    let log = s3.cluster.node(NodeId(1)).data_dir().join("raftlog");
    let is_full = async || {
        let files = std::fs::read_dir(&log).unwrap().flatten();
        let log_bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        disk.leave_free(56);
        let reply = client.send("PUT", "/box/small", &[], "x").await;
        if log_bytes < 12 << 20 && reply.code() == "DiskFull" { Ok(()) } else { Err(format!("{log_bytes} {reply:?}")) }
    };
    wait_until("a full disk", 2 * TIMEOUT, is_full).await.unwrap();
    late.write_all(b"x").await.unwrap();
    expect(&mut late, "DiskFull").await;
    for (method, url, headers, body) in [
        ("PUT", "/box/new", &[][..], &data[..]),
        ("PUT", "/box/source", &[], &data[..4096]),
        ("PUT", "/box/copy", &[COPY], b""),
        ("PUT", &format!("{url}&partNumber=2"), &[], &data),
        ("POST", &url, &[], parts.as_bytes()),
    ] {
        assert_eq!(client.send(method, url, headers, body).await.code(), "DiskFull", "{url}");
    }
    wait_chunks(&s3, 96 + 2 + 3).await;
    assert_data(&client, "/box/source", &data).await;

    for url in ["/box/small", &url, "/box/big"] {
        client.ok("DELETE", url, &[], "").await;
    }
    assert_eq!(client.get("/box").await.all("Key"), ["source"]);
    let put = async || (client.send("PUT", "/box/small", &[], "x").await.status == 200).then_some(()).ok_or("full");
    wait_until("free space", LONG, put).await.unwrap();
    client.put("/box/new", &data).await;
    wait_chunks(&s3, 2 + 2).await;
    s3.cluster.kill_all().unwrap();
}

/// Group 2 goes back in time. It has the markers, the uploads, the objects under `old/` and the chunks of `torn`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn after_a_recovery_an_object_is_whole_or_fails_and_the_sweeper_spares_it() {
    let s3 = S3::start(layout([&[1], &[2, 3, 4], &[1]])).await;
    let client = open(&s3).await;
    let cluster = &s3.cluster;
    let data = content(1, 2 * CHUNK);
    let torn = client.start_upload("/box/torn", &[]).await;
    let area = u128::from_str_radix(&torn[torn.len() - 32..], 16).unwrap();
    let [start, end] = [area, area + 1].map(|area| [&b"\0\0d"[..], &area.to_be_bytes()].concat());
    for (start, end) in [(&start[..], &end[..]), (b"\0\0m", b"a"), (b"box/old/", b"box/old0")] {
        move_away(&s3, start, end).await;
    }
    let first_part = client.put(&format!("{torn}&partNumber=1"), data.repeat(5)).await;
    let (completed, parts) = upload(&client, "/box/completed", &data).await;
    client.put("/box/old/large", &data).await;
    client.put("/box/old/small", &data[..4096]).await;
    let mut late = start_put(&s3, "/box/late", &data).await;
    wait_chunks(&s3, 11 + 3 + 2 + 1).await;
    cluster.lead(GroupId(2), NodeId(3), TIMEOUT).await.unwrap();
    cluster.wait_unlocked(TIMEOUT).await.unwrap();
    cluster.wait_caught_up(GroupId(2), TIMEOUT).await.unwrap();
    cluster.node(NodeId(2)).kill().unwrap();

    late.write_all(&data[data.len() - 1..]).await.unwrap();
    expect(&mut late, "200 OK").await;
    client.ok("POST", &completed, &[], parts).await;
    let parts = [first_part, client.put(&format!("{torn}&partNumber=2"), &data).await];
    client.ok("POST", &torn, &[], completion(&parts)).await;
    for url in ["/box/old/large", "/box/old/small"] {
        client.put(url, "lost").await;
    }
    wait_chunks(&s3, 12 + 2 + 2).await;
    assert_eq!(client.get("/box").await.all("Key").len(), 5);
    cluster.kill_all().unwrap();

    // The pending marker of `late` returns, and is overdue.
    cluster.nodes().iter().for_each(|node| node.shift_clock(180_000));
    apply_and_start(cluster, &plan(cluster, &[1, 2]).await).await;
    s3.wait_serving().await;
    for url in [&completed, &torn] {
        client.ok("DELETE", url, &[], "").await;
    }
    let native = s3.native().await;
    wait_rows(&native, Interval::prefix("\0\0m"), 0, LONG).await;
    for (url, data) in [("/box/late", &data[..]), ("/box/completed", &data), ("/box/old/small", &data[..4096])] {
        assert_verified(&client, url, data).await;
    }
    assert!(client.ok("GET", "/box/torn?partNumber=1", &[], "").await.body == data.repeat(5));
    assert!(client.try_send("GET", "/box/torn", &[], "").await.is_err());
    let copy = client.send("PUT", "/box/copy", &[("x-amz-copy-source", "box/torn")], "").await;
    for reply in [copy, client.send("GET", "/box/old/large", &[], "").await] {
        assert!(reply.code() == "InternalError" && reply.text().contains("data is lost"), "{reply:?}");
    }
    client.ok("DELETE", "/box/torn", &[], "").await;
    client.put("/box/old/large", &data).await;
    wait_chunks(&s3, 2 + 2 + 2).await;
    assert_data(&client, "/box/old/large", &data).await;
}
