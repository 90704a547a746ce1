//! Limits the connections of a port, so that they cannot use up the file descriptors that storage needs.
//!
//! A connection is *new* until an admitted request shows that it belongs to a client or a peer. Clients cannot take
//! every slot, and a full port closes its oldest new connection, so a peer always gets in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::metrics::PortMetrics;

/// How long a new connection has to send its first request before another may replace it.
const GRACE: Duration = Duration::from_millis(50);

/// How many connections a node accepts. Together they take at most half of its file descriptors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Clients on the gRPC port.
    pub clients: usize,
    /// Further connections on the gRPC port: peers, and those without a request yet.
    pub reserved: usize,
    /// Connections on the admin port.
    pub admin: usize,
}

impl ConnectionLimits {
    /// The limits that follow from this process's open file limit.
    pub fn of_process() -> Self {
        let files = getrlimit(Resource::Nofile).current;
        Self::of(files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX))
    }

    fn of(open_files: usize) -> Self {
        let (reserved, admin) = ((open_files / 8).clamp(1, 1024), (open_files / 16).clamp(1, 256));
        Self { clients: (open_files / 2).saturating_sub(reserved + admin), reserved, admin }
    }
}

#[derive(Default)]
struct State {
    next_id: u64,
    /// The new connections, oldest first, with their arrival time and the token that closes them.
    new: BTreeMap<u64, (Instant, CancellationToken)>,
}

/// The connections of one port.
pub struct Connections {
    slots: Arc<Semaphore>,
    clients: Arc<Semaphore>,
    state: Mutex<State>,
    metrics: PortMetrics,
}

impl Connections {
    /// Allows `clients` client connections, and `reserved` others.
    pub fn new(clients: usize, reserved: usize, metrics: PortMetrics) -> Arc<Self> {
        let (slots, clients) = (Arc::new(Semaphore::new(clients + reserved)), Arc::new(Semaphore::new(clients)));
        Arc::new(Self { slots, clients, state: Mutex::default(), metrics })
    }

    /// Finds a slot for an accepted connection. Returns `None` if clients and peers hold them all.
    pub async fn admit(self: &Arc<Self>) -> Option<Slot> {
        let permit = match Arc::clone(&self.slots).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                self.metrics.closed("limit");
                self.close_oldest_new().await?;
                Arc::clone(&self.slots).acquire_owned().await.ok()?
            }
        };
        let (mut state, replaced) = (self.state.lock(), CancellationToken::new());
        let id = state.next_id;
        state.next_id += 1;
        state.new.insert(id, (Instant::now(), replaced.clone()));
        self.metrics.open.inc();
        Some(Slot { port: Arc::clone(self), id, replaced, client: Mutex::default(), _permit: permit })
    }

    async fn close_oldest_new(&self) -> Option<()> {
        while self.slots.available_permits() == 0 {
            let due = {
                let mut state = self.state.lock();
                let oldest = state.new.first_entry()?;
                let due = oldest.get().0 + GRACE;
                if due <= Instant::now() {
                    oldest.remove().1.cancel();
                    break;
                }
                due
            };
            tokio::time::sleep_until(due).await;
        }
        Some(())
    }
}

/// One connection's place on its port, released on drop.
pub struct Slot {
    port: Arc<Connections>,
    id: u64,
    replaced: CancellationToken,
    client: Mutex<Option<OwnedSemaphorePermit>>,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    /// Completes when the connection must close to make way for another.
    pub async fn replaced(&self) {
        self.replaced.cancelled().await;
    }

    /// Exempts the connection from being replaced.
    pub fn keep(&self) {
        self.port.state.lock().new.remove(&self.id);
    }

    /// Like [`Slot::keep`], for a client. Returns false if there are too many.
    pub fn keep_as_client(&self) -> bool {
        let mut client = self.client.lock();
        if client.is_none() {
            let Ok(permit) = Arc::clone(&self.port.clients).try_acquire_owned() else {
                self.port.metrics.refused.inc();
                return false;
            };
            *client = Some(permit);
            self.keep();
        }
        true
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.port.state.lock().new.remove(&self.id);
        self.port.metrics.open.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_half_of_the_descriptors() {
        assert_eq!(ConnectionLimits::of(256), ConnectionLimits { clients: 80, reserved: 32, admin: 16 });
        for files in [64, 1024, 1 << 20, usize::MAX] {
            let ConnectionLimits { clients, reserved, admin } = ConnectionLimits::of(files);
            assert_eq!(clients + reserved + admin, files / 2);
        }
    }
}
