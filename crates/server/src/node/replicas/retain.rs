//! Keeps the files of a replica that has left its group until the group no longer needs them.
//!
//! Even an outdated copy lets `drover recover` bring a range back. So a deletion checks, at that moment, that the group
//! can commit, and that the directory is the one that the node opened.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{CatalogRow, Topology};
use drover_datadir::log_reset;
use drover_datadir::untrusted::Cause;
use drover_guards::{self as guards, Guard};
use drover_planner::Quorum;
use drover_seams::blocking;
use drover_types::{GroupId, NodeId, ReplicaId};
use drover_wire::CatalogPart;

use super::Replicas;
use crate::node::aside;

/// The pause between two attempts to delete files.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for reading the catalog.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Replicas {
    /// Returns those of `groups` whose voters cannot commit now. Groups that no longer exist are left out.
    pub(super) async fn unable_to_commit(&self, topology: &Topology, groups: &[GroupId]) -> BTreeSet<GroupId> {
        let voters = |id| Vec::from_iter(topology.groups.get(id).map(|group| group.active()).unwrap_or_default());
        let nodes: BTreeSet<NodeId> = groups.iter().flat_map(voters).collect();
        let statuses = self.parts.nodes.statuses(&Vec::from_iter(nodes)).await;
        let is_unable = |id| {
            let voters = voters(id);
            !voters.is_empty() && Quorum::of(*id, &statuses).check_absence(&voters, &[]).is_err()
        };
        groups.iter().filter(|id| is_unable(*id)).copied().collect()
    }

    /// Checks that the paths of the stores still lead to this node's own files. Blocks.
    pub(super) fn check_own_files(&self) -> io::Result<()> {
        self.parts.stores.check()?;
        self.parts.data.check_ownership().map_err(io::Error::other)
    }

    /// Deletes the stores and logs that were set aside, once their replicas are replaced. Runs until it is dropped.
    pub async fn delete_replaced(self: Arc<Self>) {
        // Only a start sets a log aside.
        let mut has_old_logs = true;
        loop {
            let untrusted = Arc::clone(&self.parts.untrusted);
            self.parts.nodes.repairs.forks.publish(aside(move || untrusted.forks()).await);
            tokio::time::sleep(RETRY_DELAY).await;
            let this = Arc::clone(&self);
            let kept = aside(move || {
                // Retry saving the marks. Ignore an error, because the first failure was already logged.
                drop(this.save_marks());
                this.parts.untrusted.kept()
            });
            let mut kept = kept.await;
            // Only an operator releases the files of a fork.
            kept.retain(|(group, id)| {
                self.parts.untrusted.get(*group, *id).is_some_and(|it| it.cause != Cause::Forked)
            });
            if !kept.is_empty() {
                self.delete_stores(kept).await;
            } else if has_old_logs && blocking::here(|| self.check_own_files()).is_ok() {
                has_old_logs = false;
                if let Err(error) = blocking::here(|| log_reset::delete_old(self.parts.data.root())) {
                    tracing::warn!(%error, "cannot delete the old Raft log");
                }
            }
        }
    }

    async fn delete_stores(&self, mut kept: Vec<(GroupId, ReplicaId)>) {
        let untrusted = &self.parts.untrusted;
        let read = self.parts.coordinator.catalog_rows(CatalogPart::Groups, u32::MAX, Instant::now() + TIMEOUT);
        let Ok(rows) = read.await else { return };
        if guards::on(Guard::FilesOutlastRebuild) {
            kept.retain(|&(group, replica)| {
                let may_wait = untrusted.get(group, replica).is_some_and(|mark| mark.is_recent());
                !rows.iter().any(|row| needs_files(row, group, self.node, replica, may_wait))
            });
            let groups: Vec<GroupId> = kept.iter().map(|(group, _)| *group).collect();
            let unable = self.unable_to_commit(&self.parts.caches.topology.current(), &groups).await;
            kept.retain(|(group, _)| !unable.contains(group));
        }
        for (group, replica) in kept {
            let delete =
                || self.check_own_files().and_then(|()| std::fs::remove_dir_all(untrusted.files(group, replica)));
            match blocking::here(delete) {
                Ok(()) => tracing::info!(%group, %replica, "deleted the files of a replaced replica"),
                Err(error) => tracing::warn!(%group, %error, "cannot delete the files of a replaced replica"),
            }
        }
    }
}

/// Whether a catalog row shows that the replica `old` is not replaced yet. A new replica becomes active only after it
/// has verified its snapshot. With `may_wait`, a group of fewer than three replicas also keeps the files, because an
/// operator may still add a replacement.
fn needs_files(row: &CatalogRow, group: GroupId, node: NodeId, old: ReplicaId, may_wait: bool) -> bool {
    match row {
        CatalogRow::Placement(id, placement) => *id == group && placement.replacement.is_some(),
        CatalogRow::Group(found) if found.id == group => {
            let is_short = may_wait && found.replicas.len() < 3;
            found.in_change().is_some() || found.replicas.get(&node).map_or(is_short, |here| here.id == old)
        }
        _ => false,
    }
}
