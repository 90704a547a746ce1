//! The I/O loop of a watch stream. It connects the state machine in `watches` to the client and to Drover's native
//! watch stream.

use std::time::Instant;

use drover_etcdtypes::row::user_key;
use drover_front::budget::Charge;
use drover_front::node::{WatchUpdate, WatchUpdates};
use drover_front::{WatchCommand, WatchRequest};
use drover_kv::watch::Event;
use futures::channel::mpsc;
use futures::stream::{self, Fuse};
use futures::{StreamExt, TryStreamExt};
use tokio::task::JoinSet;
use tonic::Code;

use super::request::{cancel_reason, prepare};
use super::watches::{Command, End, Input, NOTIFY_INTERVAL, NativeId, Update, Watches};
use crate::pb::event::EventType;
use crate::{Call, Error, Requests, Responses, Result, Store, pb};

/// Serves one watch stream. It runs until the responses are dropped, even if the client closes its sending side.
pub(crate) fn watch(call: Call, requests: Requests<pb::WatchRequest>) -> Responses<pb::WatchResponse> {
    let next = |mut driver: Box<Driver>| async move { Ok(Some((driver.next().await?, driver))) };
    match Driver::new(call, requests) {
        Ok(driver) => stream::try_unfold(Box::new(driver), next).map_err(Error::resumable).boxed(),
        Err(error) => stream::iter([Err(error.resumable())]).boxed(),
    }
}

struct Driver {
    call: Call,
    requests: Fuse<Requests<pb::WatchRequest>>,
    /// The task that does the reads for the current request, if any. As a task, it finishes even if the client stalls.
    preparing: JoinSet<Result<Input>>,
    /// Commands to the native stream. The channel needs no bound, because that stream consumes commands even while its
    /// updates are not read.
    commands: mpsc::UnboundedSender<WatchCommand>,
    updates: WatchUpdates,
    watches: Watches,
    /// The memory charges for the events that are queued in `watches`.
    charges: Vec<Charge>,
}

impl Driver {
    fn new(call: Call, requests: Requests<pb::WatchRequest>) -> Result<Self> {
        let (commands, received) = mpsc::unbounded();
        let updates = call.session.open_watches(received.map(Ok).boxed())?;
        let watches = Watches::new(call.store.header(0).unwrap_or_default());
        let (preparing, charges) = Default::default();
        Ok(Self { call, requests: requests.fuse(), preparing, commands, updates, watches, charges })
    }

    async fn next(&mut self) -> Result<pb::WatchResponse> {
        loop {
            let response = self.watches.next_response();
            if !self.watches.has_backlog() {
                self.charges.clear();
            }
            if let Some(response) = response {
                return Ok(response);
            }
            let input = self.input().await?;
            for command in self.watches.apply(input, Instant::now()) {
                self.send(command);
            }
        }
    }

    async fn input(&mut self) -> Result<Input> {
        loop {
            let timer = self.watches.timer();
            let timer = async move {
                tokio::time::sleep_until(timer?.into()).await;
                Some(())
            };
            tokio::select! {
                update = self.updates.next() => {
                    let (update, charge) = update.ok_or(Error::STOPPED)??;
                    let native = NativeId(update.id);
                    let error = match decode(&self.call.store, update) {
                        Ok(update) => {
                            self.charges.push(charge);
                            return Ok(Input::Update(update));
                        }
                        Err(error) => error,
                    };
                    return Box::pin(ended(self.call.renewed(), native, error)).await;
                }
                Some(request) = self.requests.next(), if self.preparing.is_empty() && self.watches.takes_requests() => {
                    // etcd ignores a request of an unknown kind.
                    if let Some(request) = request?.request_union {
                        self.preparing.spawn(prepare(self.call.renewed(), request));
                    }
                }
                Some(prepared) = self.preparing.join_next() => return prepared.map_err(|_| Error::STOPPED)?,
                Some(()) = timer => return Ok(Input::Timer),
            }
        }
    }

    fn send(&self, command: Command) {
        // If the native stream has ended, its updates say why.
        let send = |command| drop(self.commands.unbounded_send(command));
        match command {
            Command::Create { native: NativeId(id), keys, previous, after } => {
                let mut request = WatchRequest::range(keys);
                request.keyspace = self.call.store.attachment.id();
                request.after = after.map(|revision| self.call.store.revisions.timestamp(revision));
                request.previous = previous;
                request.progress = Some(NOTIFY_INTERVAL);
                request.whole_transactions = true;
                send(WatchCommand::Create(id, request));
                send(WatchCommand::Credit(id, u64::MAX));
            }
            Command::Cancel(NativeId(id)) => send(WatchCommand::Cancel(id)),
            Command::Resolve(NativeId(id)) => send(WatchCommand::Progress(id)),
        }
    }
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
