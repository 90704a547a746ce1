//! Identifiers, keys and intervals shared by all other crates.
//!
//! # Model
//!
//! A *logical key* is `(route_key, family, suffix)`. The route key alone decides which group owns the row, so every
//! row that belongs to a route, whatever its family, lies in one contiguous [`Interval`] of route keys. A plain
//! key-value pair has [`KeyFamily::PLAIN`] and no suffix.
//!
//! # Physical encoding
//!
//! ```text
//! data key   = shard (8, BE) | memcomparable(route_key) | family (1) | suffix' | !commit_ts (8, BE)
//! suffix'    = nothing for family 0, memcomparable(suffix) for every other family
//! ```
//!
//! Physical keys sort by `(shard, route_key, family, suffix, newest version first)`. The suffix is escaped like the
//! route key. Otherwise the eight timestamp bytes after a short suffix could sort between the versions of a longer one.
//!
//! # Invariants
//!
//! - An unbounded end has its own variant ([`End::Unbounded`]). It is never an empty slice, which sorts first.
//! - Decoders accept exactly what the encoders produce; everything else is a [`DecodeError`], never a panic.
//!
//! This crate knows nothing about values, time (timestamps pass through as opaque `u64`), RocksDB or the wire protocol.

pub mod advice;
mod controls;
mod error;
mod ids;
mod interval;
mod keyspace;
mod logical;
pub mod memcomparable;
mod physical;
mod text;

pub use controls::{escape_controls, escape_json_controls, is_control};
pub use error::DecodeError;
pub use ids::{
    CatalogVersion, ClusterId, GroupId, HistoryId, JobEpoch, JobId, NodeId, ReplicaId, RouteId, ShardId, StoreId,
};
pub use interval::{End, Interval, IntervalError};
pub use keyspace::{KeyMapping, KeyspaceId, Marker};
pub use logical::{KeyFamily, LogicalKey};
pub use physical::{DataKey, key_prefix, plain_key_prefix_into, shard_end, shard_prefix, split_versioned_key};
pub use text::{escape, unescape};
