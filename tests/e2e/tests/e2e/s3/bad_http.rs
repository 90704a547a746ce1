//! Requests that are malformed, oversized or unusual, and clients that stall.

use bytes::Bytes;
use drover_client::{Interval, NodeId, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::wait::wait_until;
use futures::TryStreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::operations::deletion;
use super::{Client, S3, content};
use crate::admission::wait_metric;
use crate::cli::Cli;

const STREAMING: (&str, &str) = ("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER");
const DECODED: &str = "x-amz-decoded-content-length";

/// One node with the bucket `box`.
pub(super) async fn start(builder: ClusterBuilder) -> (S3, Client) {
    let s3 = S3::start(builder.nodes(1).data_groups(1)).await;
    let client = s3.client(1);
    client.put("/box", "").await;
    (s3, client)
}

pub(super) async fn send_head(s3: &S3, start: &str, headers: &str) -> TcpStream {
    let mut socket = TcpStream::connect(s3.address(1)).await.unwrap();
    socket.write_all(format!("{start} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n").as_bytes()).await.unwrap();
    socket
}

/// Reads a response until it has `part`.
pub(super) async fn expect(socket: &mut TcpStream, part: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(part) {
        let byte = tokio::time::timeout(TIMEOUT, socket.read_u8()).await.ok().and_then(Result::ok);
        text.push(byte.unwrap_or_else(|| panic!("no {part} in {text}")).into());
    }
    text
}

async fn chunk_rows(s3: &S3) -> Vec<Bytes> {
    let native = s3.native().await;
    native
        .scan(ScanQuery::new(Interval::prefix("\0\0d")))
        .into_stream()
        .map_ok(|row| row.key)
        .try_collect()
        .await
        .unwrap()
}

pub(super) async fn wait_for(s3: &S3, series: &str, holds: fn(u64) -> bool) {
    wait_metric(&s3.cluster.node(NodeId(1)).admin_address(), series, holds).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checksum_in_a_url_is_verified_unless_it_is_the_placeholder_of_a_presigner() {
    let (_s3, client) = start(Cluster::builder()).await;
    let url = |crc| format!("/box/k?x-amz-checksum-crc32={crc}%3D%3D&x-amz-sdk-checksum-algorithm=CRC32");
    assert_eq!(client.send("PUT", &url("BAAAAA"), &[], "data").await.code(), "BadDigest");
    client.ok("PUT", &url("AAAAAA"), &[("x-amz-acl", "bucket-owner-full-control")], "data").await;
    assert_eq!(client.get("/box/k").await.text(), "data");
}

/// Hazard H95.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_body_is_refused_and_leaves_nothing() {
    let (s3, client) = start(Cluster::builder()).await;
    let large = content(1, 600_000);
    for (header, code) in [
        (("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg=="), "BadDigest"),
        (("content-md5", "AAAA"), "InvalidDigest"),
        (("x-amz-checksum-crc64nvme", "AAAAAAAAAAA="), "BadDigest"),
        (("x-amz-content-sha256", &*"0".repeat(64)), "XAmzContentSHA256Mismatch"),
        (("x-amz-trailer", "x-amz-checksum-crc32"), "InvalidRequest"),
        (STREAMING, "MissingContentLength"),
    ] {
        assert_eq!(client.send("PUT", "/box/k", &[header], &large).await.code(), code, "{header:?}");
        assert_eq!(client.send("POST", "/box?delete", &[header], deletion(&["k"])).await.code(), code, "{header:?}");
    }
    let good = "4\r\n1234\r\n5\r\n56789\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n";
    let headers =
        [STREAMING, (DECODED, "9"), ("x-amz-trailer", "x-amz-checksum-crc32"), ("content-encoding", "aws-chunked, br")];
    for (body, code) in [
        (good.replace('7', "x"), "BadDigest"),
        (good.replace("crc32", "sha1"), "MalformedTrailerError"),
        (good[..22].into(), "MalformedTrailerError"),
        (good[..19].into(), "IncompleteBody"),
        (good.replace("4\r\n1234\r\n", ""), "IncompleteBody"),
        (good.replace("1234", "12345"), "IncompleteBody"),
        ("ffffffffffffffff\r\n".into(), "IncompleteBody"),
        ("0".repeat(1 << 20), "IncompleteBody"),
        (good.repeat(1000), "IncompleteBody"),
    ] {
        assert_eq!(client.send("PUT", "/box/k", &headers, &body).await.code(), code, "{body:.99}");
    }
    let mut short = send_head(&s3, "PUT /box/k", "Content-Length: 600001").await;
    short.write_all(&large).await.unwrap();
    short.shutdown().await.unwrap();
    drop(short.read_to_end(&mut Vec::new()).await);

    assert_eq!(client.get("/box").await.all("Key"), [""; 0]);
    let swept = async || chunk_rows(&s3).await.is_empty().then_some(()).ok_or("chunks remain");
    wait_until("the sweeper", 3 * TIMEOUT, swept).await.unwrap();
    wait_for(&s3, "drover_inflight_bytes", |bytes| bytes == 0).await;
    client.ok("PUT", "/box/k", &headers, good).await;
    let read = client.get("/box/k").await;
    assert_eq!([read.text(), read.header("content-encoding")], ["123456789", "br"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_malformed_or_oversized_request_changes_nothing() {
    let (s3, client) = start(Cluster::builder()).await;
    let mut socket = send_head(&s3, "PUT /box/k", "Expect: 100-continue\r\nContent-Length: 4\r\nX-Amz-Meta-A: b").await;
    expect(&mut socket, "100 Continue").await;
    socket.write_all(b"keptGET /box/k HTTP/1.1\r\n\r\n").await.unwrap();
    expect(&mut socket, "x-amz-meta-a: b").await;

    for (start, headers, code) in [
        ("PUT /box/k", "Content-Length: 1073741825", "EntityTooLarge"),
        ("PUT /box/k", "Transfer-Encoding: chunked", "MissingContentLength"),
        ("POST /box?delete", "Transfer-Encoding: chunked", "MissingContentLength"),
        ("PUT /absent/k", "Content-Length: 9", "NoSuchBucket"),
        ("PUT /box/k?uploadId=a&partNumber=1", "Content-Length: 9", "NoSuchUpload"),
        ("POST /box?delete", "Content-Length: 5000000", "MaxMessageLengthExceeded"),
        ("PUT /box/k", &format!("x-amz-meta-a: {}", "a".repeat(2048)), "MetadataTooLarge"),
        ("PUT /box/k", &"a: b\r\n".repeat(200), "431 Request Header Fields Too Large\r\nconnection: close"),
        ("PUT /box/k", "If-Match:", "InvalidArgument"),
        ("PUT /box/k", "If-None-Match: a\r\nIf-None-Match: *", "InvalidArgument"),
        ("PUT /box/k", "If-Unmodified-Since: Sat, 29 Oct 1994 19:43:31 GMT", "NotImplemented"),
        ("PUT /box/k", "x-amz-acl: public-read", "NotImplemented"),
        ("PUT /box/k", "x-amz-object-lock-legal-hold: ON", "NotImplemented"),
        ("PUT /box/k", "x-amz-checksum-sha512: AAAA", "NotImplemented"),
        ("PUT /box/k", "x-amz-expected-bucket-owner: 1", "AccessDenied"),
        ("PUT /box/k?X-Amz-Server-Side-Encryption=AES256", "A: b", "NotImplemented"),
        ("PUT /box/k?retention", "A: b", "NotImplemented"),
        ("PUT /box/k?partNumber=1", "A: b", "NotImplemented"),
        ("PUT /box/k?1699", "A: b", "NotImplemented"),
        ("PATCH /box/k", "A: b", "MethodNotAllowed"),
        ("PUT /box/%ff", "A: b", "InvalidURI"),
        (&format!("PUT /box/{}", "k".repeat(1025)), "A: b", "KeyTooLongError"),
        ("GET /box/k?torrent", "A: b", "NotImplemented"),
        ("GET /box/k?response-expires=%0D%0A", "A: b", "InvalidArgument"),
        ("GET /box?max-keys=-1", "A: b", "InvalidArgument"),
        ("DELETE /box?policy", "A: b", "NotImplemented"),
        ("DELETE /box/k", "x-amz-if-match-size: 1", "NotImplemented"),
        ("DELETE /box/k?versionId=1", "A: b", "InvalidArgument"),
    ] {
        let text = expect(&mut send_head(&s3, start, &format!("Expect: 100-continue\r\n{headers}")).await, code).await;
        assert!(!text.contains("100 Continue") && text.contains("connection: close"), "{text}");
    }
    let good = deletion(&["k"]);
    for body in [
        String::new(),
        good.replace("</Delete>", ""),
        good.repeat(2),
        format!("<!DOCTYPE Delete [<!ENTITY a 'k'>]>{good}"),
        deletion(&["k&a;"]),
        deletion(&["k<b/>"]),
        deletion(&["k"; 1001]),
        "<a>".repeat(1 << 20),
        good.replace("</Object>", &format!("</Object>{}", "<a/>".repeat(1 << 19))),
    ] {
        assert_eq!(client.send("POST", "/box?delete", &[], &body).await.code(), "MalformedXML", "{body:.99}");
    }
    assert_eq!(client.send("POST", "/box?delete", &[], good.replace("<Key>", "<Size>1</Size><Key>")).await.status, 501);
    assert_eq!(client.get("/box").await.all("Size"), ["4"]);
    wait_for(&s3, "drover_inflight_bytes", |bytes| bytes == 0).await;
}

/// Hazard H96.
#[tokio::test(flavor = "multi_thread")]
async fn no_key_changes_on_its_way() {
    let (_s3, client) = start(Cluster::builder()).await;
    // In a path, in an encoded listing, and in XML.
    let keys = [
        ["%01%0D%0A", "%01%0D%0A", "&#x1;&#xd;&#xa;"],
        ["%20a%20", "%20a%20", " a "],
        ["%2541", "%2541", "%41"],
        ["../a/./", "../a/./", "../a/./"],
        ["/a//b", "/a//b", "/a//b"],
        ["%3C&%3F", "%3C%26%3F", "&lt;&amp;?"],
        ["a%20b", "a%20b", "a b"],
        ["a+b", "a%2Bb", "a+b"],
        ["a%3FversionId=1%23", "a%3FversionId%3D1%23", "a?versionId=1#"],
        ["%c3%a9", "%C3%A9", "é"],
    ];
    for [path, encoded, _] in keys {
        client.put(&format!("/box/{path}"), path).await;
        client.ok("PUT", "/box/%00", &[("x-amz-copy-source", &format!("/box/{encoded}"))], "").await;
        assert_eq!(client.get("/box/%00").await.text(), path);
        assert_eq!(client.get(&format!("/box?encoding-type=url&prefix={encoded}")).await.all("Key"), [encoded]);
    }
    // Go's clients encode a space as `+` in a copy's source and in a query.
    let mut marker = "%00".to_owned();
    for [path, encoded, escaped] in keys {
        let form = encoded.replace("%20", "+");
        client.ok("PUT", "/box/%00", &[("x-amz-copy-source", &format!("box%2F{form}?versionId=null"))], "").await;
        assert_eq!(client.get("/box/%00").await.text(), path);
        let upload = client.start_upload(&format!("/box/{path}"), &[]).await;
        assert_eq!(client.get(&upload).await.all("Key"), [escaped]);
        for after in ["marker", "list-type=2&start-after", "versions&key-marker", "uploads&key-marker"] {
            let page = client.get(&format!("/box?encoding-type=url&{after}={marker}")).await;
            assert_eq!(page.all("Key")[0], encoded, "{after}");
        }
        marker = form;
    }
    let escaped = keys.map(|forms| forms[2]);
    assert_eq!(client.get("/box").await.all("Key")[1..], escaped);
    assert_eq!(client.ok("POST", "/box?delete", &[], deletion(&escaped)).await.all("Key"), escaped);
    assert_eq!(client.get("/box?encoding-type=url").await.all("Key"), ["%00"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_host_below_the_nodes_own_name_needs_no_setting() {
    let (_s3, client) = start(Cluster::builder().set("s3.advertise", "S3.localhost:1")).await;
    client.ok("PUT", "/logs", &[], "").await;
    for (host, key) in [("box.localhost:1", "a"), ("box.s3.localhost:1", "b")] {
        client.ok("PUT", &format!("/logs/{key}"), &[("host", host)], "text").await;
        client.ok("HEAD", &format!("/box/logs/{key}"), &[("host", "s3.localhost:1")], "").await;
        assert_eq!(client.send("HEAD", &format!("/logs/{key}"), &[], "").await.status, 404);
    }
}

/// Hazard H97.
#[tokio::test(flavor = "multi_thread")]
async fn no_page_uses_the_port_or_runs_on_its_origin() {
    let (_s3, client) = start(Cluster::builder().set("s3.domains", "s3.test").set("admin.hosts", "db.test")).await;
    client.ok("PUT", "/box/page", &[("content-type", "text/html")], "<p>").await;
    let page = client.get("/box/page?response-content-security-policy=none").await;
    assert_eq!([page.header("x-content-type-options"), page.header("content-security-policy")], ["nosniff", "sandbox"]);
    for (method, header) in [("DELETE", ("origin", "http://localhost")), ("GET", ("accept-language", "en"))] {
        assert_eq!(client.send(method, "/box/page", &[header], "").await.code(), "AccessDenied");
    }
    // Node's `fetch` sends this language, and so can a page after DNS rebinding.
    let status =
        async |host: &str| client.send("GET", "/", &[("accept-language", "*"), ("host", host)], "").await.status;
    for host in ["127.0.0.1:1", "[::1]:1", "LocalHost.", "s3.test", "box.s3.test:1", "db.test"] {
        assert_eq!(status(host).await, 200, "{host}");
    }
    for host in ["", "other.test", "127.0.0.1.test", "localhost.test", "not-s3.test", "a.db.test"] {
        assert_eq!(status(host).await, 403, "{host}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_download_that_loses_a_chunk_breaks_its_connection() {
    let (s3, client) = start(Cluster::builder()).await;
    client.put("/box/k", content(1, 2 << 20)).await;
    let cli = Cli::of(&s3.cluster);
    cli.text("keyspace detach s3 --timeout 1m").await;
    s3.native().await.delete(chunk_rows(&s3).await.remove(2)).await.unwrap();
    cli.text("keyspace attach s3 --timeout 1m").await;
    s3.wait_serving().await;
    assert!(client.try_send("GET", "/box/k", &[], "").await.is_err());
    wait_for(&s3, r#"drover_connections_closed_total{cause="failed_download""#, |closed| closed == 1).await;
    assert_eq!(client.send("GET", "/box/k", &[("range", "bytes=1048576-")], "").await.status, 500);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_chunk_may_exceed_the_memory_budget_and_stalled_clients_lose_their_share() {
    let builder = Cluster::builder().set("server.slow_client_timeout_ms", 2000).set("limits.inflight_bytes", "32MiB");
    let (s3, client) = start(builder).await;
    let data = content(1, 40 << 20);
    let body = [b"2800000\r\n", &data[..], b"\r\n0\r\n\r\n"].concat();
    client.ok("PUT", "/box/large", &[STREAMING, (DECODED, "41943040")], body).await;
    assert!(client.get("/box/large").await.body == data);

    let mut stalled = Vec::new();
    for _ in 0..6 {
        stalled.push(send_head(&s3, "PUT /box/k", "Content-Length: 8000000").await);
        stalled.last_mut().unwrap().write_all(b"x").await.unwrap();
    }
    wait_for(&s3, r#"drover_protocol_errors_total{code="SlowDown""#, |refused| refused > 0).await;
    stalled.clear();
    for _ in 0..8 {
        stalled.push(send_head(&s3, "GET /box/large", "A: b").await);
    }
    wait_for(&s3, r#"drover_connections_closed_total{cause="slow_client",port="s3"}"#, |closed| closed > 0).await;
    stalled.clear();
    wait_for(&s3, "drover_inflight_bytes", |bytes| bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_downloads_take_turns_and_an_oversized_upload_fails_at_its_first_excess_part() {
    let builder = Cluster::builder().set("s3.max_object_bytes", "3MiB").set("limits.inflight_bytes", "32MiB");
    let (_s3, client) = start(builder).await;
    let data = content(1, 2 << 20);
    client.put("/box/k", &data).await;
    let upload = client.start_upload("/box/large", &[]).await;
    let [first, second] = [1, 2].map(|number| format!("{upload}&partNumber={number}"));
    let downloads = futures::future::join_all((0..16).map(|_| client.get("/box/k")));
    assert!(tokio::join!(downloads, client.put(&first, &data)).0.iter().all(|reply| reply.body == data));
    assert_eq!(client.send("PUT", &second, &[], &data).await.code(), "EntityTooLarge");
}
