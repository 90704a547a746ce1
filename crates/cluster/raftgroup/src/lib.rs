//! One replica of a Raft group: its lifecycle, write pipeline and read path.
//!
//! # Model
//!
//! A [`Group`] combines openraft, the group's part of the node's log, and its state machine. While the replica leads,
//! it holds a [`Leadership`]: the term and the registry of pending writes. The proposer registers each write, requests
//! a timestamp from the oracle, proposes in timestamp order, and responds after apply. All reads share one path, which
//! proves leadership, waits for pending writes, and then checks gates and reads data from one snapshot.
//!
//! # Invariants
//!
//! - A write registers its keys before it requests a timestamp. They stay registered until this replica has applied the
//!   entry, or it is certain that nothing was or will be proposed.
//! - Entries whose timestamps this leader requested are in the log in timestamp order. An ingestion may follow later
//!   entries, but none that touches its interval.
//! - No in-memory state outlives the leadership that created it. A proof for another term is invalid.
//! - A restarted follower helps to elect no other leader for a lease plus the margin, and a restarted leader does not
//!   resume its term.
//! - A leader without a quorum or with a stalled disk sends no heartbeats, so it cannot prevent an election.
//! - Membership changes only towards the current catalog, one voter at a time.
//! - A request for a range that is about to be activated here waits for the activation first, and only then proves
//!   leadership and runs all checks.
//! - Writes are throttled before admission, never in apply, and only while the move driver renews the throttle.
//! - A proof of leadership holds for a moment after the request was sent or, for a snapshot read, after its timestamp
//!   and its route map existed. It depends on no clock, unless the operator has chosen leases.
//!
//! This crate knows nothing of the wire, routes, other groups, or how a request reached it.

mod arrival;
mod catalog;
mod catch_up;
mod checksum;
mod chunk_order;
mod claims;
mod cold;
mod compared;
mod contact;
mod duties;
mod fair;
mod group;
mod horizon;
mod incomplete;
mod ingestion;
mod kept;
mod key_queues;
mod keyspace;
mod leader_watch;
mod leadership;
mod linger;
mod link;
mod linked_files;
mod load;
mod lock_wait;
mod membership;
mod moving;
mod network;
mod options;
mod pace;
mod pending;
mod proof;
mod proposal;
mod proposer;
mod proven;
mod read;
mod readers;
mod reservations;
mod retention;
mod round_trips;
mod shared_proof;
mod sleep;
mod stamps;
mod stats;
mod step;
mod suspend;
mod tables;
mod throttle;
mod timestamps;
mod transfer;
mod watch;
mod write;
mod write_queue;

pub use catch_up::Presence;
pub use duties::{FloorSource, GrantSource};
pub use fair::{Sharing, Tenant};
pub use group::{Group, GroupParts, GroupRaft, OpenError};
pub use kept::HistorySource;
pub use key_queues::{KeyQueues, KeyTurn};
pub use leader_watch::LeaderWatch;
pub use leadership::Leadership;
pub use link::AnyLink;
pub use load::{LOAD_WINDOWS, LoadHistory, LoadRecorder, LoadSample, TxnKeys};
pub use membership::ReplicaPlan;
pub use network::AnyNetwork;
pub use options::GroupOptions;
pub use pending::{Footprint, PendingRegistry, PendingWrite, Ticket};
pub use reservations::auxiliary_id;
pub use stats::{GroupStats, GroupStatsSnapshot};
pub use step::reached;
pub use suspend::{ClockLead, clock_lead};
pub use timestamps::{SharedTimestamps, TimestampSource};
pub use transfer::Handover;
pub use watch::{WATCH_LEASE, WATCH_POLL_WAIT, WatchBudget};
