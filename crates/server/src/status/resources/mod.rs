//! Measures the node's CPU and memory against the limits of its machine and its container.
//!
//! The process draws CPU time from several *pools*: the cores that it may run on, and each enclosing cgroup with a
//! quota. Other processes draw from them too. The smallest pool is its limit, and the emptiest says what it has to
//! spare. Nodes that share a busy machine therefore all report none.

mod cgroup;
mod reading;
pub(crate) mod sizing;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_wire::proto::v1::NodeResources;
use reading::Reading;
use rustix::time::{ClockId, clock_gettime};

use super::Nodes;

/// The kernel's counters are too coarse for a shorter window.
const MIN_WINDOW: Duration = Duration::from_secs(1);

/// Updates the node's status once per `window`. A simulated node reports nothing, so that its runs repeat.
pub(crate) async fn monitor(nodes: Arc<Nodes>, window: Duration, replica_limit: u64) {
    if drover_seams::is_simulated() {
        return;
    }
    let began = Instant::now();
    let mut last = None::<Reading>;
    loop {
        let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok();
        let reading = used.and_then(|used| Reading::take(Path::new("/"), began.elapsed(), used));
        nodes.set_resources(
            reading.as_ref().map(|reading| NodeResources { replica_limit, ..reading.since(last.as_ref()) }),
        );
        last = reading;
        tokio::time::sleep(window.max(MIN_WINDOW)).await;
    }
}
