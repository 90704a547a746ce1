//! gRPC calls whose `:authority` is not one host, on both ports that serve gRPC.

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_tls::{Dialer, Protocol};
use drover_types::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::etcd::Etcd;

const DATA: u8 = 0x0;
const HEADERS: u8 = 0x1;
const RST_STREAM: u8 = 0x3;
const SETTINGS: u8 = 0x4;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;

/// The field as gRPC's C core sends a list of addresses, and as Go's etcd client 3.5.0 sends its target: in Huffman's
/// code (`#initially=[a:2379]`), then by its index, and empty with a newer gRPC.
const AUTHORITIES: [&[u8]; 4] = [
    b"\x40\x0a:authority\x0da:2379,b:2379",
    b"\x41\x91\xff\xa3\x54\x64\x98\x74\x51\xea\x0f\xfd\x8e\xe0\x99\x75\xff\xfe\x7f",
    b"\xbe",
    b"\x81",
];

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload].concat()
}

async fn check_health(dialer: &Dialer, address: &str) {
    let mut socket = dialer.open(address, Protocol::Grpc).await.unwrap();
    socket.write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat()).await.unwrap();
    for (stream, authority) in [1, 3, 5, 7].into_iter().zip(AUTHORITIES) {
        let block = [b"\x83\x86\x04\x1c/grpc.health.v1.Health/Check", authority, b"\x0f\x10\x10application/grpc"];
        let call = [frame(HEADERS, END_HEADERS, stream, &block.concat()), frame(DATA, END_STREAM, stream, &[0; 5])];
        socket.write_all(&call.concat()).await.unwrap();
        socket.flush().await.unwrap();
        loop {
            let mut header = [0; 9];
            socket.read_exact(&mut header).await.unwrap();
            let [_, high, low, kind, .., id] = header;
            socket.read_exact(&mut vec![0; u16::from_be_bytes([high, low]).into()]).await.unwrap();
            assert_ne!((id, kind), (stream, RST_STREAM), "{}", authority.escape_ascii());
            if (id, kind) == (stream, DATA) {
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_authority_is_served_with_and_without_tls() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    for address in [etcd.address(1), etcd.cluster.node(NodeId(1)).grpc_address()] {
        // Health checks need no TLS.
        for dialer in [Dialer::default(), etcd.cluster.dialer()] {
            tokio::time::timeout(TIMEOUT, check_health(&dialer, &address)).await.unwrap();
        }
    }
}
