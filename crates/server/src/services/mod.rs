//! The methods of `drover.v1`, one file or folder per service.
//!
//! # Model
//!
//! | services | kind | acts through |
//! |---|---|---|
//! | `kv`, `multiplex`, `objects`, `txn`, `transactions`, `reservations`, `activity`, `watch`, `feeds`, `ingestion`, and `Changes` in `history` | data | the caller's session |
//! | `auth`, `balance`, `cluster`, `compat`, `distribution`, `history`, `keyspaces`, `merge` | management | the node's `Front` |
//!
//! A data method only translates between protobuf and a session. A management method reads the catalog, or validates its
//! request and proposes a catalog command. The port has applied the method's rule by then, and the method leaves out
//! what the caller may not see. It takes and returns plain messages, so the HTTP API calls it too, and a thin adapter
//! serves it over gRPC.
//!
//! # Invariants
//!
//! - A method that needs the caller gets it from `call`, which denies a request that no port has authenticated.
//! - A management response that has keys passes through `mask`, over gRPC and HTTP.
//! - Long-running work belongs to the drivers on the default group's leader, so it outlives the call and its node.
//! - Every error states whether anything changed. `unread` ensures that for tonic's own errors too.

pub(crate) mod activity;
pub(crate) mod auth;
pub(crate) mod balance;
mod call;
mod cluster;
mod cluster_id;
mod command;
mod compat;
pub(crate) mod diagnostics;
mod distribution;
pub(crate) mod failed_attempt;
pub(crate) mod feeds;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod history;
pub(crate) mod ingestion;
mod jobs;
pub(crate) mod keyspaces;
pub(crate) mod kv;
pub(crate) mod last_backups;
pub(crate) mod lineage;
pub(crate) mod lineage_check;
pub(crate) mod mask;
pub(crate) mod merge;
pub(crate) mod multiplex;
pub(crate) mod objects;
mod ranges;
pub(crate) mod reservations;
pub(crate) mod transactions;
mod txn;
pub mod unread;
pub(crate) mod versions;
pub(crate) mod watch;

pub(crate) use call::{Call, Reply, respond};
pub use cluster::ClusterService;
pub(crate) use cluster::membership::{groups as read_groups, read_audit};
pub(crate) use command::invalid;
pub use compat::CompatService;
pub(crate) use compat::{build_response as compat_response, software_version};
pub use distribution::DistributionService;
pub use kv::KvService;
pub use txn::TxnService;
