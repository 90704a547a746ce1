//! The commands of a connection, and the port while its node starts and stops.

use std::time::Duration;

use drover_client::Grant;
use drover_resp::{Client, Reply};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Port, TIMEOUT};
use drover_testkit::wait::eventually;
use drover_tls::Dialer;
use drover_types::NodeId;

use super::bad_input::exchange;
use super::blocking::wait_blocked;
use super::{Redis, Resp, call, dial, show, text};
use crate::admission::wait_metric;
use crate::port::Protocol;

/// Each line has a command, `=>`, and a part of its reply.
async fn expect(client: &mut Client, script: &str) {
    for (command, part) in script.lines().map(|line| line.split_once(" => ").unwrap()) {
        let reply = text(client, command).await;
        assert!(reply.contains(part), "{command}: {reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_library_can_set_up_its_connection_but_is_promised_nothing_that_drover_lacks() {
    let redis = Redis::single().await;
    let mut client = redis.client(1).await;
    let mut other = redis.client(1).await;
    let script = "\
        HELLO 4 => NOPROTO
        HELLO 3 SETNAME => Syntax error in HELLO option 'SETNAME'
        HELLO 3 AUTH default any SETNAME worker => {server: redis, version: 7.0.15, proto: 3
        AUTH secret => without any password configured
        CLIENT SETINFO LIB-NAME test => OK
        CLIENT PAUSE 1 => Drover does not support it
        SELECT 16 => out of range
        SELECT 15 => OK
        CLIENT INFO => flags=N db=15
        CLIENT GETNAME => worker
        RESET => RESET
        CLIENT GETNAME => nil
        CLIENT NO-EVICT ON => OK
        CLIENT TRACKING OFF => OK
        ACL WHOAMI => default
        ACL SETUSER app => use `drover user`
        SLOWLOG GET 0 => []
        SLOWLOG GET -2 => greater than or equal to -1
        CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 10001 => between 0 and 10000
        CONFIG GET slowlog-* => [slowlog-log-slower-than, 100000, slowlog-max-len, 1024]
        LATENCY LATEST => []
        MODULE LIST => []
        MODULE LOAD x => does not support
        CONFIG GET MAXMEMORY* => [maxmemory, 0, maxmemory-policy, noeviction]
        CONFIG SET maxmemory-policy noeviction list-max-ziplist-size 4 => OK
        CONFIG SET maxmemory-policy allkeys-lru => never evicts
        CONFIG SET maxmemory 1gb => never evicts
        CONFIG SET requirepass secret => TLS and tokens
        CONFIG SET notify-keyspace-events KEm => does not support key-miss
        CONFIG SET min-replicas-to-write 2 => does not support
        INFO => maxmemory_policy:noeviction";
    expect(&mut client, script).await;
    assert_eq!(text(&mut client, "WAIT 1 0").await, "0");
    let silenced = b"CLIENT REPLY SKIP\nECHO a\nECHO b\nCLIENT REPLY OFF\nECHO c\nCLIENT REPLY ON\nQUIT\nSET late 1\n";
    assert_eq!(exchange(&redis.address(1), silenced).await, "$1\r\nb\r\n+OK\r\n+OK\r\n");

    let id = text(&mut other, "CLIENT ID").await;
    for command in ["BLPOP list 0", "BLPOP list 0", "SET late 1"] {
        other.send(command.split(' ')).await.unwrap();
    }
    wait_blocked(&mut client, 1).await;
    expect(&mut client, &format!("CLIENT LIST ID {id} => flags=b\nCLIENT UNBLOCK {id} ERROR => 1")).await;
    assert!(show(&other.receive().await.unwrap()).starts_with("UNBLOCKED"));
    wait_blocked(&mut client, 1).await;
    assert_eq!(text(&mut client, &format!("CLIENT KILL ID {id}")).await, "1");
    other.receive().await.unwrap_err();
    assert_eq!(text(&mut client, "GET late").await, "nil");
    let series = r#"drover_protocol_errors_total{code="ERR",method="config",protocol="redis"}"#;
    wait_metric(&redis.cluster.node(NodeId(1)).admin_address(), series, |errors| errors == 6).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_connection_has_little_time_and_memory_until_it_authenticates_and_then_reaches_only_its_user() {
    let builder = Cluster::builder().nodes(1).data_groups(1).with_tls().set("server.handshake_timeout_ms", "8s");
    let redis = Redis::start(builder).await;
    let address = redis.address(1);
    let dialer = redis.cluster.certs().dialer(None);
    let mut idle = dial(&dialer, &address).await;
    let mut silent = dial(&Dialer::default(), &address).await;
    let admin = redis.cluster.client().await.unwrap().with_deadline(TIMEOUT);
    admin.create_role("app", &[Grant::Read("a".into())]).await.unwrap();
    admin.create_user("app", &["app"]).await.unwrap();
    let token = admin.create_token("app", Duration::from_secs(3600)).await.unwrap().token;

    assert!(exchange(&address, format!("AUTH {token}\n").as_bytes()).await.contains("requires TLS"));
    let large = "a".repeat(100_000);
    for refused in [
        "GET a => NOAUTH\nHELLO 3 => NOAUTH\nAUTH wrong => WRONGPASS\nINFO => NOAUTH".to_owned(),
        format!("AUTH root {token} => WRONGPASS\nPING => NOAUTH"),
        format!("AUTH {token} => OK\nRESET => RESET\nECHO {large} => unauthenticated bulk length"),
    ] {
        expect(&mut dial(&dialer, &address).await, &refused).await;
    }
    let mut app = dial(&dialer, &address).await;
    assert_eq!(app.pipeline([["AUTH", &token], ["ECHO", &large]]).await.unwrap(), [Reply::OK, Reply::bulk(large)]);

    let mut root = redis.client(1).await;
    expect(&mut root, "CLIENT LIST => user=app").await;
    assert!(!text(&mut app, "CLIENT LIST").await.contains("user=root"));
    expect(&mut app, "CLIENT KILL USER root => NOPERM\nCONFIG RESETSTAT => NOPERM").await;
    for client in [&mut idle, &mut silent] {
        tokio::time::timeout(TIMEOUT, client.receive()).await.unwrap().unwrap_err();
    }
    assert_eq!(text(&mut root, "CLIENT KILL USER app").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_flag_opens_the_port_on_loopback_and_a_stopping_node_answers_every_command_that_it_ran() {
    let cluster = Cluster::builder().start_alone(None).await.unwrap();
    let port = Port::take().unwrap();
    let node = cluster.node(NodeId(1));
    let address = port.address();
    let dialer = Dialer::default();
    node.kill().unwrap();
    node.set_flags(&["--redis-listen", &format!("0.0.0.0:{}", port.number())]);
    node.start().unwrap();
    assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(2));
    assert!(node.log().contains("beyond loopback"));

    node.set_flags(&["--redis-listen", &address, "--redis-keyspace", "jobs"]);
    let start = async || {
        node.start().unwrap();
        eventually("the port", async || Resp::probe(&dialer, &address).await).await;
        dial(&dialer, &address).await
    };
    let mut client = start().await;
    let mut blocked = dial(&dialer, &address).await;
    cluster.client().await.unwrap().with_deadline(TIMEOUT).keyspace("jobs").await.unwrap();
    blocked.send(["BLPOP", "list", "0"]).await.unwrap();
    wait_blocked(&mut client, 1).await;
    let mut last = call(&mut client, "INCR n").await;
    let counting = async {
        while let Ok(reply) = client.call(["INCR", "n"]).await {
            last = reply;
        }
    };
    assert!(tokio::join!(counting, node.terminate(TIMEOUT)).1.unwrap().success());
    blocked.receive().await.unwrap_err();
    assert_eq!(text(&mut start().await, "GET n").await, show(&last));
}
