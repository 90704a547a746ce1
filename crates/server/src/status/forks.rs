//! What a node adds to its status about forks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use drover_types::{GroupId, ReplicaId};
use drover_wire::proto::v1;
use parking_lot::Mutex;

/// A dispute has ended if no message was refused for this long.
const DISPUTE_TTL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct ForkReporter {
    set_aside: Mutex<Vec<(GroupId, ReplicaId, String)>>,
    disputes: Mutex<BTreeMap<GroupId, (Instant, String)>>,
    is_outdated: AtomicBool,
}

impl ForkReporter {
    /// Publishes the forked replicas whose files the node keeps.
    pub fn publish(&self, set_aside: Vec<(GroupId, ReplicaId, String)>) {
        *self.set_aside.lock() = set_aside;
    }

    /// Records that a replica has refused a node with another timeline, and logs the start of such a dispute.
    pub fn dispute(&self, group: GroupId, evidence: &str) {
        let before = self.disputes.lock().insert(group, (Instant::now(), evidence.to_owned()));
        if before.is_none_or(|(at, _)| at.elapsed() >= DISPUTE_TTL) {
            tracing::warn!(%group, evidence, "refusing a node whose history contradicts this replica's");
        }
    }

    pub fn set_outdated(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
    }

    /// Whether this node was restored from an older copy, and still serves.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    pub fn add_to(&self, status: &mut v1::NodeStatus) {
        let fork = |group: &GroupId, evidence: &String, is_set_aside| v1::Fork {
            group_id: group.0,
            evidence: evidence.clone(),
            is_set_aside,
        };
        status.forks.extend(self.set_aside.lock().iter().map(|(group, _, evidence)| fork(group, evidence, true)));
        for (group, (at, evidence)) in self.disputes.lock().iter() {
            status.forks.extend((at.elapsed() < DISPUTE_TTL).then(|| fork(group, evidence, false)));
        }
        status.is_outdated = self.is_outdated();
    }
}
