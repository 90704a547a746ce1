//! Serves Redis's protocol from served keyspaces (`docs/internals/design/0027-redis.md`).
//!
//! # Model
//!
//! ```text
//! port ── dispatch ──┬── server, multi, blocking, pubsub    commands of the connection
//!            │       └── commands, script ── rows           functions of a transaction
//!          table                              └── the adapter: batches, commits, reruns
//! ```
//!
//! `table` lists every command, `rows` gives the stored layout, and `error` maps failures to the wire. `peers` asks the
//! other nodes about their connections, and `sentinel` tells clients which node is the master. `redeliver` returns
//! popped elements that did not reach their client. `notify` publishes keyspace notifications.
//! `tracking` invalidates the clients' caches.
//!
//! # Invariants
//!
//! - A data command has no effect outside its [`Db`], because it runs again after a conflict.
//! - Every change to a key rewrites its metadata row, so validating that row validates the whole collection.
//! - An error reply means that the command changed nothing. As in Redis, a script that raises an error keeps its earlier
//!   writes. An unknown outcome closes the connection.

mod args;
mod backlog;
mod blocking;
mod client;
mod commands;
mod contact;
mod cursor;
mod databases;
mod db;
mod dispatch;
mod draws;
mod error;
mod forward;
mod glob;
mod long_double;
pub mod lua;
mod multi;
mod node;
mod notify;
mod outage;
mod peers;
mod port;
mod pubsub;
mod redeliver;
mod registry;
mod rows;
mod script;
mod sentinel;
mod server;
mod statistics;
mod table;
#[cfg(test)]
mod testing;
mod tracking;
mod view;

use args::Args;
use client::Client;
use db::{Context, Db};
use drover_resp::Reply;
use error::{Error, Result};
pub use node::Host;
use node::Node;
pub use port::{PROTOCOL, Server};
#[cfg(feature = "fuzzing")]
pub use rows::fuzzing;
pub use view::view;
