//! Clients that send garbage, too much or too slowly, or that never read.

use drover_resp::{Client, Reply, encode_command};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::blocking::wait_blocked;
use super::{Redis, show, text};
use crate::admission::wait_metric;

const MIB: usize = 1 << 20;
const SLOW_CLIENTS: &str = r#"drover_connections_closed_total{cause="slow_client",port="redis"}"#;

async fn sent(address: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    timeout(TIMEOUT, stream.write_all(bytes)).await.unwrap().unwrap();
    stream
}

async fn rest(mut stream: TcpStream) -> String {
    let mut replies = String::new();
    timeout(TIMEOUT, stream.read_to_string(&mut replies)).await.unwrap().unwrap();
    replies
}

/// Sends `bytes`, and returns all that the node replies before it closes the connection.
pub(super) async fn exchange(address: &str, bytes: &[u8]) -> String {
    rest(sent(address, bytes).await).await
}

fn echo(bytes: usize) -> Vec<u8> {
    let mut command = Vec::new();
    encode_command(["ECHO", &"a".repeat(bytes)], &mut command);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_input_gets_one_error_and_nothing_after_it_runs() {
    let redis = Redis::single().await;
    let address = redis.address(1);
    let mut client = redis.client(1).await;
    for (input, cause) in [
        ("POST / HTTP/1.1\r\nHost: localhost\r\n\r\n", "not HTTP"),
        ("SET /key HTTP/1.1\r\n\r\n", "not HTTP"),
        ("PRI * HTTP/2.0\r\n\r\n", "or gRPC"),
        ("\x16\x03\x01", "connect without TLS"),
        ("*2147483647\r\n", "invalid multibulk length"),
        ("*1\r\n$536870912\r\n", "a command may take"),
        ("*1\r\n*1\r\n", "expected '$'"),
        (&"a".repeat(70_000), "too big inline request"),
    ] {
        let reply = exchange(&address, format!("{input}SET key 1\r\n").as_bytes()).await;
        assert!(reply.starts_with("-ERR") && reply.contains(cause) && reply.lines().count() == 1, "{reply}");
    }
    assert_eq!(
        exchange(&address, b"PING\r\n*x\r\n").await,
        "+PONG\r\n-ERR Protocol error: invalid multibulk length\r\n"
    );
    let mut truncated = sent(&address, b"GET key\r\n*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$5\r\nva").await;
    truncated.shutdown().await.unwrap();
    assert_eq!(rest(truncated).await, "$-1\r\n");
    assert!(show(&client.call(["SET", "key", &"a".repeat(9 * MIB)]).await.unwrap()).starts_with("ERR"));
    assert_eq!(text(&mut client, "DBSIZE").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_connection_is_still_read() {
    let redis = Redis::single().await;
    let address = redis.address(1);
    let mut client = redis.client(1).await;
    // More than the kernel, the `backlog` pool and the largest command hold, all sent before the first read.
    let mut eager = Client::new(sent(&address, &echo(MIB / 4).repeat(320)).await);
    for _ in 0..320 {
        assert!(eager.receive().await.unwrap() == Reply::bulk("a".repeat(MIB / 4)));
    }
    let mut leaving = sent(&address, &[b"BLPOP list 0\r\n", &echo(MIB)[..]].concat()).await;
    wait_blocked(&mut client, 1).await;
    leaving.shutdown().await.unwrap();
    assert_eq!(rest(leaving).await, "");
    assert_eq!([text(&mut client, "RPUSH list a").await, text(&mut client, "LPOP list").await], ["1", "a"]);
}

/// redis-py sends a pipeline in this way, by default within `MULTI`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_pipeline_of_large_values_completes_if_it_is_sent_before_any_reply_is_read() {
    let redis = Redis::single().await;
    let value = "v".repeat(10 << 10);
    let mut commands = Vec::new();
    let mut expected = Vec::new();
    for key in (0..5_000).map(|number| format!("key{number}")) {
        encode_command(["SET", &key, &value], &mut commands);
        encode_command(["GET", &key], &mut commands);
        expected.extend([Reply::OK, Reply::bulk(value.clone())]);
    }
    let mut client = Client::new(sent(&redis.address(1), &commands).await);
    for reply in &expected {
        assert!(client.receive().await.unwrap() == *reply);
    }
    let mut client = Client::new(sent(&redis.address(1), &[b"MULTI\r\n", &commands[..], b"EXEC\r\n"].concat()).await);
    for _ in 0..=expected.len() {
        std::assert_matches!(client.receive().await.unwrap(), Reply::Simple(_));
    }
    let reply = client.receive().await.unwrap();
    assert!(reply == Reply::Array(expected), "{:.200}", show(&reply));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn commands_that_together_exceed_the_memory_take_turns() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("server.slow_client_timeout_ms", "1m");
    let redis = Redis::start(builder.set("limits.inflight_bytes", "8MiB")).await;
    let value = "a".repeat(2 * MIB);
    let replies = join_all((0..12).map(async |_| redis.client(1).await.call(["ECHO", &value]).await.unwrap())).await;
    assert!(replies == vec![Reply::bulk(value); 12]);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_keep_memory_are_closed_while_others_are_served() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("server.slow_client_timeout_ms", 200);
    let redis = Redis::start(builder.set("limits.inflight_bytes", "16MiB")).await;
    let node = redis.cluster.node(NodeId(1));
    let address = redis.address(1);
    let mut client = redis.client(1).await;
    let admin = node.admin_address();
    assert_eq!(client.call(["SET", "large", &"a".repeat(2 * MIB)]).await.unwrap(), Reply::OK);
    let before = node.peak_resident_bytes().unwrap();

    let unfinished = echo(8 * MIB)[..MIB].to_vec();
    let unread = b"GET large\r\nPING\r\n".repeat(500);
    let abandoned = [b"MULTI\r\n", &echo(MIB)[..]].concat();
    for input in [unfinished, unread, abandoned] {
        let closed = std::cell::Cell::new(0);
        wait_metric(&admin, SLOW_CLIENTS, |count| closed.replace(count) == count).await;
        let stalled = join_all((0..6).map(|_| sent(&address, &input))).await;
        assert_eq!([text(&mut client, "SET a 1").await, text(&mut client, "GET a").await], ["OK", "1"]);
        wait_metric(&admin, SLOW_CLIENTS, |count| count > closed.get()).await;
        drop(stalled);
        wait_metric(&admin, r#"drover_connections{port="redis"}"#, |open| open == 1).await;
    }

    let mut endless = sent(&address, b"").await;
    let commands = echo(1000).repeat(1000);
    timeout(TIMEOUT, async { while endless.write_all(&commands).await.is_ok() {} }).await.unwrap();
    node.wait_log("send before they read have used up their memory", TIMEOUT).await.unwrap();
    wait_metric(&admin, "drover_inflight_bytes", |bytes| bytes == 0).await;
    let growth = node.peak_resident_bytes().unwrap() - before;
    assert!(growth < 256 << 20, "{growth}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn unread_replies_that_needed_no_read_stay_within_the_budget() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("server.slow_client_timeout_ms", "10m");
    let redis = Redis::start(builder.set("limits.inflight_bytes", "96MiB")).await;
    let mut stalled = Vec::new();
    loop {
        let mut stream = sent(&redis.address(1), b"EVAL 'return string.rep(1, 12e6)' 0\r\n").await;
        let mut first = [0];
        // A script that is refused for the time being loses its connection.
        if stream.read(&mut first).await.unwrap() == 0 {
            break;
        }
        assert_eq!(&first, b"$");
        stalled.push(stream);
        assert!(stalled.len() < 8);
    }
    assert!(!stalled.is_empty());
    assert_eq!(text(&mut redis.client(1).await, "INCR a").await, "1");
}
