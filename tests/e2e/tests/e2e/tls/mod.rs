//! TLS on real nodes.

mod manual;
mod names;
mod public;
mod revocation;
mod stages;

use std::fs;
use std::time::Duration;

use drover_ca::{Existing, Holder, valid_for};
use drover_testkit::cluster::{Certs, Node, TIMEOUT, http_get, http_get_with};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_tls::Validity;
use drover_types::NodeId;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::cli::Cli;

const DAY: Duration = Duration::from_secs(86_400);

pub async fn metrics(cluster: &Cluster, node: &Node) -> std::io::Result<String> {
    Ok(http_get_with(&cluster.dialer(), &node.admin_address(), "/metrics").await?.body)
}

/// Waits until a command exits with `code` and prints `part`.
async fn shows(cli: &Cli, line: &str, code: i32, part: &str) {
    eventually(line, async || {
        let result = cli.run(line).await;
        let text = result.out + &result.err;
        (result.code == code && text.contains(part)).then_some(()).ok_or(format!("{}: {text}", result.code))
    })
    .await;
}

/// Waits until `health` succeeds without printing `part`.
async fn health_omits(cli: &Cli, part: &str) {
    let poll = async || {
        let health = cli.run("health").await;
        (health.code == 0 && !health.out.contains(part)).then_some(()).ok_or(health.out)
    };
    eventually(&format!("health without {part}"), poll).await;
}

/// The arguments of the first command that `text` advises, of those that start with `drover {start}`.
fn advised<'a>(text: &'a str, start: &str) -> &'a str {
    let mut commands = text.split('`').filter_map(|part| part.strip_prefix("drover "));
    commands.find(|command| command.starts_with(start)).expect(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_found_and_join_over_tls_and_name_the_cause_of_a_refusal() {
    let mut cluster = Cluster::builder().nodes(2).with_tls().prepare_without_ids().unwrap();
    for node in cluster.nodes() {
        node.add_flags(&["--join", &cluster.endpoints().join(",")]);
        node.start().unwrap();
    }
    let cli = Cli::of(&cluster);
    let plain = Cli::plaintext(&cluster);
    shows(&plain, "init", 4, "requires TLS").await;
    shows(&cli, "init", 0, "cluster").await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    shows(&cli, "put k v", 0, "done").await;

    let node = cluster.node(NodeId(1));
    let other = Certs::create(cluster.dir().join("other"));
    for command in ["put k w", "status", "init"] {
        shows(&plain, command, 4, "requires TLS").await;
        shows(&plain, &format!("{command} --certs-dir {}", other.dir().display()), 4, "not signed by a trusted CA")
            .await;
    }
    node.wait_log("requires TLS", TIMEOUT).await.unwrap();
    let refused = http_get(&node.admin_address(), "/metrics").await.unwrap();
    assert!(refused.status == 400 && refused.body.contains("requires TLS"), "{refused:?}");
    let probe = Endpoint::from_shared(format!("http://{}", node.grpc_address())).unwrap().connect_lazy();
    HealthClient::new(probe).check(HealthCheckRequest::default()).await.unwrap();

    let authority = cluster.certs().authority();
    let now = std::time::SystemTime::now();
    authority.issue(&Holder::user("ada").unwrap(), Validity::new(now - 2 * DAY, now - DAY), Existing::Refuse).unwrap();
    shows(&cli, "put k w --user ada", 4, "expired at").await;
    node.wait_log("the client's certificate expired", TIMEOUT).await.unwrap();
    shows(&cli, "get k --user bob", 2, "client.bob.crt cannot be read").await;
    shows(&cli, "get k --token-file /dev/null", 2, "the token is empty").await;
    shows(&plain, "get k --user ada", 2, "needs --certs-dir").await;

    let ending = Validity::new(now - 100 * DAY, now + DAY);
    authority.issue(&Holder::node(&["127.0.0.1"]).unwrap(), ending, Existing::Replace).unwrap();
    shows(&cli, "status", 0, "nodes 1, 2: node.crt expires at").await;
    let by_name = node.grpc_address().replace("127.0.0.1", "localhost");
    shows(&cli, &format!("get k --endpoints {by_name}"), 4, "not valid for the host name localhost").await;

    let stranger = cluster.prepare_node().unwrap();
    let node = cluster.node(NodeId(1));
    let stranger = cluster.node(stranger);
    stranger.add_flags(&["--join", &node.grpc_address(), "--certs-dir", other.dir().to_str().unwrap()]);
    let name = |host| other.authority().issue(&Holder::node(&[host]).unwrap(), valid_for(DAY), Existing::Replace);
    name("db.invalid").unwrap();
    stranger.start().unwrap();
    stranger.wait_log("waiting to join: add the host name", TIMEOUT).await.unwrap();
    name("127.0.0.1").unwrap();
    fs::copy(other.dir().join("node.key"), cluster.certs().dir().join("node.key")).unwrap();
    stranger.wait_log("not signed by a trusted CA", TIMEOUT).await.unwrap();
    shows(&cli, "status", 0, "node.key does not match").await;
    wait_for_match!("the failed reload to be exported", TIMEOUT, metrics(&cluster, node).await,
        Ok(text) if text.contains("drover_tls_reload_failing 1\n"));
    node.restart().unwrap();
    assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_explicit_flag_turns_tls_off() {
    let cluster = Cluster::builder().nodes(1).prepare_without_ids().unwrap();
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    let certs = Certs::create(cluster.dir().join("certs"));
    let address = node.grpc_address();
    let dir = certs.dir().to_str().unwrap();
    // Each is refused before a port opens. The `install` tests start such nodes on a private network.
    let refused: [(&[&str], _); 4] = [
        (&["--listen", "192.0.2.1:1"], "or --insecure"),
        (&["--listen", &address, "--node-admin-listen", "192.0.2.1:1"], "or --insecure"),
        (&["--listen", &address, "--tls-stage", "require"], "needs --certs-dir"),
        (&["--listen", &address, "--insecure", "--certs-dir", dir], "--insecure or --certs-dir"),
    ];
    for (flags, cause) in refused {
        node.set_flags(flags);
        node.start().unwrap();
        assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(2), "{flags:?}");
        node.wait_log(cause, TIMEOUT).await.unwrap();
    }
    certs.authority().issue(&Holder::node(&["db.invalid"]).unwrap(), valid_for(DAY), Existing::Replace).unwrap();
    let started: [(&[&str], _, _); 4] = [
        (
            &["--listen", &address, "--join", &address, "--certs-dir", dir, "--tls-stage", "accept"],
            "",
            "waiting to join",
        ),
        (&["--tls-stage", "require"], "", "requires TLS"),
        (&[], "", "requires TLS"),
        (&["--insecure"], &format!("--certs-dir {dir}"), "speaks plaintext"),
    ];
    for (flags, options, cause) in started {
        node.set_flags(flags);
        node.restart().unwrap();
        shows(&cli, &format!("get k {options}"), 4, cause).await;
    }
    assert!(node.log().contains("stage `accept` does not enforce") && node.log().contains("lacks the host name"));
}
