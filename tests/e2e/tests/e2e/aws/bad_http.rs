//! Requests that no SDK sends, and clients that stall.

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Aws, create_table, dynamodb, table};
use crate::admission::wait_metric;

const LIST: &str = "X-Amz-Target: DynamoDB_20120810.ListTables";
const FORM: &str = "Content-Type: application/x-www-form-urlencoded";

fn head(headers: &str) -> String {
    format!("POST / HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n")
}

fn post(headers: &str, body: &str) -> String {
    head(&format!("{headers}\r\nContent-Length: {}", body.len())) + body
}

fn get(url: &str, headers: &str) -> String {
    head(headers).replace("POST /", &format!("GET {url}"))
}

fn chunked(chunks: &[&str]) -> String {
    let start = head(&format!("{LIST}\r\nTransfer-Encoding: chunked"));
    chunks.iter().chain(&[""]).fold(start, |text, chunk| text + &format!("{:x}\r\n{chunk}\r\n", chunk.len()))
}

async fn send(aws: &Aws, request: &str) -> TcpStream {
    let mut socket = TcpStream::connect(aws.address(1)).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();
    socket
}

/// Reads one whole response.
async fn response(socket: &mut TcpStream) -> String {
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        text.push(tokio::time::timeout(TIMEOUT, socket.read_u8()).await.unwrap().unwrap().into());
    }
    let length = text.lines().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap().parse().unwrap();
    socket.take(length).read_to_string(&mut text).await.unwrap();
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_request_gets_a_clear_error_and_leaves_its_connection_usable() {
    let aws = Aws::single().await;
    let target = |name| post(&format!("X-Amz-Target: {name}"), "{}");
    let megabyte = " ".repeat(1 << 20);
    let mut socket = send(&aws, "").await;
    for (request, status, part) in [
        (post(LIST, ""), 400, "the body is empty"),
        (post(LIST, "[]"), 400, "must be a JSON object"),
        (post(LIST, "{} {}"), 400, "#SerializationException"),
        (post(LIST, r#"{"a":"\ud800"}"#), 400, "not valid JSON"),
        (post(LIST, r#"{"Limit":"1"}"#), 400, "Limit must be an integer"),
        (post(LIST, &"[".repeat(1 << 20)), 400, "Nesting Levels"),
        (post(LIST, &format!(r#"{{"a":[{}0]}}"#, r#"{"":0},"#.repeat(1 << 18))), 400, "limits.inflight_bytes"),
        (post(LIST, &megabyte.repeat(17)), 413, "the limit is 16777216"),
        (chunked(&[megabyte.as_str(); 17]), 413, "the limit is 16777216"),
        (target("DynamoDB_20120810.ExecuteStatement"), 400, "does not support the operation ExecuteStatement"),
        (target("DynamoDBStreams_20120810.ListStreams"), 400, "does not support the API DynamoDBStreams"),
        (target("AmazonSQS.Nothing"), 400, "Query-Error: AWS.SimpleQueueService.UnsupportedOperation;Sender"),
        (post(FORM, "Action=GetCallerIdentity"), 400, "<Message>Drover does not support the operation"),
        (post(FORM, "{}"), 400, "<Code>MissingAction</Code>"),
        (post(FORM, "Action=%ff"), 400, "<Code>MalformedQueryString</Code>"),
        (post(&format!("{FORM}\r\nOrigin: null"), "Action=ListQueues"), 403, "web pages"),
        (get("/?Action=ListQueues", "Accept-Language: en"), 403, "web pages"),
        (get("/?Action=ListQueues", "Accept-Language: *"), 403, "web pages"),
        (get("/?Action=ListQueues", "Accept-Language: *\r\nSec-Fetch-Mode: cors"), 200, "ListQueuesResponse"),
        (get("/", "Accept: */*"), 200, "healthy"),
        (post(LIST, "{}").replace("POST", "GET"), 400, "send a POST"),
        (post(LIST, "{}").replace("Host", "Other"), 400, "valid Host header"),
        (post(&format!("{LIST}\r\nOrigin: null"), "{}"), 403, "web pages"),
        // After DNS rebinding, the origin equals the host.
        (post(&format!("{LIST}\r\nOrigin: http://localhost"), "{}"), 403, "web pages"),
        (post(&format!("{LIST}\r\nX-Amz-Security-Token: any"), "{}"), 200, "TableNames"),
        (chunked(&["{", &megabyte, "}"]), 200, "TableNames"),
        ("*1\r\n$4\r\nPING\r\n".to_owned(), 400, "Bad Request"),
    ] {
        socket.write_all(request.as_bytes()).await.unwrap();
        let text = response(&mut socket).await;
        assert!(text.starts_with(&format!("HTTP/1.1 {status}")) && text.contains(part), "{part}: {text}");
    }
    let admin = aws.cluster.node(NodeId(1)).admin_address();
    let series = r#"drover_protocol_errors_total{code="SerializationException",method="ListTables""#;
    wait_metric(&admin, series, |errors| errors == 5).await;
    wait_metric(&admin, "drover_inflight_bytes", |bytes| bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forms_urls_and_gzip_bodies_are_read() {
    let aws = Aws::single().await;
    let gzip = |text: &str| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    };
    let packed = |headers: &str, body: &[u8]| {
        [head(&format!("{headers}\r\nContent-Encoding: gzip\r\nContent-Length: {}", body.len())).as_bytes(), body]
            .concat()
    };
    let megabyte = gzip(&" ".repeat(1 << 20));
    let traced = format!("{FORM}\r\nX-Amzn-Trace-Id: Root=1");
    let message =
        "Action=SendMessage&MessageBody=a%0D%0A%3C&$.Name=%C3%A4&$.Value.DataType=Number&$.Value.StringValue=1";
    let receive =
        get("/1/q?Action=ReceiveMessage&VisibilityTimeout=0&AttributeName=All&MessageAttributeName.1=All", "A: b");
    let mut socket = send(&aws, "").await;
    for (request, part) in [
        (packed(LIST, &[gzip("{}"), megabyte.clone()].concat()), "TableNames"),
        (packed(LIST, &megabyte.repeat(500)), "the limit is 16777216"),
        (packed(LIST, &megabyte[..megabyte.len() - 1]), "not valid gzip"),
        (receive.clone().into(), "<Code>AWS.SimpleQueueService.NonExistentQueue</Code>"),
        (packed(FORM, &gzip("Action=CreateQueue&QueueName=q")), "<QueueUrl>http://localhost/123456789012/q</QueueUrl>"),
        (
            post(&traced, &message.replace('$', "MessageAttribute.1")).replace("POST /", "POST /1/q").into(),
            "<MessageId>",
        ),
        (receive.clone().into(), "<Body>a&#xD;\n&lt;</Body>"),
        (receive.clone().into(), "<Attribute><Name>AWSTraceHeader</Name><Value>Root=1</Value></Attribute>"),
        (receive.clone().into(), "<MessageAttribute><Name>ä</Name><Value><DataType>Number</DataType>"),
    ] {
        socket.write_all(&request).await.unwrap();
        let text = response(&mut socket).await;
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn stalled_senders_and_readers_lose_their_memory_when_it_runs_out() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("server.slow_client_timeout_ms", 500);
    let aws = Aws::start(builder.set("limits.inflight_bytes", "16MiB")).await;
    let client = aws.client(1);
    let admin = aws.cluster.node(NodeId(1)).admin_address();
    let mut sender = send(&aws, &head(&format!("{LIST}\r\nContent-Length: 8000000"))).await;
    dynamodb(&client, "ListTables", json!({})).await;
    let text = response(&mut sender).await;
    assert!(text.contains("#ThrottlingException") && text.contains("too slowly"), "{text}");

    create_table(&client, table("large", &[("k", "S")])).await;
    for key in ["a", "b", "c"] {
        // JSON takes six bytes for each of these.
        let item = json!({"k": {"S": key}, "v": {"S": "\u{1}".repeat(100_000)}});
        dynamodb(&client, "PutItem", json!({"TableName": "large", "Item": item})).await;
    }
    // Two replies fill the pool. The first reader starts alone, because concurrent scans could be refused.
    let scans = post("X-Amz-Target: DynamoDB_20120810.Scan", r#"{"TableName":"large"}"#).repeat(20);
    let first = send(&aws, &scans).await;
    wait_metric(&admin, r#"drover_inflight_bytes{pool="responses"}"#, |bytes| bytes >= 1_800_000).await;
    let others = [send(&aws, &scans).await, send(&aws, &scans).await];
    wait_metric(&admin, r#"drover_connections_closed_total{cause="slow_client",port="aws"}"#, |closed| closed > 0)
        .await;
    drop((first, others));
    wait_metric(&admin, "drover_inflight_bytes", |bytes| bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_only_celerys_poll_is_empty_instead_of_failing() {
    let aws = Aws::start(Cluster::builder().nodes(2).data_groups(1).set("limits.default_deadline_ms", 2_000)).await;
    let poll = async |agent: &str| {
        let headers = format!("X-Amz-Target: AmazonSQS.ReceiveMessage\r\nUser-Agent: {agent}");
        response(&mut send(&aws, &post(&headers, r#"{"QueueUrl":"q"}"#)).await).await
    };
    let kombu = "Mozilla/5.0 (compatible; pycurl)";
    assert!(poll(kombu).await.contains("QueueDoesNotExist"));
    aws.cluster.node(NodeId(2)).kill().unwrap();
    let fails = async || poll("Boto3").await.starts_with("HTTP/1.1 503").then_some(()).ok_or("not yet");
    drover_testkit::wait::eventually("the outage", fails).await;
    let empty = poll(kombu).await;
    assert!(empty.starts_with("HTTP/1.1 200") && empty.ends_with("{}"), "{empty}");
}
