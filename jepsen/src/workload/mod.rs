//! Client workloads.
//!
//! A [`Generator`] draws requests from the seed, [`perform()`] runs each one, and [`final_reads`] reads the keys after
//! the run. The register, transaction and bank workloads use only a [`drover_workloads::WorkloadClient`]; `lease`
//! needs the etcd port, `queue`, `stream` and `large` the Redis port, `index` and `fifo` the AWS port, `swap`, `create`
//! and `overwrite` the S3 port, and the others use features of the native client.
//!
//! An operation is recorded as `fail` only if it never takes effect, and as `info` if its outcome is unknown.

mod aged;
mod aws;
mod bulk;
mod clear;
mod clients;
mod count;
mod etcd;
mod feed;
mod generate;
mod lifecycle;
mod once;
mod perform;
mod redis;
mod rotation;
mod s3;
mod settle;
pub mod sparse;
mod tally;
mod watch;

pub use aged::age;
pub use aws::AwsClient;
pub use bulk::Loader;
pub(crate) use clear::CLEARED;
pub use clients::Clients;
use drover_client::Client;

use crate::named::named;
pub use etcd::{ETCD_KEYSPACE, EtcdClient};
pub use feed::Mirror;
pub use generate::{Generator, Request};
pub use lifecycle::{final_reads, set_up};
pub use perform::perform;
pub(crate) use perform::set_prefix;
pub(crate) use redis::large::MAX_MUTATIONS;
pub use redis::{REDIS_KEYSPACE, RedisClient};
pub use s3::S3Client;
pub(crate) use s3::{BUCKET, CHUNKS};
pub(crate) use tally::Insert;
pub use watch::Watchers;

named! {
    /// A workload.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Kind {
        /// Transactions that append to lists and read them.
        Append: "append";
        /// Transactions that write and read registers.
        Wr: "wr";
        /// Reads, writes, deletes and compare-and-sets of single keys, by value and by version.
        Register: "register";
        /// Transfers; all accounts are read by a multi-get and by a scan.
        Bank: "bank";
        /// Keys that are put once; a scan reads all of them.
        Set: "set";
        /// Counter increments, each sent through several nodes with one idempotency key.
        Counter: "counter";
        /// Writes and snapshots whose timestamps are compared with real time.
        Monotonic: "monotonic";
        /// Mostly deletes and overwrites; old versions are collected after three seconds.
        Delete: "delete";
        /// Two writes that all readers must see in the same order.
        LongFork: "long-fork";
        /// Transactions that insert a row only if two ranges are empty.
        Predicate: "predicate";
        /// Registers accessed through nodes without a catalog replica, whose routes may be stale.
        Stale: "stale";
        /// Puts with a TTL, deletes, and reads at current, past and future timestamps.
        Expiry: "expiry";
        /// Puts that the client abandons and then settles.
        Settle: "settle";
        /// Keys that are put once, and range deletes over some of them.
        Clear: "clear";
        /// Put-if-absent on private keys, without client retries.
        Once: "once";
        /// Transactions that insert a row and increment counters in other groups, and snapshots of both.
        Tally: "tally";
        /// etcd leases that are granted, given keys, renewed, and revoked or left to expire.
        Lease: "lease";
        /// Pushes to Redis lists, and pops from their other end, with and without blocking.
        Queue: "queue";
        /// Writes to a DynamoDB table, and snapshots of it with its indexes.
        Index: "index";
        /// Sends, receives and deletes on an SQS FIFO queue.
        Fifo: "fifo";
        /// Adds to Redis streams, whose consumer groups read, claim and acknowledge the entries.
        Stream: "stream";
        /// Reads of S3 objects, and puts and deletes with `If-Match` on what was read.
        Swap: "swap";
        /// Racing puts of a new S3 object with `If-None-Match: *`, and reads of it.
        Create: "create";
        /// Puts and reads of an S3 object of several chunks.
        Overwrite: "overwrite";
        /// Registers in 96 more groups, which are idle nearly all the time.
        Sparse: "sparse";
        /// Reads and writes of more Redis keys than an ordinary transaction may write.
        Large: "large";
    }
}

impl Kind {
    /// The workloads that run through the native client, on the usual groups.
    pub const NATIVE: &[Kind] = Kind::ALL.split_at(Kind::ALL.len() - 10).0;
    /// The workloads that run through the etcd port.
    pub const ETCD: &[Kind] = &[Kind::Append, Kind::Wr, Kind::Register, Kind::Bank, Kind::Lease];
    /// The workloads that run through the Redis port.
    pub const REDIS: &[Kind] =
        &[Kind::Append, Kind::Wr, Kind::Register, Kind::Bank, Kind::Queue, Kind::Stream, Kind::Large];
    /// The workloads that run through the AWS port.
    pub const AWS: &[Kind] = &[Kind::Append, Kind::Index, Kind::Fifo];
    /// The workloads that run through the S3 port.
    pub const S3: &[Kind] = &[Kind::Swap, Kind::Create, Kind::Overwrite];

    /// Whether its clients commit transactions.
    pub fn has_transactions(self) -> bool {
        matches!(self, Kind::Append | Kind::Wr | Kind::Bank | Kind::Predicate | Kind::Expiry | Kind::Tally)
    }

    /// Returns how many operations of the run's rate each of its own counts as.
    pub fn cost(self) -> u32 {
        match self {
            Kind::Overwrite => 10,
            Kind::Large => 100,
            _ => 1,
        }
    }

    /// Returns how many operations a client runs per key set, or `None` if keys never rotate. A rotating key gets at
    /// most 200.
    pub fn operations_per_keys(self, clients: u64) -> Option<u64> {
        let all = match self {
            Kind::Append | Kind::Wr | Kind::Overwrite => 120,
            Kind::Register | Kind::Delete | Kind::Stale | Kind::Expiry | Kind::Swap | Kind::Tally => 200,
            Kind::LongFork | Kind::Lease | Kind::Create | Kind::Sparse => 40,
            Kind::Predicate => 20,
            Kind::Set => PER_SET,
            Kind::Bank | Kind::Counter | Kind::Monotonic | Kind::Settle | Kind::Clear | Kind::Once => return None,
            Kind::Queue | Kind::Index | Kind::Fifo | Kind::Stream | Kind::Large => return None,
        };
        Some((all / clients.max(1)).max(1))
    }
}

/// Operations per set. This bounds each read, which scans a whole set.
const PER_SET: u64 = 2_000;
/// Maximum number of sets that get initial splits.
const CUT_SETS: u64 = 200;

/// Returns split keys that spread each later set over three groups, like the first.
pub fn set_splits(operations: u64) -> Vec<String> {
    let sets = 1..=(operations / PER_SET).min(CUT_SETS);
    sets.flat_map(|set| ["", "j", "r"].map(|letter| set_prefix(set) + letter)).collect()
}

/// Returns the node that a client is pinned to. Except in `stale`, every second client is unpinned.
pub fn bound_to(kind: Kind, client: u64, nodes: u64) -> Option<u64> {
    match kind {
        // The first three nodes hold the default group.
        Kind::Stale if nodes > 3 => Some(4 + client % (nodes - 3)),
        Kind::Stale => Some(client % nodes + 1),
        _ if client.is_multiple_of(2) => Some(client / 2 % nodes + 1),
        _ => None,
    }
}

/// One pinned client per node.
pub type Gateways = Vec<Client>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_operations_per_key_are_bounded() {
        for &kind in Kind::ALL {
            assert_eq!(Kind::by_name(kind.name()), Some(kind));
            for clients in [1, 3, 10].into_iter().filter(|_| kind != Kind::Set) {
                assert!(kind.operations_per_keys(clients).is_none_or(|each| each * clients <= 200));
            }
        }
    }

    #[test]
    fn stale_clients_go_through_nodes_without_the_catalog() {
        let nodes: Vec<_> = (0..4).map(|client| bound_to(Kind::Stale, client, 5)).collect();
        assert_eq!(nodes, [Some(4), Some(5), Some(4), Some(5)]);
        assert_eq!([0, 1, 2].map(|client| bound_to(Kind::Set, client, 3)), [Some(1), None, Some(2)]);
    }
}
