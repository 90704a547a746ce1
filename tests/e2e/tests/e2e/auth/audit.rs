//! Audits deletions, settings, denials and failed logins, follows the audit file, and checks who can open the directories.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use drover_aws::client::Client as AwsClient;
use drover_etcdtypes::pb;
use drover_testkit::cluster::ClusterBuilder;
use drover_testkit::wait_for_match;
use drover_tls::Dialer;
use serde_json::{Value, json};

use super::*;
use crate::aws::{create_table, dynamodb, sqs, table};
use crate::cli::Cli;
use crate::port::{wait_all_serving, with_all_ports};
use crate::redis::{Redis, dial, pipeline, text};
use crate::s3::Client as HttpClient;

fn logging_to(path: &Path) -> ClusterBuilder {
    Cluster::builder().nodes(1).data_groups(1).set("log.audit_file", path.to_str().unwrap())
}

fn parse(text: &str) -> Vec<Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Waits for a line with the members of `wanted`, and returns all lines.
async fn wait_line(path: &Path, wanted: Value) -> Vec<Value> {
    let matches = |line: &Value| wanted.as_object().unwrap().iter().all(|(name, value)| line[name] == *value);
    let poll = async || {
        let text = fs::read_to_string(path).unwrap_or_default();
        Some(parse(&text)).filter(|lines| lines.iter().any(matches)).ok_or(text)
    };
    eventually(&wanted.to_string(), poll).await
}

fn numbers(lines: &[Value]) -> Vec<u64> {
    lines.iter().filter_map(|line| line["seq"].as_u64()).collect()
}

/// A well-formed token that no cluster has issued.
fn unknown_token(real: &str, user: &str) -> String {
    format!("{}_{user}", real.rsplit_once('_').unwrap().0)
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_and_failed_logins_of_every_port_reach_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.json");
    let cluster = with_all_ports(logging_to(&path)).with_tls().start_alone(None).await.unwrap();
    wait_all_serving(&cluster).await;
    let node = cluster.node(NodeId(1));
    let root = as_user(&cluster, 1, "root").await;
    root.create_user("ada", &["admin"]).await.unwrap();
    root.create_user("eve", &["monitor"]).await.unwrap();
    let [ada, eve, nobody] = [Some("ada"), Some("eve"), None].map(|user| cluster.certs().dialer(user));

    let aws = AwsClient::new(ada.clone(), &node.aws_address());
    let s3 = HttpClient::new(ada.clone(), &node.s3_address());
    create_table(&aws, table("orders", &[("k", "S")])).await;
    let queue = sqs(&aws, "CreateQueue", json!({"QueueName": "jobs"})).await;
    let orders = json!({"TableName": "orders"});
    s3.put("/files", "").await;
    AwsClient::new(eve, &node.aws_address()).sqs("PurgeQueue", queue.clone()).await.unwrap_err();
    dynamodb(&aws, "DeleteTable", orders.clone()).await;
    sqs(&aws, "PurgeQueue", queue.clone()).await;
    sqs(&aws, "DeleteQueue", queue.clone()).await;
    s3.ok("DELETE", "/files", &[], "").await;
    aws.dynamodb("DeleteTable", orders).await.unwrap_err();
    aws.sqs("DeleteQueue", queue).await.unwrap_err();
    assert_eq!(s3.send("DELETE", "/files", &[], "").await.status, 404);
    let mut redis = dial(&ada, &node.redis_address()).await;
    assert_eq!(pipeline(&mut redis, "SET k v; FLUSHDB; FLUSHALL").await, "OK; OK; OK");
    for _ in 0..2 {
        assert_eq!(text(&mut redis, "CONFIG SET notify-keyspace-events El").await, "OK");
    }
    let mut events = root.audit_events(1000).await.unwrap();
    events.retain(|event| event.actor == "ada" || event.actor == "eve");
    assert_eq!(
        Vec::from_iter(events.iter().map(|event| format!("{} {}", event.action, event.subject))).join(", "),
        "delete-table table orders, purge-queue queue jobs, delete-queue queue jobs, delete-bucket bucket files, \
         flush database 0, flush all databases, config-set notify-keyspace-events \"lE\""
    );
    let to = events[4].details.strip_prefix("requested at ").unwrap();
    assert_eq!(Cli::of(&cluster).run(&format!("revert --keyspace redis --all --to {to} --yes")).await.code, 0);
    assert_eq!(text(&mut redis, "GET k").await, "v");
    wait_line(&path, json!({"actor": "ada", "action": "delete-table", "seq": events[0].seq})).await;

    let token = root.create_token("ada", DAY).await.unwrap().token;
    let bad = unknown_token(&token, "bob");
    let header = format!("Bearer {bad}");
    assert_eq!(outcome(as_bearer(&cluster, 1, &bad).await), "UNAUTHENTICATED");
    aws.with_token(&bad).sqs("ListQueues", json!({})).await.unwrap_err();
    for (address, method, url) in [
        (node.admin_address(), "GET", "/metrics"),
        (node.etcd_address(), "POST", "/v3/lease/leases"),
        (node.s3_address(), "GET", "/"),
    ] {
        let reply =
            HttpClient::new(nobody.clone(), &address).send(method, url, &[("authorization", &header)], "").await;
        assert!(reply.status >= 400, "{reply:?}");
    }
    HttpClient::new(Dialer::default(), &node.s3_address()).send("GET", "/", &[], "").await;
    for arguments in [bad.clone(), format!("{token} {token}")] {
        assert!(text(&mut redis, &format!("AUTH {arguments}")).await.starts_with("WRONGPASS"));
    }
    let by_token = ["grpc", "admin", "etcd", "aws", "redis"].map(|port| (port, "bob"));
    for (port, actor) in by_token.into_iter().chain([("s3", ""), ("tls", ""), ("redis", "ada")]) {
        wait_line(&path, json!({"action": "login-failed", "subject": port, "actor": actor, "address": "127.0.0.1"}))
            .await;
    }
    let leaked = cluster.certs().dialer(Some("eve"));
    Cli::of(&cluster).text(&format!("cert revoke {}/client.eve.crt", cluster.certs().dir().display())).await;
    let is_refused = async || {
        let reply = AwsClient::new(leaked.clone(), &node.aws_address()).sqs("ListQueues", json!({})).await;
        let lines = parse(&fs::read_to_string(&path).unwrap());
        lines
            .iter()
            .any(|line| line["subject"] == "tls" && line["actor"] == "eve")
            .then_some(())
            .ok_or(format!("{reply:?}"))
    };
    eventually("the name of a revoked certificate", is_refused).await;
    assert!(!fs::read_to_string(&path).unwrap().contains(token.rsplit('_').nth(1).unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn range_deletes_safeguards_denials_and_new_certificate_files_leave_events() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.json");
    let cluster = with_all_ports(logging_to(&path)).with_tls().start_alone(None).await.unwrap();
    wait_all_serving(&cluster).await;
    let node = cluster.node(NodeId(1));
    let root = as_user(&cluster, 1, "root").await;
    let cli = Cli::of(&cluster);
    root.create_user("ada", &["admin"]).await.unwrap();
    root.create_user("eve", &["operator"]).await.unwrap();
    let [ada, eve] = ["ada", "eve"].map(|user| cluster.certs().dialer(Some(user)));

    cli.text("put k v").await;
    assert_eq!(cli.run("kv delete-range --all --user ada").await.code, 0);
    let etcd = crate::etcd::dial(&ada, &node.etcd_address());
    let delete = |key: &'static str, end: &'static str| pb::DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: false,
    };
    for key in ["a", "b"] {
        etcd.call(crate::etcd::put(key, "v")).await.unwrap();
    }
    // A single key, an empty range and a branch that does not run leave no event.
    let not_taken = pb::TxnRequest { failure: vec![delete("a", "z").into()], ..Default::default() };
    etcd.call(not_taken).await.unwrap();
    for request in [delete("a", ""), delete("x", "y"), delete("\0", "\0")] {
        etcd.call(request).await.unwrap();
    }

    let aws = AwsClient::new(ada.clone(), &node.aws_address());
    let s3 = HttpClient::new(ada, &node.s3_address());
    let cors = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                </CORSRule></CORSConfiguration>";
    s3.put("/files", "").await;
    s3.ok("PUT", "/files?cors", &[], cors).await;
    for setting in ["tagging", "publicAccessBlock", "ownershipControls"] {
        s3.ok("DELETE", &format!("/files?{setting}"), &[], "").await;
    }
    create_table(&aws, table("orders", &[("k", "S")])).await;
    for is_on in [true, true, false] {
        dynamodb(&aws, "UpdateTable", json!({"TableName": "orders", "DeletionProtectionEnabled": is_on})).await;
    }
    let mut queue = sqs(&aws, "CreateQueue", json!({"QueueName": "jobs"})).await;
    queue["Attributes"] = json!({"MessageRetentionPeriod": "60"});
    sqs(&aws, "SetQueueAttributes", queue).await;

    let mut events = root.audit_events(1000).await.unwrap();
    events.retain(|event| event.actor == "ada");
    assert_eq!(
        Vec::from_iter(events.iter().map(|event| format!("{} {}", event.action, event.subject))),
        [
            r#"delete-range keyspace default: keys from "" to the end"#,
            r#"delete-range keyspace etcd: keys from "\x00" to the end"#,
            "update-bucket bucket files: CORS allows GET from *",
            "update-bucket bucket files: no public access block",
            "update-bucket bucket files: no ownership controls",
            "update-table table orders: deletion protection set",
            "update-table table orders: deletion protection removed",
            "update-queue queue jobs: MessageRetentionPeriod",
        ]
    );
    let to = events[1].details.strip_prefix("requested at ").unwrap();
    assert_eq!(cli.run(&format!("revert --keyspace etcd --all --to {to} --yes --user ada")).await.code, 0);
    assert_eq!(etcd.call(crate::etcd::range_all()).await.unwrap().count, 1);

    for _ in 0..3 {
        assert_eq!(cli.run("user create mallory --role admin --user eve").await.code, 4);
    }
    let add_user = pb::AuthUserAddRequest { name: "mallory".into(), ..Default::default() };
    crate::etcd::dial(&eve, &node.etcd_address()).call(add_user).await.unwrap_err();
    assert_eq!(HttpClient::new(eve, &node.s3_address()).send("PUT", "/files?cors", &[], cors).await.status, 403);
    cli.text("cert cluster-key --overwrite").await;
    cli.text("cert ca --rotate").await;
    // Only the audit log's events have a number.
    let expected = [
        ("revert", "ada", "keyspace etcd: keys from", true),
        ("denied", "eve", "drover.v1.Auth/ChangeUser", true),
        ("denied", "eve", "drover.v1.Auth/ChangeUser", false),
        ("denied", "eve", "manages users", true),
        ("denied", "eve", "in keyspace s3", false),
        ("reload-tls", "node", "node 1: cluster.key is", true),
        ("reload-tls", "node", "node 1: ca.crt has", true),
    ];
    let are_written = async || {
        let text = fs::read_to_string(&path).unwrap();
        let lines = parse(&text);
        let is_written = |(action, actor, part, is_logged): &(&str, &str, &str, bool)| {
            let mut own = lines.iter().filter(|line| line["action"] == *action && line["actor"] == *actor);
            own.any(|line| line["subject"].as_str().unwrap().contains(part) && line["seq"].is_u64() == *is_logged)
        };
        expected.iter().all(is_written).then_some(()).ok_or(text)
    };
    eventually("every event", are_written).await;
    assert_eq!(root.audit_events(1000).await.unwrap().iter().filter(|event| event.actor == "eve").count(), 2);

    std::os::unix::fs::symlink(dir.path(), dir.path().join("link")).unwrap();
    fs::rename(dir.path().join("link"), &path).unwrap();
    wait_file_warning(&cli, true).await;
    fs::remove_file(&path).unwrap();
    wait_file_warning(&cli, false).await;
}

async fn wait_file_warning(cli: &Cli, is_expected: bool) {
    wait_for_match!("the state of the audit file", TIMEOUT, cli.run("health").await.out,
        health if health.contains("node 1: cannot write log.audit_file") == is_expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_file_continues_after_a_rotation_a_failure_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.json");
    let cluster = logging_to(&path).start_alone(None).await.unwrap();
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    let event = async |actor: &str| {
        cli.text(&format!("--actor {actor} compat show")).await;
        wait_line(&path, json!({"actor": actor})).await
    };
    event("a\"\u{202e}b").await;
    let old = dir.path().join("old");
    fs::rename(&path, &old).unwrap();
    fs::create_dir(&path).unwrap();
    cli.text("compat show").await;
    node.wait_log("cannot write log.audit_file", TIMEOUT).await.unwrap();
    fs::remove_dir(&path).unwrap();
    event("rotated").await;
    node.terminate(TIMEOUT).await.unwrap();
    fs::write(&path, fs::read_to_string(&path).unwrap() + "{\"torn").unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    let old = fs::read_to_string(old).unwrap();
    let all = numbers(&[parse(&old), event("restarted").await].concat());
    assert_eq!(all, Vec::from_iter(1..=all.len() as u64));
    assert!(old.contains(r"\u202e"), "{old}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_stuck_collector_stops_no_request_and_learns_what_it_lost() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.json");
    let pipe = dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut redis = Redis::of(logging_to(&path).redis().with_tls().start_alone(None).await.unwrap());
    redis.wait_serving().await;
    let root = as_user(&redis.cluster, 1, "root").await;
    let dialer = redis.cluster.dialer();
    // More events than the catalog keeps, even if the first write took some.
    let flush = async |_| {
        let mut client = dial(&dialer, &redis.address(1)).await;
        for _ in 0..300 {
            assert_eq!(text(&mut client, "FLUSHDB").await, "OK");
        }
    };
    futures::future::join_all((0..32).map(flush)).await;
    assert_eq!(root.audit_events(10_000).await.unwrap()[0].seq, 1, "the other events stay");
    root.create_user("ada", &["monitor"]).await.unwrap();
    let token = root.create_token("ada", DAY).await.unwrap().token;
    let mut client = dial(&dialer, &redis.address(1)).await;
    for user in 0..50 {
        text(&mut client, "AUTH wrong").await;
        text(&mut client, &format!("AUTH {}", unknown_token(&token, &format!("u{user}")))).await;
    }
    wait_file_warning(&Cli::of(&redis.cluster), true).await;
    fs::rename(&path, &pipe).unwrap();
    let first = parse(&fs::read_to_string(pipe).unwrap());
    wait_line(&path, json!({"action": "login-failed", "count": 50})).await;
    wait_line(&path, json!({"action": "gap", "subject": "node", "count": 41})).await;
    let lines = [first, wait_line(&path, json!({"action": "gap", "subject": "cluster"})).await].concat();
    let gaps = lines.iter().filter(|line| line["action"] == "gap" && line["subject"] == "cluster");
    let lost = gaps.map(|gap| gap["count"].as_u64().unwrap()).sum::<u64>();
    let all = numbers(&lines);
    assert_eq!(lost + all.len() as u64, all[all.len() - 1]);

    // A new node reads the whole log from the leader.
    redis.cluster.add_node(None).await.unwrap();
    wait_line(&path, json!({"node": 2, "seq": all[all.len() - 4_000]})).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn deletions_make_no_space_for_failed_http_calls() {
    let redis = Redis::of(Cluster::builder().redis().with_tls().start_alone(None).await.unwrap());
    redis.wait_serving().await;
    let cluster = &redis.cluster;
    let address = redis.cluster.node(NodeId(1)).admin_address();
    let root = as_user(cluster, 1, "root").await;
    let anonymous = HttpClient::new(cluster.certs().dialer(None), &address);
    let mut client = dial(&cluster.dialer(), &redis.address(1)).await;
    for _ in 0..30 {
        assert_eq!(anonymous.send("POST", "/_cluster_compat_version/freeze", &[], "").await.status, 401);
        assert_eq!(pipeline(&mut client, &["FLUSHDB"; 10].join(";")).await, ["OK"; 10].join("; "));
        tokio::time::sleep(Duration::from_millis(1100)).await;
    }
    let failures =
        root.audit_events(1000).await.unwrap().iter().filter(|event| event.action == "freeze-failed").count();
    assert!((1..=20).contains(&failures), "{failures}");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_directories_are_closed_to_other_users_and_an_open_one_gets_a_warning() {
    const WARNING: &str = "other users have access";
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let open = |path: &Path| {
        fs::create_dir_all(path).unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    };
    let cluster = Cluster::builder().start_alone(None).await.unwrap();
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    assert_eq!(["", "raftlog", "groups", "snapshots"].map(|name| mode(&node.data_dir().join(name))), [0o700; 4]);
    let back_up = async |path: &Path| {
        let result = cli.run(&format!("backup create {}", path.display())).await;
        assert!(!result.err.contains(WARNING), "{}", result.err);
        ["", "catalog", "data"].map(|name| mode(&path.join(name)))
    };
    let [new, empty] = ["new", "empty"].map(|name| cluster.dir().join(name));
    open(&empty);
    assert_eq!(back_up(&new).await[0], 0o700);
    open(&new);
    for path in [&empty, &new] {
        assert_eq!(back_up(path).await, [0o755, 0o700, 0o700]);
    }

    assert!(!node.log().contains(WARNING));
    open(node.data_dir());
    node.restart().unwrap();
    node.wait_log(WARNING, TIMEOUT).await.unwrap();
}
