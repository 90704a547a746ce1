//! What repairs wait for, for the cluster's status.

use drover_catalog::{BalanceMode, Catalog, PolicySetting};
use drover_wire::proto::v1;

use crate::{Observations, Plan, Rule, Subject};

/// When each node is replaced if it stays silent, and which repairs `plan` could not start.
pub fn forecast(catalog: &Catalog, observations: &Observations, plan: &Plan) -> v1::RepairForecast {
    let policy = catalog.policy();
    let mut forecast = v1::RepairForecast::default();
    for (id, node) in &observations.nodes {
        if catalog.is_decommissioning(*id) {
            forecast.replace_in_ms.insert(id.0, 0);
        } else if policy.mode() >= BalanceMode::Repair {
            let left =
                node.dead_in(policy.duration(PolicySetting::DeadAfter), policy.duration(PolicySetting::Interval));
            forecast.replace_in_ms.insert(id.0, left.as_millis() as u64);
        }
    }
    for blocked in &plan.blocked {
        if let (Rule::Repair | Rule::Rebuild, Subject::Group(group)) = (blocked.rule, &blocked.subject) {
            // The status states the need in its own words.
            let obstacle = blocked.reason.split_once("; ").map_or(&*blocked.reason, |(_, obstacle)| obstacle);
            forecast.blocked.insert(group.0, obstacle.to_owned());
        }
    }
    forecast
}
