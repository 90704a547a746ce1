//! The features that wait for a cluster version.
//!
//! A node serves only once the cluster version is [`BASELINE`], so whatever that release had needs no check. A newer
//! feature writes to a log or a store, or sends to a peer, what a node of that release cannot read. It waits for the
//! version listed here, so that a frozen cluster can roll back. Every such check uses one of these constants.

use crate::Version;

/// The oldest cluster version at which a node serves, and the oldest release that it accepts as a peer.
pub const BASELINE: Version = Version::new(0, 7);

const V0_8: Version = Version::new(0, 8);

/// The cluster has a [history id](crate::lineage), and records restores and promotions. Clients can follow a promotion.
pub const HISTORY_IDS: Version = V0_8;
/// Keyspace ids continue from a random number, so that no other cluster has the same ones.
pub const RANDOM_KEYSPACE_IDS: Version = Version::new(0, 9);
/// A [break](crate::lineage::Break::readable_until) can leave older snapshots readable.
pub const BOUNDED_BREAKS: Version = Version::new(0, 9);
/// The record of a repository's last backup has a [scope](crate::LastBackup::scope).
pub const BACKUP_SCOPES: Version = V0_8;
/// An operator can stop all writes.
pub const STOP_WRITES: Version = V0_8;
/// A standby's follower reports its failures and its period, and records what a round has left to do.
pub const STANDBY_REPORTS: Version = V0_8;
/// The oracle tells a node that a standby has a fence, which that node's routes may not show yet.
pub const FENCED_TIMESTAMPS: Version = V0_8;
/// A leader logs a random id at the start of its term, by which replicas detect a fork.
pub const LEADERSHIP_MARKS: Version = V0_8;
/// Nodes exchange counts of their votes, so that one message confirms the leaders of all groups.
pub const VOTE_COUNTS: Version = V0_8;
/// Redis recognizes the popped jobs of Celery, Sidekiq and RQ, and redelivers them without a setting.
pub const REDIS_AUTO_REDELIVERY: Version = V0_8;
/// Redis also recognizes the jobs of Huey, Resque and taskiq, and its nodes report their failures to each other.
pub const REDIS_MORE_REDELIVERY: Version = Version::new(0, 9);
/// A prepare locks a key that its transaction has not read, even if that has a newer version. A transaction can
/// also increment a key.
pub const BLIND_PREPARES: Version = V0_8;
/// The planner derives `group_bytes`, joins groups and gathers ranges. A planner of 0.7 would split them again.
pub const FEW_GROUPS: Version = V0_8;
/// The catalog has [feeds](crate::feed), and the groups their positions.
pub const FEEDS: Version = V0_8;
/// Deleting a user breaks its feeds. Release 0.8 deletes them, and would apply the same entry differently.
pub const FEEDS_OUTLIVE_USERS: Version = Version::new(0, 9);
/// A command on a keyspace can name the id and the state that it [expects](crate::keyspace::Expected).
pub const KEYSPACE_EXPECTATIONS: Version = Version::new(0, 9);
/// An increment in a transaction has a time to live, which apply gives to a new counter.
pub const TXN_INCREMENT_TTLS: Version = Version::new(0, 9);
/// A coordinator asks a leader to wait for the end of a reservation that has refused a blind write.
pub const RESERVATION_WAITS: Version = Version::new(0, 9);
