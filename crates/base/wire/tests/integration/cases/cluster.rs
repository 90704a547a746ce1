//! Cluster administration messages.

use drover_wire::proto::v1::group_replica::State;
use drover_wire::proto::v1::replica_status::Role;
use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    [status(), statistics(), digests(), nodes(), replicas(), audit()].into_iter().flatten().collect()
}

fn request_id() -> prost::bytes::Bytes {
    vec![8; 16].into()
}

fn replica(role: Role) -> ReplicaStatus {
    ReplicaStatus {
        group_id: 2,
        role: role.into(),
        term: 3,
        leader: 1,
        last_log_index: 300,
        committed_index: 299,
        applied_index: 298,
        flushed_index: 200,
        purged_index: 100,
        voters: vec![1, 2, 300],
        learners: vec![4],
        state_bytes: 5_000,
        // A single map entry keeps the encoding deterministic.
        follower_lag: [(2, 1)].into(),
        error: "e".into(),
        ..ReplicaStatus::default()
    }
}

fn node() -> NodeStatus {
    NodeStatus {
        node_id: 1,
        grpc_address: "a:1".into(),
        admin_address: "a:2".into(),
        version: "1.2".into(),
        uptime_ms: 300,
        disk_used_bytes: 400,
        disk_free_bytes: 500,
        disk_full: true,
        draining: true,
        replicas: vec![replica(Role::Leader)],
        error: "e".into(),
        last_timestamp: 600,
        ..NodeStatus::default()
    }
}

fn resources() -> NodeResources {
    NodeResources {
        cpu_used_millicores: Some(1),
        cpu_limit_millicores: 2,
        cpu_spare_millicores: Some(3),
        memory_used_bytes: 4,
        memory_limit_bytes: 5,
        replica_limit: 0,
    }
}

fn statistics() -> Vec<Case> {
    let split = || Some(SplitPoint { key: "b".into(), load_below: Some(1), bytes_below: 2 });
    let route = RouteStatistics {
        route_id: 1,
        start: "a".into(),
        end: Some("c".into()),
        load: Some(3),
        bytes: Some(4),
        load_split: split(),
        size_split: split(),
        tail_split: split(),
        hot_key: Some(HotKey { key: "b".into(), load: 2, split: split() }),
        recent_load: Some(0),
        load_quantiles: Vec::new(),
    };
    let statistics = Some(GroupStatistics { load: Some(3), bytes: Some(4), routes: vec![route], complete: true });
    let sample = TrafficSample { age_ms: 1, duration_ms: 2, reads: vec![3], writes: vec![4], errors: 5, ports: vec![] };
    let traffic = Some(TrafficHistory { samples: vec![sample] });
    let leader = ReplicaStatus { statistics, follower_silence_ms: [(2, 5)].into(), ..ReplicaStatus::default() };
    vec![
        case("GetStatusRequest/statistics", GetStatusRequest { statistics: true }),
        case("GetNodeStatusRequest/statistics", GetNodeStatusRequest { statistics: true, ..Default::default() }),
        case("GetNodeStatusRequest/traffic", GetNodeStatusRequest { traffic: true, ..Default::default() }),
        case("GetNodeStatusRequest/history", GetNodeStatusRequest { history: true, ..Default::default() }),
        case(
            "GetNodeStatusResponse/history",
            GetNodeStatusResponse { history: Some("h".into()), ..Default::default() },
        ),
        case("GetNodeStatusResponse/traffic", GetNodeStatusResponse { traffic, ..Default::default() }),
        case(
            "ReplicaStatus/verified",
            ReplicaStatus { verified_unix_ms: 7, verify_by_unix_ms: 8, ..ReplicaStatus::default() },
        ),
        case("ReplicaStatus/statistics", leader),
        case("ReplicaStatus/compared", ReplicaStatus { compared_unix_ms: 7, is_disputed: true, ..Default::default() }),
        case("ReplicaStatus/retrying", ReplicaStatus { suspicion: 1, ..ReplicaStatus::default() }),
        case("ReplicaStatus/suspected", ReplicaStatus { suspicion: 2, ..ReplicaStatus::default() }),
        case("ReplicaStatus/apply", ReplicaStatus { apply_ms: 7, ..ReplicaStatus::default() }),
        case(
            "RouteStatistics/quantiles",
            RouteStatistics { load_quantiles: Vec::from_iter(split()), ..Default::default() },
        ),
    ]
}

fn status() -> Vec<Case> {
    let with = |role| NodeStatus { replicas: vec![replica(role)], ..NodeStatus::default() };
    vec![
        case("GetStatusRequest/empty", GetStatusRequest::default()),
        case("GetStatusResponse/one", GetStatusResponse { cluster_id: "0f".into(), nodes: vec![node()] }),
        case("GetNodeStatusRequest/empty", GetNodeStatusRequest::default()),
        case(
            "GetNodeStatusResponse/one",
            GetNodeStatusResponse { node: Some(node()), cluster_id: "0f".into(), ..Default::default() },
        ),
        case("NodeStatus/follower", with(Role::Follower)),
        case("NodeStatus/candidate", with(Role::Candidate)),
        case("NodeStatus/learner", with(Role::Learner)),
        case("NodeStatus/stopped", with(Role::Stopped)),
        case("NodeStatus/stalled", NodeStatus { disk_stalled: true, clock_unix_ms: 300, ..NodeStatus::default() }),
        case("NodeStatus/forks", {
            let fork = drover_wire::proto::v1::Fork { group_id: 2, evidence: "e".into(), is_set_aside: true };
            NodeStatus { forks: vec![fork], is_outdated: true, ..NodeStatus::default() }
        }),
        case("NodeStatus/failing", NodeStatus { disk_failing: true, ..NodeStatus::default() }),
        case("NodeStatus/warned", NodeStatus { disk_warnings: vec!["w".to_owned()], ..NodeStatus::default() }),
        case("NodeStatus/disputed", NodeStatus { is_disputed: true, ..NodeStatus::default() }),
        case("ReplicaStatus/damage", ReplicaStatus { damage: "d".into(), ..ReplicaStatus::default() }),
        case("NodeStatus/log", NodeStatus { raftlog_max_bytes: 300, ..NodeStatus::default() }),
        case(
            "NodeStatus/tls",
            NodeStatus { tls_stage: "a".into(), tls_warnings: vec!["b".into()], ..NodeStatus::default() },
        ),
        case("NodeStatus/resources", NodeStatus { resources: Some(resources()), ..NodeStatus::default() }),
        case("NodeResources/replica_limit", NodeResources { replica_limit: 300, ..NodeResources::default() }),
        case("NodeStatus/healing", {
            let snapshots = vec![SnapshotProgress { group_id: 1, to_node: 2, sent_bytes: 3, total_bytes: 4 }];
            let repairs = Some(RepairForecast { replace_in_ms: [(1, 2)].into(), blocked: [(3, "a".into())].into() });
            NodeStatus { snapshots, repairs, ..NodeStatus::default() }
        }),
        case("NodeStatus/ports", {
            let port = PortStatus {
                port: "a".into(),
                protocol: "b".into(),
                keyspace: "c".into(),
                url: "d".into(),
                state: 0,
                recent_requests: 3,
                recent_server_errors: 2,
                recent_slow_requests: 1,
            };
            let states = (1..=7).map(|state| PortStatus { state, ..Default::default() });
            NodeStatus { ports: [port].into_iter().chain(states).collect(), ..NodeStatus::default() }
        }),
        case("TrafficSample/ports", {
            let port = PortTraffic { protocol: "a".into(), requests: vec![3], client_errors: 2, server_errors: 1 };
            TrafficSample { ports: vec![port], ..Default::default() }
        }),
        case("NodeStatus/zone", NodeStatus { zone: "a".into(), ..NodeStatus::default() }),
        case(
            "NodeStatus/served",
            NodeStatus { served_urls: [("a".into(), "b".into())].into(), ..NodeStatus::default() },
        ),
        case("NodeRoom/log", NodeRoom { raftlog_max_bytes: 300, ..NodeRoom::default() }),
        case("NodeStatus/reserve", NodeStatus { disk_reserve_bytes: 300, ..NodeStatus::default() }),
        case("TransferLeaderRequest/all", TransferLeaderRequest { group_id: 2, to_node: 3, timeout_ms: 300 }),
        case("TransferLeaderResponse/all", TransferLeaderResponse { leader: 3, term: 4 }),
    ]
}

fn digests() -> Vec<Case> {
    let digest = ReplicaDigest { node_id: 1, digest: vec![7; 16].into(), rows: 300, error: "e".into() };
    let compared = CompareDigestsResponse { index: 300, digests: vec![digest], equal: true };
    vec![
        case("CompareDigestsRequest/all", CompareDigestsRequest { group_id: 2, timeout_ms: 300 }),
        case("CompareDigestsResponse/one", compared),
    ]
}

fn nodes() -> Vec<Case> {
    let registered = RegisteredNode {
        decommissioning: false,
        node_id: 1,
        grpc_address: "a:1".into(),
        admin_address: "a:2".into(),
        draining: true,
        live: true,
        version: Some(SoftwareVersion { major: 1, minor: 2 }),
        capabilities: vec!["split".into()],
        renewed_unix_ms: 300,
        groups: vec![1, 300],
    };
    let drain =
        DrainNodeRequest { node_id: 1, on: true, request_id: request_id(), actor: "me".into(), timeout_ms: 300 };
    let remove = RemoveNodeRequest { node_id: 1, request_id: request_id(), actor: "me".into(), timeout_ms: 300 };
    vec![
        case("ListNodesRequest/timeout", ListNodesRequest { timeout_ms: 300 }),
        case("ListNodesResponse/one", ListNodesResponse { nodes: vec![registered] }),
        case("DrainNodeRequest/all", drain),
        case("DrainNodeResponse/changed", DrainNodeResponse { changed: true }),
        case("RemoveNodeRequest/all", remove),
        case("RemoveNodeResponse/empty", RemoveNodeResponse {}),
    ]
}

fn group() -> GroupInfo {
    let replica = GroupReplica { node_id: 1, replica_id: 2, votes: true, state: State::Active.into() };
    GroupInfo { group_id: 2, replicas: vec![replica], leader: 1, ..Default::default() }
}

fn replicas() -> Vec<Case> {
    let add =
        AddReplicaRequest { group_id: 2, node_id: 3, request_id: request_id(), actor: "me".into(), timeout_ms: 300 };
    let remove = RemoveReplicasRequest {
        group_id: 2,
        node_ids: vec![3, 300],
        request_id: request_id(),
        actor: "me".into(),
        timeout_ms: 300,
    };
    vec![
        case("AddReplicaRequest/all", add),
        case("AddReplicaResponse/group", AddReplicaResponse { group: Some(group()) }),
        case("RemoveReplicasRequest/all", remove),
        case("RemoveReplicasResponse/group", RemoveReplicasResponse { group: Some(group()) }),
        case("ListGroupsRequest/timeout", ListGroupsRequest { timeout_ms: 300 }),
        case("ListGroupsResponse/one", ListGroupsResponse { groups: vec![group()] }),
    ]
}

fn audit() -> Vec<Case> {
    let event = AuditEvent {
        seq: 300,
        at_unix_ms: 400,
        actor: "me".into(),
        action: "did".into(),
        subject: "it".into(),
        details: "so".into(),
    };
    vec![
        case("ListAuditEventsRequest/all", ListAuditEventsRequest { limit: 5, timeout_ms: 300 }),
        case("ListAuditEventsResponse/one", ListAuditEventsResponse { events: vec![event] }),
    ]
}
