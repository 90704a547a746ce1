//! Nodes without configured ids: founding alone, joining, and `drover init`.

use std::collections::BTreeSet;

use drover_client::{Client, ClientBuilder, ClusterId, GroupId, NodeId, Reason, ReplicaState};
use drover_guards::Place;
use drover_testkit::cluster::{Node, NodeState, TIMEOUT, drover_binary, http_get};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use serde_json::{Value, json};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

const FIRST: NodeId = NodeId(1);
const OTHER_CLUSTER: ClusterId = ClusterId([7; 16]);

/// The label is too long for DNS, so the lookup fails without a query.
fn unresolvable() -> String {
    format!("{}.invalid:7400", "x".repeat(64))
}

fn builder(node: &Node) -> ClientBuilder {
    Client::builder().endpoints([node.grpc_address()]).only_these_endpoints().deadline(TIMEOUT)
}

async fn client(node: &Node) -> Client {
    eventually("a connection", async || builder(node).connect().await).await
}

async fn cluster_id(node: &Node) -> String {
    client(node).await.status().await.unwrap().cluster_id
}

async fn registered(node: &Node) -> Vec<u64> {
    client(node).await.nodes().await.unwrap().iter().map(|node| node.node_id).collect()
}

async fn assert_has_value(node: &Node) {
    assert_eq!(client(node).await.get("k").await.unwrap().unwrap().value, "v");
}

/// Runs a command against one node, and returns its exit code and JSON output.
async fn drover(node: &Node, line: &str) -> (i32, Value) {
    let mut command = tokio::process::Command::new(drover_binary().unwrap());
    command.args(line.split_whitespace()).args(["--json", "--endpoints", &node.grpc_address()]).kill_on_drop(true);
    let output = command.output().await.unwrap();
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap())
}

/// Asserts that a command never succeeds, and retries timeouts until its error contains `part`.
async fn assert_refused(node: &Node, line: &str, part: &str) {
    let refused = async || {
        let (code, output) = drover(node, line).await;
        assert_ne!(code, 0, "{line}: {output}");
        if code == 4 && output.to_string().contains(part) { Ok(()) } else { Err(output) }
    };
    eventually(part, refused).await;
}

async fn assert_exits(node: &Node, code: i32, part: &str) {
    node.restart().unwrap();
    assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(code));
    node.wait_log(part, TIMEOUT).await.unwrap();
}

async fn restart(node: &Node) {
    node.restart().unwrap();
    node.wait_ready(TIMEOUT).await.unwrap();
}

async fn crash(node: &Node, place: Place) {
    let point = drover_guards::CrashPoint::from(place);
    node.crash_at(Some(&point.to_string()));
    node.start().unwrap();
    node.wait_crash(point, TIMEOUT).await.unwrap();
    node.crash_at(None);
}

fn wipe(node: &Node) {
    node.kill().unwrap();
    std::fs::remove_dir_all(node.data_dir()).unwrap();
}

/// Starts three nodes that list each other, each in another order.
fn start_pods() -> Cluster {
    let cluster = Cluster::builder().prepare_without_ids().unwrap();
    let mut join = cluster.endpoints();
    for node in cluster.nodes() {
        join.rotate_left(1);
        node.add_flags(&["--join", &join.join(",")]);
        node.start().unwrap();
    }
    cluster
}

fn by_address(cluster: &Cluster) -> [&Node; 3] {
    let mut nodes: Vec<&Node> = cluster.nodes().iter().collect();
    nodes.sort_by_key(|node| node.grpc_address());
    nodes.try_into().unwrap()
}

/// Puts every group on exactly these nodes. The planner may make the same changes concurrently.
async fn place_replicas(client: &Client, nodes: &[u64]) {
    let wanted = BTreeSet::from_iter(nodes.iter().copied());
    let placed = async || -> Result<(), Box<dyn std::error::Error>> {
        for group in client.groups().await? {
            let id = GroupId(group.group_id);
            let held = group.replicas.iter().map(|it| it.node_id).collect();
            let is_settled = group.replicas.iter().all(|replica| replica.state() == ReplicaState::Active);
            match (wanted.difference(&held).next(), held.difference(&wanted).next()) {
                _ if !is_settled => {}
                (Some(&node), _) => drop(client.add_replica(id, NodeId(node), "test").await?),
                (None, Some(&node)) => drop(client.remove_replicas(id, &[NodeId(node)], "test").await?),
                (None, None) => continue,
            }
            return Err(format!("{group:?}").into());
        }
        Ok(())
    };
    eventually("the replicas to move", placed).await;
}

#[tokio::test]
async fn a_first_put_waits_for_the_founding_or_names_its_mistake() {
    let cluster = Cluster::builder().nodes(1).prepare_without_ids().unwrap();
    let node = &cluster.nodes()[0];
    assert_refused(node, "put k v", "name a running node in --endpoints").await;
    node.start().unwrap();
    node.wait_log("about to found", TIMEOUT).await.unwrap();
    let (code, output) = drover(node, "put k v --timeout 90s").await;
    assert_eq!(code, 0, "{output}");

    wait_for_match!("advice on the port", TIMEOUT, Client::connect([node.admin_address()]).await.unwrap_err(),
        error if error.message.contains("HTTP port, use its gRPC port"));
}

#[tokio::test]
async fn a_cluster_grows_from_one_node_and_restarts_from_its_directories() {
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    client(cluster.node(FIRST)).await.put("k", "v").await.unwrap();
    let second = cluster.add_node(Some("rack-2")).await.unwrap();
    let founder = cluster.node(FIRST);
    let joiner = cluster.node(second);
    let id = cluster_id(founder).await;
    assert!(founder.log().lines().any(|line| line.contains("founded a new cluster") && line.contains(&id)));
    let compat = client(founder).await.compat(drover_client::CompatAction::Show, "test").await.unwrap();
    assert!(compat.cluster_version.is_some_and(|version| (version.major, version.minor) >= (0, 3)));

    cluster.kill_all().unwrap();
    joiner.set_flags(&["--expect-cluster", &OTHER_CLUSTER.to_string()]);
    assert_exits(joiner, 5, &format!("this node belongs to cluster {id}")).await;
    joiner.set_flags(&[]);
    cluster.start_all(TIMEOUT).await.unwrap();
    assert_has_value(joiner).await;
    assert_eq!(registered(joiner).await, [1, 2]);
    assert_eq!(cluster.node_status(second).await.unwrap().zone, "rack-2");

    let repeated = drover(joiner, &format!("init --timeout 60s --expect-cluster {id}")).await;
    assert_eq!(repeated, (0, json!({ "cluster_id": id, "created": false })));
    assert_refused(joiner, &format!("kv put k w --expect-cluster {OTHER_CLUSTER}"), "WRONG_CLUSTER").await;
    assert_eq!(drover(joiner, "status --expect-cluster 12").await.0, 2);
}

#[tokio::test]
async fn a_node_sizes_its_unset_budgets_for_its_memory_and_remembers_it() {
    let cluster = Cluster::builder().nodes(1).prepare_without_ids().unwrap();
    let node = &cluster.nodes()[0];
    node.add_flags(&["--memory", "512MiB", "--storage-write-buffer-bytes", "8MiB"]);
    for buffers in [8 << 20, 32 << 20] {
        restart(node).await;
        let settings = client(node).await.diagnostics().await.unwrap().remove(0).settings;
        let expected = format!("storage.block_cache_bytes = {}\nstorage.write_buffer_bytes = {buffers}\n", 64 << 20);
        assert!(settings.contains(&expected), "{settings}");
        assert_eq!(cluster.node_status(FIRST).await.unwrap().resources.unwrap().replica_limit, 32);
        node.set_flags(&[]);
    }
}

#[tokio::test]
async fn data_alone_repeats_the_last_start_with_or_without_ids() {
    for has_ids in [false, true] {
        let layout = Cluster::builder().nodes(1).data_groups(1).set("storage.gc_retention_ms", "7d");
        let cluster = if has_ids { layout.prepare() } else { layout.prepare_without_ids() }.unwrap();
        let node = cluster.node(FIRST);
        let audit_file = cluster.dir().join("audit.jsonl");
        node.add_flags(&["--log-audit-file", audit_file.to_str().unwrap(), "--log-format", "json"]);
        restart(node).await;
        client(node).await.put("k", "v").await.unwrap();
        let nodes = node.data_dir().join("nodes");
        eventually("the node list", async || nodes.exists().then_some(()).ok_or("missing")).await;
        node.kill().unwrap();
        std::fs::remove_file(&audit_file).unwrap();

        let server = || {
            let mut command = tokio::process::Command::new(drover_binary().unwrap());
            command.args(["server", "--data"]).arg(node.data_dir()).kill_on_drop(true);
            command
        };
        // A start that fails leaves no setting behind.
        let failed = server().args(["--log-audit-file", "/dev/null/audit"]).output().await.unwrap();
        assert_eq!(failed.status.code(), Some(5), "{failed:?}");
        let log = cluster.dir().join("second.log");
        let mut second = server().stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
        assert_has_value(node).await;
        let settings = client(node).await.diagnostics().await.unwrap().remove(0).settings;
        assert!(settings.contains("storage.gc_retention_ms = 604800000\n"), "{settings}");
        assert!(audit_file.exists() && std::fs::read_to_string(&log).unwrap().starts_with('{'));
        second.kill().await.unwrap();

        node.set_flags(&["--listen", &node.grpc_address(), "--node-admin-listen", &node.admin_address()]);
        node.start().unwrap();
        node.wait_log("the last start had log.audit_file", TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn crashes_while_founding_and_joining_leak_no_ids() {
    let cluster = Cluster::builder().nodes(2).prepare_without_ids().unwrap();
    let [founder, joiner] = cluster.nodes() else { panic!("there are two nodes") };
    for place in [Place::StartClaimed, Place::LogWritten, Place::LogVoted, Place::ApplyBegun] {
        crash(founder, place).await;
    }
    restart(founder).await;

    joiner.add_flags(&["--join", &[unresolvable(), joiner.grpc_address(), founder.grpc_address()].join(",")]);
    crash(joiner, Place::StartDecided).await;
    assert_eq!(registered(founder).await, [1, 2]);
    // It must resume the join, although a new directory would found a cluster with these flags.
    joiner.set_flags(&[]);
    crash(joiner, Place::StartClaimed).await;
    restart(joiner).await;
    assert_eq!(registered(joiner).await, [1, 2]);
    assert_eq!(cluster.node_status(joiner.id()).await.unwrap().node_id, 2);
    client(joiner).await.put("k", "v").await.unwrap();
    assert_has_value(founder).await;
}

#[tokio::test]
async fn racing_inits_and_a_wiped_first_pod_yield_one_cluster() {
    let cluster = start_pods();
    let pods @ [first, second, third] = by_address(&cluster);
    let results = futures::future::join_all(pods.map(|pod| drover(pod, "init --timeout 60s"))).await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let id = cluster_id(first).await;
    assert!(results.iter().all(|(code, result)| *code == 0 && result["cluster_id"] == id), "{results:?}");
    assert_eq!(results.iter().filter(|(_, result)| result["created"] == true).count(), 1, "{results:?}");
    assert_eq!(registered(third).await, [1, 2, 3]);

    second.kill().unwrap();
    third.kill().unwrap();
    wipe(first);
    first.start().unwrap();
    first.wait_log("does not respond", TIMEOUT).await.unwrap();
    assert_refused(first, "init --timeout 2s", "no cluster was founded").await;
    third.start().unwrap();
    assert_eq!(drover(first, "init --timeout 60s").await, (0, json!({ "cluster_id": id, "created": false })));
    assert_eq!(pods.map(|pod| pod.log().matches("founded a new cluster").count()), [1, 0, 0]);
}

#[tokio::test]
async fn a_waiting_node_says_why_and_stops_cleanly() {
    let cluster = Cluster::builder().nodes(2).prepare_without_ids().unwrap();
    let [lone, joiner] = cluster.nodes() else { panic!("there are two nodes") };
    lone.add_flags(&["--advertise", &unresolvable()]);
    joiner.add_flags(&["--join", &unresolvable()]);
    for (node, why) in [(lone, "waiting for `drover init"), (joiner, ".invalid:7400 does not respond")] {
        node.start().unwrap();
        node.wait_log(why, TIMEOUT).await.unwrap();
        let admin = node.admin_address();
        let get = async |path| eventually(path, async || http_get(&admin, path).await).await;
        let alive = get("/healthz").await;
        let ready = get("/readyz").await;
        assert_eq!((alive.status, ready.status), (200, 503));
        assert!(ready.body.contains(why), "{}", ready.body);
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", node.grpc_address())).unwrap();
        let health = HealthClient::new(endpoint.connect_lazy()).check(HealthCheckRequest::default()).await.unwrap();
        assert_eq!(health.get_ref().status(), ServingStatus::NotServing);
        assert_refused(node, "kv put k v", why).await;
        assert_refused(node, &format!("kv put k v --expect-cluster {OTHER_CLUSTER}"), "WRONG_CLUSTER").await;
    }
    assert!(joiner.terminate(TIMEOUT).await.unwrap().success());
    let refused = builder(lone).expect_cluster(OTHER_CLUSTER).init_cluster().await.unwrap_err();
    assert_eq!(refused.reason, Reason::WrongCluster);
    assert!(builder(lone).init_cluster().await.unwrap().created);
    client(lone).await.put("k", "v").await.unwrap();
}

#[tokio::test]
async fn contradictory_flags_start_nothing() {
    let cluster = Cluster::builder().nodes(1).prepare_without_ids().unwrap();
    let node = cluster.node(FIRST);
    let listen = node.grpc_address();
    let table: [(&[&str], _, _); 4] = [
        (&["--found"], 2, "--found needs node.id"),
        (&["--zone", "a b"], 2, "flag --zone"),
        (&["--node-grpc-listen", &listen], 2, "cannot be used with"),
        (&["--expect-cluster", &OTHER_CLUSTER.to_string()], 5, "no cluster was founded"),
    ];
    for (flags, code, part) in table {
        assert!(!node.data_dir().exists());
        node.set_flags(&[&["--listen", &listen], flags].concat());
        assert_exits(node, code, part).await;
    }
    node.set_flags(&["--join", &unresolvable()]);
    assert_exits(node, 5, "Set --listen").await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_wiped_founder_refuses_clients_once_an_old_peer_calls() {
    const DISPUTED: &str = "to keep the new cluster, run `drover init`";
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    let second = cluster.add_node(None).await.unwrap();
    let founder = cluster.node(FIRST);
    let peer = cluster.node(second);
    peer.wait_log("connected to peer", TIMEOUT).await.unwrap();
    // Until its first heartbeat, the peer would exit when another cluster refuses its registration.
    let through_peer = client(peer).await;
    let has_heartbeat = async || {
        let nodes = through_peer.compat(drover_client::CompatAction::Show, "test").await.map(|compat| compat.nodes);
        let serves = nodes.is_ok_and(|nodes| nodes.iter().all(|node| node.serving_since_unix_ms > 0));
        serves.then_some(()).ok_or("not yet")
    };
    eventually("heartbeats", has_heartbeat).await;
    peer.stop().unwrap();
    wipe(founder);
    restart(founder).await;
    let connected = client(founder).await;
    connected.put("k", "v").await.unwrap();

    peer.resume().unwrap();
    let record = founder.data_dir().join("start.toml");
    let is_saved = async || std::fs::read_to_string(&record).unwrap().contains("disputed").then_some(()).ok_or("no");
    eventually("the dispute", is_saved).await;
    assert!(connected.get("k").await.unwrap_err().message.contains(DISPUTED));
    let shown = drover_testkit::cluster::http_get(&founder.admin_address(), "/v1/status").await.unwrap().body;
    assert!(shown.contains(DISPUTED) && shown.contains("founder_disputed"), "{shown}");
    assert_refused(founder, "health", "founded a new cluster, but another cluster has called it").await;
    founder.add_flags(&["--join", &peer.grpc_address()]);
    // The node starts anyway if the peer is too slow to report its cluster.
    let exits = async || {
        founder.restart().unwrap();
        founder.wait_log("Use an empty directory to join that cluster", TIMEOUT / 6).await
    };
    eventually("the join to be refused", exits).await;
    assert_eq!(founder.wait_exit(TIMEOUT).await.unwrap().code(), Some(5));

    peer.kill().unwrap();
    founder.set_flags(&[]);
    founder.start().unwrap();
    assert_refused(founder, "kv put k w", DISPUTED).await;
    assert!(!builder(founder).init_cluster().await.unwrap().created);
    assert_has_value(founder).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_wiped_founder_does_not_serve_beside_a_running_peer() {
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    let second = cluster.add_node(None).await.unwrap();
    cluster.node(second).wait_log("connected to peer", TIMEOUT).await.unwrap();
    let founder = cluster.node(FIRST);
    wipe(founder);
    founder.start().unwrap();
    // On a slow machine, the peer's call comes after the founding.
    let refuses = async || match (founder.state(), founder.log()) {
        (NodeState::Down, log) if log.contains("no cluster was founded") => Ok(()),
        (_, log) if log.contains("refuses clients") => Ok(()),
        (state, _) => Err(format!("{state:?}")),
    };
    eventually("the founder to refuse", refuses).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_founder_restarts_without_its_replicas_but_not_after_its_removal() {
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    cluster.add_node(None).await.unwrap();
    let third = cluster.add_node(None).await.unwrap();
    let founder = cluster.node(FIRST);
    let operator = client(cluster.node(third)).await;
    operator.put("k", "v").await.unwrap();
    operator.drain_node(FIRST, true, "test").await.unwrap();
    place_replicas(&operator, &[2, 3]).await;
    let entries = || std::fs::read_dir(founder.data_dir().join("groups")).unwrap().flatten();
    let stores = || entries().filter(|entry| entry.path().is_dir()).count();
    eventually("the stores to go", async || if stores() == 0 { Ok(()) } else { Err(stores()) }).await;

    restart(founder).await;
    assert_has_value(founder).await;
    assert_eq!(stores(), 0);
    operator.remove_node(FIRST, "test").await.unwrap();
    assert_exits(founder, 5, "node 1 was removed").await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_wiped_pod_rejoins_at_its_address_as_a_new_node() {
    let cluster = start_pods();
    let [first, second, _] = by_address(&cluster);
    let id = builder(second).init_cluster().await.unwrap().cluster;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let operator = client(second).await;
    operator.put("k", "v").await.unwrap();
    place_replicas(&operator, &[1, 2, 3]).await;

    wipe(first);
    first.start().unwrap();
    first.wait_log("is the address of node 1", TIMEOUT).await.unwrap();
    first.wait_ready(2 * TIMEOUT).await.unwrap();
    assert_eq!(cluster.node_status(first.id()).await.unwrap().node_id, 4);
    assert_eq!(cluster_id(first).await, id.to_string());
    assert_has_value(first).await;
}
