//! Shared tooling for tests, the demo and benchmarks: clusters of real processes, workloads over the public client, and
//! consistency checkers.
//!
//! # Model
//!
//! - [`cluster`]: starts `drover server` processes on loopback, each with its own data directory, and kills, pauses,
//!   drains and restarts them. Every wait polls a condition with a timeout instead of sleeping for a fixed time.
//! - [`history`] and [`check`]: a [`Recorder`] logs each client's requests and replies. [`check::linearizable`]
//!   searches for an order that explains them, and [`check::timestamps_follow_real_time`] compares commit timestamps
//!   with real time.
//! - [`ledger`]: checks that acknowledged writes are present and refused writes are absent.
//! - [`workload`]: closed-loop clients that produce histories and ledgers.
//! - [`nemesis`]: kills, pauses and isolates nodes during a workload.
//! - [`moves`]: moves ranges during a workload.
//! - [`net`]: cuts and delays the links between nodes.
//! - [`preload`]: delays, hangs and fails a node's file I/O, and skews its clocks.
//! - [`terminal`]: drives a program through a pseudo-terminal.
//!
//! # Invariants
//!
//! - A check that does not finish is a failure.
//! - No child process outlives the test process, however it exits.
//! - Nothing here retries to make a test pass.

pub mod check;
pub mod cluster;
pub mod history;
pub mod ledger;
pub mod moves;
pub mod nemesis;
pub mod net;
pub mod preload;
pub mod terminal;
pub mod traffic;
pub mod wait;
pub mod workload;

pub use cluster::Cluster;
pub use history::{History, Recorder};
