//! The client against a scripted server.

use std::time::Duration;

use drover_tls::Dialer;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;

use crate::client::{Client, Error};

/// Accepts one connection, answers each request with the next response, and returns what it has read.
async fn serve(responses: Vec<String>) -> (Client, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(Dialer::default(), &listener.local_addr().unwrap().to_string());
    let server = tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut requests = Vec::new();
        for response in responses {
            stream.read_until(b'}', &mut requests).await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
        }
        String::from_utf8(requests).unwrap()
    });
    (client, server)
}

fn response(status: u16, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

#[tokio::test]
async fn a_retryable_refusal_is_returned_and_the_connection_is_reused() {
    let refusal = response(503, r#"{"__type": "a.b#ServiceUnavailable", "Message": "later"}"#);
    let (client, server) = serve(vec![refusal, response(200, r#"{"a": 1}"#)]).await;
    let error = client.dynamodb("PutItem", json!({})).await.unwrap_err();
    assert_eq!((error.is_retryable(), &*error.to_string()), (true, "ServiceUnavailable: later"));
    assert_eq!(client.with_token("secret").sqs("ListQueues", json!({})).await, Ok(json!({"a": 1})));
    let requests = server.await.unwrap();
    for header in ["target: DynamoDB_20120810.PutItem", "target: AmazonSQS.ListQueues", "security-token: secret"] {
        assert_eq!(requests.matches(&format!("x-amz-{header}\r\n")).count(), 1, "{requests}");
    }
}

#[tokio::test]
async fn a_lost_or_foreign_response_leaves_the_outcome_unknown() {
    let unknown = response(400, r#"{"__type": "a#OutcomeUnknownException"}"#);
    let truncated = response(200, "{} ").trim_end().to_owned();
    for response in [String::new(), truncated, response(502, "gateway"), response(200, "<html>"), unknown] {
        let error = serve(vec![response.clone()]).await.0.sqs("SendMessage", json!({})).await.unwrap_err();
        assert!(error.is_unknown() && !error.is_retryable(), "{response}: {error}");
    }
}

#[tokio::test]
async fn a_closed_port_is_a_definite_failure_and_a_silent_one_is_not() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let client = Client::new(Dialer::default(), &socket.local_addr().unwrap().to_string());
    std::assert_matches!(client.sqs("SendMessage", json!({})).await, Err(Error::Unreachable(_)));
    let _silent = socket.listen(1).unwrap();
    let client = client.with_timeout(Duration::from_millis(200));
    assert!(client.sqs("SendMessage", json!({})).await.unwrap_err().is_unknown());
}

#[tokio::test]
async fn a_connection_becomes_ready_after_a_refusal_that_overtakes_the_request() {
    let (near, mut far) = tokio::io::duplex(100);
    let mut connection = crate::client::http::handshake(near).await.unwrap();
    let response = connection.send_request(hyper::Request::new(vec![0; 1_000].into()));
    far.read_u8().await.unwrap();
    far.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n").await.unwrap();
    assert_eq!(response.await.unwrap().status(), 400);
    tokio::spawn(async move { tokio::io::copy(&mut far, &mut tokio::io::sink()).await });
    tokio::time::timeout(Duration::from_secs(10), connection.ready()).await.unwrap().unwrap();
}
