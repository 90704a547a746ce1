//! Prefixes that a watch of the default keyspace skips, because they were adopted and are not forwarded.
//!
//! Their keys vanish from the range, or return to it, without any write. No event can say so, and no watch continues
//! from a timestamp before such a change. The rule needs only the cursor, so it also holds for a resumed watch.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::RouteMap;
use drover_types::{Error, Reason, Timestamp};

use super::broadcast::WatchSpec;
use crate::Coordinator;
use crate::keyspace::Layout;

/// Returns the map by which a watch can read the changes above `after`.
pub(super) async fn checked_routes(
    coordinator: &Coordinator,
    cached: Arc<RouteMap>,
    spec: &WatchSpec,
    after: Timestamp,
    deadline: Instant,
) -> Result<Arc<RouteMap>, Error> {
    let layout = Layout::new(&cached, spec.keyspace)?;
    if layout.refused(&spec.interval).is_empty() && layout.legacy_since(&spec.interval) <= after {
        return Ok(cached);
    }
    // Skipped keys reach no group that could refuse a stale map, and neither does a watch that ends here.
    let routes = Box::pin(coordinator.confirmed_routes(deadline)).await?;
    let layout = Layout::new(&routes, spec.keyspace)?;
    layout.check_interval(&spec.interval)?;
    if after < layout.legacy_since(&spec.interval) {
        let message = "an adopted prefix has left the watched range or returned to it (drover keyspace legacy); no \
                       event was skipped; scan the range, and watch after the scan's timestamp";
        return Err(Error::definite(Reason::FailedPrecondition, message));
    }
    Ok(routes)
}
