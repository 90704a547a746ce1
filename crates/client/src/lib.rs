//! The Rust client library for Drover.
//!
//! # Model
//!
//! A [`Client`] starts from a few *endpoints* and discovers which groups own which keys and which node leads each
//! group. Any node accepts any request and forwards it, so the cached leaders only save a hop. The leader hint in each
//! response corrects the cache. A client restricted to [its endpoints](ClientBuilder::only_these_endpoints) always
//! relies on them to forward requests.
//!
//! ```text
//! Client ── drive (retry loop) ── decide (pure) ─┐
//!    │                                           └ Retry after … | Fail with …
//!    ├─ Topology   key → group → cached leader → Node       (immutable snapshot, leaders are atomics)
//!    └─ Node       one HTTP/2 connection, one Session
//!         └─ Session   one bidirectional stream: calls are queued, packed into messages, matched by id
//! ```
//!
//! The client keeps one connection and one `Kv.Session` stream per node. The connection polls the stream's sending half
//! whenever it can send, and packs the queued calls into one message. Batches therefore grow under load, and no call
//! waits for a batch to fill. The design follows TiKV's `BatchCommands`.
//!
//! # What an error means
//!
//! Every error is an [`Error`] with a [`Reason`] and a [`Certainty`]. *Definite* means the operation did not apply and
//! never will. *Unknown* means it may have applied or may still apply. Unknown is sticky: after one attempt of a write
//! gets no response, only a result from Raft apply makes the outcome definite. A later refusal does not.
//!
//! Where a reason has several causes, [`Error::detail`] gives a [`Detail`]. Never decide on the message.
//!
//! # Retries and idempotency
//!
//! A write that may be retried carries a random 16-byte idempotency key and a `not_after` timestamp. All attempts share
//! them, so the write applies at most once. The servers store a record for each key, so the client omits the key when
//! [`RetryPolicy::max_attempts`] is one, and with [`IdempotencyKeys::Off`]. In both cases an attempt with an unknown
//! outcome is final.
//!
//! `not_after` is the cluster time plus the deadline plus the [settle window](ClientBuilder::settle_window) (two
//! minutes by default), during which an unknown outcome can still be settled. The client estimates cluster time from
//! the latest timestamp in a response, and uses the local clock until it has seen one. If a wrong estimate causes
//! `IDEMPOTENCY_EXPIRED`, the client fetches the cluster time and resends the write with a new key. Callers that supply
//! their own keys should call [`Client::learn_time`] first.
//!
//! # Invariants
//!
//! - A call returns by its deadline, whatever the network does. Only waits for a [`Watch`] or a lock have none.
//! - A write that was never sent is never reported as unknown. A write that was sent and got no response always is.
//! - Read errors are always definite, because reads change nothing.
//!
//! This crate knows nothing about Raft, storage or how a node finds the owner of a key.

mod access;
mod activity;
mod atomic;
mod balance;
mod builder;
mod changes;
mod client;
mod cluster;
mod connection;
mod credentials;
mod diagnosis;
mod drive;
mod failover;
mod feed;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod holds;
mod identity;
mod ingest;
mod init;
mod jobs;
mod keyspace;
mod last_backups;
mod lock;
mod membership;
mod merge;
mod node;
mod objects;
mod range_delete;
mod reconnect;
mod refresh;
mod request;
mod retry;
mod routes;
mod scan;
mod session;
mod standby;
mod statistics;
mod token;
mod topology;
mod txn;
mod update;
mod watch;

pub use access::{Grant, Identity, ImportedAccess, NewAccessKey, NewToken, RoleInfo};
pub use atomic::{Atomic, AtomicAnswer};
pub use balance::BalanceSubject;
pub use builder::{ClientBuilder, IdempotencyKeys};
pub use changes::Changes;
pub use client::{BatchGot, Client, CompareAndSet, Settled, WriteAnswer, WriteOptions};
pub use cluster::{DigestComparison, Leadership};
pub use drover_types::ingestion::{Declined, IngestOutcome, IngestPart, PackedRow, RowPacker, SortedRows};
pub use drover_types::{
    CatalogVersion, Certainty, Change, ChangesCursor, ChangesPage, ChangesQuery, ClusterId, Detail, End, Entry, Error,
    Expectation, GroupId, HistoryId, Idempotency, Interval, JobId, Limits, LostMajority, NodeId, Reason, RouteId,
    ScanLimits, Timestamp, TxnId, Update, Versioned, WriteKind,
};
/// Cluster status and administration messages, generated from `proto/drover/v1/`.
pub use drover_wire::proto::v1::{
    AuditEvent, CompatFreeze, CompatResponse, GetRouteOwnershipResponse, GetStatusResponse as ClusterStatus, GroupInfo,
    GroupReplica, GroupTopology, MergeMove, MergePlan, MovePlan, MoveRefusal, NodeRoom, NodeStatus, Ownership,
    RegisteredNode, ReplicaDigest, ReplicaStatus, Route, RouteDelta, RouteEvent, RouteSnapshotPart, SoftwareVersion,
    SplitJob, SplitJobCopyTime, SplitJobFailure, SplitJobPause, SplitJobProgress, SplitJobStatus, SplitRangeResponse,
    compat_response::Outcome as CompatOutcome, group_replica::State as ReplicaState, replica_status::Role,
    route::State as RouteState, route_event::Event as RouteEventKind, split_job::Phase as JobPhase,
};
/// Messages of the planner, generated from `proto/drover/v1/balance.proto`.
pub use drover_wire::proto::v1::{BalancePlan, BalancePolicy, BalanceSetting, BlockedAction, PlannedAction};
/// Feeds, generated from `proto/drover/v1/feed.proto`.
pub use drover_wire::proto::v1::{FeedInfo, ListFeedsResponse};
/// Load and size statistics, generated from `proto/drover/v1/statistics.proto`.
pub use drover_wire::proto::v1::{GroupStatistics, HotKey, RouteLink, RouteStatistics, SplitPoint};
/// Keyspaces, generated from `proto/drover/v1/keyspaces.proto`.
pub use drover_wire::proto::v1::{
    Keyspace, KeyspaceBootstrap, KeyspacesStatus, NodeDiagnostics, Quota, Revisions, Served, Standby, StandbyProgress,
    Tries, keyspace::State as KeyspaceState, keyspace_bootstrap::State as KeyspaceBootstrapState,
    standby::State as StandbyState,
};
/// Users and tokens, generated from `proto/drover/v1/auth.proto`.
pub use drover_wire::proto::v1::{TokenInfo, UserInfo};
pub use drover_wire::{Ancestor, ClusterHistory, Descent};
pub use feed::{Feed, FeedBatch, FeedQuery, FeedToken};
pub use holds::{Hold, HoldKeeper, Holds};
pub use init::Initialized;
pub use jobs::{JobAction, JobFilter, JobWatch, MoveRequest, MoveWhat, has_ended};
pub use keyspace::{AdoptOptions, AttachOptions, DEFAULT_KEYSPACE, KeyspaceOptions, ServedOptions};
pub use last_backups::LastBackup;
pub use lock::{Holder, LockGuard, LockOptions, Observer};
pub use membership::{CompatAction, NewNode};
pub use merge::{MergeOptions, MergeProgress};
pub use range_delete::RangeProgress;
pub use retry::{Class, Decision, History, RetryPolicy, decide};
pub use routes::{RouteWatch, Routes};
pub use scan::{Page, Scan, ScanQuery};
pub use statistics::HotRoute;
pub use token::read_token_file;
pub use txn::{
    PreparedPage, PreparedTransaction, ScanOptions, Snapshot, Transaction, TransactionContents, TransactionOptions,
    TransactionStatus,
};
pub use update::{Edit, Updated, WriteId};
pub use watch::{EventKind, Watch, WatchBatch, WatchEvent, WatchPosition, WatchQuery};
