//! The composition root: assembles a node, and serves Drover's own gRPC and HTTP APIs.
//!
//! # Model
//!
//! [`start::launch`] opens the data directory, and founds or joins a cluster if the node has no ids. [`node`] then
//! builds the node and runs it until [`lifecycle::Shutdown`] stops it. All ports reach data through `drover_front`.
//!
//! | modules | job |
//! |---|---|
//! | [`start`] | the first start, and the port of a node that waits for its cluster |
//! | [`node`] | replicas, background tasks, startup and shutdown |
//! | `grpc`, [`admin`] | the gRPC port and the HTTP port |
//! | [`services`] | the methods of the API |
//! | `planner` | drives the pure planner |
//! | `status`, `access` | what a node reports, and who may call which method |
//! | [`tls`], [`listen`], [`lifecycle`] | sockets and the process |
//!
//! # Invariants
//!
//! - A module imports only from the rows below its own. A test in `xtask` refuses cycles.
//! - The node validates the whole configuration before it opens, creates or locks anything.
//! - The node locks the data directory and checks its identity before it reads any other file in it.
//! - Any panic aborts the process.
//!
//! Command line parsing belongs to the `drover` binary.

mod access;
pub mod admin;
mod connections;
mod dial;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod grpc;
pub mod lifecycle;
pub mod listen;
pub mod node;
mod planner;
pub mod services;
pub mod start;
mod status;
pub mod tls;

pub use drover_mvcc::disable_perf_counters;
