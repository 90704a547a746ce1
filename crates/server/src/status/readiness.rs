use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use drover_wire::proto::v1::PortStatus;
use serde::Serialize;
use utoipa::ToSchema;

use super::ports::{self, NodePorts};

/// The name of a check that holds up a rollout, but not clients.
pub(crate) const REPAIR_CHECK: &str = "repair";

/// Reports whether the node can serve. The node implements it.
pub trait Readiness: Send + Sync {
    /// Runs the checks: the node accepts requests and knows the routes, and each local replica has a leader and has
    /// caught up. Must not block.
    fn checks(&self) -> Vec<Check>;
}

/// One condition for readiness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Check {
    /// The name of the check, such as `group 2`.
    pub what: String,
    /// Whether the check passes.
    pub ok: bool,
    /// A human-readable explanation.
    pub detail: String,
}

impl Readiness for Check {
    fn checks(&self) -> Vec<Check> {
        vec![self.clone()]
    }
}

impl Check {
    /// Creates the result of a check.
    pub fn new(what: impl Into<String>, ok: bool, detail: impl Into<String>) -> Self {
        Self { what: what.into(), ok, detail: detail.into() }
    }
}

/// The response body of `/readyz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ReadinessReport {
    ready: bool,
    checks: Vec<Check>,
}

impl ReadinessReport {
    /// Creates a report that is ready if there is at least one check and all checks pass.
    pub fn new(checks: Vec<Check>) -> Self {
        Self { ready: !checks.is_empty() && checks.iter().all(|check| check.ok), checks }
    }

    /// Drops the group checks if at least one passes: a node forwards requests to groups of which it has no working
    /// replica. If all group checks fail, the node counts as isolated and stays unready.
    #[must_use]
    pub fn for_traffic(self) -> Self {
        let is_group = |check: &Check| check.what.starts_with("group ");
        let reaches_some = self.checks.iter().any(|check| is_group(check) && check.ok);
        let counts = |check: &Check| check.what != REPAIR_CHECK && !(reaches_some && is_group(check));
        Self::new(self.checks.into_iter().filter(counts).collect())
    }

    /// Whether the node can serve.
    pub fn is_ready(&self) -> bool {
        self.ready
    }
}

/// Holds the node's [`Readiness`], which is created after the admin server starts.
#[derive(Default)]
pub struct ReadinessSlot {
    source: ArcSwapOption<Box<dyn Readiness>>,
    ports: OnceLock<NodePorts>,
}

impl ReadinessSlot {
    /// Creates an empty slot, which reports that the node is starting.
    pub fn new() -> Self {
        Self::default()
    }

    /// Uses `source` for all later reports.
    pub fn set(&self, source: impl Readiness + 'static) {
        self.source.store(Some(Arc::new(Box::new(source))));
    }

    pub(crate) fn set_ports(&self, ports: NodePorts) {
        assert!(self.ports.set(ports).is_ok(), "a node starts once");
    }

    /// Whether the node has begun to stop. It serves for some seconds more, while it transfers its leaderships.
    pub(crate) fn is_leaving(&self) -> bool {
        self.ports.get().is_some_and(|ports| ports.leaving.is_cancelled())
    }

    /// The current status of each protocol of the optional ports.
    pub(crate) fn ports(&self) -> Vec<PortStatus> {
        let ports = self.ports.get().filter(|ports| !ports.listed.is_empty());
        ports.map(|ports| ports.statuses(self.report().for_traffic().is_ready())).unwrap_or_default()
    }

    /// Reports the readiness of a port or a protocol. `None` if `name` is neither.
    pub(crate) fn report_port(&self, name: &str) -> Option<ReadinessReport> {
        let statuses = self.ports();
        let checks: Vec<Check> =
            crate::listen::probed_protocols(name).map(|one| ports::check(&statuses, one)).collect();
        (!checks.is_empty()).then(|| ReadinessReport::new([checks, self.report().for_traffic().checks].concat()))
    }

    /// Reports the node's current readiness.
    pub fn report(&self) -> ReadinessReport {
        ReadinessReport::new(match &*self.source.load() {
            Some(source) => source.checks(),
            None => vec![Check::new("start", false, "the node is starting")],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_replica_does_not_block_traffic_readiness() {
        let check = |what: &str, ok| Check::new(what, ok, "");
        let table = [
            (vec![check("serving", true), check("group 2", false), check("group 3", true)], true),
            (vec![check("serving", true), check("group 2", false), check("group 3", false)], false),
            (vec![check("serving", true)], true),
            (vec![check("serving", false), check("group 2", true)], false),
            (vec![check("start", false)], false),
        ];
        for (checks, expect) in table {
            assert_eq!(ReadinessReport::new(checks.clone()).for_traffic().is_ready(), expect, "{checks:?}");
        }
    }

    #[test]
    fn ready_requires_at_least_one_check_and_no_failures() {
        let good = Check::new("a", true, "");
        let bad = Check::new("b", false, "");
        let table = [(vec![], false), (vec![good.clone()], true), (vec![good, bad.clone()], false), (vec![bad], false)];
        for (checks, expect) in table {
            assert_eq!(ReadinessReport::new(checks.clone()).is_ready(), expect, "{checks:?}");
        }
    }
}
