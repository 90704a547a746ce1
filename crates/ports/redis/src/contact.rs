//! Detects that the node is cut off from its cluster. Blocked clients, subscribers and load balancers would otherwise
//! not notice.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use crate::registry::Entry;
use crate::{Error, Node, Result};

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The node counts as cut off after this many failed probes in a row, which take longer than an election. Counting
/// probes instead of time keeps a pause of the process from triggering it.
const MAX_FAILURES: u32 = 5;
/// After this many, the node drops the commands of clients that have left. A busy machine may fail a single probe.
const SUSPECT_FAILURES: u32 = 2;
const CUT_OFF: Error = Error::fixed("LOADING this node cannot reach its cluster; use another node");

/// The probes that have failed in a row.
#[derive(Default)]
pub(crate) struct Contact(AtomicU32);

impl Contact {
    pub fn check(&self) -> Result<()> {
        if self.0.load(Ordering::Relaxed) < MAX_FAILURES { Ok(()) } else { Err(CUT_OFF) }
    }

    /// Whether the cluster seems out of reach.
    pub fn is_suspect(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= SUSPECT_FAILURES
    }

    /// Whether the cluster seems out of reach, and the client's latest command began at least one probe ago.
    pub fn delays(&self, client: &Entry) -> bool {
        self.is_suspect() && client.status.lock().command.is_some_and(|(_, began)| began.elapsed() >= PROBE_INTERVAL)
    }

    /// Probes the catalog, and disconnects blocked clients and subscribers while it is out of reach. Never returns.
    pub async fn run(&self, node: &Node) {
        loop {
            let next = Instant::now() + PROBE_INTERVAL;
            let is_reached = matches!(timeout_at(next, node.databases.refresh()).await, Ok(Ok(())));
            let failures = if is_reached { 0 } else { self.0.load(Ordering::Relaxed).saturating_add(1) };
            self.0.store(failures, Ordering::Relaxed);
            if failures >= MAX_FAILURES {
                // In Sentinel mode, close every connection once, because clients ask for the master only when they
                // connect.
                let closes_all = failures == MAX_FAILURES && node.sentinel.is_used();
                for entry in
                    node.clients.open().iter().filter(|entry| closes_all || entry.is_blocked() || entry.is_subscriber())
                {
                    entry.slot.record_close("cut_off");
                    entry.killed.cancel();
                }
            }
            sleep_until(next).await;
        }
    }
}
