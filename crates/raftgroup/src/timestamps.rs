use std::sync::Arc;
use std::time::Instant;

use drover_hlc::Timestamp;
use drover_kv::Error;
use futures::future::BoxFuture;

/// A group's source of timestamps. The only implementation outside tests calls the cluster's oracle.
pub trait TimestampSource: Send + Sync + 'static {
    /// Returns the first of `count` consecutive timestamps, from a request sent after this call.
    ///
    /// # Errors
    /// All errors are definite: no timestamp was used. The source retries transient errors until `deadline`.
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>>;
}

/// A shared source.
pub type SharedTimestamps = Arc<dyn TimestampSource>;
