//! The connection handling that all ports of a node share: accepting, TLS, HTTP, memory accounting and draining.
//!
//! # Model
//!
//! A protocol starts from a [`Bound`] port. It gets its sockets from a [`Listener`], and its TLS from an [`Acceptor`].
//! One that runs over HTTP then calls [`serve_http`]. The connection's [`Flow`] *charges* its bodies, [`Inbound`] and
//! [`Outbound`]: it counts them against the node's memory budget. [`grpc`] has that protocol's framing and headers,
//! and [`protobuf`] measures a request before it is decoded.
//!
//! # Invariants
//!
//! - A request is charged from the moment its length is known, and a response until the socket has taken it.
//! - A slow client is refused or disconnected only while others need its memory.
//! - After a pause of the process, a connection reads its backlog before it starts any request in it.
//! - Services and streams are boxed, so hyper's servers are compiled once for all ports.
//! - Nothing here knows a method, or how a protocol reports an error.

mod acceptor;
mod advertise;
mod authority;
mod burst;
mod calls;
mod cork;
mod flow;
pub mod grpc;
mod http;
mod inbound;
mod listener;
mod outbound;
pub mod protobuf;
mod read_ahead;
mod streams;
mod tcp;

pub use acceptor::{Acceptor, ConnectionInfo};
pub use advertise::LongLived;
#[cfg(feature = "fuzzing")]
pub use authority::fuzzing;
pub use flow::{Flow, MIN_PROGRESS_BYTES};
pub use http::{Duplex, HttpSettings, Service, Version, serve_http, sniff_http2};
pub use inbound::{Inbound, ReadError};
pub use listener::{Bound, Listener};
pub use outbound::{Chunk, Outbound};
pub use read_ahead::ReadAhead;
pub use streams::Streams;
pub use tcp::accept;
