//! Exempts this node's timestamps from the step, once the cluster version allows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use drover_catalog::{RouteMap, Version};
use drover_coordinator::RouteCache;
use drover_hlc::{Issued, Timestamp};
use drover_kv::Error;
use drover_oracle::OracleClient;
use drover_raftgroup::TimestampSource;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

const EXEMPTIONS_SINCE: Version = Version::new(0, 5);

/// A multiple of the step suits every caller, so nodes need not switch at the same time.
pub struct NodeTimestamps {
    oracle: Arc<OracleClient>,
    routes: Arc<RouteCache>,
    exempts: AtomicBool,
}

impl NodeTimestamps {
    pub fn new(oracle: Arc<OracleClient>, routes: Arc<RouteCache>) -> Arc<Self> {
        Arc::new(Self { oracle, routes, exempts: AtomicBool::new(false) })
    }

    pub fn set_cluster_version(&self, version: Version) {
        self.exempts.store(version >= EXEMPTIONS_SINCE, Ordering::Relaxed);
    }

    fn exempt(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        match self.exempts.load(Ordering::Relaxed) {
            true => self.oracle.issue_consecutive(count, deadline),
            false => self.oracle.issue(count, deadline),
        }
    }
}

impl TimestampSource for NodeTimestamps {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        self.exempt(count, deadline).map_ok(|issued| issued.first).boxed()
    }

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        if count == 0 { self.exempt(0, deadline) } else { self.oracle.issue(count, deadline) }
    }

    fn routes(&self) -> Option<Arc<RouteMap>> {
        self.exempts.load(Ordering::Relaxed).then(|| self.routes.current())
    }
}
