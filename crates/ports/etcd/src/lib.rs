//! etcd's v3 API on a served keyspace (`docs/internals/design/0025-etcd.md`).
//!
//! # Model
//!
//! A revision is a scaled timestamp, so a read at a revision is a snapshot read, and a watch is a *native* watch (one
//! of Drover's own API). [`drover_etcdtypes::row`] has the layout of the rows. A *stored key* is the key of such a row,
//! as opposed to the key that the client sees.
//!
//! The port serves its keyspace while that is *attached* to the etcd protocol. To *charge* memory is to count it
//! against the node's memory budget until the charge is dropped.
//!
//! ```text
//! port, gateway ──▶ kv, watch, lease, concurrency ──▶ Call ──▶ a session of `front`
//! gRPC and JSON     one function per method           └ Store: revisions, and what a node's calls share
//! ```
//!
//! # Invariants
//!
//! - A handler knows no transport, and reaches data only through its `Call`.
//! - A response shows the keyspace exactly at a revision. If it cannot be completed, the call fails instead of omitting
//!   rows.
//! - A write with an unknown outcome is never repeated, and is reported as a timeout.

mod auth;
mod call;
mod cluster;
mod concurrency;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gateway;
mod held;
mod kv;
mod lease;
mod port;
mod schema;
mod store;
mod users;
mod view;
mod watch;

use call::{Call, Requests, Responses};
pub use cluster::Cluster;
use drover_etcdtypes::pb;
pub use drover_etcdtypes::pb::Member;
use error::{Error, Result};
pub use kv::view;
pub use port::{PROTOCOL, Server};
use store::Store;
use view::View;
