//! The planner's plan and reasons.

use drover_wire::proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Plan {
    /// Whether the planner starts none of the actions.
    paused: bool,
    /// In order of priority.
    actions: Vec<Action>,
    blocked: Vec<Blocked>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Action {
    rule: String,
    kind: String,
    action: String,
    reason: String,
}

/// Something that a rule asks for, but that is impossible or has to wait.
#[derive(Debug, Serialize, ToSchema)]
struct Blocked {
    rule: String,
    subject: String,
    reason: String,
}

impl From<v1::BalancePlan> for Plan {
    fn from(plan: v1::BalancePlan) -> Self {
        let action = |v1::PlannedAction { rule, kind, action, reason }| Action { rule, kind, action, reason };
        let blocked = |v1::BlockedAction { rule, subject, reason }| Blocked { rule, subject, reason };
        Self {
            paused: plan.paused,
            actions: plan.actions.into_iter().map(action).collect(),
            blocked: plan.blocked.into_iter().map(blocked).collect(),
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Explanation {
    lines: Vec<String>,
}

impl From<Vec<String>> for Explanation {
    fn from(lines: Vec<String>) -> Self {
        Self { lines }
    }
}
