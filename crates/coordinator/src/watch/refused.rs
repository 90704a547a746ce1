//! Prefixes that a watch of the default keyspace skips, because they were adopted and are not forwarded.
//!
//! Their keys vanish from the range, or return to it, without any write. No event can say so, and the watch ends.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::RouteMap;
use drover_hlc::Timestamp;
use drover_keys::Interval;
use drover_kv::{Error, Reason};

use super::feed::WatchSpec;
use crate::Coordinator;
use crate::keyspace::Layout;

/// The parts of its range that a watch has skipped since it started.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refused(Vec<Interval>);

impl Refused {
    /// Checks that a watch can start above `after`, or from now.
    pub(super) async fn at_start(
        coordinator: &Coordinator,
        spec: &WatchSpec,
        after: Option<Timestamp>,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let cached = coordinator.routes_with(spec.keyspace, deadline).await?;
        let routes = Self::of(&cached, spec)?.confirm(coordinator, cached, deadline).await?;
        Layout::new(&routes, spec.keyspace)?.check_interval(&spec.interval)?;
        let refused = Self::of(&routes, spec)?;
        let keyspaces = refused.0.iter().filter_map(|keys| routes.keyspaces().of_legacy_key(keys.start()));
        match after.zip(keyspaces.map(|keyspace| keyspace.refused_at).max()) {
            Some((after, refused_at)) if after < refused_at => Err(changed()),
            Some(_) | None => Ok(refused),
        }
    }

    fn of(routes: &RouteMap, spec: &WatchSpec) -> Result<Self, Error> {
        Ok(Self(Layout::new(routes, spec.keyspace)?.refused(&spec.interval)))
    }

    /// Returns the map to read by. Skipped keys reach no group that could refuse a stale one, so the catalog is asked.
    pub(super) async fn confirm(
        &self,
        coordinator: &Coordinator,
        cached: Arc<RouteMap>,
        deadline: Instant,
    ) -> Result<Arc<RouteMap>, Error> {
        if self.0.is_empty() { Ok(cached) } else { Box::pin(coordinator.current_routes(deadline)).await }
    }

    /// Checks that `layout` still skips the same parts of `interval`.
    pub(super) fn check(&self, layout: &Layout<'_>, interval: &Interval) -> Result<(), Error> {
        layout.check_interval(interval)?;
        if layout.refused(interval) == self.0 { Ok(()) } else { Err(changed()) }
    }
}

fn changed() -> Error {
    let message = "an adopted prefix has left the watched range or returned to it (drover keyspace legacy or drop); no \
                   event was skipped; scan the range, and watch after the scan's timestamp";
    Error::definite(Reason::FailedPrecondition, message)
}
