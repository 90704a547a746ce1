//! Messages of the planner and its policy.

use drover_wire::proto::v1::explain_request::Subject;
use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let settings = vec![BalanceSetting { name: "n".into(), value: "v".into(), number: 3, description: "d".into() }];
    let actions = vec![PlannedAction { rule: "r".into(), kind: "k".into(), action: "a".into(), reason: "w".into() }];
    let blocked = vec![BlockedAction { rule: "r".into(), subject: "s".into(), reason: "w".into() }];
    let explain = |subject| ExplainRequest { subject: Some(subject), timeout_ms: 9 };
    vec![
        case("GetPolicyRequest/all", GetPolicyRequest { timeout_ms: 9 }),
        case("BalancePolicy/all", BalancePolicy { mode: "off".into(), paused: true, settings, available: true }),
        case(
            "SetPolicyRequest/all",
            SetPolicyRequest {
                name: "n".into(),
                value: "v".into(),
                request_id: "i".into(),
                actor: "a".into(),
                timeout_ms: 9,
            },
        ),
        case("BalanceChange/all", BalanceChange { changed: true }),
        case("GetPlanRequest/all", GetPlanRequest { mode: "off".into(), timeout_ms: 9 }),
        case("BalancePlan/all", BalancePlan { mode: "off".into(), paused: true, actions, blocked }),
        case("ExplainRequest/node", explain(Subject::NodeId(2))),
        case("ExplainRequest/group", explain(Subject::GroupId(2))),
        case("ExplainRequest/route", explain(Subject::RouteId(2))),
        case("Explanation/all", Explanation { lines: vec!["l".into()] }),
        case(
            "CreateGroupRequest/all",
            CreateGroupRequest { node_ids: vec![1, 2], request_id: "i".into(), actor: "a".into(), timeout_ms: 9 },
        ),
        case("CreateGroupResponse/all", CreateGroupResponse { group_id: 3 }),
        case(
            "ChangeGroupRequest/all",
            ChangeGroupRequest { group_id: 3, undo: true, request_id: "i".into(), actor: "a".into(), timeout_ms: 9 },
        ),
        case(
            "DecommissionNodeRequest/all",
            DecommissionNodeRequest {
                node_id: 3,
                undo: true,
                request_id: "i".into(),
                actor: "a".into(),
                timeout_ms: 9,
            },
        ),
        case("GroupInfo/next_replica", GroupInfo { next_replica_id: 4, ..Default::default() }),
        case("GroupInfo/placement", GroupInfo { creating: true, retiring: true, pinned: true, ..Default::default() }),
        case("RegisteredNode/leaving", RegisteredNode { decommissioning: true, ..Default::default() }),
    ]
}
