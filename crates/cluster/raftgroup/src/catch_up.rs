//! Keeps the log for replicas that are far behind, beyond what `retention` keeps
//! (`docs/internals/design/0057-large-replicas.md`).
//!
//! A snapshot of a large store takes hours, so the log may grow as large as the store for a replica that is down, slow
//! or receiving a snapshot. Only the leader knows what that replica has. The followers keep their whole logs while it is
//! unreachable, because one of them may lead when it returns.
//!
//! A snapshot whose log outgrows the limit starts again from a newer checkpoint. The transport then sends only the new
//! files. Each such round may keep twice the log of the one before, so that the rounds end at any write rate,
//! provided that the disk has the space, and the node the memory for the log's index.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use drover_rafttypes::{SnapshotDir, TypeConfig};
use drover_seams::blocking;
use drover_types::NodeId;
use openraft::RaftMetrics;
use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::duties::index;
use crate::group::Group;
use crate::retention::RECLAIM_KEEP_DIVISOR;

/// The log may grow to this many times its usual size limit. A node reads its whole log when it starts.
const MAX_GROWTH: u64 = 64;
/// The later rounds of a snapshot may keep this many times the entries for which the node has memory.
const MAX_ENTRIES_FACTOR: u64 = 2;

/// A node's view of the other nodes. A node in neither set is away, and expected to return.
#[derive(Debug, Clone, Default)]
pub struct Presence {
    /// The nodes to which there is a connection.
    pub connected: BTreeSet<NodeId>,
    /// The nodes that have been away for so long that no log is kept for them.
    pub dead: BTreeSet<NodeId>,
}

/// One attempt to send a snapshot.
pub(crate) struct Round {
    /// The snapshot's last entry.
    index: u64,
    /// How many rounds before this one were restarted.
    restarts: u32,
    /// The snapshot's checkpoint, which is dropped once every file has been sent.
    checkpoint: Weak<()>,
    pub restart: Notify,
}

/// The snapshots being sent.
#[derive(Clone, Default)]
pub(crate) struct Sending(Arc<Mutex<Vec<Weak<Round>>>>);

impl Sending {
    /// Whether any snapshot is being sent.
    pub fn any(&self) -> bool {
        !self.rounds().is_empty()
    }

    /// Lists a round until the result is dropped.
    pub fn track(&self, snapshot: &SnapshotOf<TypeConfig, SnapshotDir>, restarts: u32) -> Arc<Round> {
        let index = index(snapshot.meta.last_log_id);
        let checkpoint = snapshot.snapshot.lifetime();
        let round = Arc::new(Round { index, restarts, checkpoint, restart: Notify::new() });
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&round));
        round
    }

    fn rounds(&self) -> Vec<Arc<Round>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

impl Group {
    /// Returns the index after which other replicas need the log, or `u64::MAX`. Ignores those that need more than the
    /// limit, and restarts their snapshots.
    pub(crate) fn hold_log(&self, metrics: &RaftMetrics<TypeConfig>) -> u64 {
        let presence = self.options.presence.lock().clone();
        let keep_bytes = self.options.log_keep_bytes;
        let store_bytes = presence.as_ref().map_or(0, |_| blocking::here(|| self.fsm.store().stats().live_sst_bytes));
        let limit = store_bytes.clamp(keep_bytes, keep_bytes.saturating_mul(MAX_GROWTH));
        let max_entries = self.options.max_held_entries.load(Ordering::Relaxed);
        let can_keep_after = |needed: u64, factor: u64| {
            let bytes = limit.saturating_mul(factor);
            let too_long = self.log.followed_by(bytes).max(self.fsm.tables().excess_through(bytes));
            let entries = metrics.last_log_index.unwrap_or(0).saturating_sub(needed);
            let fits_memory = entries <= max_entries.saturating_mul(factor.min(MAX_ENTRIES_FACTOR));
            needed >= too_long.max(index(metrics.purged)) && fits_memory
        };
        let needs = presence.map(|presence| needs(metrics, &presence)).unwrap_or_default();
        let mut held = needs.into_iter().filter(|needed| can_keep_after(*needed, 1)).min().unwrap_or(u64::MAX);
        let has_space = !self.options.is_out_of_log_space.load(Ordering::Relaxed);
        for round in self.sending.rounds() {
            // The receiver drops its staged files when it installs them, so a restart would now send everything again.
            let is_installing = round.checkpoint.strong_count() == 0;
            let factor = if has_space { 2_u64.saturating_pow(round.restarts) } else { 1 };
            if (is_installing && has_space) || can_keep_after(round.index, factor) {
                held = held.min(round.index);
            } else if !is_installing {
                let why = if has_space { "log is over its size limit" } else { "disk has no space for more log" };
                tracing::info!(group = %self.id, "{why}; a snapshot continues from a newer checkpoint");
                round.restart.notify_one();
            }
        }
        self.log.set_held(held < self.log.followed_by(keep_bytes / RECLAIM_KEEP_DIVISOR));
        held
    }
}

/// Returns, for each member that may need the log, the index after which it does.
fn needs(metrics: &RaftMetrics<TypeConfig>, presence: &Presence) -> Vec<u64> {
    let members = metrics.membership_config.membership().nodes().map(|(node, _)| *node);
    let others = members.filter(|node| *node != metrics.id && !presence.dead.contains(&NodeId(*node)));
    let needed_by = |node: u64| match metrics.replication.as_ref().and_then(|matched| matched.get(&node)) {
        Some(Some(matched)) => Some(matched.index),
        None if presence.connected.contains(&NodeId(node)) => None,
        // A new leader has not heard from the member yet, or a follower cannot reach it.
        Some(None) | None => Some(index(metrics.purged)),
    };
    others.filter_map(needed_by).collect()
}
