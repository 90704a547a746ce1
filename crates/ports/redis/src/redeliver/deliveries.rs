//! Follows the records of one connection until its client confirms them.
//!
//! ```text
//! running ──settle──▶ unsent ──mark_sent──▶ sent ──confirm──▶ spare ──▶ overwritten by the next pop, or cleared
//! ```
//!
//! When the connection ends, the records of the first three states stay stored, and `reclaim` finds them. That includes
//! those of a pop with an unknown outcome, which is never settled.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use drover_catalog::Version;
use drover_catalog::features::{BASELINE, REDIS_MORE_REDELIVERY};
use drover_kit::adapter::Store;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::task::Task;
use super::{Claim, Recording, Redelivery};
use crate::table::{self, Flag};
use crate::{Client, Node, Reply, Result};

/// How a connection has ended.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Ending {
    /// The client has read every reply, and closed.
    Closed,
    /// The node is stopping. The client's machine has every reply, and the client has had time to act on them.
    Stopped,
    /// In any other way.
    Failed,
}

/// Keeps a connection in [`Redelivery::connections`] until it is dropped.
struct Registration {
    node: Arc<Redelivery>,
    connection: u64,
    has_orphans: AtomicBool,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.node.connections.lock().remove(&self.connection);
        if *self.has_orphans.get_mut() {
            self.node.orphaned.send_replace(());
        }
    }
}

/// A stored record. No record of its connection returns while this value exists.
pub(super) struct Record {
    pub store: Arc<Store>,
    pub key: Bytes,
    _registration: Arc<Registration>,
}

struct Running {
    claim: Arc<Claim>,
    store: Arc<Store>,
    spare: Option<Record>,
}

/// The records of the replies in one flush.
struct Sent {
    records: Vec<Record>,
    /// The offset in the connection's input from which on the client can have seen the replies.
    offset: u64,
    at: Instant,
}

struct State {
    registration: Arc<Registration>,
    pops: u64,
    running: Vec<Running>,
    unsent: Vec<Record>,
    sent: Vec<Sent>,
    spares: VecDeque<Record>,
    /// Set while the latest pop is Celery's, and unconfirmed.
    task: Option<Task>,
    /// The latest task that is confirmed.
    previous_task: Option<Task>,
    /// The cluster version at the latest pop. Reading it when the connection ends could fail, or take long.
    version: Version,
}

impl State {
    fn new(node: &Arc<Redelivery>, connection: u64) -> Self {
        node.connections.lock().insert(connection);
        let registration = Arc::new(Registration { node: Arc::clone(node), connection, has_orphans: false.into() });
        let (pops, running, unsent, sent, spares) = Default::default();
        Self { registration, pops, running, unsent, sent, spares, task: None, previous_task: None, version: BASELINE }
    }

    fn clear_spares(&mut self) {
        if !self.spares.is_empty() {
            self.registration.node.confirmed.lock().extend(self.spares.drain(..));
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        let has_orphans = !(self.running.is_empty() && self.unsent.is_empty() && self.sent.is_empty());
        self.registration.has_orphans.fetch_or(has_orphans, Ordering::Relaxed);
        self.clear_spares();
    }
}

/// The records of one connection. It has no state until its first recorded pop.
#[derive(Default)]
pub(crate) struct Deliveries(Mutex<Option<State>>);

/// Returns the claim for the context of `command`, if that is a pop that must record its elements.
pub(crate) async fn claim(client: &Client, store: &Arc<Store>, command: &[Bytes]) -> Result<Option<Arc<Claim>>> {
    let node = &client.node.redelivery;
    if !node.is_on() {
        return Ok(None);
    }
    let Some(spec) = table::find(&command[0]).filter(|spec| spec.has(Flag::Redelivers)) else { return Ok(None) };
    let select = |version| node.coverage.select(spec.name, spec.keys(command).map(|(name, _)| name), version);
    let (mut lists, mut if_job) = select(REDIS_MORE_REDELIVERY);
    if lists.is_empty() && if_job.is_empty() {
        return Ok(None);
    }
    let version = cluster_version(store).await?;
    if version < REDIS_MORE_REDELIVERY {
        (lists, if_job) = select(version);
        if lists.is_empty() && if_job.is_empty() {
            return Ok(None);
        }
    }
    node.activate(store);
    let mut state = client.deliveries.0.lock();
    let connection = client.entry.id.cast_unsigned();
    let state = state.get_or_insert_with(|| State::new(node, connection));
    state.pops += 1;
    state.version = version;
    let spare = state.spares.pop_front();
    let key = spare.as_ref().map(|record| record.key.clone()).unwrap_or_default();
    let claim = Arc::new(Claim::new(Recording {
        owner: node.owner(store),
        connection,
        pop: state.pops,
        lists,
        spare: key,
        if_job,
    }));
    state.running.push(Running { claim: Arc::clone(&claim), store: Arc::clone(store), spare });
    Ok(Some(claim))
}

/// The cluster version, as far as it matters to redelivery.
async fn cluster_version(store: &Store) -> Result<Version> {
    let has_more = store.attachment().has_version(REDIS_MORE_REDELIVERY).await?;
    Ok(if has_more { REDIS_MORE_REDELIVERY } else { BASELINE })
}

impl Deliveries {
    /// Ends the running pops, whose outcomes must be known, and clears the spares that they have not overwritten.
    pub fn settle(&self) {
        let Some(state) = &mut *self.0.lock() else { return };
        for Running { claim, store, spare } in state.running.drain(..) {
            let written = std::mem::take(&mut *claim.written.lock());
            state.spares.extend(spare.filter(|spare| !written.contains(&spare.key)));
            let record =
                |key| Record { store: Arc::clone(&store), key, _registration: Arc::clone(&state.registration) };
            state.unsent.extend(written.into_iter().map(record));
        }
        state.clear_spares();
    }

    /// Gives up the records of the replies that are not marked as sent, because the client cannot use those. They
    /// return when the connection has ended.
    pub fn abandon_unsent(&self) {
        self.settle();
        let Some(state) = &mut *self.0.lock() else { return };
        if !state.unsent.is_empty() {
            state.unsent.clear();
            state.task = None;
            state.registration.has_orphans.store(true, Ordering::Relaxed);
        }
    }

    /// When the latest reply with an unconfirmed record was sent.
    pub fn last_sent_at(&self) -> Option<Instant> {
        Some(self.0.lock().as_ref()?.sent.last()?.at)
    }

    pub fn has_unsent(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|state| !state.unsent.is_empty())
    }

    /// Notes that the socket has all replies. The client sent its input before `offset` without having seen them.
    pub fn mark_sent(&self, offset: u64) {
        let Some(state) = &mut *self.0.lock() else { return };
        state.sent.push(Sent { records: std::mem::take(&mut state.unsent), offset, at: Instant::now() });
    }

    /// Confirms the replies that preceded a command that starts at `offset` in the input.
    pub fn confirm(&self, offset: u64) {
        let Some(state) = &mut *self.0.lock() else { return };
        if let Some(last) = state.sent.iter().rposition(|sent| sent.offset <= offset) {
            state.spares.extend(state.sent.drain(..=last).flat_map(|sent| sent.records));
            if let Some(task) = state.task.take() {
                state.previous_task = Some(task);
            }
        }
    }

    /// Takes note of the reply of a `BRPOP` that may be Celery's.
    pub fn note_task(&self, reply: &Reply) {
        let Some(state) = &mut *self.0.lock() else { return };
        state.task = Task::of(reply);
    }

    /// Whether this node has had an outage since the unconfirmed replies. A close then confirms nothing: a worker that
    /// fails to record its job through another connection may drop the job and close all its connections.
    pub fn has_seen_outage(&self) -> bool {
        let Some(state) = &*self.0.lock() else { return false };
        state.sent.first().is_some_and(|sent| state.registration.node.has_outage_after(sent.at))
    }

    /// Confirms the sent replies of a connection that has ended, if its client has their elements.
    pub async fn conclude(&self, node: &Node, ending: Ending) {
        let (task, previous, version) = match &mut *self.0.lock() {
            Some(state) if !state.sent.is_empty() => (state.task.take(), state.previous_task.take(), state.version),
            _ => return,
        };
        let is_delivered = match task {
            // A stopping node refuses the store of a task that Kombu has yet to read, so only the tag can confirm it.
            Some(task) => {
                let have_reports = version >= REDIS_MORE_REDELIVERY;
                task.is_delivered(node, previous.as_ref(), ending == Ending::Closed, have_reports).await
            }
            None => ending != Ending::Failed,
        };
        if is_delivered {
            self.confirm(u64::MAX);
        }
    }
}
