//! Shared tooling for tests and the demo: clusters of real processes, and faults to inject into them.
//!
//! # Model
//!
//! - [`cluster`]: starts `drover server` processes on loopback, each with its own data directory, and kills, pauses,
//!   drains and restarts them. Every wait polls a condition with a timeout instead of sleeping for a fixed time.
//! - [`etcd`] and [`valkey`]: start those servers.
//! - [`ledger`]: checks that acknowledged writes are present and refused writes are absent.
//! - [`load`]: closed-loop clients that fill a ledger.
//! - [`nemesis`]: kills, pauses and isolates nodes during a workload.
//! - [`moves`]: moves ranges during a workload.
//! - [`net`]: cuts and delays the links between nodes.
//! - [`preload`]: delays, hangs and fails a node's file I/O, and skews its clocks.
//! - [`terminal`]: drives a program through a pseudo-terminal.
//!
//! # Invariants
//!
//! - The demo builds this crate, so it depends on neither `drover-workloads` nor `drover-checkers`.
//! - No child process outlives the test process, however it exits.
//! - Nothing here retries to make a test pass.

pub mod cluster;
pub mod etcd;
pub mod ledger;
pub mod load;
pub mod moves;
pub mod nemesis;
pub mod net;
pub mod preload;
mod reference;
pub mod terminal;
pub mod valkey;
pub mod wait;

pub use cluster::Cluster;
