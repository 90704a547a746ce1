//! Topology and registration messages, which nodes of different versions exchange over the client API.

use drover_wire::proto::v1::group_replica::State;
use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let replica = |node_id, state: State| GroupReplica {
        node_id,
        replica_id: node_id + 10,
        votes: state != State::Joining,
        state: state.into(),
    };
    let topology = Topology {
        revision: 5,
        nodes: vec![NodeAddresses { node_id: 1, grpc_address: "a:1".into(), admin_address: "a:2".into() }],
        groups: vec![GroupTopology {
            group_id: 2,
            replicas: vec![replica(1, State::Active), replica(2, State::Leaving), replica(3, State::Joining)],
            next_replica_id: 14,
        }],
        ..Default::default()
    };
    let founding = GroupTopology { group_id: 3, replicas: vec![replica(1, State::Joining)], next_replica_id: 2 };
    let changing = Topology { founding_groups: vec![founding], removed_groups: vec![4], ..Default::default() };
    let register = RegisterNodeRequest {
        store_id: vec![7; 16].into(),
        grpc_address: "a:1".into(),
        admin_address: "a:2".into(),
        version: Some(SoftwareVersion { major: 1, minor: 2 }),
        capabilities: vec!["split".into()],
        request_id: vec![8; 16].into(),
        actor: "me".into(),
        timeout_ms: 9,
        node_id: 3,
        cluster_id: "0f".into(),
    };
    vec![
        case(
            "WatchTopologyRequest/known",
            WatchTopologyRequest { known_revision: 4, cluster_id: "0f".into(), only_nodes: true },
        ),
        case("Topology/all_states", topology),
        case("Topology/new_and_removed_groups", changing),
        case("Topology/removed_runs", Topology { removed_runs: vec![4, 9], ..Default::default() }),
        case("RegisterNodeRequest/named", register),
        case("RegisterNodeResponse/both", RegisterNodeResponse { node_id: 3, cluster_id: "0f".into() }),
    ]
}
