//! Multi-version storage for one group replica: row versions, locks, records and control state in one RocksDB database.
//!
//! # Model
//!
//! A [`StoreEnv`] holds the resources that a node's stores share: block cache, memtable budget and threads.
//! [`StoreEnv::open`] returns one group's [`GroupStore`]. The state machine writes through one [`Batch`] at a time. A
//! batch sees its own writes and commits atomically with the applied log id. Readers take a [`StoreSnapshot`].
//!
//! # Formats
//!
//! There are five column families. Keys start with the shard in all but `meta`, which holds the control state:
//!
//! ```text
//! data     drover_types::DataKey                                   value header, expiry, bytes (see `value`)
//! locks    shard | memcomparable(route_key) | family | suffix'    opaque
//! records  shard | memcomparable(route_key) | kind | name         opaque
//! meta     one tag byte                                           format, applied state, group state, catalog, spans
//! tracker  shard | job | number                                   key of a row written during a move
//! ```
//!
//! A `FORMAT` file in the same directory holds the format version. See `docs/internals/design/0001-storage-format.md`.
//!
//! # Invariants
//!
//! - The store has no write-ahead log. A crash or close reverts all column families, including the applied state, to
//!   the same atomic flush. The replica replays the Raft log from there, so it may only purge the log up to
//!   [`GroupStore::durable_applied_state`].
//! - Garbage collection only uses durable safe points. It never changes the digest or the result of a read at or above
//!   the safe point (see `gc`).
//! - Every block's checksum is verified when the block is read. Corrupt data causes a [`StoreError::Corruption`], never
//!   a panic or a wrong result.
//! - Control state has its own column families, so no user key can collide with it.
//!
//! This crate knows nothing about ownership, clocks, Raft, protobuf or the network, and treats the state machine's data
//! as opaque bytes. It stores expiry timestamps, but callers evaluate them on reads.

mod batch;
mod bounds;
mod checkpoint;
mod cursor;
mod derived;
mod digest;
mod dropped;
mod engine;
mod env;
mod error;
mod export;
mod format;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gc;
mod install;
mod kept;
mod link;
mod lock;
mod marks;
mod memtables;
mod meta;
mod pace;
mod record;
mod retention;
mod row;
mod row_cache;
mod scan;
pub mod scrub;
mod sizes;
mod snapshot;
mod spans;
mod stats;
mod store;
mod strays;
mod sweep;
mod table;
mod tier;
mod tracker;
mod value;
mod view;

pub use batch::Batch;
pub use checkpoint::{CheckpointInfo, inspect_checkpoint, inspect_checkpoint_metadata, inspect_table};
pub use derived::{HeadKey, VersionHead, VisitHead};
pub use digest::{Digest, DigestScope};
pub use engine::disable_perf_counters;
pub use env::{StoreEnv, StoreEnvOptions};
pub use error::StoreError;
pub use export::{ChecksumScan, ExportBudget, ExportChunk, TrackedChunk};
pub use gc::{GcHold, GcRule, GcRules};
pub use kept::KeptHistory;
pub use lock::LockVisit;
pub use marks::{CopyMark, CopyMarks};
pub use meta::MetaKey;
pub use record::{RecordKind, RecordPosition, RecordRow};
pub use row::{BadRow, RawRow, RowChecksum, RowKind};
pub use sizes::SizeEstimator;
pub use snapshot::{CommitRange, LiveRead, StoreSnapshot};
pub use stats::{IntervalSize, StoreStats};
pub use store::GroupStore;
pub use sweep::SweepProgress;
pub use table::{NewRows, NewRowsBuilder, TableBuilder, TableDir, TableHold, TableId, TableSummary};
pub use tier::cached_only;
pub use tracker::Tracking;
pub use value::Stored;
