//! Runs optimistic transactions over a [`Backend`], such as the Rust client or a session inside a node.
//!
//! # Model
//!
//! A [`Transaction`] reads from one snapshot and buffers its writes. Its commit sends the writes and the read set in one
//! request, and the cluster refuses it if anything that was read has changed. [`run()`] then runs the caller's work again
//! with a newer snapshot. A transaction that keeps conflicting reserves its keys first.
//!
//! ```text
//! run ── Transaction ── commit ── Backend
//!  │        ├ buffer    the read set and the buffered writes
//!  │        └ reads     snapshot rows overlaid with buffered writes, by `merge` for a scan
//!  ├ held               the reservation of one run
//!  └ conflicts          whether to run again, and whether to reserve (pure)
//! ```
//!
//! # Invariants
//!
//! - All reads of a transaction, concurrent ones included, use the snapshot that the first one took.
//! - Nothing is written before the commit, so dropping a transaction needs no cleanup.
//! - Work runs again only if the previous run can never commit. An unknown outcome goes to the caller.
//! - Reservations are advisory. Validation at the commit alone provides serializability.
//!
//! This crate knows nothing about connections, routing, keyspaces, users or two-phase commit.

mod backend;
mod buffer;
mod commit;
mod conflicts;
mod feed_token;
mod held;
mod merge;
mod options;
mod reads;
mod request;
mod run;
mod snapshot;
#[cfg(test)]
mod tests;
mod transaction;

pub use backend::{Backend, Reply, ScanPage};
pub use commit::is_conflict;
pub use feed_token::{FeedToken, FeedTracker};
pub use options::TransactionOptions;
pub use reads::ScanOptions;
pub use request::{Commit, CommitAttempts};
pub use run::run;
pub use snapshot::{Snapshot, snapshot};
pub use transaction::{Transaction, TransactionContents, begin};
