//! The entry point of every client protocol.
//!
//! # Model
//!
//! ```text
//! Ingress ──port()──▶ Port ──connect()──▶ Connection ──authenticate()──▶ Session
//!    │                                    a slot and                     requests, transactions
//!    └──open()── Front ── coordinator     a memory pool                  and watches
//! ```
//!
//! The node owns the [`Ingress`] and the [`Front`]. A protocol gets only a [`Port`]: it parses its messages, and runs
//! them on a [`Session`], which authorizes, admits, charges, times and counts each one. To write a keyspace of its own, it
//! also gets a [`ServedKeyspace`].
//!
//! ```
//! # use drover_front::{Credentials, Port, op};
//! async fn get(port: &Port, token: &[u8], key: &'static str) -> Option<op::Got> {
//!     let connection = port.connect().await?;
//!     let session = connection.log_in(Credentials::tls(None, None).with_token(token)).await.ok()?;
//!     session.call(op::request::get(key.into(), Default::default()), None).await.ok()
//! }
//! ```
//!
//! # Invariants
//!
//! - Nothing leads from a port, a connection or a session back to the front or the coordinator.
//! - Only authentication creates a [`Caller`], and the node decides whether it is enforced, not the port. The one
//!   exception, [`Attachment::background`], reaches only its served keyspace.
//! - Every use of a session is checked against the latest policy, so it may last as long as its connection.
//! - The interface has no type of tonic or hyper, and none of protobuf but the reports of `activity`.

mod activity;
pub mod audit;
mod auditor;
mod auth;
pub mod budget;
mod describe;
mod feeds;
mod front;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod ingress;
mod memory;
pub mod metrics;
pub mod pause;
mod port;
mod served;
mod session;
mod slots;
mod watch;

pub use activity::{SlowLog, trace};
pub use auth::{
    Authority, Caller, Credentials, Identity, Operation, Permissions, Privilege, access_key, source, token,
};
pub use drover_coordinator::{Answer, op};
pub use drover_wire::Request;
pub use feeds::{FeedBatch, FeedBatches, FeedRequest};
pub use front::{DISPUTED, FOLLOWER, Front, FrontParts, HOLD, disk_full};
pub use ingress::Ingress;
pub use memory::{Memory, Received};
pub use port::{Connection, Port};
pub use served::{Attachment, BacklogReporter, Backlogs, Large, PerAttachment, ServedKeyspace};
pub use session::{IngestOffer, Page, Reader, Reply, Session};
pub use watch::{WatchCommand, WatchLimits, WatchRequest, WatchUpdate, WatchUpdates};
