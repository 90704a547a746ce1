//! Keeps a node unready while the planner moves the replicas of its predecessor to it.
//!
//! A node whose disk was wiped joins under a new id, at its old address. It has no replicas, so it would be ready at
//! once. A rolling restart would then stop the next node while the groups still lack the wiped node's replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use drover_catalog::{BalanceMode, GroupDescriptor, PolicySetting, Topology};
use drover_types::NodeId;

use super::NodeView;
use crate::services::balance::read_policy;
use crate::status::{Check, REPAIR_CHECK, Readiness};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);
/// The planner counts as unable to repair once no group has changed its replicas for this long, and three of its rounds.
const MAX_IDLE: Duration = Duration::from_secs(15);

/// Wraps a node's readiness checks, and adds the check for its predecessor's replicas.
#[derive(Clone)]
pub(super) struct ReplacementReadiness<R> {
    checks: R,
    view: NodeView,
    /// Whether the planner is unable to repair. `drover health` says why.
    is_stuck: Arc<AtomicBool>,
}

impl<R> ReplacementReadiness<R> {
    pub fn new(checks: R, view: NodeView) -> Self {
        Self { checks, view, is_stuck: Arc::default() }
    }

    /// Tracks whether the planner's repair is stuck. Runs until it is dropped.
    pub async fn follow(self) {
        let mut topology = self.view.topology.subscribe();
        let mut idle = Duration::ZERO;
        let mut before = Arc::default();
        while topology.wait_for(|known| inherited(known, &self.view).next().is_some()).await.is_ok() {
            // If the catalog is unavailable, leave `is_stuck` unchanged: the cluster cannot afford to lose another node
            // anyway.
            if let Ok(policy) = read_policy(&self.view.front, Instant::now() + CATALOG_TIMEOUT).await {
                // A change in any group counts as progress, because it may hold the concurrency slot that this repair
                // waits for.
                let known = self.view.topology.current();
                let has_changed = known.groups != std::mem::replace(&mut before, Arc::clone(&known)).groups;
                let is_busy = has_changed || known.groups.values().any(|group| group.in_change().is_some());
                idle = if is_busy { Duration::ZERO } else { idle + POLL_INTERVAL };
                let max_idle = MAX_IDLE + 3 * policy.duration(PolicySetting::Interval);
                let is_stuck = policy.mode() == BalanceMode::Off || policy.is_paused() || idle > max_idle;
                self.is_stuck.store(is_stuck, Ordering::Relaxed);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl<R: Readiness> Readiness for ReplacementReadiness<R> {
    fn checks(&self) -> Vec<Check> {
        let mut checks = self.checks.checks();
        let topology = self.view.topology.current();
        let left: Vec<_> = inherited(&topology, &self.view).collect();
        if let Some((old, _)) = left.first().filter(|_| !self.is_stuck.load(Ordering::Relaxed)) {
            let detail =
                format!("node {old} had this address, and {} of its replicas are not replaced yet", left.len());
            checks.push(Check::new(REPAIR_CHECK, false, detail));
        } else if topology.revision == 0 {
            checks.push(Check::new(REPAIR_CHECK, false, "the cluster's nodes are not known yet"));
        }
        checks
    }
}

/// The groups that list an older node with this node's address.
fn inherited<'a>(topology: &'a Topology, me: &'a NodeView) -> impl Iterator<Item = (NodeId, &'a GroupDescriptor)> {
    let others = topology.nodes.iter().filter(|(id, node)| **id < me.node && node.address == me.grpc_address);
    others.flat_map(|(id, _)| {
        topology.groups.values().filter(|group| group.replicas.contains_key(id)).map(|group| (*id, group))
    })
}
