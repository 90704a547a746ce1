//! Routes client requests to the groups that own their keys. Every node runs a coordinator.
//!
//! # Model
//!
//! The coordinator checks a request against the limits once, on entry. It sends a single-key operation to the group in
//! the route map, stamped with the map's version. For a scan or multi-key read it first fetches a timestamp from the
//! oracle, then reads each group at that snapshot; a scan visits the groups in key order.
//!
//! Each attempt goes to the believed leader. One pure function ([`retry::decide`]) determines whether a failed attempt
//! is safe to retry. If a group does not own the keys, or the map was stale, the coordinator waits for a newer map
//! ([`RouteCache`]) and routes the operation again: each attempt carries the version of the map that routed it. New
//! writes to a fenced range wait in one bounded queue ([`parking`]). The same map translates the attempt's user keys
//! into route keys ([`keyspace`]).
//!
//! # Formats
//!
//! Resume tokens of scans and range deletes (see `cursor`): a version byte, a hash of the request they belong to, the
//! snapshot, the next key, and a checksum.
//!
//! # Invariants
//!
//! - Unknown is sticky: once a write attempt may have been logged, only a result from apply makes the outcome definite.
//!   A write without an idempotency key is never retried after such an attempt.
//! - The coordinator checks every client-supplied read timestamp against the timestamps that the oracle has issued.
//! - Decision logic (retries, backoff, the parking queue, leader cache expiry) never reads the clock: it takes `now` as
//!   an argument. `clippy.toml` enforces this. Only async I/O drivers read the clock, each under its own
//!   `#[expect(clippy::disallowed_methods)]`. Do not wrap the clock in a helper that any code could call.
//!
//! This crate knows nothing of the Raft log or gRPC, and of storage only how to build an ingestion's table file.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may read the clock"))]

mod answer;
mod atomic;
mod attempt_timeout;
mod cluster_version;
mod coordinator;
pub mod cursor;
mod directory;
mod dispatch;
pub mod feeds;
mod history;
mod ingestion;
mod job_board;
mod join;
pub mod keyspace;
mod leaders;
mod majority;
pub mod op;
mod opaque;
mod options;
pub mod oracle;
pub mod parking;
mod reads;
mod registry;
mod retry;
mod revert_markers;
mod route_cache;
mod routing;
mod scan;
mod served;
mod standby;
mod tables;
mod tenants;
mod timestamps;
pub mod txn;
pub mod watch;
mod writes;

pub use answer::{Answer, Hold};
pub use cluster_version::ClusterVersion;
pub use coordinator::Coordinator;
pub use directory::{GroupDirectory, Replica};
pub use dispatch::{Attempts, CallError, Dispatcher};
pub use drover_raftgroup::auxiliary_id;
pub use ingestion::IngestTarget;
pub use job_board::JobBoard;
pub use join::JoinOutcome;
pub use options::CoordinatorOptions;
pub use parking::{Parking, ParkingEvent, ParkingLimits, ParkingObserver};
pub use retry::{Failure, Repeat, is_misrouted};
pub use route_cache::{RouteCache, Wanted};
pub use txn::{CommitPart, OtherKeyspaces};
