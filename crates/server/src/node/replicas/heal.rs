//! What a node does about a replica that it cannot trust, while the planner replaces it.
//!
//! A replica that has diverged or lost its log could give a wrong answer or vote twice, so it never runs again. A
//! *damaged* one can do neither, because every read verifies its checksums. It keeps voting, since its group may need it
//! to commit the repair, but it leaves the leadership to others and is the source of no copy.
//! `docs/internals/design/0046-healing.md` has the reasons.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::CatalogRow;
use drover_datadir::untrusted::Cause;
use drover_guards::{self as guards, Guard};
use drover_keys::{GroupId, NodeId, ReplicaId};
use drover_mvcc::inspect_checkpoint;
use drover_raftgroup::Group;
use drover_scrub::table::Table;
use drover_seams::blocking;
use drover_wire::CatalogPart;
use drover_wire::proto::v1;

use super::{Replicas, Successors};

/// The pause between two attempts to transfer leadership, or to delete files.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for one such attempt.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Leaves part of the disk's bandwidth to the Raft log.
const VERIFY_BYTES_PER_SECOND: f64 = 512e6;

impl Replicas {
    pub(super) fn mark(&self, group: GroupId, replica: ReplicaId, cause: Cause, why: &str) {
        if let Err(error) = blocking::here(|| self.parts.untrusted.mark(group, replica, cause, why)) {
            tracing::warn!(%group, %error, "cannot record that the replica is untrusted");
        }
    }

    /// Waits until the replica's store is found damaged, and then keeps it from leading. Runs until it is dropped.
    pub(super) async fn contain_damage(self: Arc<Self>, group: Arc<Group>, replica: ReplicaId) {
        if self.parts.untrusted.get(group.id(), replica).is_some() && is_readable(&group).await {
            let cleared = blocking::here(|| self.parts.untrusted.clear_damage(group.id(), replica));
            tracing::info!(group = %group.id(), ?cleared, "the replica's store is readable again");
            group.fsm().clear_failure();
            self.pause_compactions(&group, false);
        }
        let found = group.fsm().failure().wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        let Some(why) = found.filter(|_| group.fsm().fatal_failure().borrow().is_none()) else { return };
        let why = why.replace(&format!("; {}", drover_keys::advice::REPLACE_REPLICA), "");
        tracing::error!(group = %group.id(), %why, "the replica is damaged; `drover health` says what happens next");
        self.mark(group.id(), replica, Cause::Damaged, &why);
        self.pause_compactions(&group, true);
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
                self.transfer_group(Arc::clone(&group), Successors::Staying(&sound), Instant::now() + TIMEOUT).await;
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

    /// Deletes the files that were set aside, once their replicas are replaced. Runs until it is dropped.
    pub(super) async fn delete_replaced(self: Arc<Self>) {
        let untrusted = &self.parts.untrusted;
        loop {
            tokio::time::sleep(RETRY_DELAY).await;
            let kept = untrusted.kept();
            if kept.is_empty() {
                continue;
            }
            let read = self.parts.coordinator.catalog_rows(CatalogPart::Groups, u32::MAX, Instant::now() + TIMEOUT);
            let Ok(rows) = read.await else { continue };
            for (group, replica) in kept {
                let may_wait = untrusted.get(group, replica).is_some_and(|mark| mark.is_recent());
                let is_needed = rows.iter().any(|row| needs_files(row, group, (self.node, replica), may_wait));
                if !is_needed || !guards::on(Guard::FilesOutlastRebuild) {
                    let files = untrusted.files(group, replica);
                    match blocking::here(|| std::fs::remove_dir_all(files)) {
                        Ok(()) => tracing::info!(%group, %replica, "deleted the files of a replaced replica"),
                        Err(error) => tracing::warn!(%group, %error, "cannot delete the files of a replaced replica"),
                    }
                }
            }
        }
    }
}

/// Whether every block and every row of the replica's store can be read.
async fn is_readable(group: &Group) -> bool {
    match group.raft().get_snapshot().await {
        Ok(Some(snapshot)) => {
            let dir = snapshot.snapshot.path().to_owned();
            let read = blocking::aside(move || damaged_table(&dir).is_none() && inspect_checkpoint(&dir).is_ok());
            read.await.unwrap_or(false)
        }
        // The store has applied nothing.
        Ok(None) => true,
        Err(_) => false,
    }
}

/// Verifies a snapshot before it leaves. Its receiver would otherwise fail on damage that this node has not found yet,
/// and be blamed for it.
pub(super) async fn verify_snapshot(group: Option<Arc<Group>>, dir: PathBuf) -> Result<(), String> {
    if !guards::on(Guard::SnapshotVerifiedAtSource) {
        return Ok(());
    }
    let fsm = group.ok_or("the replica is not running")?.fsm().clone();
    let known = fsm.failure().borrow().clone();
    known.map_or(Ok(()), Err)?;
    // Report only after the wait. A caller that gives up deletes the directory, which must not count as damage.
    let found = blocking::aside(move || damaged_table(&dir)).await.map_err(|error| error.to_string())?;
    found.inspect(|why| fsm.report_failure(why)).map_or(Ok(()), Err)
}

/// Describes the first damaged table file of a snapshot. Other errors are left to whatever reads the snapshot next.
fn damaged_table(dir: &Path) -> Option<String> {
    let verify = |path: &Path| -> std::io::Result<()> {
        let mut table = Table::open(path, path.metadata()?.len() as usize)?;
        while let bytes @ 1.. = table.verify_next()? {
            std::thread::sleep(Duration::from_secs_f64(bytes as f64 / VERIFY_BYTES_PER_SECOND));
        }
        Ok(())
    };
    let paths = dir.read_dir().ok()?.flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).find_map(|path| {
        let error = verify(&path).err().filter(drover_scrub::disk::is_damage)?;
        Some(format!("store is corrupt: {}: {error}", path.display()))
    })
}

/// A full node would return the leadership, unless this one `is_full` too. It must still be able to append entries.
fn can_lead(node: &v1::NodeStatus, group: GroupId, is_full: bool) -> bool {
    let has_space = !node.disk_full || (is_full && node.disk_free_bytes > node.disk_reserve_bytes / 8 * 5);
    let is_sound = |one: &v1::ReplicaStatus| one.role() == v1::replica_status::Role::Follower && one.damage.is_empty();
    has_space && !node.disk_stalled && node.replicas.iter().any(|one| one.group_id == group.0 && is_sound(one))
}

/// Whether a catalog row shows that the replica `old` is not replaced yet. A new replica becomes active only after it has
/// verified its snapshot. The catalog does not know whether an operator will add one, so a small group `may_wait`.
fn needs_files(row: &CatalogRow, group: GroupId, (node, old): (NodeId, ReplicaId), may_wait: bool) -> bool {
    match row {
        CatalogRow::Placement(id, placement) => *id == group && placement.replacement.is_some(),
        CatalogRow::Group(found) if found.id == group => {
            let is_short = may_wait && found.replicas.len() < 3;
            found.in_change().is_some() || found.replicas.get(&node).map_or(is_short, |here| here.id == old)
        }
        _ => false,
    }
}
