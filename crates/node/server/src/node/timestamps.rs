//! Reports this node's timestamps to its clock, and exempts them from the step once the cluster version allows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use drover_catalog::{RouteMap, Version};
use drover_coordinator::RouteCache;
use drover_coordinator::oracle::{OracleClient, Spacing};
use drover_raftgroup::TimestampSource;
use drover_types::{Error, Issued, Timestamp};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

use super::NodeClock;

const EXEMPTIONS_SINCE: Version = Version::new(0, 5);

/// A multiple of the step suits every caller, so nodes need not switch at the same time.
pub struct NodeTimestamps {
    oracle: Arc<OracleClient>,
    routes: Arc<RouteCache>,
    clock: Arc<NodeClock>,
    exempts: AtomicBool,
}

impl NodeTimestamps {
    pub fn new(oracle: Arc<OracleClient>, routes: Arc<RouteCache>, clock: Arc<NodeClock>) -> Arc<Self> {
        Arc::new(Self { oracle, routes, clock, exempts: AtomicBool::new(false) })
    }

    pub fn set_cluster_version(&self, version: Version) {
        self.exempts.store(version >= EXEMPTIONS_SINCE, Ordering::Relaxed);
    }

    fn request(
        &self,
        count: u32,
        spacing: Spacing,
        deadline: Instant,
    ) -> impl Future<Output = Result<Issued, Error>> + use<> {
        let clock = Arc::clone(&self.clock);
        self.oracle.request(count, spacing, deadline).inspect_ok(move |issued| clock.observe(issued.first))
    }

    /// The spacing for a caller that needs no multiple of the step.
    fn exempt(&self) -> Spacing {
        if self.exempts.load(Ordering::Relaxed) { Spacing::Consecutive } else { Spacing::Multiples }
    }
}

impl TimestampSource for NodeTimestamps {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        self.request(count, self.exempt(), deadline).map_ok(|issued| issued.first).boxed()
    }

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        self.request(count, if count == 0 { self.exempt() } else { Spacing::Multiples }, deadline).boxed()
    }

    fn routes(&self) -> Option<Arc<RouteMap>> {
        self.exempts.load(Ordering::Relaxed).then(|| self.routes.current())
    }
}
