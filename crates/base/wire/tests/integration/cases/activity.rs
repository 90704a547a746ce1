//! The slow log and the load of clients.

use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let unanswered = || vec![UnansweredNode { node_id: 1, reason: "r".into() }];
    let command = SlowCommand {
        node_id: 1,
        id: 2,
        at_unix_ms: 3,
        protocol: "p".into(),
        command: "c".into(),
        user: "u".into(),
        client_address: "a".into(),
        client_name: "n".into(),
        keyspace: "s".into(),
        key: "k".into(),
        key_hidden: true,
        result: "ok".into(),
        duration_us: 4,
        phases: vec![SlowPhase { name: "run".into(), duration_us: 4 }],
        attempts: 5,
        pipelined: 6,
    };
    let load = ClientLoad {
        user: "u".into(),
        port: "p".into(),
        node_ids: vec![1],
        connections: 2,
        requests: 3,
        client_errors: 4,
        server_errors: 5,
        slow: 6,
        duration_us: 7,
        requests_per_second: 0.5,
    };
    vec![
        case("ListSlowRequest/all", ListSlowRequest { limit: 1, protocol: "p".into(), slowest: true, timeout_ms: 2 }),
        case("ListSlowResponse/all", ListSlowResponse { commands: vec![command], unanswered: unanswered() }),
        case("ListClientsRequest/all", ListClientsRequest { timeout_ms: 1 }),
        case("ListClientsResponse/all", ListClientsResponse { clients: vec![load], unanswered: unanswered() }),
    ]
}
