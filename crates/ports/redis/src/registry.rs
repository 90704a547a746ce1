//! The connections of one node, for `CLIENT` and `INFO`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use drover_front::Connection;
use drover_resp::Protocol;
use drover_types::NodeId;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::client::DEFAULT_USER;
use crate::port::SLOW_CLIENT;
use crate::tracking::Mailbox;
use crate::{Error, Reply};

/// The size of each node's range of client ids. A node starts at a random id in its range, so that an id from before a
/// restart is unlikely to name another client.
const IDS_PER_NODE: u64 = 1_000_000_000_000;
/// The number of such ranges. All ids stay below 2^53, so that JavaScript represents them exactly.
const ID_RANGES: u64 = (1 << 53) / IDS_PER_NODE;
const UNBLOCKED: Error = Error::fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK");

pub(crate) struct Registry {
    next_id: AtomicI64,
    entries: Mutex<BTreeMap<i64, Arc<Entry>>>,
}

/// One connection. It displays as its line in `CLIENT LIST`.
pub(crate) struct Entry {
    pub id: i64,
    pub remote: String,
    pub local: String,
    pub slot: Arc<Connection>,
    pub killed: CancellationToken,
    pub status: Mutex<Status>,
    pub mailbox: Arc<Mailbox>,
    opened: Instant,
}

#[derive(Default)]
pub(crate) struct Status {
    pub user: Option<String>,
    pub name: String,
    pub library: String,
    pub library_version: String,
    pub db: u8,
    pub protocol: Protocol,
    pub channels: usize,
    pub shard_channels: usize,
    pub patterns: usize,
    /// See [`Settings::target`](crate::tracking::Settings::target).
    pub redirect: Option<i64>,
    /// Whether a connection has redirected its invalidations here.
    pub is_target: bool,
    /// The number of commands since `MULTI`.
    pub queued: Option<usize>,
    /// Since when `MULTI` or `WATCH` has kept request memory.
    pub holding_since: Option<Instant>,
    /// The latest command, and when it began.
    pub command: Option<(&'static str, Instant)>,
    /// Set while the client is blocked.
    pub unblock: Option<oneshot::Sender<Option<Reply>>>,
}

/// A list of connections, in the form that nodes send each other.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Listing {
    #[prost(message, repeated, tag = "1")]
    pub clients: Vec<Listed>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Listed {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(string, optional, tag = "2")]
    pub user: Option<String>,
    #[prost(string, tag = "3")]
    pub remote: String,
    #[prost(string, tag = "4")]
    pub local: String,
    #[prost(bool, tag = "5")]
    pub is_subscriber: bool,
    /// Its line in `CLIENT LIST`.
    #[prost(string, tag = "6")]
    pub line: String,
}

/// Whether `id` is in the range of `node`.
pub(crate) fn may_have(node: NodeId, id: i64) -> bool {
    id.cast_unsigned() / IDS_PER_NODE == node.0 % ID_RANGES
}

impl Registry {
    pub fn new(node: NodeId) -> Self {
        let first = node.0 % ID_RANGES * IDS_PER_NODE + rand::random_range(1..IDS_PER_NODE / 2);
        Self { next_id: first.cast_signed().into(), entries: Mutex::default() }
    }

    pub fn add(
        &self,
        slot: Arc<Connection>,
        remote: Option<SocketAddr>,
        local: SocketAddr,
        killed: CancellationToken,
    ) -> Arc<Entry> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let remote = remote.map(|remote| remote.to_string()).unwrap_or_default();
        let local = local.to_string();
        let (status, mailbox) = Default::default();
        let entry = Arc::new(Entry { id, remote, local, slot, killed, status, mailbox, opened: Instant::now() });
        self.entries.lock().insert(id, Arc::clone(&entry));
        entry
    }

    pub fn remove(&self, id: i64) {
        self.entries.lock().remove(&id);
    }

    /// Closes the connections that leave a transaction open for `timeout` while others need its memory. Never returns.
    pub async fn close_abandoned_transactions(&self, timeout: Duration) {
        loop {
            tokio::time::sleep(timeout).await;
            for entry in self.open() {
                let is_overdue = entry.status.lock().holding_since.is_some_and(|since| since.elapsed() >= timeout);
                if is_overdue && entry.slot.memory().are_requests_exhausted() {
                    entry.log_cut_off("it has left a transaction open, and others need its memory");
                    entry.slot.record_close(SLOW_CLIENT);
                    entry.killed.cancel();
                }
            }
        }
    }

    /// The connections that are not closing, oldest first.
    pub fn open(&self) -> Vec<Arc<Entry>> {
        self.entries.lock().values().filter(|entry| !entry.killed.is_cancelled()).cloned().collect()
    }

    /// Describes the open connections that have one of `ids`, or all if `ids` is empty.
    pub fn list(&self, ids: &[i64]) -> Listing {
        let entries = if ids.is_empty() { self.open() } else { self.find(ids) };
        Listing { clients: entries.iter().map(|entry| entry.describe()).collect() }
    }

    /// Returns how many connections it closes.
    pub fn kill(&self, ids: &[i64]) -> u64 {
        let entries = self.find(ids);
        entries.iter().for_each(|entry| entry.killed.cancel());
        entries.len() as u64
    }

    /// Returns whether the client was blocked.
    pub fn unblock(&self, id: i64, with_error: bool) -> bool {
        let unblock = self.find(&[id]).pop().and_then(|entry| entry.status.lock().unblock.take());
        unblock.is_some_and(|unblock| unblock.send(with_error.then(|| UNBLOCKED.into())).is_ok())
    }

    pub fn find(&self, ids: &[i64]) -> Vec<Arc<Entry>> {
        let entries = self.entries.lock();
        ids.iter().filter_map(|id| entries.get(id)).filter(|entry| !entry.killed.is_cancelled()).cloned().collect()
    }
}

impl Entry {
    fn describe(&self) -> Listed {
        let user = self.status.lock().user.clone();
        let remote = self.remote.clone();
        let local = self.local.clone();
        Listed { id: self.id, user, remote, local, is_subscriber: self.is_subscriber(), line: self.to_string() }
    }

    /// Logs why the node closes the connection for lack of memory. A client that is still sending sees only a reset.
    pub fn log_cut_off(&self, why: &str) {
        tracing::warn!(
            client = self.remote,
            id = self.id,
            "disconnecting a Redis client: {why}; its earlier commands have run; send less at a time, or raise \
             limits.inflight_bytes"
        );
    }

    pub fn is_blocked(&self) -> bool {
        self.status.lock().unblock.is_some()
    }

    pub fn is_subscriber(&self) -> bool {
        let status = self.status.lock();
        status.channels + status.shard_channels + status.patterns > 0
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, remote, local, opened, .. } = self;
        let status = self.status.lock();
        let Status { name, library, library_version, db, channels, shard_channels, patterns, .. } = &*status;
        let flags = [
            ('P', channels + shard_channels + patterns > 0),
            ('x', status.queued.is_some()),
            ('b', status.unblock.is_some()),
            ('t', status.redirect.is_some()),
        ];
        let flags: String = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        let (command, active) = status.command.unwrap_or(("NULL", *opened));
        writeln!(
            f,
            "id={id} addr={remote} laddr={local} name={name} age={} idle={} flags={} db={db} sub={channels} \
             psub={patterns} ssub={shard_channels} multi={} cmd={command} user={} redir={} resp={} lib-name={library} \
             lib-ver={library_version}",
            opened.elapsed().as_secs(),
            active.elapsed().as_secs(),
            if flags.is_empty() { "N" } else { &flags },
            status.queued.map_or(-1, usize::cast_signed),
            status.user.as_deref().unwrap_or(DEFAULT_USER),
            status.redirect.unwrap_or(-1),
            status.protocol as u8,
        )
    }
}
