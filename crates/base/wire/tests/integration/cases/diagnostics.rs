//! The `Diagnostics` service.

use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let [grpc_address, error, settings, metrics, warnings] = ["a", "b", "c", "d", "e"].map(String::from);
    let nodes = vec![NodeDiagnostics { node_id: 1, grpc_address, error, settings, metrics, warnings }];
    vec![
        case("CollectDiagnosticsRequest/all", CollectDiagnosticsRequest { only_local: true, timeout_ms: 5 }),
        case("CollectDiagnosticsResponse/all", CollectDiagnosticsResponse { nodes }),
    ]
}
