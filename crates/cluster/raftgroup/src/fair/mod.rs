//! Shares a node among keyspaces (`docs/internals/design/0044-sharing.md`).
//!
//! Each request belongs to a [`Tenant`]. Writes wait in a [`FairQueue`], and waits for a semaphore go through
//! [`Turns`]. Replication, the log and apply cannot reorder entries, so a [`Window`] keeps their queues short.
//!
//! Only concurrent requests change places, and writes do so before they are pending or have timestamps. A wrong tenant
//! therefore costs time, and never changes a result.

mod queue;
mod tenant;
mod turns;
mod window;

use std::time::{Duration, Instant};

use parking_lot::Mutex;
pub(crate) use queue::FairQueue;
pub(crate) use tenant::Keyed;
pub use tenant::Tenant;
use tokio::sync::Semaphore;
pub(crate) use turns::Turns;
pub(crate) use window::Window;

use crate::GroupOptions;
use crate::round_trips::RoundTrips;

/// A waiting keyspace gets this many turns for each one of background work.
const CLIENT_WEIGHT: usize = 4;
/// How long a node counts as shared after a change of writer. Kubernetes renews its leaders' leases every two seconds.
const SHARED_FOR: Duration = Duration::from_secs(3);

/// The state with which all replicas of one node serve keyspaces in turn, and limit their heartbeats.
pub struct Sharing {
    pub(crate) bulk_reads: Turns,
    pub(crate) disk_reads: Turns,
    pub(crate) validations: Turns,
    pub(crate) frequent_heartbeats: Semaphore,
    pub(crate) round_trips: Mutex<RoundTrips>,
    /// The keyspace of the last applied write, and when it took over from another one.
    writer: Mutex<(Option<Tenant>, Option<Instant>)>,
}

impl Sharing {
    /// Creates the state for replicas that have these options.
    pub fn new(options: &GroupOptions) -> Self {
        // With a place for each permit, a single keyspace always has enough requests ready.
        Self {
            bulk_reads: Turns::new(options.bulk_reads.available_permits()),
            disk_reads: Turns::new(crate::cold::TURNS.available_permits()),
            validations: Turns::new(options.validating.available_permits()),
            frequent_heartbeats: Semaphore::new(crate::contact::FREQUENT_LEADERS),
            round_trips: Mutex::default(),
            writer: Mutex::default(),
        }
    }

    /// Records the writes that a replica applies. Followers count too, since they share the log and the CPU.
    pub(crate) fn record_writes(&self, tenants: impl Iterator<Item = Tenant>, now: Instant) {
        let mut previous = None;
        for tenant in tenants.filter(|tenant| *tenant != Tenant::Background) {
            if previous.replace(tenant) != Some(tenant) {
                let (writer, changed) = &mut *self.writer.lock();
                if writer.replace(tenant).is_some_and(|other| other != tenant) {
                    *changed = Some(now);
                }
            }
        }
    }

    /// Whether several keyspaces have written on this node recently.
    pub(crate) fn is_shared(&self, now: Instant) -> bool {
        self.writer.lock().1.is_some_and(|changed| now < changed + SHARED_FOR)
    }
}
