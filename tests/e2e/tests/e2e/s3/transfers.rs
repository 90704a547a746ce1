//! More transfers than the node has memory for.

use std::time::{Duration, Instant};

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::bad_http::{expect, send_head, start, wait_for};
use super::storage::{assert_data, wait_chunks};
use super::{Client, S3, completion, content};

const CHUNK: usize = 512 << 10;
/// The smallest transfer that gets no reserved memory.
const LARGE: usize = 16 << 20;

async fn start_upload(s3: &S3, bytes: usize) -> TcpStream {
    send_head(s3, "PUT /box/slow", &format!("Content-Length: {bytes}\r\nExpect: 100-continue")).await
}

async fn save_and_load_state(client: &Client) {
    let state = content(2, 1_000_000);
    client.put("/box/state", &state).await;
    assert_data(client, "/box/state", &state).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_take_turns_and_a_small_file_passes_stalled_transfers() {
    let builder = Cluster::builder().set("limits.inflight_bytes", "48MiB").set("server.slow_client_timeout_ms", "1h");
    let (s3, client) = start(builder).await;
    client.put("/box/large", vec![0; LARGE]).await;
    // No upload ends, so the later ones store a chunk only if the earlier ones give their memory back.
    let mut sockets = Vec::new();
    for _ in 0..12 {
        let mut socket = start_upload(&s3, LARGE).await;
        expect(&mut socket, "100 Continue").await;
        socket.write_all(&vec![0; CHUNK]).await.unwrap();
        sockets.push(socket);
    }
    wait_chunks(&s3, (LARGE / CHUNK + 12) as u64).await;
    for index in 0..12 {
        sockets[index].write_all(b"x").await.unwrap();
        sockets.push(send_head(&s3, "GET /box/large", "A: b").await);
    }
    wait_for(&s3, "drover_inflight_bytes", |bytes| bytes >= 12 * CHUNK as u64).await;
    save_and_load_state(&client).await;
    sockets.clear();
    wait_for(&s3, "drover_inflight_bytes", |bytes| bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_copies_of_unaligned_ranges_end_with_the_right_data() {
    let (s3, client) = start(Cluster::builder().set("limits.inflight_bytes", "32MiB")).await;
    let data = content(1, 3 * CHUNK);
    client.put("/box/source", &data).await;
    let copies = (0..16).map(async |index| {
        let path = format!("/box/{index}");
        let first = 1000 * index;
        let last = 2 * CHUNK + 2000 * index - 1;
        let upload = client.start_upload(&path, &[]).await;
        let range = format!("bytes={first}-{last}");
        let headers = [("x-amz-copy-source", "box/source"), ("x-amz-copy-source-range", range.as_str())];
        let mut part = client.ok("PUT", &format!("{upload}&partNumber=1"), &headers, "").await;
        let etag = part.all("ETag")[0].parse().unwrap();
        part.headers.insert("etag", etag);
        client.ok("POST", &upload, &[], completion(&[part])).await;
        assert_data(&client, &path, &data[first..=last]).await;
    });
    timeout(3 * TIMEOUT, join_all(copies)).await.unwrap();
    wait_for(&s3, "drover_inflight_bytes", |bytes| bytes == 0).await;
}

/// Runs 100 transfers to their end, and uses a state file meanwhile.
async fn beside_a_state_file(client: &Client, transfer: impl AsyncFn()) {
    let state = async {
        for _ in 0..5 {
            sleep(Duration::from_secs(2)).await;
            let started = Instant::now();
            save_and_load_state(client).await;
            eprintln!("the state file took {:?}", started.elapsed());
        }
    };
    tokio::join!(join_all((0..100).map(|_| transfer())), state);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_hundred_slow_downloads_or_uploads_all_succeed_beside_a_state_file() {
    const TICK: Duration = Duration::from_millis(100);
    let (s3, client) = start(Cluster::builder()).await;
    let data = content(1, LARGE);
    client.put("/box/large", &data).await;
    let download = async || {
        let mut socket = send_head(&s3, "GET /box/large", "A: b").await;
        assert!(expect(&mut socket, "\r\n\r\n").await.contains("200 OK"));
        for expected in data.chunks(80_000) {
            let mut received = vec![0; expected.len()];
            socket.read_exact(&mut received).await.unwrap();
            assert!(received == expected);
            sleep(TICK).await;
        }
    };
    beside_a_state_file(&client, download).await;
    let upload = async || {
        let mut socket = start_upload(&s3, 6 * CHUNK).await;
        for part in data[..6 * CHUNK].chunks(20_000) {
            socket.write_all(part).await.unwrap();
            sleep(TICK).await;
        }
        // The socket's buffers may still hold several chunks.
        expect(&mut socket, "100 Continue\r\n\r\n").await;
        timeout(6 * TIMEOUT, socket.peek(&mut [0])).await.unwrap().unwrap();
        expect(&mut socket, "200 OK").await;
    };
    beside_a_state_file(&client, upload).await;
    assert_data(&client, "/box/slow", &data[..6 * CHUNK]).await;
}
