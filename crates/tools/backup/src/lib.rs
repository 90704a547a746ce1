//! Full and incremental backups in a directory or an S3 bucket, restore to a point in time, the [`Follower`] of
//! a standby, and [`Revert`], which needs no backup.
//!
//! # Model
//!
//! The caller's process moves the bytes between a [`Cluster`] and a [`Repository`]. Nodes never see a path or a key.
//!
//! ```text
//! catalog/            a journal of facts about backups and restores
//! data/ID/SPAN-N      a part: an index, then compressed blocks of rows
//! data/ID/manifest    the parts of a complete backup, and the cluster's settings
//! shared/NAME         the job that the workers with this name run
//! ```
//!
//! A full backup is a scan at one timestamp. An incremental backup has every version since its *parent*. A backup and
//! its ancestors form a *chain*, and the backups of one history, keyspace and range form a *series*. A *history*
//! is one founding of a cluster, whereas a configuration file can repeat a cluster's id.
//!
//! Rows have the keys that clients use. A backup of every keyspace reads forwarded keys through `default`, so creating
//! or adopting a keyspace does not change where a chain stores them.
//!
//! `catalog`, `format` and `plan` do no I/O. The other modules drive them. `docs/internals/design/0017-backup.md` has
//! the protocol.
//!
//! # Invariants
//!
//! - Parts and manifests are never overwritten, so any number of processes may run one job. See [`Worker`].
//! - The catalog has the checksum of each manifest, the manifest that of each index, and the index that of each block.
//! - Dropping any future is as safe as killing the process: the job stays unfinished and can be resumed.
//! - A restore never deletes a key. Neither it nor a revert overwrites a write that was made after it began.
//! - Only a restore needs an identity. Recipients come from the caller, never from the repository.
//! - An encrypted backup and its restores store no key in plaintext.
//! - A served keyspace is restored whole, never below its recorded cluster version, and attached only after its rows
//!   are counted.

mod announce;
mod catalog;
mod chain;
mod cluster;
mod create;
mod error;
mod format;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod ingest;
mod limits;
mod location;
mod markers;
mod patch;
mod plan;
mod progress;
mod prune;
mod repair;
mod repository;
mod restore;
mod revert;
mod runner;
mod schedule;
mod settings;
mod share;
mod standby;
#[cfg(test)]
mod tests;

pub use catalog::{Backup, Catalog, Restore, State};
pub use chain::Verified;
pub use cluster::{Cluster, Connection, Holds, Keyspaces, Read, ServedChange};
pub use create::{CreateOptions, Created, MAX_HOLD};
pub use error::{Damage, Error, Result};
pub use format::block::{Cursor, Row};
pub use format::encryption::{Identities, Recipients};
pub use format::fact::{BackupJob, RestoreJob, Summary};
pub use format::id::Id;
pub use format::keyspace::Keyspace;
pub use format::manifest::Settings;
pub use format::note::Existing;
pub use ingest::{FileSink, Ingester, UnpackedRow, unpack_chunk};
pub use location::Location;
pub use plan::failures::Failures;
pub use plan::patch::{Outcome, Tally, is_lock};
pub use plan::retention::Retention;
pub use plan::schedule::{Due, Schedule};
pub use plan::window::WriteWindow;
pub use progress::{Progress, Status};
pub use prune::Pruned;
pub use repair::Repaired;
pub use repository::{Access, Repository};
pub use restore::{RestoreOptions, Restored, SharedRestore};
pub use revert::{Revert, RevertPeriod};
pub use runner::Runner;
pub use share::Worker;
pub use standby::{Applied, Follower, Promoted, ReusedIds, Step};
