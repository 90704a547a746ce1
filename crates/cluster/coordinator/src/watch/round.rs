//! Reads one page of a range from all its groups, and retries for as long as the cause can pass.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use drover_catalog::RouteMap;
use drover_types::watch::{Position, SpanPage, SpanRead};
use drover_types::{Error, Reason, Timestamp};
use futures::future::try_join_all;

use super::broadcast::Broadcast;
use super::hub::Hub;
use super::link::READ_TIMEOUT;
use super::page::{Page, PageSize, merge};
use super::parts::{Part, parts};
use super::previous;
use super::refused::checked_routes;
use crate::dispatch::Attempts;
use crate::keyspace::Layout;
use crate::retry::is_misrouted;
use crate::routing::Backoff;

/// Most locks are gone after this many attempts.
const EAGER_ATTEMPTS: u32 = 3;

pub(super) struct Round {
    pub hub: Arc<Hub>,
    pub broadcast: Arc<Broadcast>,
    pub from: Position,
    /// The same in every attempt, so that new transactions cannot starve the round.
    pub through: Timestamp,
    pub size: PageSize,
}

impl Drop for Round {
    fn drop(&mut self) {
        self.broadcast.round_ended(&self.from);
    }
}

impl Round {
    pub(super) async fn run(self) -> Result<Arc<Page>, Error> {
        let mut backoff = Backoff::default();
        let mut failures = 0_u32;
        let mut is_probe = false;
        loop {
            let routes = self.hub.coordinator.routes().current();
            match self.attempt(Arc::clone(&routes), is_probe).await {
                Ok(_) if is_probe => is_probe = false,
                Ok(page) => return Ok(Arc::new(page)),
                Err(error)
                    if error.is_transient() || matches!(error.reason, Reason::Timeout | Reason::UnknownGroup) =>
                {
                    // Ask for no events until all parts respond, so that a stalled range takes no memory from others.
                    failures = failures.saturating_add(1);
                    is_probe = error.lock.is_none() || failures >= EAGER_ATTEMPTS;
                    Box::pin(self.recover(&error, &routes, &mut backoff)).await;
                }
                Err(error) if error.reason == Reason::SnapshotTooOld => return Err(self.too_old()),
                Err(error) => return Err(error.for_read()),
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: limits each wait")]
    async fn attempt(&self, cached: Arc<RouteMap>, is_probe: bool) -> Result<Page, Error> {
        let Self { hub, broadcast, from, through, size } = self;
        let spec = &broadcast.spec;
        let deadline = Instant::now() + READ_TIMEOUT;
        let routes = checked_routes(&hub.coordinator, cached, spec, from.resolved(), deadline).await?;
        if routes.keyspaces().standby().is_some() {
            Box::pin(hub.coordinator.check_whole(*through, deadline)).await?;
        }
        let layout = Layout::new(&routes, spec.keyspace)?;
        let parts = parts(&routes, &layout.windows(&spec.interval, from.resolved(), *through)?, from);
        let max_bytes =
            |part: &Part| if is_probe { 0 } else { size.part_bytes(parts.len(), part.stored.contains(&part.from.key)) };
        let reserved = parts.iter().map(max_bytes).sum();
        let memory = hub.reserve(reserved).await;
        let must_subscribe = broadcast.must_subscribe.load(Relaxed);
        let observed = routes.version();
        // With several parts, the round would have to call the other groups anyway.
        let topic = broadcast.topic.with_read_ahead(parts.len() == 1);
        let previous = spec.previous;
        let span = |part: &Part| {
            let interval = part.stored.clone();
            let from = part.from.clone();
            let through = part.through;
            SpanRead { interval, observed, topic, from, through, previous, max_bytes: max_bytes(part) }
        };
        let reads: Vec<_> = parts.iter().map(|part| self.read(part, span(part), must_subscribe)).collect();
        let pages = tokio::time::timeout(READ_TIMEOUT, try_join_all(reads)).await.map_err(|_| timeout())??;
        let mut merged = merge(pages, *through);
        let lookups = if spec.previous { previous::lookups(&routes, &layout, &merged) } else { Vec::new() };
        if !lookups.is_empty() {
            Box::pin(previous::complete(hub, &mut merged, lookups, reserved)).await?;
        }
        // Versions from before the subscription have caused no hint.
        if merged.newest > *through && !hub.coordinator.is_standby() {
            broadcast.raise(merged.newest);
        }
        if must_subscribe {
            broadcast.must_subscribe.store(false, Relaxed);
        }
        Ok(Page::new(merged, memory))
    }

    async fn read(&self, part: &Part, span: SpanRead, must_subscribe: bool) -> Result<SpanPage, Error> {
        if !must_subscribe && let Some(page) = self.hub.page_ahead(&span) {
            return part.translate(page);
        }
        part.translate(self.hub.read(part.group, span).await.map_err(|_| timeout())??)
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: limits each wait")]
    async fn recover(&self, error: &Error, routes: &RouteMap, backoff: &mut Backoff) {
        let coordinator = &self.hub.coordinator;
        let attempts = Attempts::default();
        let deadline = Instant::now() + READ_TIMEOUT;
        // These fail only at the deadline, and a watch has none.
        let _ = if error.lock.is_some() {
            coordinator.unblock(error, backoff, &attempts, deadline).await
        } else if is_misrouted(error.reason) || matches!(error.reason, Reason::RouteFenced | Reason::UnknownGroup) {
            coordinator.newer_routes(routes.version(), backoff, &attempts, deadline).await
        } else {
            coordinator.back_off(backoff, &attempts, deadline).await
        };
    }

    fn too_old(&self) -> Error {
        let message = format!(
            "the changes after {} are no longer kept (storage.gc_retention_ms), or precede a restore, a promotion or a \
             recovery; no event was skipped; scan the range, and watch after the scan's timestamp",
            self.from.resolved()
        );
        Error::definite(Reason::SnapshotTooOld, message)
    }
}

fn timeout() -> Error {
    Error::definite(Reason::Timeout, "a group did not respond in time; nothing happened")
}
