//! Workloads and statistics for benchmarks. [`generator`] measures throughput and latency. The rest measures range moves
//! with self-verifying rows, for `drover bench move` and the demo.
//!
//! # Model
//!
//! - [`Rows`]: numbered keys and their values. Each key has one writer, and each value carries its write's sequence
//!   number, so a reader can detect a lost acknowledged write.
//! - [`Traffic`]: closed-loop writers and readers running against a [`Store`].
//! - [`Stage`]: the current benchmark stage: warm-up, baseline, a move, or the gap between moves. Each request records
//!   the stage at its start and end, which identifies the moves that it overlaps.
//! - [`ClientStats`]: latencies by stage, and each move's *pause*: the highest latency of any request that overlaps it.
//! - [`move_range`]: starts a move and polls it until it finishes.
//!
//! # Invariants
//!
//! - Pauses are measured at the clients, never taken from the nodes' own reports.
//! - During a move benchmark, a failed request counts both as a latency sample and as an error.

pub mod generator;
mod lanes;
mod load;
mod mover;
mod rows;
mod stage;
mod stats;
mod store;
mod traffic;

pub use load::load;
pub use mover::{MoveError, MoveOptions, Moved, move_range, route_over};
pub use rows::{Anomalies, Rows, verify};
pub use stage::Stage;
pub use stats::{ClientStats, Latencies, quantile};
pub use store::Store;
pub use traffic::{Clients, Traffic};
