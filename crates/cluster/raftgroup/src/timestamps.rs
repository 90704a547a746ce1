use std::sync::Arc;
use std::time::Instant;

use drover_catalog::RouteMap;
use drover_types::{Error, Issued, Timestamp};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

/// A group's source of timestamps. The only implementation outside tests calls the cluster's oracle.
pub trait TimestampSource: Send + Sync + 'static {
    /// Returns the first of `count` consecutive timestamps, from a request sent after this call.
    ///
    /// # Errors
    /// All errors are definite: no timestamp was used. The source retries transient errors until `deadline`.
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>>;

    /// Like [`TimestampSource::timestamps`], but returns multiples of the cluster's step. With a `count` of zero,
    /// `first` is at or above all that were issued before this call, and may belong to another caller.
    ///
    /// # Errors
    /// As [`TimestampSource::timestamps`].
    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        self.timestamps(count.max(1), deadline).map_ok(Issued::consecutive).boxed()
    }

    /// The map that tells which writes need a multiple of the step. It may be stale. Without one, every operation gets
    /// its own multiple.
    fn routes(&self) -> Option<Arc<RouteMap>> {
        None
    }

    /// Whether the response that began with this timestamp, or a later one, was [fenced](Issued::is_fenced).
    fn was_fenced(&self, _first: Timestamp) -> bool {
        false
    }
}

/// A shared source.
pub type SharedTimestamps = Arc<dyn TimestampSource>;
