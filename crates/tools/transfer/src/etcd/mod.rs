//! Copies a live etcd into a served keyspace, with its revisions. `export` is the way back.
//!
//! `member` reads etcd and `watcher` its changes. `target` writes the detached keyspace, and `mirror` keeps the two equal.
//! `import` has the phases: copy, follow, and cut over.
//!
//! # Invariants
//!
//! - The source's keys and leases are only read.
//! - Attaching is the last step, so no client sees a part of the import.
//! - There is no stored progress. A rerun compares every key, and writes those that differ.

mod dial;
mod export;
mod import;
mod member;
mod mirror;
mod snapshot;
mod target;
mod watcher;

pub use export::Export;
pub use import::{Import, ImportOptions, Imported};
pub use member::{Member, MemberOptions};
pub use mirror::Totals;
