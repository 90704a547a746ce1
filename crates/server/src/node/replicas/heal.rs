//! What a node does about a replica that has failed, until the fault passes or the planner replaces the replica.
//!
//! A replica that has diverged or lost its log could give a wrong answer or vote twice, so it never runs again. One whose
//! files fail can do neither, because every read verifies its checksums. It keeps voting if it can, since its group may
//! need it to commit the repair, but it leaves the leadership to others and is the source of no copy. Unless it has met
//! wrong bytes, the node keeps trying its files. `docs/internals/design/0046-healing.md` has the reasons.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_datadir::untrusted::Cause;
use drover_fsm::Severity;
use drover_raftgroup::Group;
use drover_seams::blocking;
use drover_types::advice::REPLACE_REPLICA;
use drover_types::healing::{Action, Grade, Subject, decide};
use drover_types::{GroupId, NodeId, ReplicaId};
use drover_wire::proto::v1;

use super::{Replicas, Successors, check};
use crate::node::aside;

/// The pause between two attempts to transfer leadership.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for one such attempt.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Replicas {
    pub(super) fn mark(&self, group: GroupId, replica: ReplicaId, cause: Cause, why: &str) {
        let saved = blocking::here(|| {
            self.parts.untrusted.mark_in_memory(group, replica, cause, why);
            self.save_marks()
        });
        if let Err(error) = saved {
            tracing::warn!(%group, %error, "cannot record that the replica is untrusted; will retry");
        }
    }

    /// Makes the marks durable, so that proof survives a restart. Blocks.
    pub(super) fn save_marks(&self) -> std::io::Result<()> {
        if self.parts.untrusted.has_unsaved() {
            self.parts.stores.check()?;
            self.parts.untrusted.save()?;
        }
        Ok(())
    }

    /// Records that a replica has stopped or did not open. Without proof, it is opened again.
    pub(super) fn note_stop(&self, group: GroupId, replica: ReplicaId, severity: Option<Severity>) -> Action {
        let grade = severity.map_or(Grade::Suspicion, Severity::grade);
        let finding = self.faults().observe(group, replica, grade);
        // Earlier proof does not count here. A damaged replica still votes, and resumes after a full disk like any other.
        let again = (grade != Grade::Proof).then(|| Instant::now() + finding.retry_delay());
        self.faults().stopped(group, replica, severity, again);
        decide(Subject::Store, &finding)
    }

    /// Keeps the replica from leading whenever its store has failed. Runs until it is dropped.
    pub(super) async fn contain_damage(self: Arc<Self>, group: Arc<Group>, replica: ReplicaId) {
        let id = group.id();
        let fsm = group.fsm();
        while fsm.failure().wait_for(Option::is_some).await.is_ok() && fsm.fatal_failure().borrow().is_none() {
            tokio::select! {
                () = self.wait_until_sound(&group, replica) => {}
                never = self.avoid_leading(&group) => match never {},
            }
            fsm.clear_failure();
            self.faults().clear(id, replica);
            if self.parts.untrusted.get(id, replica).is_some() {
                if let Err(error) = blocking::here(|| self.parts.untrusted.clear_damage(id, replica)) {
                    tracing::info!(group = %id, %error, "cannot remove the mark; the next start reads the store again");
                }
                self.pause_compactions(&group, false);
            }
            tracing::info!(group = %id, "the replica's store is readable again");
        }
    }

    /// Tries the store's files until they pass. It never returns after proof, or if the store must be opened again.
    async fn wait_until_sound(&self, group: &Group, replica: ReplicaId) {
        let id = group.id();
        let fsm = group.fsm();
        let reason = || fsm.failure().borrow().clone().unwrap_or_default().replace(&format!("; {REPLACE_REPLICA}"), "");
        let mut grade = fsm.failure_grade();
        let mut latest = String::new();
        let mut is_offered = false;
        if grade != Grade::Proof {
            tracing::warn!(group = %id, why = %reason(), "the replica's store has failed; checking whether that passes");
        }
        loop {
            let finding = self.faults().observe(id, replica, grade);
            if decide(Subject::Store, &finding) == Action::Replace && !std::mem::replace(&mut is_offered, true) {
                let why = reason();
                tracing::error!(group = %id, %why, "the replica is damaged; `drover health` says what happens next");
                self.mark(id, replica, Cause::Damaged, &why);
                self.pause_compactions(group, true);
            }
            if finding.grade() == Some(Grade::Proof) {
                return std::future::pending().await;
            }
            tokio::time::sleep(finding.retry_delay()).await;
            let checked = async {
                // One error may hit every store of the node, so only a marked one is read whole.
                let is_marked = self.parts.untrusted.get(id, replica).is_some();
                check::verify_tables(fsm, &format!("{} {latest}", reason()), is_marked).await?;
                let fsm = fsm.clone();
                let scratch = fsm.scratch_path().with_extension("check");
                aside(move || check::verify_control_files(&fsm, &scratch)).await
            };
            grade = match checked.await {
                // A client's read may have met wrong bytes meanwhile.
                _ if fsm.failure_grade() == Grade::Proof => Grade::Proof,
                Err(failure) => {
                    latest = failure.report(fsm);
                    failure.grade()
                }
                Ok(_) => match fsm.flush().await.map_err(|error| Severity::of(&error)) {
                    // A full disk is reported by itself, and RocksDB recovers from it.
                    Ok(_) | Err(Severity::NoSpace) => return,
                    // After any other failed flush or compaction, RocksDB refuses writes until it is opened again.
                    Err(severity) => {
                        self.note_stop(id, replica, Some(severity));
                        return std::future::pending().await;
                    }
                },
            };
        }
    }

    /// Transfers the leadership to a sound replica whenever this one has it.
    async fn avoid_leading(&self, group: &Arc<Group>) -> ! {
        loop {
            group.led().await;
            let statuses = self.parts.nodes.statuses(&self.parts.directory.members(group.id())).await;
            let is_full = self.disk.borrow().full;
            let sound: BTreeSet<NodeId> = statuses
                .iter()
                .filter(|node| can_lead(node, group.id(), is_full))
                .map(|node| NodeId(node.node_id))
                .collect();
            if !sound.is_empty() {
                self.transfer_group(Arc::clone(group), Successors::Staying(&sound), Instant::now() + TIMEOUT).await;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn pause_compactions(&self, group: &Group, paused: bool) {
        self.env.pause_compactions(&self.parts.data.group(group.id()), paused);
        if let Err(error) = blocking::here(|| group.fsm().store().update_compactions()) {
            tracing::info!(group = %group.id(), paused, %error, "cannot change the compactions of the open store");
        }
    }
}

/// A full node would return the leadership, unless this one `is_full` too. It must still be able to append entries.
fn can_lead(node: &v1::NodeStatus, group: GroupId, is_full: bool) -> bool {
    let has_space = !node.disk_full || (is_full && node.disk_free_bytes > node.disk_reserve_bytes / 8 * 5);
    let is_sound = |one: &v1::ReplicaStatus| one.role() == v1::replica_status::Role::Follower && one.damage.is_empty();
    has_space && !node.disk_stalled && node.replicas.iter().any(|one| one.group_id == group.0 && is_sound(one))
}
