//! What a node adds to its status about repairs: its faults, a failing disk, its planner's forecast, and the snapshots that it sends.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use drover_datadir::untrusted::Untrusted;
use drover_transport::PeerPool;
use drover_types::GroupId;
use drover_wire::proto::v1;
use drover_wire::proto::v1::replica_status::Role;
use parking_lot::Mutex;

use super::Faults;
use super::forks::ForkReporter;

#[derive(Default)]
pub(crate) struct RepairReporter {
    pub faults: Faults,
    pub forks: ForkReporter,
    warnings: Mutex<BTreeMap<&'static str, String>>,
    peers: OnceLock<Weak<PeerPool>>,
    marks: OnceLock<(Arc<Untrusted>, u64)>,
    forecast: Mutex<Option<(Instant, v1::RepairForecast)>>,
}

impl RepairReporter {
    pub fn follow(&self, peers: &Arc<PeerPool>, untrusted: &Arc<Untrusted>, max_rebuilds: u64) {
        self.peers.get_or_init(|| Arc::downgrade(peers));
        self.marks.get_or_init(|| (Arc::clone(untrusted), max_rebuilds));
    }

    /// Sets the result of the planner's round, or `None` if the planner does not run here.
    pub fn publish(&self, forecast: Option<v1::RepairForecast>) {
        *self.forecast.lock() = forecast.map(|forecast| (Instant::now(), forecast));
    }

    /// Sets or clears the warning about one of the node's directories or files, and logs a change.
    pub fn warn(&self, topic: &'static str, warning: Option<String>) {
        let before = match warning.clone() {
            Some(warning) => self.warnings.lock().insert(topic, warning),
            None => self.warnings.lock().remove(topic),
        };
        match (before, warning) {
            (before, Some(warning)) if before.as_ref() != Some(&warning) => tracing::warn!("{warning}"),
            (Some(before), None) => tracing::info!(fault = before, "a fault of the disk has ended"),
            _ => {}
        }
    }

    pub fn add_to(&self, mut status: v1::NodeStatus) -> v1::NodeStatus {
        status.disk_warnings = self.warnings.lock().values().cloned().collect();
        self.forks.add_to(&mut status);
        for replica in status.replicas.iter_mut().filter(|one| one.role() == Role::Stopped || !one.damage.is_empty()) {
            replica.set_suspicion(self.faults.suspicion(GroupId(replica.group_id), !replica.damage.is_empty()));
        }
        if let Some((untrusted, max_rebuilds)) = self.marks.get() {
            status.disk_failing = untrusted.recent_faults() as u64 > *max_rebuilds;
        }
        if let Some(peers) = self.peers.get().and_then(Weak::upgrade) {
            status.snapshots = peers.outgoing_snapshots();
            let unconnected = peers.nodes().into_iter().filter(|node| !peers.is_connected(*node));
            status.unconnected_nodes = unconnected.map(|node| node.0).collect();
        }
        if let Some((at, mut forecast)) = self.forecast.lock().clone() {
            let age_ms = at.elapsed().as_millis() as u64;
            forecast.replace_in_ms.values_mut().for_each(|ms| *ms = ms.saturating_sub(age_ms));
            status.repairs = Some(forecast);
        }
        status
    }
}
