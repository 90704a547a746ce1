//! The I/O loop of a watch stream. It connects the state machine in `watches` to the client and to Drover's native
//! watch stream.

use std::time::Instant;

use drover_etcdtypes::row::user_key;
use drover_front::budget::Charge;
use drover_front::{Operation, WatchUpdate};
use drover_types::watch::Event;
use futures::stream::{self, Fuse};
use futures::{StreamExt, TryStreamExt};
use tonic::Code;

use super::native::NativeStream;
use super::outage::OnOutage;
use super::pipeline::Pipeline;
use super::request::cancel_reason;
use super::watches::{End, Input, NativeId, Update, Watches};
use crate::pb::event::EventType;
use crate::{Call, Error, Requests, Responses, Result, Store, pb};

/// Serves one watch stream. It runs until the responses are dropped, even if the client closes its sending side.
pub(crate) fn watch(
    call: Call,
    requests: Requests<pb::WatchRequest>,
    on_outage: OnOutage,
) -> Responses<pb::WatchResponse> {
    let next = |mut driver: Box<Driver>| async move { Ok(Some((driver.next().await?, driver))) };
    match Driver::new(call, requests, on_outage) {
        Ok(driver) => stream::try_unfold(Box::new(driver), next).map_err(Error::resumable).boxed(),
        Err(error) => stream::iter([Err(error.resumable())]).boxed(),
    }
}

struct Driver {
    call: Call,
    requests: Fuse<Requests<pb::WatchRequest>>,
    pipeline: Pipeline,
    on_outage: OnOutage,
    native: NativeStream,
    watches: Watches,
    /// The memory charges for the events that are queued in `watches`.
    charges: Vec<Charge>,
}

impl Driver {
    fn new(call: Call, requests: Requests<pb::WatchRequest>, on_outage: OnOutage) -> Result<Self> {
        let native = NativeStream::open(&call)?;
        let watches = Watches::new(call.store.header(0).unwrap_or_default());
        let (pipeline, charges) = Default::default();
        Ok(Self { call, requests: requests.fuse(), pipeline, on_outage, native, watches, charges })
    }

    async fn next(&mut self) -> Result<pb::WatchResponse> {
        loop {
            if self.on_outage == OnOutage::Wait
                && self.call.session.caller().is_revocable()
                && self.watches.has_backlog()
            {
                Box::pin(confirm_caller(&self.call)).await?;
            }
            let response = self.watches.next_response();
            if !self.watches.has_backlog() {
                self.charges.clear();
            }
            if let Some(response) = response {
                return Ok(response);
            }
            let input = self.input().await?;
            for command in self.watches.apply(input, Instant::now()) {
                self.native.apply(&self.call, command);
            }
        }
    }

    async fn input(&mut self) -> Result<Input> {
        loop {
            let timer = self.watches.timer();
            let resume_at = self.native.resume_at;
            tokio::select! {
                update = self.native.updates.next() => {
                    let (update, charge) = match update.ok_or(Error::STOPPED)?.map_err(Error::from) {
                        Ok(update) => update,
                        // Here `too many requests` means that the client has stalled.
                        Err(error) if error != Error::TOO_MANY_REQUESTS && self.on_outage.outlasts(&error) => {
                            self.native.suspend_all();
                            continue;
                        }
                        Err(error) => return Err(error),
                    };
                    let native = NativeId(update.id);
                    let error = match decode(&self.call.store, update) {
                        Ok(update) => {
                            self.native.advance(&update);
                            self.charges.push(charge);
                            return Ok(Input::Update(update));
                        }
                        Err(error) => error,
                    };
                    if let Some(input) = Box::pin(self.end_or_suspend(native, error)).await? {
                        return Ok(input);
                    }
                }
                Some(request) = self.requests.next(), if self.pipeline.has_capacity() => {
                    // etcd ignores a request of an unknown kind.
                    if let Some(request) = request.map(|request| request.request_union).transpose() {
                        self.pipeline.push(&self.call, request, self.on_outage);
                    }
                }
                Some(input) = self.pipeline.next(&self.call, self.on_outage), if self.watches.takes_requests() => {
                    return input;
                }
                Some(()) = due(timer) => return Ok(Input::Timer),
                Some(()) = due(resume_at) => self.native.resume(&self.call)?,
            }
        }
    }

    /// Handles the error of one watch. Returns `None` if the watch will resume.
    async fn end_or_suspend(&mut self, native: NativeId, error: Error) -> Result<Option<Input>> {
        // At `watch.max_watchers`, a new watch is refused, but one that resumes waits for a slot.
        let resumes = self.native.has_started(native) && self.on_outage.outlasts(&error);
        let end = if resumes { Err(error) } else { ended(self.call.renewed(), native, error).await };
        match end {
            Ok(input) => {
                self.native.cancel(native);
                Ok(Some(input))
            }
            Err(error) if self.on_outage.outlasts(&error) => {
                self.native.suspend(native);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Sleeps until `at`. Returns `None` at once if there is no such time.
async fn due(at: Option<Instant>) -> Option<()> {
    tokio::time::sleep_until(at?.into()).await;
    Some(())
}

/// Waits until the node has a current policy that admits the caller. A response may have been queued before an outage.
async fn confirm_caller(call: &Call) -> Result<()> {
    while let Err(error) = call.session.caller().authorize_operation(Operation::AUTHENTICATED).await {
        OnOutage::Wait.back_off(error.into()).await?;
    }
    Ok(())
}

/// Decides whether a watch's error ends only the watch, or the stream.
async fn ended(call: Call, native: NativeId, error: Error) -> Result<Input> {
    if error.code == Code::Unavailable {
        return Err(error);
    }
    // Report the current revision as `compact_revision`. Garbage collection keeps advancing, so a new watch from the
    // oldest available revision would fail again.
    let end = if error == Error::COMPACTED {
        End::Compacted(call.now().await?.revision())
    } else {
        End::Failed(cancel_reason(&error))
    };
    Ok(Input::End(native, end))
}

fn decode(store: &Store, update: WatchUpdate) -> Result<Update> {
    if let Some(error) = update.error {
        return Err(error.into());
    }
    let events = update.events.into_iter().map(|event| decode_event(store, event)).collect::<Result<_>>()?;
    Ok(Update { native: NativeId(update.id), events, resolved: store.revisions.revision(update.resolved) })
}

fn decode_event(store: &Store, Event { position, version, previous }: Event) -> Result<pb::Event> {
    let (kind, kv) = match version {
        Some(version) => (EventType::Put, store.key_value(&position.key, version)?),
        None => {
            let key = user_key(&position.key).ok_or_else(Error::unexpected)?;
            let mod_revision = store.revisions.revision(position.ts);
            (EventType::Delete, pb::KeyValue { key, mod_revision, ..Default::default() })
        }
    };
    let prev_kv = previous.map(|version| store.key_value(&position.key, version)).transpose()?;
    Ok(pb::Event { r#type: kind.into(), kv: Some(kv), prev_kv })
}
