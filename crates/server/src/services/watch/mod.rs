//! `drover.v1.Watch`. Like a session, it bypasses tonic's codec, so that responses stay charged until they are written.
//!
//! Each watch is a task (`delivery`) that moves events from the coordinator's hub to the `outbox` of its stream. The
//! `multiplexer` applies the requests of a stream with several watches.

mod delivery;
mod multiplexer;
mod outbox;
pub(super) mod request;

use std::sync::Arc;
use std::time::Duration;

use drover_coordinator::Replica;
use drover_coordinator::watch::{Hub, Watcher};
use drover_kv::{Error, Reason};
use drover_wire::error_to_status;
use drover_wire::proto::v1;
use futures::stream::BoxStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::Front;
use crate::auth::{Caller, Footprint};
use crate::budget::Pool;
use crate::config::Config;
use delivery::{Control, Delivery};
use outbox::{Outbox, Responses};
use request::Create;

/// The watches of a node.
pub(crate) struct WatchService {
    front: Arc<Front>,
    hub: Arc<Hub>,
    slots: Arc<Semaphore>,
    max_watchers: usize,
    stall_timeout: Duration,
}

/// What the watches of one call share.
struct Stream {
    service: Arc<WatchService>,
    caller: Caller,
    outbox: Outbox,
}

impl WatchService {
    pub(crate) fn new(config: &Config, front: Arc<Front>) -> Arc<Self> {
        let settings = &config.watch;
        let hub = Hub::new(Arc::clone(front.coordinator()), u32::try_from(settings.buffer_bytes.0).unwrap_or(u32::MAX));
        let max_watchers = usize::try_from(settings.max_watchers).unwrap_or(Semaphore::MAX_PERMITS);
        let slots = Arc::new(Semaphore::new(max_watchers));
        let service = Arc::new(Self { front, hub, slots, max_watchers, stall_timeout: settings.stall_timeout });
        let observed = Arc::downgrade(&service);
        service.front.metrics().on_scrape(move |_| observed.upgrade().iter().for_each(|service| service.observe()));
        service
    }

    /// Serves `Watch`. Responses are charged to `pool`.
    pub(crate) fn watch(
        self: &Arc<Self>,
        caller: Caller,
        pool: Arc<Pool>,
        requests: BoxStream<'static, Result<v1::WatchRequest, Status>>,
    ) -> Responses {
        let (stream, responses) = self.stream(caller, pool);
        tokio::spawn(async move { stream.supervise(multiplexer::run(&stream, requests)).await });
        responses
    }

    /// Serves `WatchOne`. `timeout` limits only the start.
    pub(crate) async fn watch_one(
        self: &Arc<Self>,
        caller: Caller,
        pool: Arc<Pool>,
        request: v1::WatchCreate,
        timeout: Option<Duration>,
    ) -> Result<Responses, Status> {
        let (stream, responses) = self.stream(caller, pool);
        let (create, slot) = self.admit(request).map_err(|error| stream.status(error))?;
        let watcher = stream.start(create, timeout).await.map_err(|error| stream.status(error))?;
        tokio::spawn(async move {
            let (control, _slot) = (Control::new(i64::MAX), slot);
            let deliver = async { stream.status(Delivery::new(&stream, 0, &control, watcher).run().await) };
            stream.supervise(Box::pin(deliver)).await;
        });
        Ok(responses)
    }

    fn stream(self: &Arc<Self>, caller: Caller, pool: Arc<Pool>) -> (Arc<Stream>, Responses) {
        let (outbox, responses) = Outbox::new(pool);
        (Arc::new(Stream { service: Arc::clone(self), caller, outbox }), responses)
    }

    /// Validates a request, and counts its watch until the permit is dropped.
    fn admit(&self, request: v1::WatchCreate) -> Result<(Create, OwnedSemaphorePermit), Error> {
        self.front.may_settle()?;
        let create = Create::decode(request, self.front.coordinator().limits())?;
        let slot = Arc::clone(&self.slots).try_acquire_owned().map_err(|_| {
            let message = format!(
                "this node already has {} watches (watch.max_watchers); the watch was not created; cancel some, or \
                 use another node",
                self.max_watchers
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
            self.max_watchers - self.slots.available_permits(),
            self.hub.stats(),
            groups,
        );
    }
}

impl Stream {
    async fn start(&self, Create { spec, after }: Create, timeout: Option<Duration>) -> Result<Watcher, Error> {
        let WatchService { front, hub, .. } = &*self.service;
        let deadline = front.deadline(0, timeout).min(front.deadline(0, None));
        self.caller.authorize(Footprint::Range(spec.keyspace.0, &spec.interval), deadline).await?;
        front.coordinator().check_history(deadline).await?;
        hub.watch(spec, after, deadline).await
    }

    /// Runs the stream's watches until they return its final status, or until the stream has to end.
    async fn supervise(&self, watches: impl Future<Output = Status>) {
        let (drained, timeout) = (self.service.front.drained(), self.service.stall_timeout);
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
            error = self.caller.revoked(Footprint::Nothing) => error,
            status = watches => return self.outbox.finish(status),
        };
        self.outbox.abort(self.status(error));
    }

    /// Counts an error, and returns what the caller may see of it.
    fn report(&self, error: Error) -> Error {
        let error = self.caller.redact(error.for_read());
        self.service.front.metrics().watch.errors.with_label_values(&[error.name()]).inc();
        error
    }

    fn status(&self, error: Error) -> Status {
        error_to_status(&self.report(error))
    }
}
