//! Route merge messages.

use drover_wire::proto::v1::advance_merge_response::State;
use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let options = || [("a".to_owned(), "1".to_owned())].into();
    let moves =
        vec![MergeMove { route_id: 1, source_group: 2, target_group: 3, approximate_bytes: 4, row_bytes: None }];
    let response = |state| AdvanceMergeResponse { version: 7, state: Some(state) };
    vec![
        case(
            "PlanMergeRequest/all",
            PlanMergeRequest { left_route_id: 1, right_route_id: 2, options: options(), timeout_ms: 5 },
        ),
        case("MergePlan/all", MergePlan { boundary: "m".into(), moves, job_id: 5 }),
        case(
            "AdvanceMergeRequest/all",
            AdvanceMergeRequest { boundary: "m".into(), options: options(), actor: "me".into(), timeout_ms: 5 },
        ),
        case("AdvanceMergeResponse/moving", response(State::Moving(SplitJob::default()))),
        case("AdvanceMergeResponse/waiting", response(State::Waiting("a".into()))),
        case("AdvanceMergeResponse/merged", response(State::Merged(Route::default()))),
    ]
}
