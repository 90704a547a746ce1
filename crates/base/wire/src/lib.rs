//! Wire and storage messages: the code generated from `proto/`, and conversions to and from the domain types of
//! `drover-types`. Contains no protocol logic.
//!
//! # Model
//!
//! - [`proto`] is the generated code.
//! - [`Request`] is a client request, from either a unary call or a session. The functions in `response` convert domain
//!   results to `drover.v1` messages.
//! - [`encode_operation`] and [`decode_operation`] define how a write is stored in a group's log.
//! - [`GroupCall`] and [`GroupReply`] are the node-to-node request and reply for one group.
//! - [`error_to_status`] and its three related functions are the only mapping between errors and gRPC.
//!   [`refusal_to_error`] is the only mapping from gate refusals to errors.
//!
//! # Invariants
//!
//! - Where a message defines zero as "absent", that zero never reaches a domain type as a number.
//! - An absent `end` is an unbounded interval. An empty `end` is refused, never read as either bound.
//! - Decoding untrusted bytes never panics. Input that no encoder writes yields an error that names the field.
//! - A status that this mapping did not produce decodes as an error with an unknown outcome.
//!
//! This crate knows nothing about sockets, Raft, storage, clocks or configured limits.

mod access;
mod atomics;
mod base_checksum;
mod catalog_refusal;
mod changes;
mod error;
mod error_detail;
mod group;
mod ingestion;
mod jobs;
mod keyspace_state;
mod lineage;
mod operation;
mod range;
mod refusal;
mod request;
mod reservation;
mod response;
mod routes;
#[cfg(test)]
mod strategies;
mod topology;
mod txn;
mod version;
mod watch;

pub use access::{decode_role_change, decode_user_change, encode_grant};
pub use atomics::{decode_atomic_outcome, encode_atomic, encode_atomic_outcome};
pub use base_checksum::{decode_base_checksum, encode_base_checksum};
pub use catalog_refusal::catalog_refusal_to_error;
pub use changes::{decode_changes_page, encode_changes_page, encode_changes_query};
pub use drover_catalog::lineage::{Ancestor, ClusterHistory, Descent};
pub use error::{
    ERROR_DOMAIN, code_of, error_to_status, error_to_status_bytes, status_bytes_to_error, status_to_error,
};
pub use group::{
    CatalogPart, GroupCall, GroupDigest, GroupOp, GroupReply, OwnershipFacts, RangeFacts, decode_group_request,
    decode_group_response, encode_group_request, encode_group_response, encode_ownership, take_newer_routes,
};
pub use ingestion::{decode_ingest_parts, encode_ingest_part};
pub use jobs::{decode_job_progress, decode_phase, encode_job, encode_job_progress, encode_phase};
pub use keyspace_state::{
    decode_fence, decode_freed_prefix, decode_keyspace_location, decode_keyspace_step, decode_keyspaces,
    decode_revisions, encode_fence, encode_freed_prefix, encode_keyspace_location, encode_keyspace_step,
    encode_keyspaces,
};
pub use lineage::{
    decode_cluster_history, decode_descent, decode_lineage, decode_lineage_command, encode_ancestors,
    encode_cluster_history, encode_lineage, encode_lineage_command,
};
pub use operation::{decode_operation, encode_operation};
pub use range::{WireError, decode_key_range, decode_range, encode_key_range, encode_range};
pub use refusal::refusal_to_error;
pub use request::{
    CommitRequest, IdempotencyKey, ReadOptions, Request, ScanPageRequest, WriteOptions, checked_put, decode_mutation,
};
pub use reservation::{decode_reservation, encode_reservation};
pub use response::{
    batch_get_response, compare_and_set_response, delete_range_response, delete_response, get_response,
    latest_commit_ts_response, put_response, scan_response, settle_response,
};
pub use routes::{decode_route, decode_route_delta, encode_route, encode_route_delta};
pub use topology::{decode_topology, encode_replicas, encode_topology, pack_topology};
pub use txn::{
    decode_attempt, decode_txn_id, decode_txn_update, decode_update, encode_attempt, encode_txn_id, encode_txn_update,
    encode_update,
};
pub use version::{decode_version, encode_version};
pub use watch::{WATCH_CREDIT_BYTES, encode_watch_event, watch_event_cost};

/// Converts decoded messages. `collect` would reuse their larger allocation, and then copy it to shrink it.
pub fn try_map<M, T, E>(messages: Vec<M>, convert: impl Fn(M) -> Result<T, E>) -> Result<Vec<T>, E> {
    let mut converted = Vec::with_capacity(messages.len());
    for message in messages {
        converted.push(convert(message)?);
    }
    Ok(converted)
}

/// The largest message that a client sends or receives, and that a server decodes. The configured request limits are
/// far lower, so the server can refuse an oversized request with an error that states the limit. The client does not
/// send a message above this size.
pub const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// The gRPC metadata key that names the intended cluster. Any other cluster refuses the call without processing it.
pub const CLUSTER_HEADER: &str = "drover-cluster";
/// The same for the cluster's history id, which a cluster that is founded again from the same files does not repeat.
pub const HISTORY_HEADER: &str = "drover-history";
/// The value of [`HISTORY_HEADER`] for a cluster that was below cluster version 0.8.
pub const NO_HISTORY_ID: &str = "none";
/// In a `WRONG_CLUSTER` refusal, `CLUSTER/HISTORY` of a cluster that has replaced the caller's by a promotion or a recovery.
pub const SUCCESSOR_HEADER: &str = "drover-successor";
/// The gRPC metadata in which a standby's follower names its epoch.
pub const FOLLOWER_HEADER: &str = "drover-follower";
/// The gRPC metadata that makes a call's changes to the catalog depend on the hold with this raw timestamp.
pub const HOLD_HEADER: &str = "drover-hold";
/// The highest configurable limit on key and value bytes in one request or response. The encoding overhead is smaller
/// than this, so the message fits in [`MAX_MESSAGE_BYTES`].
pub const MAX_PAYLOAD_BYTES: usize = MAX_MESSAGE_BYTES / 2;

/// The generated code.
pub mod proto {
    /// Package `drover.v1`: the services.
    #[allow(clippy::all, clippy::pedantic, missing_docs)]
    pub mod v1 {
        tonic::include_proto!("drover.v1");
    }
    /// Packages for persisted formats.
    pub mod storage {
        /// Package `drover.storage.v1`: the log and the state machine.
        #[allow(clippy::all, clippy::pedantic, missing_docs)]
        pub mod v1 {
            tonic::include_proto!("drover.storage.v1");
        }
    }
    /// The encoded `FileDescriptorSet` of all packages, for the reflection service.
    pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
}
