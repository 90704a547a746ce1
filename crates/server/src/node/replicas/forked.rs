//! Stops a replica whose timeline has forked from the majority's, and sets its files aside for the operator.
//!
//! The node applies the whole log to the store first, because the log is deleted when the replica is replaced. The
//! store lacks unflushed writes, and the replica may not know that its last entries were committed.
//!
//! No leader contacts a replica that has left its group, so the node asks for the comparison before it deletes one.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::Replica;
use drover_datadir::RecordState;
use drover_datadir::untrusted::Cause;
use drover_fsm::{FsmStateMachine, Severity};
use drover_raftgroup::Group;
use drover_seams::blocking;
use drover_types::{GroupId, ReplicaId};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};

use super::Replicas;
use crate::node::forks::{FORKED, Finding, ForkCheck};
use crate::node::trust::table::{Evidence, Fork, ReplicaVerdict};
use crate::node::{aside, catalog};

/// The pause between two attempts to set the files aside, or to reach the leader.
const RETRY_DELAY: Duration = Duration::from_secs(5);

impl Replicas {
    pub(super) async fn stop_forked(&self, group: &Group, replica: ReplicaId, evidence: &str) {
        let id = group.id();
        let why = format!("{FORKED}{evidence}");
        self.mark(id, replica, Cause::Forked, &why);
        tracing::error!(group = %id, %why, "the replica has stopped; `drover health` says how to export its writes");
        self.parts.service.withdraw(id);
        self.parts.directory.set(id, Replica::Stopped(why.clone()));
        group.shutdown().await;
        // Schedule an immediate attempt to reopen the replica. That attempt sets the files aside.
        self.faults().stopped(id, replica, Some(Severity::Fatal), Some(Instant::now()));
        // Report a forked catalog only once the marks are saved, or the next start would open the replica again.
        if id == GroupId::DEFAULT && !self.parts.untrusted.has_unsaved() {
            self.restart_for_catalog(&why);
        }
    }

    fn restart_for_catalog(&self, why: &str) {
        let why = format!("its copy of the catalog is wrong, because {why}");
        self.parts.reporter.report(Evidence::CatalogForked, &why);
    }

    /// Restarts a node that has cached the catalog of a lost timeline. A local replica of that timeline must stop first, or
    /// it would fill the caches again.
    pub async fn drop_cached_catalog(&self) {
        while self.compare(GroupId::DEFAULT).await.is_none() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.restart_for_catalog("it comes from a history that the cluster has lost");
    }

    /// Stops the replicas of groups that only a lost timeline has created. A node that knew of them has restarted since.
    pub async fn stop_unknown_groups(self: Arc<Self>) {
        let records = self.parts.records.here();
        let mut registered = self.parts.registered.clone();
        // A leader that has applied this node's registration has applied all that the node knew before it started.
        if registered.wait_for(|is_registered| *is_registered).await.is_err() {
            return;
        }
        let next_group = loop {
            match catalog::read_meta(&self.parts.coordinator).await {
                Some(meta) => break meta.next_group,
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        };
        let unknown = records.range(next_group..).filter(|(_, record)| record.state == RecordState::Held);
        for check in unknown.filter_map(|(group, _)| self.fork_check(*group)) {
            check.report(Fork::GroupUnknown, "the cluster has lost the creation of its group");
        }
    }

    /// Whether the replica that has left `group` may be removed now. If it may have the only copy of acknowledged writes,
    /// it first stops as forked, so that its removal keeps the files.
    pub(super) async fn may_delete(&self, group: GroupId) -> bool {
        let finding = self.compare(group).await;
        if finding != Some(Finding::Unproven) {
            return finding.is_some();
        }
        // The logs cannot decide, which is normal. Look for other signs of a restored node. The catalog's log grows all the
        // time, so it is the most likely to show a fork.
        if self.compare(GroupId::DEFAULT).await.is_none() {
            return false;
        }
        // The replica has stopped since the comparison. The next pass sees why.
        let Some(check) = self.fork_check(group) else { return false };
        let untrusted = Arc::clone(&self.parts.untrusted);
        // A fork is listed only once its files are set aside. Until then, its replica still has a record.
        let is_suspect = self.parts.records.here().into_iter().any(|(group, record)| self.is_forked(group, record.id))
            || aside(move || !untrusted.forks().is_empty()).await
            || self.parts.nodes.all().await.iter().any(|node| node.is_outdated || !node.forks.is_empty());
        let why = "it has left its group, and a restored node may have made the group lose entries";
        !is_suspect || check.report(Fork::SuspectedAtRemoval, why) != ReplicaVerdict::Stop
    }

    /// See [`ForkCheck::compare_with_leader`]. A replica that is absent or stopped has no log to compare, and agrees.
    async fn compare(&self, group: GroupId) -> Option<Finding> {
        let exists = self.parts.caches.topology.current().groups.get(&group).is_some_and(|one| !one.is_tombstone());
        match (self.fork_check(group), self.parts.directory.replica(group)) {
            (Some(check), Some(Replica::Running(_))) => check.compare_with_leader(exists).await,
            // A replica loses its check while the node stops, and may still have the only copy of some writes.
            (None, Some(Replica::Running(_))) | (_, Some(Replica::Starting)) => None,
            (_, Some(Replica::Stopped(_)) | None) => Some(Finding::Agrees),
        }
    }

    pub(super) fn is_forked(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.parts.untrusted.get(group, replica).is_some_and(|mark| mark.cause == Cause::Forked)
    }

    fn fork_check(&self, group: GroupId) -> Option<Arc<ForkCheck>> {
        self.opened.lock().get(&group)?.forks.upgrade()
    }

    /// Sets the closed store of `replica` aside with its whole log applied, if it has forked. Safe to repeat.
    pub(super) async fn preserve_fork(&self, group: GroupId, replica: ReplicaId) -> Result<(), String> {
        if !self.is_forked(group, replica) {
            return Ok(());
        }
        self.set_fork_aside(group, replica).await.map_err(|error| {
            self.faults().stopped(group, replica, Some(Severity::Fatal), Some(Instant::now() + RETRY_DELAY));
            format!("its history has forked, and its files cannot be set aside yet: {error}")
        })
    }

    async fn set_fork_aside(&self, group: GroupId, replica: ReplicaId) -> io::Result<()> {
        let env = self.env.clone();
        let dir = self.parts.data.group(group);
        if !blocking::here(|| self.check_own_files().and_then(|()| dir.try_exists()))? {
            return Ok(());
        }
        let (mut machine, fsm) = aside(move || FsmStateMachine::open(env, &dir, group)).await?;
        let mut log = self.parts.log.group(group).get_log_reader().await;
        loop {
            let next = machine.applied_state().await?.0.map_or(0, |applied| applied.index + 1);
            let entries = log.limited_get_log_entries(next, u64::MAX).await?;
            if entries.is_empty() {
                break;
            }
            let entries = Vec::from_iter(entries.into_iter().map(|entry| Ok((entry, None))));
            machine.apply(futures::stream::iter(entries)).await?;
        }
        fsm.flush().await?;
        drop((machine, fsm));
        self.wait_closed(group).await.map_err(io::Error::other)?;
        blocking::here(|| self.parts.untrusted.set_aside(group, replica))
    }
}
