//! The features that wait for a cluster version.
//!
//! A node serves only once the cluster version is [`BASELINE`], so whatever that release had needs no check. A newer
//! feature writes to a log or a store, or sends to a peer, what a node of that release cannot read. It waits for the
//! version listed here, so that a frozen cluster can roll back. Every such check uses one of these constants.

use crate::Version;

/// The oldest cluster version at which a node serves, and the oldest release that it accepts as a peer.
pub const BASELINE: Version = Version::new(0, 8);

/// Keyspace ids continue from a random number, so that no other cluster has the same ones.
pub const RANDOM_KEYSPACE_IDS: Version = Version::new(0, 9);
/// A [break](crate::lineage::Break::readable_until) can leave older snapshots readable.
pub const BOUNDED_BREAKS: Version = Version::new(0, 9);
/// Redis recognizes the jobs of Huey, Resque and taskiq, and its nodes report their failures to each other.
pub const REDIS_MORE_REDELIVERY: Version = Version::new(0, 9);
/// Deleting a user breaks its feeds. Release 0.8 deletes them, and would apply the same entry differently.
pub const FEEDS_OUTLIVE_USERS: Version = Version::new(0, 9);
/// A command on a keyspace can name the id and the state that it [expects](crate::keyspace::Expected).
pub const KEYSPACE_EXPECTATIONS: Version = Version::new(0, 9);
/// An increment in a transaction has a time to live, which apply gives to a new counter.
pub const TXN_INCREMENT_TTLS: Version = Version::new(0, 9);
/// A log entry adds a table file of a client's rows, and a coordinator asks a leader for its timestamps.
pub const INGESTION: Version = Version::new(0, 9);
/// A coordinator asks a leader to wait for the end of a reservation that has refused a blind write.
pub const RESERVATION_WAITS: Version = Version::new(0, 9);
/// A snapshot's offer may list files whose checksums follow in a later offer.
pub const PARTIAL_SNAPSHOT_OFFERS: Version = Version::new(0, 9);
/// The entry that names a move's table file states when the file has garbage.
pub const TABLES_STATE_GARBAGE: Version = Version::new(0, 9);
/// A catalog command can [depend on a hold](crate::CatalogCommand::hold). Until then, the node checks the hold itself.
pub const HOLD_CONDITIONS: Version = Version::new(0, 9);
/// A move can link the source's files into an empty group. Routes of different groups may then have the same shard id.
pub const LINKED_MOVES: Version = Version::new(0, 9);
