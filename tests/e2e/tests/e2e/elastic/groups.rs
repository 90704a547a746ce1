//! Groups that an operator creates and removes.

use std::time::Duration;

use drover_client::{GroupId, JobId, NodeId};
use drover_guards::Place;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::load::random_value;
use drover_testkit::wait::eventually;

use super::{ACTOR, QUICK, converged, nodes_of, set_policy};
use crate::cli::Cli;
use crate::registered::all_live;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_takes_over_the_ranges_of_a_removed_one() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let cli = Cli::of(&cluster);
    all_live(&client, 3).await;
    set_policy(&client, QUICK).await;
    client.put("k", "v").await.unwrap();
    let before = client.audit_events(1).await.unwrap();
    for (line, cause) in [
        ("group remove 2", "the last active data group"),
        ("group remove 1", "holds the catalog"),
        ("group remove 9", "no group 9"),
        ("group create --nodes 1,9", "no node 9"),
        ("group create --nodes 1,1", "named twice"),
        ("node decommission 3", "too few nodes"),
        ("balance set replicas 0", "from 1 to 9"),
        ("balance why route 9", "no route 9"),
    ] {
        let refused = cli.run(line).await;
        assert!(refused.err.contains(cause) && refused.err.contains("nothing was changed"), "{line}: {}", refused.err);
        assert_eq!(refused.code, 4, "{line}");
    }
    assert_eq!(client.audit_events(1).await.unwrap(), before);

    assert_eq!(cli.run("group create --nodes 1,2,3").await.out, "group 3 is active\n");
    // This node keeps a route map in which group 2 serves every key.
    let stale = cluster.join().await.unwrap();
    let stale_client = cluster.client_of(stale).await.unwrap().with_deadline(TIMEOUT);
    stale_client.get("k").await.unwrap();
    cluster.node(stale).arm(None, Some(Place::RoutesHeard.into())).unwrap();
    assert_eq!(cli.run("group remove 2").await.out, "group 2 is removed\n");
    eventually("the replicas to be deleted", async || {
        let left = cluster.nodes().iter().find(|node| node.data_dir().join("groups/2").exists());
        left.map_or(Ok(()), |node| Err(node.id()))
    })
    .await;
    assert!(cluster.node(NodeId(1)).data_dir().join("groups/3").exists());
    let mut read = std::pin::pin!(stale_client.get("k"));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut read).await.is_err(), "it waits for newer routes");
    cluster.node(stale).arm(None, None).unwrap();
    assert_eq!(read.await.unwrap().unwrap().value, "v");

    let job = client.job(JobId(1)).await.unwrap().job.unwrap();
    assert_eq!((job.actor.as_str(), job.max_pause_ms), ("drover-planner", 5_000));

    // The configuration still lists group 2.
    cluster.node(NodeId(1)).restart().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let replicas = cluster.node_status(NodeId(1)).await.unwrap().replicas;
    assert_eq!(replicas.iter().map(|replica| replica.group_id).collect::<Vec<_>>(), [1, 3]);
    assert!(cli.text("group list").await.contains("1, 2, 3 [pinned]"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_founder_resumes_after_a_crash_at_each_step_and_its_group_is_removed_if_it_dies() {
    let mut cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap();
    let founder = cluster.join().await.unwrap();
    let founder = cluster.node(founder);
    set_policy(&client, QUICK).await;
    let crash_at = async |place: Place| {
        founder.arm(Some(place.into()), None).unwrap();
        // The planner learns with its next poll that the node is back.
        let create = async || client.create_group(&[founder.id()], ACTOR).await;
        let group = eventually("a new group", create).await;
        founder.wait_crash(place.into(), TIMEOUT).await.unwrap();
        founder.arm(None, None).unwrap();
        group
    };
    for place in [Place::ReplicaAddCleared, Place::ReplicaAddRecorded, Place::ReplicaAddOpened, Place::MembersDiffer] {
        let group = crash_at(place).await;
        founder.start().unwrap();
        let groups =
            converged(&client, "the group to be active", |groups| groups.iter().all(|one| !one.creating)).await;
        assert_eq!(groups.last().map(|last| (last.group_id, nodes_of(last))), Some((group.0, vec![2])));
        founder.wait_ready(TIMEOUT).await.unwrap();
    }

    assert_eq!(crash_at(Place::MembersDiffer).await, GroupId(7));
    set_policy(&client, &[("dead_after", "2s")]).await;
    converged(&client, "the unfounded group to be removed", |groups| groups.len() == 6).await;
    founder.start_and_wait().await.unwrap();
    let deleted = async || (!founder.data_dir().join("groups/7").exists()).then_some(()).ok_or("it exists");
    eventually("the founder to delete its replica", deleted).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_lost_target_of_a_move_can_be_removed_with_its_node() {
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    let client = cluster.client().await.unwrap();
    let cli = Cli::of(&cluster);
    set_policy(&client, &[("mode", "off"), ("dead_after", "2s"), QUICK[0]]).await;
    let lost = cluster.add_node(None).await.unwrap();
    for n in 0..40 {
        client.put(format!("k{n}"), random_value(64 << 10)).await.unwrap();
    }
    let run = async |line: &str| {
        let result = tokio::time::timeout(TIMEOUT, cli.run(line)).await.expect(line);
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    };
    run("group create --nodes 2").await;
    run("route move 1 --to-group 3 --max-rate 64KiB").await;
    cluster.node(lost).kill().unwrap();
    for line in ["job abandon 1", "group remove 3", "node decommission 2", "health"] {
        run(line).await;
    }
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), 40);
}
