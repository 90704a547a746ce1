//! A node that was paused or cut off starts no request whose client has left, and finishes the others. If its
//! clocks were paused too, it returns no overwritten value.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT};
use drover_testkit::{Cluster, wait_for_match};
use drover_tls::{Protocol, Stream};
use drover_types::{GroupId, NodeId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::kv_client::KvClient;
use futures::future::join_all;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;

use crate::admission::wait_metric;
use crate::aws::{self, sqs};
use crate::etcd;
use crate::port::{wait_all_serving, with_all_ports};
use crate::redis::{Redis, dial, pipeline, show, text};

/// Long enough to count as a pause, and too short for pings to close a connection.
const PAUSE: Duration = Duration::from_millis(1200);
const CLIENT_TIMEOUT: Duration = Duration::from_millis(200);

async fn pause(node: &Node) {
    node.stop().unwrap();
    // The signal takes a moment to reach every thread.
    sleep(Duration::from_millis(200)).await;
}

async fn resume(node: &Node) {
    sleep(PAUSE).await;
    node.resume().unwrap();
}

async fn open(cluster: &Cluster, address: &str, protocol: Protocol) -> Stream {
    cluster.dialer().open(address, protocol).await.unwrap()
}

/// Sends as much as the kernel takes, and closes the connection.
async fn send_and_leave(mut stream: Stream, request: &str) {
    if let Ok(sent) = timeout(CLIENT_TIMEOUT, stream.write_all(request.as_bytes())).await {
        sent.unwrap();
    }
}

async fn give_up(request: impl Future) {
    assert!(timeout(CLIENT_TIMEOUT, request).await.is_err(), "the paused node responded");
}

fn http(line: &str, body: &str) -> String {
    let kind = if body.starts_with("Action") { "x-www-form-urlencoded" } else { "json" };
    let headers = format!("Host: localhost\r\nContent-Type: application/{kind}\r\nContent-Length: {}", body.len());
    format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n{body}")
}

async fn status(cluster: &Cluster, address: &str, request: &str) -> u16 {
    let mut stream = open(cluster, address, Protocol::Http).await;
    let mut start = [0; 12];
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_exact(&mut start).await.unwrap();
    str::from_utf8(&start[9..]).unwrap().parse().unwrap()
}

async fn wait_reply(client: &mut drover_resp::Client, command: &str, part: &str) {
    wait_for_match!(command, TIMEOUT, text(client, command).await, reply if reply.contains(part));
}

async fn check_redis(cluster: &Cluster) {
    let node = cluster.node(NodeId(1));
    let dialer = cluster.dialer();
    let address = &node.redis_address();
    let mut patient = dial(&dialer, address).await;
    let mut blocked = dial(&dialer, address).await;
    assert_eq!(pipeline(&mut patient, "RPUSH jobs a b; SET state done").await, "2; OK");
    blocked.send(["BLPOP", "later", "0"]).await.unwrap();
    wait_reply(&mut patient, "INFO clients", "blocked_clients:1").await;
    // The last one fills the receive window, so its end stays in the client's kernel.
    let requests = ["SET state running\r\n".to_owned(), "LPOP jobs\r\n".to_owned(), "LPOP jobs\r\n".repeat(100_000)];
    let streams = join_all(requests.iter().map(|_| open(cluster, address, Protocol::Resp))).await;

    pause(node).await;
    patient.send(["RPUSH", "later", "c"]).await.unwrap();
    drop(blocked);
    for (stream, request) in streams.into_iter().zip(&requests) {
        send_and_leave(stream, request).await;
        if !dialer.is_tls() {
            send_and_leave(open(cluster, address, Protocol::Resp).await, request).await;
        }
    }
    resume(node).await;

    assert_eq!(show(&patient.receive().await.unwrap()), "1");
    wait_reply(&mut patient, "INFO clients", "connected_clients:1\r").await;
    assert_eq!(pipeline(&mut patient, "LLEN jobs; LLEN later; GET state").await, "2; 1; done");

    let mut hasty = dial(&dialer, address).await;
    assert_eq!(text(&mut hasty, "PING").await, "PONG");
    hasty.send(["SET", "state", "served"]).await.unwrap();
    drop(hasty);
    wait_reply(&mut patient, "GET state", "served").await;
}

async fn check_http1(cluster: &Cluster) {
    let node = cluster.node(NodeId(1));
    let s3 = &node.s3_address();
    let admin = &node.admin_address();
    let client = aws::Client::new(cluster.dialer(), &node.aws_address()).with_timeout(TIMEOUT);
    let queue = &sqs(&client, "CreateQueue", json!({"QueueName": "jobs"})).await["QueueUrl"];
    assert_eq!(status(cluster, s3, &http("PUT /bucket", "")).await, 200);
    // Behind a second request, hyper does not see the end of the stream.
    let requests = [
        (admin, http("PUT /v1/kv?key=json", "late"), 2),
        (admin, http("PUT /v1/kv?key=json", &"late".repeat(50_000)), 1),
        (s3, http("PUT /bucket/key", "late"), 2),
        (s3, http("PUT /bucket/key", &"late".repeat(50_000)), 1),
        (&node.etcd_address(), http("POST /v3/kv/put", r#"{"key": "anNvbg=="}"#), 2),
        (&node.aws_address(), http("POST /123456789012/jobs", "Action=SendMessage&MessageBody=late"), 2),
    ];
    let streams = join_all(requests.iter().map(|(address, ..)| open(cluster, address, Protocol::Http))).await;

    pause(node).await;
    for (stream, (_, request, count)) in streams.into_iter().zip(&requests) {
        send_and_leave(stream, &request.repeat(*count)).await;
    }
    resume(node).await;

    let received = sqs(&client, "ReceiveMessage", json!({"QueueUrl": queue, "WaitTimeSeconds": 1})).await;
    assert!(received["Messages"][0].is_null(), "{received}");
    assert_eq!(status(cluster, s3, &http("GET /bucket/key", "")).await, 404);
    assert_eq!(status(cluster, admin, &http("GET /v1/kv?key=json", "")).await, 404);
    let etcd = etcd::dial(&cluster.dialer(), &node.etcd_address());
    assert_eq!(etcd.call(etcd::range("json")).await.unwrap().count, 0);
    for (address, request, _) in &requests {
        assert_eq!(status(cluster, address, request).await, 200, "{request:.100}");
    }
}

/// These clients give up on their calls, and keep their connections.
async fn check_http2(cluster: &Cluster) {
    let node = cluster.node(NodeId(1));
    let dialer = cluster.dialer();
    let etcd = etcd::dial(&dialer, &node.etcd_address());
    let session = cluster.client().await.unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{}", node.grpc_address())).unwrap();
    let mut unary = KvClient::new(dialer.connect(endpoint).await.unwrap());
    let unused = cluster.client().await.unwrap();
    etcd.call(etcd::put("state", "done")).await.unwrap();
    session.put("state", "done").await.unwrap();

    pause(node).await;
    tokio::join!(
        give_up(etcd.call(etcd::put("state", "running"))),
        give_up(unary.put(v1::PutRequest { key: "state".into(), value: "unary".into(), ..Default::default() })),
        give_up(session.put("state", "session")),
        give_up(unused.put("state", "new session")),
    );
    let (native, other, ()) =
        tokio::join!(session.put("patient", ""), etcd.call(etcd::put("patient", "")), resume(node));
    native.unwrap();
    other.unwrap();

    assert_eq!(session.get("state").await.unwrap().unwrap().value, "done");
    assert_eq!(etcd.call(etcd::range("state")).await.unwrap().kvs[0].value, "done");
}

async fn check_every_port(builder: ClusterBuilder) {
    let cluster = with_all_ports(builder.nodes(1).data_groups(1)).start().await.unwrap();
    wait_all_serving(&cluster).await;
    check_redis(&cluster).await;
    check_http1(&cluster).await;
    check_http2(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_node_serves_only_the_clients_that_still_wait() {
    check_every_port(Cluster::builder()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_resumed_node_serves_only_the_tls_clients_that_still_wait() {
    check_every_port(Cluster::builder().with_tls()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_resumed_leader_runs_no_write_that_a_peer_gave_up_on() {
    // The leader outlasts the pause.
    let builder = Cluster::builder().data_groups(1).set("raft.election_min_ms", 3000).set("raft.election_max_ms", 4000);
    let cluster = builder.start().await.unwrap();
    cluster.lead_all(NodeId(1)).await.unwrap();
    let leader = cluster.node(NodeId(1));
    let origin = &cluster.node(NodeId(2)).admin_address();
    let [late, patient] = ["late", "patient"].map(|key| http(&format!("PUT /v1/kv?key={key}"), "value"));
    assert_eq!(status(&cluster, origin, &patient).await, 200);

    pause(leader).await;
    give_up(status(&cluster, origin, &late)).await;
    assert_eq!(tokio::join!(status(&cluster, origin, &patient), resume(leader)).0, 200);
    assert_eq!(status(&cluster, origin, &http("GET /v1/kv?key=late", "")).await, 404);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn jobs_survive_the_pops_that_timed_out_on_a_paused_or_isolated_node() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_proxies()).await;
    let cluster = &redis.cluster;
    let node = redis.cluster.node(NodeId(1));
    for cause in ["paused", "cut_off"] {
        if cause == "paused" {
            pause(node).await
        } else {
            cluster.isolate(node.id())
        }
        for command in ["LPOP jobs\r\n"; 5].into_iter().chain(["SET state running\r\n"]) {
            send_and_leave(open(cluster, &redis.address(1), Protocol::Resp).await, command).await;
        }
        sleep(Duration::from_secs(if cause == "paused" { 20 } else { 7 })).await;
        assert_eq!(pipeline(&mut redis.client(2).await, "RPUSH jobs a b c d e; SET state done").await, "5; OK");
        if cause == "paused" {
            node.resume().unwrap()
        } else {
            cluster.heal()
        }
        redis.wait_serving().await;
        let series = format!(r#"drover_connections_closed_total{{cause="{cause}""#);
        wait_metric(&node.admin_address(), &series, |closed| closed >= 6).await;
        assert_eq!(pipeline(&mut redis.client(1).await, "LPOP jobs 5; GET state").await, "[a, b, c, d, e]; done");
    }
}

/// Repeats a pipeline until `is_done`, and checks every reply. `#` stands for the number of the round.
async fn repeat_until(redis: &Redis, is_done: &AtomicBool, commands: &str, replies: &str) {
    let mut client = redis.client(3).await;
    let mut round = 0_u64;
    while !is_done.load(Ordering::SeqCst) {
        round += 1;
        let [commands, replies] = [commands, replies].map(|template| template.replace('#', &round.to_string()));
        assert_eq!(pipeline(&mut client, &commands).await, replies, "{commands}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn commands_in_flight_outlast_a_pause_and_take_effect_once() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_proxies()).await;
    let cluster = &redis.cluster;
    let node = redis.cluster.node(NodeId(3));
    cluster.lead_all(NodeId(1)).await.unwrap();
    let mut subscriber = redis.client(3).await;
    let mut leaving = redis.client(3).await;
    assert_eq!(text(&mut subscriber, "SUBSCRIBE news").await, "[subscribe, news, 1]");
    let is_done = AtomicBool::new(false);
    let clients = [
        ("GET absent", "nil"),
        ("SET plain #", "OK"),
        ("INCR single", "#"),
        ("INCR first; INCR second; GET first", "#; #; #"),
        ("WATCH multi; MULTI; INCR multi; EXEC", "OK; OK; QUEUED; [#]"),
        ("EVAL return(redis.call('incr',KEYS[1])) 1 forwarded", "#"),
        ("EVAL return(redis.call('incr','undeclared')) 0", "#"),
        ("RPUSH list #; BLPOP list 0", "1; [list, #]"),
        ("SELECT 5; GET absent", "OK; nil"),
        ("SUBSCRIBE brief; UNSUBSCRIBE brief", "[subscribe, brief, 1]; [unsubscribe, brief, 0]"),
    ]
    .map(|(commands, replies)| repeat_until(&redis, &is_done, commands, replies));
    let fault = async {
        sleep(Duration::from_secs(2)).await;
        // An isolated node finishes no command, so each client has one in flight when the pause begins.
        cluster.isolate(node.id());
        sleep(CLIENT_TIMEOUT).await;
        give_up(leaving.call(["INCR", "abandoned"])).await;
        pause(node).await;
        drop(leaving);
        cluster.heal();
        sleep(Duration::from_secs(21)).await;
        is_done.store(true, Ordering::SeqCst);
        node.resume().unwrap();
    };
    tokio::join!(join_all(clients), fault);

    assert_eq!(pipeline(&mut redis.client(3).await, "INCR abandoned; PUBLISH news back").await, "1; 1");
    assert_eq!(show(&timeout(TIMEOUT, subscriber.receive()).await.unwrap().unwrap()), "[message, news, back]");
}

/// Pauses the leader with all its clocks for at least 4 s, overwrites a value meanwhile, and returns what the old leader
/// then answers. It stays cut off, so that no peer tells it of its successor.
async fn get_after_a_pause_with_clocks(builder: ClusterBuilder) -> Option<bytes::Bytes> {
    let cluster = builder.data_groups(1).with_proxies().with_preload().start().await.unwrap();
    let leader = cluster.node(NodeId(1));
    for group in [GroupId::DEFAULT, GroupId(2)] {
        cluster.lead(group, leader.id(), TIMEOUT).await.unwrap();
    }
    let old = cluster.client_of(leader.id()).await.unwrap().with_deadline(TIMEOUT);
    let new = cluster.client_of(NodeId(2)).await.unwrap().with_deadline(TIMEOUT);
    old.put("k", "old").await.unwrap();
    assert_eq!(old.get("k").await.unwrap().unwrap().value, "old");

    pause(leader).await;
    let since = Instant::now();
    cluster.isolate(leader.id());
    new.put("k", "new").await.unwrap();
    sleep(Duration::from_secs(4).saturating_sub(since.elapsed())).await;
    leader.faults().frozen(since.elapsed()).unwrap();
    leader.resume().unwrap();
    let answer = old.with_deadline(Duration::from_secs(2)).get("k").await;

    cluster.heal();
    wait_for_match!("the old leader to learn the new value", TIMEOUT, old.get("k").await,
        Ok(Some(found)) if found.value == "new");
    answer.ok().map(|found| found.unwrap().value)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_paused_with_its_clocks_returns_no_overwritten_value() {
    assert_eq!(get_after_a_pause_with_clocks(Cluster::builder()).await, None);
}

/// Shows that the test above can detect the fault. The lease is long, so that a busy machine does not use it up.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn with_leases_a_leader_that_was_paused_with_its_clocks_returns_an_overwritten_value() {
    let builder = Cluster::builder().set("raft.read_mode", "lease").set("raft.election_max_ms", 3_000);
    assert_eq!(get_after_a_pause_with_clocks(builder).await.unwrap(), "old");
}
