//! Limits the connections of a port, so that they cannot use up the file descriptors that storage needs.
//!
//! A connection is *new* until it authenticates as a client or a peer. Clients cannot take every slot,
//! and a full port closes its oldest new connection, so a peer always gets in.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_types::{Error, Reason};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::metrics::PortMetrics;

/// How long a new connection has to send its first request before another may replace it.
const GRACE: Duration = Duration::from_millis(50);

#[derive(Default)]
struct State {
    next_id: u64,
    /// The new connections, oldest first, with their arrival time and the token that closes them.
    new: BTreeMap<u64, (Instant, CancellationToken)>,
}

/// The connections of one port.
pub struct Slots {
    slots: Arc<Semaphore>,
    /// `None` if the port is transient: its connections always stay new.
    clients: Option<Arc<Semaphore>>,
    state: Mutex<State>,
    metrics: PortMetrics,
}

impl Slots {
    /// Allows `clients` client connections, and `reserved` others.
    pub fn new(clients: Option<usize>, reserved: usize, metrics: PortMetrics) -> Arc<Self> {
        let slots = Arc::new(Semaphore::new(clients.unwrap_or(0) + reserved));
        let clients = clients.map(|clients| Arc::new(Semaphore::new(clients)));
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
        let mut state = self.state.lock();
        let replaced = CancellationToken::new();
        let id = state.next_id;
        state.next_id += 1;
        state.new.insert(id, (Instant::now(), replaced.clone()));
        self.metrics.open.inc();
        Some(Slot { port: Arc::clone(self), id, replaced, kept: OnceLock::new(), _permit: permit })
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
    port: Arc<Slots>,
    id: u64,
    replaced: CancellationToken,
    /// Set once the connection is no longer new. A peer needs no permit.
    kept: OnceLock<Option<OwnedSemaphorePermit>>,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    /// Completes when the connection must close to make way for another.
    pub async fn replaced(&self) {
        self.replaced.cancelled().await;
    }

    pub fn record_close(&self, cause: &str) {
        self.port.metrics.closed(cause);
    }

    pub fn keep_as_peer(&self) {
        self.kept.get_or_init(|| None);
        self.port.state.lock().new.remove(&self.id);
    }

    /// Exempts the connection from being replaced, unless the port is transient or has too many clients.
    pub fn keep_as_client(&self) -> Result<(), Error> {
        let Some(clients) = self.port.clients.as_ref().filter(|_| self.kept.get().is_none()) else { return Ok(()) };
        // Under the lock, so that the first calls of one connection do not compete for the last permit.
        let mut state = self.port.state.lock();
        if self.kept.get().is_none() {
            let permit = Arc::clone(clients).try_acquire_owned().map_err(|_| self.refuse())?;
            self.kept.get_or_init(|| Some(permit));
            state.new.remove(&self.id);
        }
        Ok(())
    }

    fn refuse(&self) -> Error {
        self.port.metrics.refused.inc();
        let message = "this node has too many client connections (server.max_connections, or its open file limit); \
                       nothing happened, close idle connections or use another node";
        Error::definite(Reason::Overloaded, message).retry_after_ms(100)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.port.state.lock().new.remove(&self.id);
        self.port.metrics.open.dec();
    }
}
