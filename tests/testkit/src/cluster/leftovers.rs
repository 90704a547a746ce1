//! Detects state that finished moves have leaked on any replica.

use std::fmt;
use std::time::Duration;

use drover_types::NodeId;

use super::{Cluster, ClusterError, NodeState, http};
use crate::wait::wait_until;

/// Metrics that are zero when no move is running.
const MOVE_METRICS: [&str; 6] = [
    "drover_replica_leaving_ranges",
    "drover_replica_fenced_ranges",
    "drover_replica_arriving_ranges",
    "drover_replica_ended_moves",
    "drover_replica_stray_ranges",
    "drover_parked_requests",
];
/// A metric that is zero when no client is writing.
const LOCKS_METRIC: &str = "drover_replica_locks";

/// Leaked state on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leftover {
    /// The node that reports it.
    pub node: NodeId,
    /// The non-zero metric line.
    pub line: String,
}

impl fmt::Display for Leftover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}: {}", self.node, self.line)
    }
}

/// Returns the non-zero lines of the named metrics.
fn above_zero(metrics: &str, names: &[&str]) -> Vec<String> {
    let named = |line: &&str| {
        let name = line.split(['{', ' ']).next().unwrap_or_default();
        names.contains(&name)
    };
    let zero = |line: &&str| line.rsplit_once(' ').is_some_and(|(_, value)| value == "0");
    metrics.lines().filter(named).filter(|line| !zero(line)).map(str::to_owned).collect()
}

/// Returns the metric lines that show leaked move state, and also locks if `include_locks` is set.
///
/// # Errors
/// Returns the name of an expected metric that is missing.
pub fn leftover_lines(metrics: &str, include_locks: bool) -> Result<Vec<String>, &'static str> {
    let names: Vec<&'static str> = MOVE_METRICS.into_iter().chain(include_locks.then_some(LOCKS_METRIC)).collect();
    let has_metric = |name: &str| metrics.contains(&format!("\n{name}"));
    // A node without replicas exports no replica metrics.
    let all = has_metric("drover_replica_is_leader");
    let expected = |name: &&&'static str| all || !name.starts_with("drover_replica_");
    match names.iter().filter(expected).find(|name| !has_metric(name)) {
        Some(missing) => Err(missing),
        None => Ok(above_zero(metrics, &names)),
    }
}

impl Cluster {
    /// Lists the move state on running nodes: pinned, tracked or fenced ranges, imports, ended-move markers, unowned
    /// rows and parked requests, and also locks if `include_locks` is set. If no move is running, all of it has leaked.
    ///
    /// # Errors
    /// If a node does not respond or lacks one of the metrics.
    pub async fn leftovers(&self, include_locks: bool) -> Result<Vec<Leftover>, ClusterError> {
        let mut found = Vec::new();
        for node in self.nodes().iter().filter(|node| node.state() == NodeState::Running) {
            let what = format!("fetching the metrics of node {}", node.id());
            let response = http::get(&node.admin_address(), "/metrics").await.map_err(ClusterError::io(&what))?;
            let lines = leftover_lines(&response.body, include_locks).map_err(|name| {
                let missing = std::io::Error::other(format!("metric {name} is missing"));
                ClusterError::Io { what, source: missing }
            })?;
            found.extend(lines.into_iter().map(|line| Leftover { node: node.id(), line }));
        }
        Ok(found)
    }

    /// Waits until [`Cluster::leftovers`] is empty, which gives followers time to apply and parked requests time to
    /// wake.
    ///
    /// # Errors
    /// If state remains after `timeout`.
    pub async fn wait_no_leftovers(&self, include_locks: bool, timeout: Duration) -> Result<(), ClusterError> {
        Ok(wait_until("move state to be cleaned up", timeout, async || match self.leftovers(include_locks).await {
            Ok(found) if found.is_empty() => Ok(()),
            Ok(found) => Err(found.iter().map(|leftover| format!("{leftover}; ")).collect()),
            Err(error) => Err(error.to_string()),
        })
        .await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_zero_metrics_are_matched_by_full_name() {
        let metrics = "# HELP drover_replica_locks Locks\n\
                       drover_replica_locks{group=\"1\"} 0\n\
                       drover_replica_locks{group=\"2\"} 10\n\
                       drover_replica_locks_old{group=\"2\"} 3\n\
                       drover_parked_requests 1\n";
        assert_eq!(above_zero(metrics, &["drover_replica_locks"]), ["drover_replica_locks{group=\"2\"} 10"]);
        assert_eq!(above_zero(metrics, &["drover_parked_requests"]), ["drover_parked_requests 1"]);
    }

    #[test]
    fn a_missing_metric_is_an_error() {
        assert_eq!(leftover_lines("#\ndrover_parked_requests 0\n", true), Ok(Vec::new()), "no replicas");
        assert_eq!(leftover_lines("#\n", false), Err("drover_parked_requests"));
        let some = "#\ndrover_parked_requests 0\ndrover_replica_is_leader{group=\"1\"} 1\n";
        assert_eq!(leftover_lines(some, false), Err("drover_replica_leaving_ranges"));
    }
}
