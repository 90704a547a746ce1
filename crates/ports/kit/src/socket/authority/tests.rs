use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncWriteExt, duplex};
use tokio::sync::mpsc;

use super::*;

const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
/// `:method`, `:scheme` and `:path`.
const POST: &[u8] = b"\x83\x86\x84";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// What hyper decodes from each block, which is split over a padded frame with a priority and its continuation.
async fn decode(blocks: &[Vec<u8>]) -> Vec<Request<Incoming>> {
    let (near, mut far) = duplex(1 << 20);
    let (sender, mut received) = mpsc::unbounded_channel();
    let service = service_fn(move |request| {
        sender.send(request).unwrap();
        std::future::ready(Ok::<_, !>(Response::new(Empty::<Bytes>::new())))
    });
    let (reader, writer) = tokio::io::split(near);
    let io = TokioIo::new(tokio::io::join(AnyAuthority::new(reader, None), writer));
    tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(io, service));
    far.write_all(&[&PREFACE[..], &frame(0x4, 0, 0, &[])].concat()).await.unwrap();
    let mut requests = Vec::new();
    for (stream, block) in (1..).step_by(2).zip(blocks) {
        let (first, rest) = block.split_at(block.len() / 2);
        let first =
            frame(HEADERS, END_STREAM | PADDED | PRIORITY, stream, &[b"\x02\0\0\0\0\0", first, b"\0\0"].concat());
        let frames = [first, frame(CONTINUATION, END_HEADERS, stream, rest)].concat();
        fuzzing::http2_authority(&frames);
        far.write_all(&frames).await.unwrap();
        let request = tokio::time::timeout(std::time::Duration::from_secs(60), received.recv()).await;
        requests.push(request.ok().flatten().unwrap_or_else(|| panic!("{} was refused", block.escape_ascii())));
    }
    requests
}

#[tokio::test]
async fn every_encoding_of_an_authority_is_accepted_and_the_other_fields_are_kept() {
    let long = [&b"\x41\x7f\x81\x01"[..], &[b':'; 256]].concat();
    let authorities: [&[u8]; 8] = [
        b"\x41\x07a:1,b:2",
        b"\xbe",
        b"\x01\x02/a",
        b"\x11\x01#",
        b"\x40\x0a:authority\x05a%2Cb",
        b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x01#",
        b"\x81",
        &long,
    ];
    let table_size = b"\x3f\xe1\x1f";
    let others = b"\x00\x0axauthority\x01#\x0f\x2b\x02A\x81";
    for request in decode(&authorities.map(|authority| [table_size, POST, authority, others].concat())).await {
        assert_eq!(request.uri().path(), "/");
        assert_eq!(request.headers()["xauthority"], "#");
        assert_eq!(request.headers()["user-agent"].as_bytes(), b"A\x81");
    }
}

#[tokio::test]
async fn a_huffman_value_takes_no_more_of_the_table_than_the_clients() {
    // Each character of the client's value has the longest code.
    let lengths = 1..60_u8;
    let blocks = lengths.clone().map(|bytes| [POST, &[0x41, 0x80 | bytes], &vec![0; bytes.into()]].concat());
    for (bytes, request) in lengths.zip(decode(&Vec::from_iter(blocks)).await) {
        assert_eq!(request.uri().host().unwrap().len(), (8 * usize::from(bytes) - 7).div_ceil(13));
    }
}

#[test]
fn only_header_blocks_are_rewritten() {
    assert!(fuzzing::http2_authorities().iter().all(|seed| fuzzing::http2_authority(seed)));
    let headers = frame(HEADERS, END_HEADERS, 1, b"\x41\x01#");
    assert!(!fuzzing::http2_authority(&frame(0x0, PADDED, 1, &headers.repeat(10_000))));
}

#[test]
fn only_the_first_acknowledgement_of_settings_reaches_h2_however_the_bytes_are_split() {
    let empty = |kind: u8, flags: u8| [0, 0, 0, kind, flags, 0, 0, 0, 0];
    let sent = |last| [PREFACE.as_slice(), &empty(SETTINGS, 0), &empty(SETTINGS, ACK), &empty(last, ACK)].concat();
    for size in 1..=sent(SETTINGS).len() {
        let mut frames = Frames { hides_acks: true, ..Frames::new() };
        let mut bytes = sent(SETTINGS);
        bytes.chunks_mut(size).for_each(|part| frames.rewrite(part));
        assert_eq!(bytes, sent(IGNORED));
    }
}
