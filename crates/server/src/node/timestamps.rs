//! Reports this node's timestamps to its clock, and exempts them from the step where the caller allows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use drover_catalog::RouteMap;
use drover_coordinator::RouteCache;
use drover_coordinator::oracle::{OracleClient, Spacing};
use drover_raftgroup::TimestampSource;
use drover_types::{Error, Issued, Timestamp};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

use super::NodeClock;

pub struct NodeTimestamps {
    oracle: Arc<OracleClient>,
    routes: Arc<RouteCache>,
    clock: Arc<NodeClock>,
    /// Raw form of the highest timestamp that came in a fenced response.
    last_fenced: Arc<AtomicU64>,
}

impl NodeTimestamps {
    pub fn new(oracle: Arc<OracleClient>, routes: Arc<RouteCache>, clock: Arc<NodeClock>) -> Arc<Self> {
        Arc::new(Self { oracle, routes, clock, last_fenced: Arc::default() })
    }

    fn request(
        &self,
        count: u32,
        spacing: Spacing,
        deadline: Instant,
    ) -> impl Future<Output = Result<Issued, Error>> + use<> {
        let clock = Arc::clone(&self.clock);
        let last_fenced = Arc::clone(&self.last_fenced);
        self.oracle.request(count, spacing, deadline).inspect_ok(move |issued| {
            clock.observe(issued.first);
            if issued.is_fenced {
                last_fenced.fetch_max(issued.first.raw(), Ordering::SeqCst);
            }
        })
    }
}

impl TimestampSource for NodeTimestamps {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        self.request(count, Spacing::Consecutive, deadline).map_ok(|issued| issued.first).boxed()
    }

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        self.request(count, if count == 0 { Spacing::Consecutive } else { Spacing::Multiples }, deadline).boxed()
    }

    fn routes(&self) -> Option<Arc<RouteMap>> {
        Some(self.routes.current())
    }

    fn was_fenced(&self, first: Timestamp) -> bool {
        first.raw() <= self.last_fenced.load(Ordering::SeqCst)
    }
}
