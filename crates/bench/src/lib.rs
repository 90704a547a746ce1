//! Workload and statistics for range move benchmarks: self-verifying rows, closed-loop clients and client-side
//! latencies. Shared by `drover bench move`, the demo and the equivalent Redis benchmark.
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
//! - A failed request counts both as a latency sample and as an error.

mod load;
mod mover;
mod rows;
mod stage;
mod stats;
mod store;
mod traffic;

pub use load::{fill, load};
pub use mover::{MoveError, MoveOptions, Moved, has_left_backfill, move_range, route_over};
pub use rows::{Anomalies, Anomaly, Rows, verify};
pub use stage::Stage;
pub use stats::{ClientStats, Latencies, quantile};
pub use store::Store;
pub use traffic::{Clients, Traffic};

// Name in release 0.2.
#[doc(hidden)]
pub use Anomaly as Flaw;

// Name in release 0.2.
#[doc(hidden)]
pub use Anomalies as Flaws;

// Name in release 0.2.
#[doc(hidden)]
pub use ClientStats as Seen;

// Name in release 0.2.
#[doc(hidden)]
pub use MoveOptions as MoveTerms;

// Name in release 0.2.
#[doc(hidden)]
pub use quantile as at_rank;
