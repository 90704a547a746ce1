//! Messages that found a cluster.

use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let state = GetStartStateResponse {
        cluster_id: "c".into(),
        store_id: "s".into(),
        grpc_address: "a:1".into(),
        join: vec!["b:1".into()],
    };
    vec![
        case("InitClusterRequest/all", InitClusterRequest { forwarded: true }),
        case("InitClusterResponse/all", InitClusterResponse { cluster_id: "c".into(), created: true }),
        case("GetStartStateRequest/all", GetStartStateRequest {}),
        case("GetStartStateResponse/all", state),
    ]
}
