//! The catalog's records of nodes, groups and versions, and the changes that it refuses.

use drover_client::{Client, CompatAction, CompatOutcome, NodeId, Reason, ReplicaState};
use drover_testkit::Cluster;
use drover_testkit::wait::eventually;

use crate::registered::all_live;

const ACTOR: &str = "test";

#[tokio::test(flavor = "multi_thread")]
async fn nodes_register_and_the_catalog_lists_nodes_groups_and_audit_events() {
    let cluster = Cluster::builder().start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    all_live(&client, 3).await;
    let nodes = client.nodes().await.unwrap();
    for (node, id) in nodes.iter().zip(cluster.node_ids()) {
        assert_eq!((node.node_id, &node.grpc_address), (id.0, &cluster.node(id).grpc_address()));
        assert!(node.version.is_some() && !node.capabilities.is_empty() && !node.draining);
        assert!(node.groups.contains(&1));
    }
    for group in client.groups().await.unwrap() {
        assert_eq!(group.replicas.len(), 3);
        assert!(group.replicas.iter().all(|replica| replica.votes && replica.state() == ReplicaState::Active));
    }

    assert!(client.drain_node(NodeId(2), true, ACTOR).await.unwrap());
    assert!(!client.drain_node(NodeId(2), true, ACTOR).await.unwrap(), "the node is already draining");
    assert!(client.nodes().await.unwrap()[1].draining);
    assert!(client.drain_node(NodeId(2), false, ACTOR).await.unwrap());
    for (node, reason) in [(NodeId(2), Reason::FailedPrecondition), (NodeId(9), Reason::UnknownNode)] {
        let error = client.remove_node(node, ACTOR).await.unwrap_err();
        assert_eq!((error.reason, error.is_unknown()), (reason, false), "{error}");
    }
    assert_eq!(client.drain_node(NodeId(9), true, ACTOR).await.unwrap_err().reason, Reason::UnknownNode);

    let events = client.audit_events(100).await.unwrap();
    assert!(events.windows(2).all(|pair| pair[0].seq + 1 == pair[1].seq));
    assert_eq!(events.iter().filter(|event| event.actor == ACTOR).count(), 3, "{events:?}");
    assert!(events.iter().any(|event| event.actor == "bootstrap"), "{events:?}");
    assert_eq!(client.audit_events(1).await.unwrap(), events[events.len() - 1..]);
    assert_eq!(client.nodes().await.unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn freezing_unfreezing_and_showing_the_cluster_version_are_audited() {
    let cluster = Cluster::builder().start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let early = client.compat(CompatAction::Freeze, ACTOR).await;
    if let Err(error) = early {
        assert_eq!(error.reason, Reason::FailedPrecondition, "there is no version to freeze yet: {error}");
    }
    client.compat(CompatAction::Unfreeze, ACTOR).await.unwrap();
    let known = eventually("the cluster's version", || async {
        let state = client.compat(CompatAction::Show, ACTOR).await.map_err(|error| error.to_string())?;
        state.cluster_version.ok_or("not known yet".to_owned())
    })
    .await;
    let run = async |action| client.compat(action, ACTOR).await.unwrap();
    for (action, outcome, frozen) in [
        (CompatAction::Unfreeze, CompatOutcome::NothingFrozen, false),
        (CompatAction::Freeze, CompatOutcome::Frozen, true),
        (CompatAction::Freeze, CompatOutcome::AlreadyFrozen, true),
        (CompatAction::Show, CompatOutcome::Read, true),
        (CompatAction::Unfreeze, CompatOutcome::Unfrozen, false),
        (CompatAction::Unfreeze, CompatOutcome::NothingFrozen, false),
    ] {
        let state = run(action).await;
        assert_eq!((state.outcome(), state.freeze.is_some()), (outcome, frozen), "{action:?}");
        assert_eq!(state.cluster_version.as_ref(), Some(&known));
        assert_eq!(state.high_water.as_ref(), Some(&known));
        assert_eq!(state.nodes.len(), 3);
        assert!(state.nodes.iter().all(|node| node.live && !node.capabilities.is_empty()));
        if let Some(freeze) = state.freeze {
            assert_eq!((freeze.by.as_str(), freeze.version.as_ref()), (ACTOR, Some(&known)));
        }
    }
    let events = client.audit_events(6).await.unwrap();
    assert_eq!(events.iter().filter(|event| event.actor == ACTOR).count(), 6, "{events:?}");
}
