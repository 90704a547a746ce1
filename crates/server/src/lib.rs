//! The composition root: assembles a node from the protocol and storage crates.
//!
//! # Model
//!
//! [`node::run`] takes a [`config::Config`] and a locked [`datadir::DataDir`], builds the node, and runs the gRPC
//! [`services`] until [`lifecycle::Shutdown`] stops it. The other modules monitor free space ([`disk`]), serve health
//! and metrics over HTTP ([`admin`], [`metrics`]), and bind the ports ([`listen`]). [`start::run`] opens the
//! directory first, and founds or joins a cluster if the node has no ids.
//!
//! # Formats
//!
//! This crate defines the `identity`, `replicas`, `nodes`, `promise` and `start.toml` files (see [`datadir`]). Lower
//! layers define the other files on disk.
//!
//! # Invariants
//!
//! - The node validates the whole configuration before it opens, creates or locks anything.
//! - The node locks the data directory and checks its identity before it reads any other file in it.
//! - Any panic aborts the process.
//!
//! Command line parsing belongs to the `drover` binary.

pub mod admin;
pub mod auth;
mod budget;
pub mod config;
mod connections;
pub mod datadir;
pub mod disk;
pub mod durable;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod grpc;
pub mod health;
pub mod lifecycle;
pub mod listen;
pub mod metrics;
pub mod node;
pub mod services;
pub mod start;
pub mod tls;
