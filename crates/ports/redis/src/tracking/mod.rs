//! `CLIENT TRACKING`: tells clients which cached keys have changed (`docs/internals/design/0049-tracking.md`).
//!
//! An `observer` notes the keys that a command uses, and the node's `table` takes them once the reply is queued. The
//! `watcher` applies every change to the table, which puts invalidations in a `mailbox`. The connection sends them, or
//! `redirect` takes them to another one.
//!
//! # Invariants
//!
//! - If a key changes after a tracked read's snapshot, an invalidation follows that read's reply on the wire.
//! - What the node cannot deliver by name, for lack of memory, a grant or a watcher, it replaces with a *flush*: the null
//!   invalidation, which empties the client's cache.

mod commands;
mod expiries;
mod mailbox;
mod observer;
mod redirect;
mod table;
mod tracker;
mod watcher;

use bytes::Bytes;
pub(crate) use commands::{Settings, caching, info, tracking};
pub(crate) use mailbox::{CHANNEL, Mailbox};
pub(crate) use observer::{Observer, begin, end};
use parking_lot::Mutex;
pub(crate) use redirect::{Delivery, receive};
use tokio::sync::{Notify, watch};
pub(crate) use watcher::run;

/// A database, and a metadata row in it.
type Key = (u8, Bytes);

/// The memory of a tracked key, an expiry or a prefix, besides its name.
const ENTRY_BYTES: usize = 192;

/// What a node's tracking connections share.
#[derive(Default)]
pub(crate) struct Tracking {
    pub table: Mutex<table::Table>,
    /// Wakes the watcher for a new tracker.
    wanted: Notify,
    /// Whether the watcher has started, or has tried to.
    pub is_running: watch::Sender<bool>,
    leases: redirect::Leases,
}
