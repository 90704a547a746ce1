//! Tracks the storage failures of this node's replicas, and when to reopen the stopped ones.

use std::collections::BTreeMap;
use std::time::Instant;

use drover_fsm::Severity;
use drover_types::healing::{Action, Finding, Grade, Subject, decide};
use drover_types::{GroupId, ReplicaId};
use drover_wire::proto::v1::replica_status::Suspicion;
use tokio::sync::watch;

/// Holds what is known about each group's local replica. It is lost in a restart, after which every file is tried again.
pub(crate) struct Faults {
    started: Instant,
    all: watch::Sender<BTreeMap<GroupId, Fault>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    pub replica: ReplicaId,
    pub finding: Finding,
    /// The store's worst failure when the replica last stopped.
    pub severity: Option<Severity>,
    /// Whether [`Faults::reopen_once`] has already scheduled its one reopen, which happens even if damage is proven.
    has_reopened: bool,
    /// When to close the replica, if it is open, and open it again.
    pub reopen_at: Option<Instant>,
}

impl Default for Faults {
    fn default() -> Self {
        Self { started: Instant::now(), all: watch::Sender::default() }
    }
}

impl Faults {
    /// Adds a failure of a replica, and returns the finding.
    pub fn observe(&self, group: GroupId, replica: ReplicaId, grade: Grade) -> Finding {
        self.update(group, replica, |fault| fault.finding.observe(grade, self.started.elapsed())).finding
    }

    /// Records that the replica's files have passed a check.
    pub fn clear(&self, group: GroupId, replica: ReplicaId) {
        self.update(group, replica, |fault| fault.finding.clear());
    }

    /// Records why the replica has stopped, and when to open it again.
    pub fn stopped(&self, group: GroupId, replica: ReplicaId, severity: Option<Severity>, again: Option<Instant>) {
        self.update(group, replica, |fault| {
            fault.severity = severity;
            fault.reopen_at = again;
        });
    }

    pub fn begin_reopening(&self, group: GroupId, replica: ReplicaId) {
        self.update(group, replica, |fault| fault.reopen_at = None);
    }

    /// Schedules an immediate reopen regardless of the evidence. Only the first call for a replica has an effect.
    pub fn reopen_once(&self, group: GroupId, replica: ReplicaId) {
        self.update(group, replica, |fault| {
            if !std::mem::replace(&mut fault.has_reopened, true) {
                fault.reopen_at = Some(Instant::now());
            }
        });
    }

    /// Whether the replica's fault counts against the disk. A fatal one, such as a row that does not decode, does not.
    pub fn blames_files(&self, group: GroupId, replica: ReplicaId) -> bool {
        let known = self.all.borrow().get(&group).copied().filter(|fault| fault.replica == replica);
        known.is_some_and(|fault| {
            fault.severity != Some(Severity::Fatal) && decide(Subject::Store, &fault.finding) == Action::Replace
        })
    }

    /// Forgets a replica that is gone.
    pub fn remove(&self, group: GroupId) {
        self.all.send_if_modified(|all| all.remove(&group).is_some());
    }

    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<GroupId, Fault>> {
        self.all.subscribe()
    }

    /// Tells the planner how certain a replica's reported stop or damage is. Proven damage maps to `Unspecified`.
    pub fn suspicion(&self, group: GroupId, is_damaged: bool) -> Suspicion {
        let finding = self.all.borrow().get(&group).map(|fault| fault.finding).unwrap_or_default();
        match finding.grade() {
            Some(Grade::Proof) => Suspicion::Unspecified,
            Some(_) if finding.is_persistent() => Suspicion::Persistent,
            Some(_) => Suspicion::Retrying,
            // The store has only just reported the failure.
            None if is_damaged => Suspicion::Retrying,
            None => Suspicion::Unspecified,
        }
    }

    /// Wakes the subscribers only if the time of reopening changes.
    fn update(&self, group: GroupId, replica: ReplicaId, change: impl FnOnce(&mut Fault)) -> Fault {
        let mut result =
            Fault { replica, finding: Finding::default(), severity: None, has_reopened: false, reopen_at: None };
        self.all.send_if_modified(|all| {
            result = all.get(&group).copied().filter(|fault| fault.replica == replica).unwrap_or(result);
            let before = result.reopen_at;
            change(&mut result);
            all.insert(group, result);
            result.reopen_at != before
        });
        result
    }
}
