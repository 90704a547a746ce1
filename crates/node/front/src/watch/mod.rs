//! Delivers watches to a session.
//!
//! # Model
//!
//! Each watch is a task (`delivery`) that moves events from the coordinator's hub to the `outbox` of its stream. The
//! `multiplexer` applies the commands of a stream with several watches, and `batching` decides where an update ends.
//!
//! # Invariants
//!
//! - A watch reserves memory before it builds an update, and checks the caller's rights before it sends one.
//! - A stream that discards an update sends nothing after it but its error.
//! - Dropping a stream's updates ends its watches.

mod batching;
mod delivery;
mod messages;
mod multiplexer;
mod outbox;

use std::sync::Arc;
use std::time::Duration;

use batching::Batching;
use delivery::{Control, Delivery};
use drover_coordinator::Replica;
use drover_coordinator::watch::{Hub, WatchSpec, Watcher};
use drover_types::{Error, Reason};
use futures::stream::BoxStream;
use messages::Create;
pub use messages::{WatchCommand, WatchRequest, WatchUpdate};
use outbox::Outbox;
pub use outbox::WatchUpdates;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::auth::Footprint;
use crate::describe::Keys;
use crate::{Caller, Front, Operation, Session};

/// The limits of a node's watches.
#[derive(Debug, Clone, Copy)]
pub struct WatchLimits {
    max_watchers: usize,
    buffer_bytes: u32,
    stall_timeout: Duration,
    retention: Duration,
}

impl WatchLimits {
    /// Takes the settings of the same names in section `watch`, and `storage.gc_retention_ms`. Idle watches advance
    /// often enough to stay within the retention.
    pub fn new(max_watchers: u64, buffer_bytes: u64, stall_timeout: Duration, retention: Duration) -> Self {
        let max_watchers = usize::try_from(max_watchers).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let buffer_bytes = u32::try_from(buffer_bytes).unwrap_or(u32::MAX);
        Self { max_watchers, buffer_bytes, stall_timeout, retention }
    }
}

/// The watches of a node.
pub(crate) struct Watches {
    front: Arc<Front>,
    hub: Arc<Hub>,
    slots: Arc<Semaphore>,
    limits: WatchLimits,
    started_at: Instant,
}

/// What the watches of one stream share.
struct Stream {
    watches: Arc<Watches>,
    caller: Caller,
    outbox: Outbox,
}

impl Session {
    /// Starts one watch, which needs no credit. `timeout` limits only the start.
    ///
    /// # Errors
    /// If the request is invalid or denied, its history is collected, or the node does not admit it.
    pub async fn open_watch(&self, request: WatchRequest, timeout: Option<Duration>) -> Result<WatchUpdates, Error> {
        let (stream, updates) = self.stream()?;
        let reports_catch_up = request.reports_catch_up;
        let (create, slot) = stream.watches.admit(request, &stream.caller).map_err(|error| stream.report(error))?;
        let batching = Batching::new(&create);
        let watcher = stream.start(create, timeout).await.map_err(|error| stream.report(error))?;
        tokio::spawn(async move {
            let control = Control::new(i64::MAX);
            let _slot = slot;
            if reports_catch_up {
                control.request_progress();
            }
            let deliver = async { Err(Delivery::new(&stream, 0, &control, watcher, batching).run().await) };
            stream.supervise(Box::pin(deliver)).await;
        });
        Ok(updates)
    }

    /// Opens a stream of several watches. It ends with the first error among `commands`, or once the commands and all
    /// watches have ended.
    ///
    /// # Errors
    /// If the node is still starting.
    pub fn open_watches(
        &self,
        commands: BoxStream<'static, Result<WatchCommand, Error>>,
    ) -> Result<WatchUpdates, Error> {
        let (stream, updates) = self.stream()?;
        tokio::spawn(async move { stream.supervise(multiplexer::run(&stream, commands)).await });
        Ok(updates)
    }

    fn stream(&self) -> Result<(Arc<Stream>, WatchUpdates), Error> {
        let watches = Arc::clone(self.memory().ingress().watches()?);
        let (outbox, updates) = Outbox::new(Arc::clone(self.memory().responses()));
        Ok((Arc::new(Stream { watches, caller: self.caller().clone(), outbox }), updates))
    }
}

impl Watches {
    pub(crate) fn new(front: Arc<Front>, limits: WatchLimits) -> Arc<Self> {
        let hub = Hub::new(Arc::clone(front.coordinator()), limits.buffer_bytes, limits.retention);
        let slots = Arc::new(Semaphore::new(limits.max_watchers));
        let watches = Arc::new(Self { front, hub, slots, limits, started_at: Instant::now() });
        let observed = Arc::downgrade(&watches);
        watches.front.metrics().on_scrape(move |_| observed.upgrade().iter().for_each(|watches| watches.observe()));
        watches
    }

    /// How long the groups keep history that nothing holds.
    pub(crate) fn retention(&self) -> Duration {
        self.limits.retention
    }

    /// Validates a request, and counts its watch until the permit is dropped.
    fn admit(&self, request: WatchRequest, caller: &Caller) -> Result<(Create, OwnedSemaphorePermit), Error> {
        self.front.check_serving()?;
        let create = request.validate(self.front.coordinator().limits())?;
        // Clients that take every slot must not stop a protocol's own work, such as the expiry of leases.
        let is_counted = caller.binding().is_none_or(|binding| !binding.is_background);
        let slot = Arc::clone(&self.slots).try_acquire_many_owned(is_counted.into()).map_err(|_| {
            let message = format!(
                "this node already has {} watches (watch.max_watchers); the watch was not created; cancel some, or \
                 use another node",
                self.limits.max_watchers
            );
            Error::definite(Reason::Overloaded, message).retry_after_ms(100)
        })?;
        Ok((create, slot))
    }

    fn observe(&self) {
        let replicas = self.front.coordinator().dispatcher().directory().replicas();
        let groups = replicas.iter().filter_map(|(_, replica)| match replica {
            Replica::Running(group) => Some(&**group),
            Replica::Starting | Replica::Stopped(_) => None,
        });
        self.front.metrics().watch.observe(
            self.limits.max_watchers - self.slots.available_permits(),
            self.hub.stats(),
            groups,
        );
    }
}

impl Stream {
    async fn start(
        &self,
        Create { spec, after, now, .. }: Create,
        timeout: Option<Duration>,
    ) -> Result<Watcher, Error> {
        let Watches { front, hub, .. } = &*self.watches;
        let deadline = front.deadline(0, timeout).min(front.deadline(0, None));
        self.caller.authorize(footprint(&spec), deadline).await?;
        hub.open_watch_at(spec, after, now, deadline).await
    }

    /// Runs the stream's watches until they end, or until the stream has to end.
    async fn supervise(&self, watches: impl Future<Output = Result<(), Error>>) {
        let drained = self.watches.front.drained();
        let timeout = self.watches.limits.stall_timeout;
        let error = tokio::select! {
            biased;
            () = self.outbox.closed() => return,
            () = drained.cancelled() => {
                Error::definite(Reason::ShuttingDown, "this node is stopping; resume after resolved_ts on another node")
            }
            () = self.outbox.stalled(timeout) => {
                let message = format!(
                    "the client read nothing from the stream for {timeout:?} (watch.stall_timeout_ms); no event was \
                     skipped; resume after resolved_ts"
                );
                Error::definite(Reason::Overloaded, message)
            }
            error = self.watches.hub.until_cut_off() => error,
            error = self.caller.until_revoked(Operation::AUTHENTICATED) => error,
            end = watches => return self.outbox.finish(end.map_err(|error| self.report(error))),
        };
        self.outbox.abort(self.report(error));
    }

    /// Counts an error, and returns what the caller may see of it.
    fn report(&self, error: Error) -> Error {
        let error = self.caller.redact(error.for_read());
        self.watches.front.metrics().watch.errors.with_label_values(&[error.name()]).inc();
        error
    }
}

fn footprint(spec: &WatchSpec) -> Footprint<'_> {
    Footprint::Keys(spec.keyspace, Keys::ReadRange(&spec.interval))
}
