//! Nodes join and leave, and replicas are added and removed, while clients write.

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_client::{Client, GroupId, NewNode, NodeId, Reason, ReplicaState};
use drover_guards::CrashPoint;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::ledger::Ledger;
use drover_testkit::load::{Load, lettered_rows};
use drover_testkit::nemesis::{Fault, inject_faults};
use drover_testkit::wait::eventually;
use drover_wire::proto::v1::WatchTopologyRequest;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::status_to_error;
use tokio_util::sync::CancellationToken;

const ACTOR: &str = "test";

/// Waits until the group has no membership change in progress, and returns its voters.
pub async fn stable_voters(client: &Client, group: GroupId) -> Vec<u64> {
    eventually(&format!("the change of group {group} to end"), || async {
        let groups = client.groups().await.map_err(|error| error.to_string())?;
        let info = groups.into_iter().find(|info| info.group_id == group.0).ok_or("it is not listed")?;
        match info.replicas.iter().all(|replica| replica.state() == ReplicaState::Active && replica.votes) {
            true => Ok(info.replicas.iter().map(|replica| replica.node_id).collect()),
            false => Err(format!("{info:?}")),
        }
    })
    .await
}

async fn add(client: &Client, group: GroupId, node: NodeId) {
    client.add_replica(group, node, ACTOR).await.unwrap();
    assert!(stable_voters(client, group).await.contains(&node.0));
}

async fn remove(client: &Client, group: GroupId, nodes: &[NodeId]) {
    client.remove_replicas(group, nodes, ACTOR).await.unwrap();
    let left = stable_voters(client, group).await;
    assert!(nodes.iter().all(|node| !left.contains(&node.0)), "{left:?}");
}

/// Waits until a node has deleted its data for the group.
async fn wait_data_deleted(cluster: &Cluster, node: NodeId, group: GroupId) {
    let path = cluster.node(node).data_dir().join("groups").join(group.to_string());
    eventually(&format!("{} to be removed", path.display()), || async {
        if path.exists() { Err("it still exists") } else { Ok(()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_cluster_grows_from_three_nodes_to_five_and_back_under_traffic() {
    let mut cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let load = Load { rows: lettered_rows(""), on_row: Arc::new(|_, _| {}) };
    let written = Arc::clone(&ledger);
    let ended = stop.clone();
    let loading = tokio::spawn(async move { load.run(vec![client; 8], &written, &ended).await });

    let joined = [cluster.join().await.unwrap(), cluster.join().await.unwrap()];
    assert_eq!(joined, [NodeId(4), NodeId(5)]);
    let admin = cluster.client().await.unwrap();
    for group in cluster.groups() {
        for node in joined {
            add(&admin, group, node).await;
        }
    }
    cluster.assert_replicas_equal().await.unwrap();
    // Remove two of the founding nodes, including any leaders on them.
    let leaving = [NodeId(1), NodeId(2)];
    for group in cluster.groups() {
        remove(&admin, group, &leaving).await;
        for node in leaving {
            wait_data_deleted(&cluster, node, group).await;
        }
    }
    for node in leaving {
        admin.remove_node(node, ACTOR).await.unwrap();
        let status = cluster.node(node).wait_exit(TIMEOUT).await.unwrap();
        assert!(!status.success());
        let log = cluster.node(node).log();
        assert!(log.contains("was removed from the cluster"), "{log}");
    }
    // The remaining nodes keep accepting writes.
    let before = ledger.tally().0;
    eventually("further rows", || async { if ledger.tally().0 > before + 100 { Ok(()) } else { Err("not yet") } })
        .await;
    stop.cancel();
    loading.await.unwrap();
    let (acknowledged, refused, unknown) = ledger.tally();
    assert!(acknowledged > 500, "only {acknowledged} writes");
    assert_eq!((refused, unknown), (0, 0));
    ledger.audit(&cluster.all_rows(NodeId(3)).await.unwrap()).assert_clean();
    cluster.assert_replicas_equal().await.unwrap();
    for group in cluster.groups() {
        assert_eq!(stable_voters(&admin, group).await, [3, 4, 5]);
    }
    // The data survives a full restart.
    cluster.kill_all().unwrap();
    for node in [3, 4, 5].map(NodeId) {
        cluster.node(node).start().unwrap();
    }
    cluster.wait_ready(TIMEOUT).await.unwrap();
    ledger.audit(&cluster.all_rows(NodeId(5)).await.unwrap()).assert_clean();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_is_replaced_without_data_loss() {
    let mut cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let load = Load { rows: lettered_rows("").take(300), on_row: Arc::new(|_, _| {}) };
    load.run(vec![client.clone(); 4], &ledger, &CancellationToken::new()).await;
    cluster.node(NodeId(3)).kill().unwrap();
    std::fs::remove_dir_all(cluster.node(NodeId(3)).data_dir()).unwrap();

    let new = cluster.join().await.unwrap();
    for group in cluster.groups() {
        add(&client, group, new).await;
        remove(&client, group, &[NodeId(3)]).await;
        assert_eq!(stable_voters(&client, group).await, [1, 2, 4]);
    }
    client.remove_node(NodeId(3), ACTOR).await.unwrap();
    ledger.audit(&cluster.all_rows(new).await.unwrap()).assert_clean();
    cluster.assert_replicas_equal().await.unwrap();
    // The removed node's id cannot be reused.
    cluster.node(NodeId(3)).start().unwrap();
    assert!(!cluster.node(NodeId(3)).wait_exit(TIMEOUT).await.unwrap().success());
    // The groups survive the loss of another node, so the new one votes.
    cluster.node(NodeId(1)).kill().unwrap();
    client.put("zz", "v").await.unwrap();
}

/// Asserts a definite refusal with this reason and a message that contains `part`.
async fn assert_refused<T: std::fmt::Debug>(
    call: impl Future<Output = Result<T, drover_client::Error>>,
    reason: Reason,
    part: &str,
) {
    let error = call.await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (reason, false), "{error}");
    assert!(error.to_string().contains(part), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_membership_changes_are_refused() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let new = cluster.join().await.unwrap();
    let group = GroupId(2);
    let n = NodeId;
    let before = client.groups().await.unwrap();
    let failed = Reason::FailedPrecondition;
    assert_refused(client.remove_replicas(group, &[n(1), n(2)], ACTOR), failed, "a majority").await;
    assert_refused(client.remove_replicas(group, &[n(1), n(2), n(3)], ACTOR), failed, "no replica left").await;
    assert_refused(client.remove_replicas(group, &[], ACTOR), Reason::InvalidArgument, "no nodes were specified").await;
    assert_refused(client.remove_replicas(group, &[new], ACTOR), failed, "holds no replica").await;
    assert_refused(client.remove_replicas(group, &[n(9)], ACTOR), failed, "holds no replica").await;
    assert_refused(client.remove_replicas(GroupId(9), &[n(1)], ACTOR), Reason::UnknownGroup, "no group 9").await;
    assert_refused(client.add_replica(GroupId(9), new, ACTOR), Reason::UnknownGroup, "no group 9").await;
    assert_refused(client.add_replica(group, n(9), ACTOR), Reason::UnknownNode, "no node 9").await;
    assert_refused(client.add_replica(group, n(1), ACTOR), failed, "already holds").await;
    client.drain_node(new, true, ACTOR).await.unwrap();
    assert_refused(client.add_replica(group, new, ACTOR), failed, "draining").await;
    client.drain_node(new, false, ACTOR).await.unwrap();
    let stray = |capabilities| NewNode {
        store: [9; 16],
        grpc_address: "127.0.0.1:1".to_owned(),
        admin_address: String::new(),
        version: (env!("CARGO_PKG_VERSION_MAJOR").parse().unwrap(), env!("CARGO_PKG_VERSION_MINOR").parse().unwrap()),
        capabilities,
    };
    let huge = vec!["x".repeat(10 << 20)];
    assert_refused(client.register_node(&stray(huge), ACTOR), Reason::InvalidArgument, "64 are allowed").await;
    let taken = NewNode { grpc_address: cluster.node(n(1)).grpc_address(), ..stray(Vec::new()) };
    assert_refused(client.register_node(&taken, ACTOR), Reason::WrongNode, "is the address of node 1").await;
    let old = NewNode { version: (0, 0), ..stray(Vec::new()) };
    assert_refused(client.register_node(&old, ACTOR), failed, "Upgrade the node").await;
    assert_eq!(client.groups().await.unwrap(), before);
    assert_eq!(client.nodes().await.unwrap().len(), 4);

    // Cancelling a replica that cannot catch up leaves no data behind.
    cluster.node(new).stop().unwrap();
    client.add_replica(group, new, ACTOR).await.unwrap();
    assert_refused(client.add_replica(group, new, ACTOR), failed, "already holds").await;
    assert_refused(client.remove_replicas(group, &[n(1)], ACTOR), failed, "node 4 is joining").await;
    client.put("k", "v").await.unwrap();
    remove(&client, group, &[new]).await;
    cluster.node(new).resume().unwrap();
    wait_data_deleted(&cluster, new, group).await;
    // The node can be added again, as a new replica.
    add(&client, group, new).await;
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_with_a_used_id_or_the_wrong_cluster_is_refused() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let foreign = Cluster::builder().nodes(1).data_groups(1).prepare().unwrap();
    let node = foreign.node(NodeId(1));
    let original: toml::Table = std::fs::read_to_string(node.config_path()).unwrap().parse().unwrap();
    let text = std::fs::read_to_string(cluster.node(NodeId(1)).config_path()).unwrap();
    let theirs = text.parse::<toml::Table>().unwrap()["cluster"]["id"].as_str().unwrap().to_owned();
    let join = |cluster_id: &str| {
        let mut table = original.clone();
        table.remove("bootstrap");
        let joined = table["cluster"].as_table_mut().unwrap();
        joined.insert("id".to_owned(), cluster_id.into());
        joined.insert("join".to_owned(), cluster.endpoints().join(",").into());
        std::fs::write(node.config_path(), table.to_string()).unwrap();
    };
    let assert_exits_with = async |part: &str| {
        let from = node.log().len();
        node.start().unwrap();
        assert!(!node.wait_exit(TIMEOUT).await.unwrap().success());
        let log = node.log()[from..].to_owned();
        assert!(log.contains(part), "{log}");
    };
    let ours = original["cluster"]["id"].as_str().unwrap().to_owned();
    join(&ours);
    assert_exits_with("WRONG_CLUSTER").await;
    // The cluster must not send its topology to a node of another cluster, which would then delete its own replicas.
    let address = format!("http://{}", cluster.node(NodeId(1)).grpc_address());
    let mut client = ClusterClient::connect(address).await.unwrap();
    let request = WatchTopologyRequest { cluster_id: ours.clone(), ..Default::default() };
    let refused = client.watch_topology(request).await.unwrap_err();
    assert_eq!(status_to_error(&refused).reason, Reason::WrongCluster);
    // The data directory now belongs to the node's own cluster.
    join(&theirs);
    assert_exits_with("it belongs to cluster").await;
    std::fs::remove_dir_all(node.data_dir()).unwrap();
    // Try a new directory with a node id that is in use.
    assert_exits_with("must join under a new id").await;
    assert_eq!(cluster.client().await.unwrap().nodes().await.unwrap().len(), 3);
}

/// Adds and removes replicas of each group in turn until `stop` is cancelled. Returns the number of accepted changes.
async fn keep_changing(client: &Client, groups: &[GroupId], nodes: u64, stop: &CancellationToken) -> usize {
    let mut changes = 0;
    for round in 0.. {
        let group = groups[round % groups.len()];
        let members = stable_voters(client, group).await;
        let absent = (1..=nodes).find(|node| !members.contains(node));
        // The catalog may have no leader, or a live node may briefly count as down. The next round retries, and
        // accepted changes proceed regardless.
        let decided = match absent {
            Some(node) => client.add_replica(group, NodeId(node), ACTOR).await,
            None => {
                client.remove_replicas(group, &[NodeId(members[round / groups.len() % members.len()])], ACTOR).await
            }
        };
        match decided {
            Ok(_) => changes += 1,
            Err(error) => {
                let known =
                    [Reason::FailedPrecondition, Reason::TimeoutIndefinite, Reason::Timeout, Reason::Unavailable];
                assert!(known.contains(&error.reason), "{error}");
            }
        }
        if stop.is_cancelled() {
            return changes;
        }
    }
    unreachable!("the loop is infinite")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn membership_changes_under_node_kills_lose_no_data() {
    // Keep logs short, so that new and lagging replicas need snapshots.
    let builder = Cluster::builder().data_groups(2).set("raft.log_retention_entries", 50);
    let builder = builder.set("raft.snapshot_entries", 200).set("raft.purge_batch_entries", 1);
    let mut cluster = builder.set("storage.flush_interval_ms", 300).start().await.unwrap();
    cluster.join().await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let admin = cluster.client().await.unwrap();
    let load = Load { rows: lettered_rows(""), on_row: Arc::new(|_, _| {}) };
    let clients = vec![cluster.client().await.unwrap(); 8];
    let groups = cluster.groups();
    let faults =
        [Fault::KillAny, Fault::KillLeader, Fault::KillAny, Fault::KillLeader, Fault::StopLeader, Fault::KillAny];
    let nemesis = async {
        let injected = inject_faults(&cluster, &groups, &faults, 7, 300, || ledger.tally().0).await;
        stop.cancel();
        injected.unwrap();
    };
    let (_, (), changes) =
        tokio::join!(load.run(clients, &ledger, &stop), nemesis, keep_changing(&admin, &groups, 4, &stop));
    cluster.wait_ready(TIMEOUT).await.unwrap();
    assert!(changes > 6, "only {changes} changes");
    for group in cluster.groups() {
        stable_voters(&admin, group).await;
    }
    cluster.audit(&ledger).await.unwrap();
}

/// A node hangs while its replica is removed and added again. When it resumes, it still has the old replica with a
/// usable log. That replica must not act as the new one, because the node is about to delete it.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_replica_on_a_hung_node_does_not_act_as_its_successor() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let group = GroupId(2);
    let new = cluster.join().await.unwrap();
    add(&client, group, new).await;
    client.put("k", "v").await.unwrap();
    cluster.node(new).stop().unwrap();
    remove(&client, group, &[new]).await;
    client.add_replica(group, new, ACTOR).await.unwrap();
    client.put("k", "w").await.unwrap();
    cluster.node(new).resume().unwrap();
    assert_eq!(stable_voters(&client, group).await, [1, 2, 3, 4]);
    cluster.assert_replicas_equal().await.unwrap();
    let status = cluster.node_status(new).await.unwrap();
    let replica = status.replicas.iter().find(|replica| replica.group_id == group.0).unwrap();
    assert_eq!(replica.error, "");
    let log = cluster.node(new).log();
    assert!(log.contains("removing the local replica") && !log.contains("a replica is lost"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_rejoins_after_all_its_configured_peers_are_gone() {
    let mut cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let first = NodeId(1);
    let second = cluster.join().await.unwrap();
    // The third node has no replicas, and its configuration names only the first node.
    let third = cluster.join().await.unwrap();
    let path = cluster.node(third).config_path().to_owned();
    let mut table: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
    let only_first = cluster.node(first).grpc_address();
    table["cluster"].as_table_mut().unwrap().insert("join".to_owned(), only_first.into());
    std::fs::write(&path, table.to_string()).unwrap();
    let client = cluster.client().await.unwrap();
    client.put("k", "v").await.unwrap();
    for group in cluster.groups() {
        add(&client, group, second).await;
        remove(&client, group, &[first]).await;
    }
    client.remove_node(first, ACTOR).await.unwrap();
    cluster.node(first).wait_exit(TIMEOUT).await.unwrap();
    cluster.node(third).restart().unwrap();
    cluster.node(third).wait_ready(TIMEOUT).await.unwrap();
    assert_eq!(cluster.client_of(third).await.unwrap().get("k").await.unwrap().unwrap().value, "v");
}

/// The only founder of a grown cluster loses its disk. With an empty directory and its old configuration, it could
/// found the cluster again on its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_founder_whose_disk_was_wiped_does_not_found_a_second_cluster() {
    let mut cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let founder = NodeId(1);
    let second = cluster.join().await.unwrap();
    let third = cluster.join().await.unwrap();
    let client = cluster.client().await.unwrap();
    for group in cluster.groups() {
        add(&client, group, second).await;
        add(&client, group, third).await;
    }
    client.put("k", "v").await.unwrap();
    let wiped = cluster.node(founder);
    wiped.kill().unwrap();
    std::fs::remove_dir_all(wiped.data_dir()).unwrap();
    wiped.start().unwrap();
    assert!(!wiped.wait_exit(TIMEOUT).await.unwrap().success());
    let log = wiped.log();
    assert!(log.contains("it must join under a new id"), "{log}");
    assert!(!log[log.rfind("new_directory=true").unwrap()..].contains("leads the group"), "{log}");
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_removed_while_its_node_was_down_is_deleted_after_restart() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let new = cluster.join().await.unwrap();
    for group in cluster.groups() {
        add(&client, group, new).await;
    }
    cluster.node(new).kill().unwrap();
    for group in cluster.groups() {
        remove(&client, group, &[new]).await;
    }
    cluster.node(new).start().unwrap();
    for group in cluster.groups() {
        wait_data_deleted(&cluster, new, group).await;
    }
    cluster.node(new).wait_ready(TIMEOUT).await.unwrap();
    let log = cluster.node(new).log();
    assert!(!log.contains("cannot remove the replica yet"), "{log}");
    // Add the node again, with new replicas.
    for group in cluster.groups() {
        add(&client, group, new).await;
    }
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn replica_changes_survive_a_crash_at_each_step() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let group = GroupId(2);
    let new = cluster.join().await.unwrap();
    let crashes = |point| {
        let node = cluster.node(new);
        node.crash_at(point);
        node.kill().unwrap();
        node.start().unwrap();
        node.wait_ready(TIMEOUT)
    };
    let ended = async |point: &str| {
        let node = cluster.node(new);
        node.wait_crash(point.parse().unwrap(), TIMEOUT).await.unwrap();
        node.crash_at(None);
        node.start_and_wait().await.unwrap();
    };
    let adding = ["replica.clear.store", "replica.add.cleared", "replica.add.recorded", "replica.add.opened"];
    let removing =
        ["replica.remove.recorded", "replica.clear.store", "replica.remove.cleared", "replica.remove.recorded"];
    // `txn_crashes.rs` and `move_crashes.rs` cover the other points.
    let places: BTreeSet<String> = CrashPoint::all().map(|point| point.to_string()).collect();
    let places = places.iter().filter(|point| point.starts_with("replica.")).map(String::as_str);
    assert_eq!(adding.into_iter().chain(removing).collect::<BTreeSet<_>>(), places.collect());
    for (round, (adding, removing)) in adding.into_iter().zip(removing).enumerate() {
        client.put(format!("k{round}"), "v").await.unwrap();
        crashes(Some(adding)).await.unwrap();
        client.add_replica(group, new, ACTOR).await.unwrap();
        ended(adding).await;
        assert_eq!(stable_voters(&client, group).await, [1, 2, 3, 4], "{adding}");
        cluster.assert_replicas_equal().await.unwrap();

        crashes(Some(removing)).await.unwrap();
        client.remove_replicas(group, &[new], ACTOR).await.unwrap();
        ended(removing).await;
        assert_eq!(stable_voters(&client, group).await, [1, 2, 3], "{removing}");
        wait_data_deleted(&cluster, new, group).await;
    }
    cluster.assert_replicas_equal().await.unwrap();
}

/// The founders' configuration still lists them as replicas of every group, with the original routes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn founders_restart_from_the_catalog_after_leaving_the_default_group() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let joined = [cluster.join().await.unwrap(), cluster.join().await.unwrap(), cluster.join().await.unwrap()];
    for node in joined {
        add(&client, GroupId::DEFAULT, node).await;
    }
    remove(&client, GroupId::DEFAULT, &[NodeId(1)]).await;
    remove(&client, GroupId::DEFAULT, &[NodeId(2), NodeId(3)]).await;
    let routes = client.routes().await.unwrap();
    let last = routes.routes.last().unwrap();
    let version = routes.version;
    let route = drover_client::RouteId(last.route_id);
    client.split_route(version, route, [&last.start[..], b"zz"].concat(), ACTOR).await.unwrap();
    client.put("k", "v").await.unwrap();

    cluster.kill_all().unwrap();
    // Start the founders first, since they might assume that no cluster exists yet.
    for node in cluster.node_ids() {
        cluster.node(node).start().unwrap();
    }
    cluster.wait_ready(TIMEOUT).await.unwrap();
    for node in cluster.node_ids() {
        let client = cluster.client_of(node).await.unwrap();
        eventually("the routes to be those of the catalog", || async {
            let known = client.routes().await.map_err(|error| error.to_string())?;
            match known.version.0 == version.0 + 1 && known.routes.len() == routes.routes.len() + 1 {
                true => Ok(()),
                false => Err(format!("{known:?}")),
            }
        })
        .await;
        assert_eq!(client.get("k").await.unwrap().unwrap().value, "v", "{node}");
        assert_eq!(stable_voters(&client, GroupId::DEFAULT).await, [4, 5, 6]);
        assert_eq!(stable_voters(&client, GroupId(2)).await, [1, 2, 3]);
    }
    client.put("k", "w").await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_that_restarts_while_the_catalog_has_no_leader_serves_a_running_clients_reads() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let admin = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    admin.set_balance_policy("mode", "off", ACTOR).await.unwrap();
    for node in [NodeId(3), NodeId(2)] {
        remove(&admin, GroupId(2), &[node]).await;
    }
    eventually("a history id", async || admin.history().await.unwrap().id.ok_or("none yet")).await;
    // A client that connects now names that history in every call.
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    client.put("k", "v").await.unwrap();
    cluster.wait_caught_up(GroupId::DEFAULT, TIMEOUT).await.unwrap();

    cluster.node(NodeId(1)).terminate(TIMEOUT).await.unwrap();
    cluster.kill_all().unwrap();
    cluster.node(NodeId(1)).start().unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
}
