//! Network communication between nodes.
//!
//! # Model
//!
//! A node has one [`PeerPool`], which holds an address book and maintains one HTTP/2 connection per peer. The first
//! call on a connection is a *handshake*. Both sides send their cluster id, node id and store id, record the peer's
//! store id in [`PeerIdentities`], and refuse a peer whose identity does not match. This makes it safe to try fallback
//! addresses for an unreachable peer. The handshake response carries a *session*, which the server requires on every
//! further call. The handshake also exposes a restored or copied data directory ([`Stamps`]).
//!
//! Each connection carries four long-lived *links* (`Internal.Link`): *control* for small, urgent messages (votes,
//! heartbeats, vote polls, timestamps), *operations* for requests forwarded to groups, *overflow* for those of a sender with a
//! backlog, and *bulk* for streamed appends. Control messages thus never queue behind megabytes of other traffic. A
//! link multiplexes all groups, and packs its bounded queue into as few frames as possible. Snapshots use separate
//! calls and are sent file by file. The questions that a protocol's port asks other nodes ([`PeerPool::ask_port`]) are
//! separate calls too.
//!
//! Only the node that opened a connection sends requests on it, so each pair of nodes has two connections.
//!
//! On the receiving side, [`InternalServer`] calls into the node through [`NodeService`], and into a group's Raft
//! through [`RaftEndpoint`].
//!
//! # Failed calls
//!
//! A call that never left this node fails with [`Sent::NotSent`] and had no effect. Once its message is in a frame, a
//! lost connection or a timeout yields [`Sent::Unknown`]. A call that times out in the queue is dropped from it, so
//! `NotSent` stays true.
//!
//! # Formats
//!
//! `proto/drover/v1/internal.proto` defines the messages. `identities.rs` describes the peer identity file. Staged
//! snapshot files are named by their content.
//!
//! # Invariants
//!
//! - No input from a peer causes a panic. A message that is malformed, names something unknown or arrives out of order
//!   gets an error or closes its stream or connection. Other groups and peers are unaffected.
//! - Every queue is bounded, in messages or in bytes. Every wait has a deadline.
//! - Streamed appends get their responses in request order, and a response is accepted only if it matches a request.
//! - No path from a peer escapes the staging directory.
//!
//! This crate knows nothing of routes, the meaning of commands, or which node should lead.

mod append_stream;
mod backoff;
mod callers;
mod codec;
mod connection;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handshake;
mod identities;
mod inbound;
mod inbound_append;
mod leaving;
mod link;
mod network;
mod options;
mod outbox;
mod peer;
mod pending;
mod pool;
mod ports;
mod promises;
mod rate;
mod server;
mod service;
mod sessions;
mod snapshot;
mod stamps;
mod stats;
mod version;
mod vote_polls;

pub use error::{CallError, EndpointError, Sent};
pub use identities::{IdentityError, PeerIdentities};
pub use network::{GroupNetwork, GroupNetworkFactory};
pub use options::{LeaseTerms, PeerOptions, Tuning};
pub use pool::PeerPool;
pub use rate::RateLimit;
pub use server::{InternalServer, MAX_PENDING_RESETS, server_builder};
pub use service::{Held, NodeService, RaftEndpoint, Snapshot};
pub use snapshot::LogSyncs;
pub use stamps::Stamps;
pub use stats::{PeerStats, PeerStatsSnapshot};
