//! Bursts of small HTTP/2 frames, which the `h2` crate would take for an attack.

use std::time::Duration;

use bytes::{Buf, Bytes};
use drover_etcdtypes::{Method, pb};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_tls::Dialer;
use futures::channel::{mpsc, oneshot};
use futures::future::try_join_all;
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::leases::{LONG_TTL, grant};
use super::raw::{Raw, header, streamed};
use super::{Etcd, put};

fn renewal(id: i64) -> Bytes {
    let message = pb::LeaseKeepAliveRequest { id }.encode_to_vec();
    [header(message.len()), message].concat().into()
}

/// The lease and the revision of each response, all of which must report a renewal.
fn renewed(mut body: Bytes) -> Vec<(i64, i64)> {
    let mut responses = Vec::new();
    while body.try_get_u8().is_ok() {
        let length = body.get_u32() as usize;
        let response = pb::LeaseKeepAliveResponse::decode(body.split_to(length)).unwrap();
        assert_eq!(response.ttl, LONG_TTL);
        responses.push((response.id, response.header.unwrap().revision));
    }
    responses
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_that_pile_up_during_a_pause_share_writes_and_each_gets_its_response() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let node = &etcd.cluster.nodes()[0];
    let ids = [grant(&client, LONG_TTL).await, grant(&client, LONG_TTL).await].repeat(30_000);
    let mut raw = Raw::http2(&Dialer::default(), &etcd.address(1)).await;
    let (sender, frames) = mpsc::unbounded();
    let response = raw.open(pb::LeaseKeepAliveRequest::PATH, streamed(frames)).await;
    node.stop().unwrap();
    ids.iter().for_each(|id| sender.unbounded_send(renewal(*id)).unwrap());
    drop(sender);
    sleep(Duration::from_secs(1)).await;
    node.resume().unwrap();
    let mut responses = renewed(timeout(TIMEOUT, response.collect()).await.unwrap().unwrap().to_bytes());
    assert!(responses.iter().map(|(id, _)| id).eq(&ids));
    responses.sort_unstable();
    responses.dedup();
    assert!(responses.len() < ids.len() / 2, "{} writes", responses.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_the_node_cannot_read_yet_keeps_its_frames_and_its_connection() {
    let etcd = Etcd::single().await;
    let id = grant(&etcd.client(1), LONG_TTL).await;
    let mut raw = Raw::http2(&Dialer::default(), &etcd.address(1)).await;
    let (sender, frames) = mpsc::unbounded();
    let (sent, all_sent) = oneshot::channel::<()>();
    let end = stream::once(async { drop(sent) }).flat_map(|()| stream::empty());
    let response = raw.open(pb::LeaseKeepAliveRequest::PATH, streamed(frames.chain(end))).await;
    // The responses to these fill the client's window, so the node stops reading.
    sender.unbounded_send(renewal(id).repeat(100_000).into()).unwrap();
    sleep(Duration::from_secs(1)).await;
    (0..60_000).for_each(|_| sender.unbounded_send(renewal(id)).unwrap());
    drop(sender);
    timeout(TIMEOUT, all_sent).await.unwrap().unwrap_err();
    assert_eq!(raw.json("GET /version").await.0, 200);
    assert_eq!(renewed(timeout(TIMEOUT, response.collect()).await.unwrap().unwrap().to_bytes()).len(), 160_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_are_cancelled_during_a_pause_end_no_connection() {
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    let frame = |kind, flags, stream: u32, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags][..], &stream.to_be_bytes(), payload].concat()
    };
    let mut burst = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])].concat();
    for stream in (1..).step_by(2).take(20_000) {
        // `POST /` with END_HEADERS, and then CANCEL.
        burst.extend(frame(HEADERS, 4, stream, b"\x83\x86\x84"));
        burst.extend(frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
    }
    burst.extend(frame(PING, 0, 0, &[0; 8]));
    let etcd = Etcd::single().await;
    let node = &etcd.cluster.nodes()[0];
    for address in [node.etcd_address(), node.grpc_address()] {
        let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
        node.stop().unwrap();
        let pong = async {
            node.resume().unwrap();
            let mut head = [0; 9];
            while head[3] != PING {
                reader.read_exact(&mut head).await.unwrap();
                let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
                reader.read_exact(&mut payload).await.unwrap();
                assert_ne!(head[3], GOAWAY, "{}", payload.escape_ascii());
            }
        };
        let (written, answered) = tokio::join!(writer.write_all(&burst), timeout(TIMEOUT, pong));
        written.unwrap();
        answered.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_puts_waits_instead_of_overloading_the_node() {
    let builder = Cluster::builder().nodes(1).set("server.http2_max_streams", 8);
    let etcd = Etcd::start(builder.set("limits.max_requests", 32).set("limits.max_parked_requests", 0)).await;
    let client = etcd.client(1);
    try_join_all((0..300).map(|key| client.call(put(key.to_string(), vec![0; 50_000])))).await.unwrap();
}
