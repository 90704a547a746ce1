//! Stores the Raft logs and votes of all of a node's groups, with a single writer.
//!
//! # Model
//!
//! Each node opens one [`NodeLog`]. [`NodeLog::group`] returns a group's [`GroupLog`], which implements openraft's
//! `RaftLogStorage`. Appends, votes, truncations and purges from all groups pass in order through one queue to one
//! thread, which writes the queued requests as **one batch with one fsync**. The next batch accumulates during that
//! fsync, so the busier the node is, the more entries share an fsync.
//!
//! - An entry is readable from the group's cache when `append` returns, and durable when openraft's callback runs. The
//!   cache holds the newest entries, including all that are not durable yet.
//! - The queue is bounded in bytes. `append` waits while it is full.
//! - Votes and entries share the queue, so they are never reordered. `save_vote` returns once the vote is durable.
//! - `save_committed` only updates memory. The writer stores the committed id with the group's next append, or once a
//!   second with any batch, provided the written log then contains it. After a crash, the committed id therefore never
//!   refers to a missing entry.
//! - A failed write stops the store permanently: it writes nothing more, and every later call returns the cause. Writes
//!   that were acknowledged as durable are recovered when the node restarts.
//! - [`NodeLog::rewrite`] replaces all files of an open log, which removes damage to entries that have been purged.
//!
//! # Formats
//!
//! Every record starts with a format byte, and `src/record.rs` describes the rest. Records have no checksum because
//! raft-engine adds its own.
//!
//! One record per group defines the contents of its log: the first, last and committed log ids. Every batch that
//! changes the log rewrites this *window*. Entries outside it are ignored, even if the engine still holds them. A
//! truncation or purge therefore only needs one small record, and it is harmless if an engine resurrects removed
//! entries after a crash.
//!
//! # Engines
//!
//! The log is stored in TiKV's raft-engine, and `docs/internals/design/0002-log-store.md` explains why. Simulations use
//! an in-memory engine with an async task as the writer: see [`NodeLog::in_memory`].
//!
//! # Invariants
//!
//! - A group's indexes are consecutive. An append that would leave a gap is rejected and changes nothing.
//! - Batches are atomic.
//! - A corrupt or truncated file causes an error that names the file and offset, never a panic or a silently shortened
//!   log. Recovery drops a batch whose fsync was interrupted by a crash, since it was never acknowledged. A small file
//!   next to the log (`DURABLE`, see `src/engine/mark.rs`) distinguishes such a batch from one that was durable.
//!
//! # Out of scope
//!
//! This crate must not know what commands mean, which node is the leader, or which entries have been applied.

mod cache;
mod engine;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gate;
mod group_log;
mod group_state;
mod index_budget;
mod inherited;
mod node_log;
mod options;
mod queue;
mod reader;
mod record;
mod sizes;
mod stats;
mod writer;

#[cfg(test)]
mod writer_tests;

pub use engine::{LogFile, MemoryDisk};
pub use error::{LogError, Place};
pub use group_log::GroupLog;
pub use node_log::{LogDir, NodeLog};
pub use options::LogOptions;
pub use reader::GroupLogReader;
pub use stats::LogStats;
pub use writer::{Delay, Pace};
