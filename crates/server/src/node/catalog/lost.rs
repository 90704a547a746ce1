//! Finds out that the caches hold the catalog of a [lost timeline](crate::node::forks). They only move forward, so the
//! node must then restart.
//!
//! Caches spread between nodes. So a node withholds its caches while it suspects them. It also delays its restart until
//! the nodes that have already copied them suspect theirs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{AuditEvent, CatalogRow, Meta};
use drover_coordinator::Coordinator;
use drover_wire::CatalogPart;

use super::sources::Position;
use super::{CHECK_TIMEOUT, CatalogCaches, read_meta};

/// Longer than the others need for their proof: one check, and one heartbeat.
const RESTART_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Allows for audit events that arrive between two reads.
const SPARE_EVENTS: u64 = 8;

/// Compares what the node has seen of the catalog with the leader's answers.
#[derive(Default)]
pub(super) struct TimelineCheck {
    /// The newest audit event that a leader has returned.
    event: Option<Arc<AuditEvent>>,
    /// Whether every check since then has reached a leader. A fork begins with an outage.
    is_unbroken: bool,
}

impl TimelineCheck {
    /// Takes the position of the caches, and the `meta` that was read after it.
    pub async fn is_lost(
        &mut self,
        coordinator: &Coordinator,
        caches: &CatalogCaches,
        cached: Position,
        meta: Option<&Meta>,
    ) -> bool {
        let Some(meta) = meta else {
            self.is_unbroken = false;
            return false;
        };
        let is_rewritten = self.is_rewritten(coordinator, meta).await;
        if !is_rewritten && Position::of(meta).has_reached(Some(cached)) {
            return false;
        }
        caches.topology.withhold(true);
        if is_rewritten || stays_behind(coordinator, cached).await == Some(true) {
            tokio::time::sleep(RESTART_DELAY).await;
            return true;
        }
        caches.topology.withhold(false);
        false
    }

    /// Whether the audit log has lost the known event. That shows a fork even after the new timeline has overtaken the
    /// caches.
    async fn is_rewritten(&mut self, coordinator: &Coordinator, meta: &Meta) -> bool {
        let newer = match self.event.as_ref().map(|known| meta.next_audit.checked_sub(known.seq + 1)) {
            Some(None) => return true,
            Some(Some(0)) if self.is_unbroken => return false,
            newer => newer.flatten().unwrap_or(0),
        };
        let limit = u32::try_from(newer + SPARE_EVENTS).unwrap_or(u32::MAX);
        let rows = coordinator.catalog_rows(CatalogPart::Audit, limit, Instant::now() + CHECK_TIMEOUT).await;
        self.is_unbroken = rows.is_ok();
        let mut differs = false;
        let known = self.event.clone();
        for row in rows.unwrap_or_default() {
            if let CatalogRow::Audit(event) = row {
                differs |= known.as_ref().is_some_and(|known| known.seq == event.seq && *known != event);
                self.event = Some(event);
            }
        }
        differs
    }
}

/// Whether the leader is behind `cached` for good; `None` if it stops responding. A follower may apply an entry before its
/// leader does, so only a leader that has applied a command from after this call counts.
async fn stays_behind(coordinator: &Coordinator, cached: Position) -> Option<bool> {
    let began = coordinator.next_timestamp(Instant::now() + CHECK_TIMEOUT).await.ok()?.physical();
    loop {
        let meta = read_meta(coordinator).await?;
        let is_behind = !Position::of(&meta).has_reached(Some(cached));
        if !is_behind || meta.clock > began {
            return Some(is_behind);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
