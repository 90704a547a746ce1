//! Runs the commands of docs/operating/recovery.md after two of three data directories are destroyed.

use std::process::{Child, Command};
use std::time::Duration;

use drover_client::{Client, GroupInfo, Interval, NodeId, Reason, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT, drover_binary, spawn};
use drover_testkit::wait::eventually;
use futures::TryStreamExt;

use crate::elastic::converged;

const SURVIVOR: NodeId = NodeId(3);

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A line of the runbook, as typed on the machine of `node`.
fn shell(cluster: &Cluster, node: &Node, line: &str) -> Command {
    let mut bash = Command::new("/bin/bash");
    let survivor = cluster.node(SURVIVOR);
    bash.args(["--norc", "-uc", &format!("exec {line}")]).current_dir(cluster.dir());
    bash.env_clear().env("PATH", drover_binary().unwrap().parent().unwrap());
    bash.envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
    bash.env("DATA", survivor.data_dir()).env("ADDR", survivor.grpc_address());
    bash.env("NEW_DATA", node.data_dir()).env("NEW_ADDR", node.grpc_address());
    bash
}

fn serve(cluster: &Cluster, node: &Node, line: &str) -> Server {
    let mut command = shell(cluster, node, line);
    let log = std::fs::File::create(node.log_path()).unwrap();
    command.stdout(log.try_clone().unwrap()).stderr(log);
    Server(spawn(command).unwrap())
}

/// Returns all output, as an error unless the exit code is `code`.
fn run(cluster: &Cluster, line: &str, code: i32) -> Result<String, String> {
    let output = shell(cluster, cluster.node(SURVIVOR), line).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.code() == Some(code) { Ok(text) } else { Err(format!("{line}: {}: {text}", output.status)) }
}

async fn rows(client: &Client) -> Vec<drover_client::Entry> {
    client.scan(ScanQuery::new(Interval::all())).into_stream().try_collect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_runbook_brings_back_the_data_and_three_equal_replicas() {
    let page = std::fs::read_to_string("../../docs/operating/recovery.md").unwrap();
    let section = page.split("\n## ").find(|section| section.starts_with("Runbook")).unwrap();
    let blocks = section.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    let lines: Vec<&str> = blocks.flat_map(|block| block.trim().lines()).collect();
    let [inspect, plan, apply, start, join, checks @ ..] = &lines[..] else { panic!("{lines:?}") };
    let replicated = |groups: &[GroupInfo]| groups.iter().all(|group| group.replicas.len() == 3);

    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    let old = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    old.set_balance_policy("interval", "200ms", "test").await.unwrap();
    let first = old.put("deleted", "v").await.unwrap();
    for _ in 0..2 {
        cluster.add_node(None).await.unwrap();
    }
    converged(&old, "three replicas", replicated).await;
    let txn = old.begin();
    (0..500).for_each(|n| txn.put(format!("row/{n}"), n.to_string()));
    txn.commit().await.unwrap();
    old.delete("deleted").await.unwrap();
    let last = old.put_ttl("ttl", "v", Duration::from_secs(3600)).await.unwrap();
    let history = old.history().await.unwrap();
    let expected = rows(&old).await;
    let says = |line: &str, code, parts: &[&str]| {
        let text = run(&cluster, line, code).unwrap();
        assert!(parts.iter().all(|part| text.contains(part)), "{line}: {text}");
    };
    says(inspect, 5, &["is in use"]);
    for group in cluster.groups() {
        cluster.wait_caught_up(group, TIMEOUT).await.unwrap();
    }
    // A clean stop, because a follower may apply an entry before its own log has it.
    cluster.node(SURVIVOR).terminate(TIMEOUT).await.unwrap();
    cluster.kill_all().unwrap();
    let lost = &cluster.nodes()[..2];
    lost.iter().for_each(|node| std::fs::remove_dir_all(node.data_dir()).unwrap());

    says("drover recover inspect --data \"$DATA\" -o \"$DATA/identity\"", 5, &["pass another path"]);
    says(inspect, 0, &["inspected node 3"]);
    says(plan, 0, &["damaged", "1 of 3 voters survived", &last.to_string(), "catalog that may be old", "are torn"]);
    says(&apply.replace("--accept-data-loss", ""), 2, &["--accept-data-loss"]);
    says(apply, 0, &["now belongs to cluster"]);
    says(apply, 0, &["nothing was changed"]);
    let mut servers = vec![serve(&cluster, cluster.node(SURVIVOR), start)];
    cluster.node(SURVIVOR).wait_ready(TIMEOUT).await.unwrap();
    servers.extend(lost.iter().map(|node| serve(&cluster, node, join)));

    let client = cluster.client_of(SURVIVOR).await.unwrap().with_deadline(TIMEOUT);
    assert_eq!((expected.len(), rows(&client).await), (501, expected));
    assert_eq!(client.get_at("deleted", first).await.unwrap_err().reason, Reason::SnapshotTooOld);
    let resumed =
        async { client.watch(drover_client::WatchQuery::new(Interval::all()).after(last)).await?.next().await };
    assert_eq!(resumed.await.unwrap_err().reason, Reason::SnapshotTooOld);
    let recovered = client.history().await.unwrap();
    assert!(recovered.continues(&history) && recovered.id != history.id && recovered.ancestors[0].id == history.id);
    assert!(client.put("new", "v").await.unwrap() > last);
    let earlier = drover_client::Idempotency { key: "earlier".into(), ..client.new_idempotency() };
    assert_eq!(client.settle("new", &earlier).await.unwrap_err().reason, Reason::IdempotencyExpired);
    converged(&client, "three replicas again", replicated).await;
    for line in checks {
        eventually(line, async || run(&cluster, line, 0)).await;
    }
    assert!(lost.iter().all(|node| node.log().matches("snapshot installed").count() >= 2));
    assert_eq!(client.nodes().await.unwrap().iter().map(|node| node.node_id).collect::<Vec<_>>(), [3, 4, 5]);
    assert!(client.audit_events(1000).await.unwrap().iter().any(|event| event.action == "recover"));
}
