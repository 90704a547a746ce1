//! The state machine of a Raft group: deterministic apply, and the only read path to its data.
//!
//! # Model
//!
//! *Apply* is a pure function. [`apply_batch`] takes the group's replicated [`GroupState`], the data in its store and a
//! run of log entries. It returns the next state, the effects as one RocksDB batch, and a reply for each entry. Every
//! write passes the checks in [`gate`], in the order shown in `apply/write.rs`.
//!
//! *Reads* go through [`FsmHandle`]. A read checks gates and locks and fetches rows from a single view: a RocksDB
//! snapshot and the state that governs it ([`StateCell`]). A snapshot read then checks the safe point again. Before
//! reading, the caller must confirm leadership and wait for pending writes.
//!
//! *The driver*, [`FsmStateMachine`], implements openraft's state machine. It groups committed entries into batches,
//! writes and publishes each batch, and replies to the proposers. It also flushes, checkpoints and replaces the store.
//!
//! ```text
//! openraft ──entries──▶ FsmStateMachine ──▶ apply_batch ──▶ gates ──▶ Batch ──commit──▶ GroupStore
//!                              │                                                          │
//!                              └────────────▶ StateCell ◀──────view───── FsmHandle ◀──────┘ reads
//! ```
//!
//! # Formats
//!
//! [`codec`] has a module for each format: log commands, group state, applied state, idempotency records, transaction
//! state, and catalog commands and rows. Records contain operation fingerprints (`fingerprint.rs`). `group_dir.rs`
//! describes the layout of a replica's directory.
//!
//! # Invariants
//!
//! - Apply reads only the entry, the group's state and its data. It uses no clock, randomness or configuration (clippy
//!   bans them for the whole crate) and no other group. Batch boundaries do not affect the result.
//! - Garbage collection never changes a decision. A tombstone, an expired version and a missing version are equivalent,
//!   and the safe point refuses any operation that could depend on a collected version.
//! - Effects, state and applied log id are written in one atomic batch. The log may be purged only up to the last
//!   flush.
//! - An entry of an unknown format or type stops the replica, as does any data that cannot be decoded.
//! - The state that a reader checks and the data that it sees always agree on ownership and safe points.
//! - An installed snapshot matches its metadata and never moves a replica backwards.
//!
//! This crate knows nothing about leadership, pending writes, the oracle, the network or the Raft log.

mod apply;
mod atomic;
mod cell;
pub mod codec;
mod comparison;
mod cost;
mod crash;
mod digest;
mod due;
mod durable_imports;
mod error;
mod fingerprint;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gate;
mod group_dir;
mod handle;
mod holders;
mod join;
mod landmarks;
mod links;
mod machine;
pub mod moving;
mod omitted;
mod ownership;
mod read;
mod remote_locks;
mod state;
pub mod watch;

pub use apply::{Body, Committed, DecodedEntry, Prepared, advance_safe_point, apply_batch, check_keyspace_step};
pub use cell::{Current, StateCell, View};
pub use codec::applied::Applied;
pub use codec::catalog::{
    catalog_rows, decode_catalog_command, decode_catalog_reply, decode_catalog_row, encode_catalog_command,
    encode_catalog_reply,
};
pub use codec::entry::{Command, Grant, MoveCommand, RecordName, TimedWrite, TxnRecordName};
pub use codec::export::{
    decode_export, decode_exported, decode_import_request, decode_import_response, decode_move_facts, encode_export,
    encode_exported, encode_import_request, encode_import_response, encode_move_facts,
};
pub use codec::ingestion::Ingestion;
pub use codec::lock::Lock;
pub use codec::marker::Marker;
pub use codec::moving::{decode_move_command, encode_move_command};
pub use crash::{MoveCrash, TxnCrash};
pub use due::{DueRecords, RecordClass};
pub use error::{ApplyError, ReadError, Severity};
pub use fingerprint::txn_fingerprint;
pub use gate::primary::TxnRows;
pub use group_dir::{LINKS, StoreHome, TABLES};
pub use handle::{ExpectedContents, FsmHandle, gc_rules};
pub use join::{JoinRefusal, join_intervals};
pub use machine::{FlushReporter, FsmStateMachine};
pub use ownership::OwnershipChange;
pub use read::{
    At, Bounded, DeleteBounds, MoveView, PAGE_BYTES, RangeLocks, ReadOutcome, SCAN_BUDGET_BYTES, SCAN_BUDGET_ROWS,
    SpanOutcome, UnfinishedTxn, VERSION_BYTES, ValidationLimits, Walk, WatchRead, admit, may_become_visible,
    recheck_snapshot,
};
pub use remote_locks::RemoteLocks;
pub use state::{GroupState, InvalidState, OracleCeiling, OwnedInterval};
