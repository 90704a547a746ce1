//! The client-facing gRPC services, built on the coordinator.

pub(crate) mod auth;
pub(crate) mod balance;
mod cluster;
mod compat;
mod copy_time;
mod distribution;
pub(crate) mod failed_attempt;
mod front;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod history;
mod job_list;
mod jobs;
pub(crate) mod keyspaces;
pub(crate) mod kv;
mod leaders;
mod membership;
mod memory;
pub(crate) mod merge;
mod nodes;
mod policy_text;
pub(crate) mod reservations;
pub(crate) mod session;
mod space;
mod txn;
pub mod unread;
pub(crate) mod watch;

pub use cluster::ClusterService;
pub use compat::CompatService;
pub(crate) use distribution::check_cluster_header;
pub use distribution::{DistributionService, require_cluster};
pub(crate) use front::{DISPUTED, grpc_timeout};
pub use front::{Front, FrontParts, disk_full};
pub use kv::KvService;
pub(crate) use memory::CallMemory;
pub use nodes::Nodes;
pub use txn::TxnService;

// Name in release 0.2.
#[doc(hidden)]
pub use require_cluster as only_meant_for;
