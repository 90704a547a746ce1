//! The table of all settings. It generates [`Config`] and its sections, the flags of `drover server`, the variable
//! names, the example file and the reference page.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use bytesize::ByteSize;
use drover_types::{ClusterId, NodeId};

use super::bootstrap::{BootstrapGroup, BootstrapNode, RouteSpec};
use super::etcd::EtcdVersion;
use super::hosts::HostNames;
use super::patterns::KeyPatterns;
use super::ports::{KeyspaceName, MasterName, RedisVersion};
use super::preset::PRESET;
use super::read::Reader;
use super::sizing::{Explicit, Memory};
use super::tls::{TlsStage, TlsVersion};
use super::value::{Address, Addresses, Kind, LogFilter, LogFormat, ReadMode, SettingValue, Zone};

/// One setting.
#[derive(Debug)]
pub struct Setting {
    /// `section.field`, as in the file.
    pub path: &'static str,
    /// The value syntax.
    pub kind: Kind,
    /// The default as text, if there is one.
    pub default: Option<&'static str>,
    /// An example in TOML syntax; for lists, complete `[[section.field]]` tables.
    pub example: Option<&'static str>,
    /// Whether the setting is required.
    pub required: bool,
    /// Allowed values, in milliseconds, bytes or as plain numbers.
    pub range: Option<RangeInclusive<u64>>,
    /// The description, one item per line.
    pub doc: &'static [&'static str],
}

impl Setting {
    /// The section, and the name of the field in it.
    pub fn section_and_field(&self) -> (&'static str, &'static str) {
        self.path.split_once('.').expect("the macro below joins section and field with a dot")
    }

    /// The name of the environment variable.
    pub fn variable(&self) -> String {
        format!("DROVER_{}", self.path.replace('.', "_").to_uppercase())
    }

    /// The name of the command line flag, without the leading dashes.
    pub fn flag(&self) -> String {
        self.path.replace(['.', '_'], "-")
    }

    /// The description as one paragraph.
    pub fn description(&self) -> String {
        self.doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
    }
}

/// A group of settings: one `[section]` of the file.
#[derive(Debug)]
pub struct Section {
    /// Name in the file.
    pub name: &'static str,
    /// The description, one item per line.
    pub doc: &'static [&'static str],
    /// The settings, in documentation order.
    pub settings: &'static [Setting],
}

/// All settings, in documentation order.
pub fn all() -> impl Iterator<Item = &'static Setting> {
    SECTIONS.iter().flat_map(|section| section.settings)
}

/// The setting called `path`.
pub fn find(path: &str) -> Option<&'static Setting> {
    all().find(|setting| setting.path == path)
}

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

macro_rules! settings {
    ($(
        $(#[doc = $section_doc:literal])+
        $section:ident: $Section:ident $(after $first:ident)? {
            $(
                $(#[doc = $doc:literal])+
                $name:literal => $field:ident: $ty:ty
                    $(, default $default:literal)? $(, example $example:literal)? $(, range $range:expr)?;
            )+
        }
    )+) => {
        $(
            $(#[doc = $section_doc])+
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct $Section {
                $( $(#[doc = $doc])+ pub $field: $ty, )+
            }

            impl $Section {
                pub(super) fn read(reader: &mut Reader<'_>) -> Self {
                    Self {
                        $( $field: reader.take::<$ty>(concat!(stringify!($section), ".", $name)), )+
                    }
                }

                fn list(&self, out: &mut String) {
                    $( super::render::value(out, concat!(stringify!($section), ".", $name), &self.$field); )+
                }
            }
        )+

        /// A node's configuration. The setting `section.name_ms` is the [`Duration`] field `section.name`.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct Config {
            $( $(#[doc = $section_doc])+ pub $section: $Section, )+
            pub(super) explicit: Explicit,
        }

        impl Config {
            /// Reads all settings. Invalid ones get placeholders, and `reader` records their problems.
            pub(super) fn read(reader: &mut Reader<'_>) -> Self {
                Self { $( $section: $Section::read(reader), )+ explicit: Explicit::of(reader) }
            }

            /// Appends a line for each setting.
            pub(super) fn list(&self, out: &mut String) {
                $( self.$section.list(out); )+
            }
        }

        /// All sections, in documentation order.
        pub static SECTIONS: &[Section] = &[$(
            Section {
                name: stringify!($section),
                doc: &[$($section_doc),+],
                settings: &[$($first,)? $(
                    Setting {
                        path: concat!(stringify!($section), ".", $name),
                        kind: <$ty as SettingValue>::KIND,
                        default: optional!($($default)?),
                        example: optional!($($example)?),
                        required: <$ty as SettingValue>::ABSENT.is_none() && {
                            let default: Option<&str> = optional!($($default)?);
                            default.is_none()
                        },
                        range: optional!($($range)?),
                        doc: &[$($doc),+],
                    },
                )+],
            },
        )+];
    };
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// The largest payload that clients can send and receive.
const MAX_PAYLOAD: u64 = drover_wire::MAX_PAYLOAD_BYTES as u64;
const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const DAY: u64 = 24 * 60 * MINUTE;

settings! {
    /// Identity, data directory and addresses of this node.
    node: Node {
        /// Node id. Unique in the cluster, never reused, and recorded in the data directory. Set both this and
        /// `cluster.id`, or neither.
        "id" => id: NodeId, example "1", range 1..=u64::MAX;
        /// Data directory. Created if missing and locked by one process at a time.
        "data_dir" => data_dir: PathBuf, example "\"/var/lib/drover\"";
        /// gRPC listen address for clients and peers.
        "grpc_listen" => grpc_listen: SocketAddr, default "127.0.0.1:7400";
        /// gRPC address that clients and peers connect to. Defaults to this node's entry in `bootstrap.nodes`, then to
        /// `grpc_listen`.
        "grpc_advertise" => grpc_advertise: Option<Address>;
        /// HTTP listen address for health, metrics, the API and the console.
        "admin_listen" => admin_listen: SocketAddr, default "127.0.0.1:7401";
        /// Advertised HTTP address. Defaults to this node's entry in `bootstrap.nodes`, then to `admin_listen`.
        "admin_advertise" => admin_advertise: Option<Address>;
        /// Failure domain, such as a rack or an availability zone. The planner spreads each group's replicas over
        /// zones. Up to 63 letters, digits, dots, dashes and underscores.
        "zone" => zone: Option<Zone>;
        /// Memory of this node: at least 256MiB, or a percentage such as `90%`. Defaults to its container's limit. Unset
        /// caches and buffers, and the replica limit, follow from it; see `docs/operating/memory.md`.
        "memory" => memory: Option<Memory>;
    }

    /// The cluster that this node belongs to.
    cluster: Cluster {
        /// Cluster id, chosen at random at creation and the same on all nodes. Nodes reject peers with another id.
        "id" => id: ClusterId, example "\"6e1f0a5c3b7d4d0f9a2c8e4b71d35f60\"";
        /// gRPC addresses of nodes in the cluster to join, or in the one that `drover init` will found. May include
        /// this node. Replaces `[bootstrap]`.
        "join" => join: Addresses;
    }

    /// TLS on all ports and between nodes; see `docs/operating/tls.md`.
    tls: Tls {
        /// Directory with `ca.crt`, `node.crt` and `node.key`, which reload when they change.
        "certs_dir" => certs_dir: Option<PathBuf>;
        /// Step of a rolling move from plaintext to TLS. Defaults to `require`, the only one that enforces
        /// authentication.
        "stage" => stage: Option<TlsStage>;
        /// Lets a node without certificates listen beyond loopback.
        "insecure" => insecure: bool, default "false";
        /// PEM file with a second certificate and its intermediates, such as one from a company's CA. Every port presents
        /// it to clients that ask for one of its host names that `node.crt` lacks. It grants nothing, and reloads.
        "public_cert" => public_cert: Option<PathBuf>;
        /// PEM file with the private key of `public_cert`.
        "public_cert_key" => public_cert_key: Option<PathBuf>;
        /// Oldest version of TLS that any port accepts. Defaults to 1.2.
        "min_version" => min_version: Option<TlsVersion>;
    }

    /// Initial layout of the cluster, the same on all founding nodes. Replicas and routes apply only when the cluster
    /// is founded. Optional; needs `node.id` and `cluster.id`.
    bootstrap: Bootstrap {
        /// Nodes, each with an `id` and the advertised `grpc` and `admin` addresses.
        "nodes" => nodes: Vec<BootstrapNode>, example "\
[[bootstrap.nodes]]
id = 1
grpc = \"10.0.0.1:7400\"
admin = \"10.0.0.1:7401\"

[[bootstrap.nodes]]
id = 2
grpc = \"10.0.0.2:7400\"
admin = \"10.0.0.2:7401\"

[[bootstrap.nodes]]
id = 3
grpc = \"10.0.0.3:7400\"
admin = \"10.0.0.3:7401\"
";
        /// Raft groups, each with an `id` and `replicas` (node ids). Group 1 is required and holds the catalog and the
        /// timestamp oracle.
        "groups" => groups: Vec<BootstrapGroup>, example "\
[[bootstrap.groups]]
id = 1
replicas = [1, 2, 3]

[[bootstrap.groups]]
id = 2
replicas = [1, 2, 3]

[[bootstrap.groups]]
id = 3
replicas = [1, 2, 3]
";
        /// Key ranges, each with `start`, `end` (exclusive; omit for unbounded) and the owning `group`. They must cover
        /// every key exactly once. Write a bound in single quotes with the escapes `\xNN` and `\\`, or in hexadecimal
        /// as `start_hex` or `end_hex`. Route and shard ids count from 1 in key order.
        "routes" => routes: Vec<RouteSpec>, example "\
[[bootstrap.routes]]
start = ''
end = 'm'
group = 2

[[bootstrap.routes]]
start = 'm'
group = 3
";
    }

    /// Replication. A follower starts an election after `election_max_ms` plus a random election
    /// timeout have passed. With the defaults, that is 900-1,200 ms after the last heartbeat.
    raft: Raft after PRESET {
        /// Interval between leader heartbeats. A node with over eight leaders awake may double it.
        "heartbeat_ms" => heartbeat: Duration, default "100ms", range 10..=MINUTE;
        /// Minimum election timeout, counted from `election_max_ms` after a heartbeat. At least two heartbeats.
        "election_min_ms" => election_min: Duration, default "300ms", range 20..=10 * MINUTE;
        /// Maximum election timeout. A follower also refuses votes for this long after a heartbeat, which protects
        /// the leader's lease.
        "election_max_ms" => election_max: Duration, default "600ms", range 30..=10 * MINUTE;
        /// Allowance for clock drift. The leader's lease is `election_max_ms` minus this, 500 ms by default. A
        /// restarted follower waits `election_max_ms` plus this before it votes for another leader.
        "lease_margin_ms" => lease_margin: Duration, default "100ms", range 5..=10 * MINUTE;
        /// How a leader on this node proves its leadership for reads and timestamps. `read_index` asks a quorum, and needs
        /// no clock. `lease` saves that round trip, but serves stale reads after a virtual machine is paused with its clocks.
        "read_mode" => read_mode: ReadMode, default "read_index";
        /// A data group without requests for this long stops its heartbeats, and its next request takes one more round
        /// trip. Failover is as fast as in other groups. 0 keeps groups awake.
        "idle_after_ms" => idle_after: Duration, default "5s", range 0..=60 * MINUTE;
        /// Maximum accepted but unapplied writes per group. Further writes wait.
        "max_inflight_bytes" => max_inflight_bytes: ByteSize, default "64MiB", range MIB..=16 * GIB;
        /// Applied entries that trigger a flush ahead of `storage.flush_interval_ms`, so the log can be purged.
        "snapshot_entries" => snapshot_entries: u64, default "200000", range 100..=u64::MAX;
        /// Flushed entries kept in the log, subject to `raft.log_retention_bytes` and `storage.raftlog_max_bytes`. Unless
        /// one of the three is below its default, the log grows further for a replica that is down or slow.
        "log_retention_entries" => log_retention_entries: u64, default "50000", range 0..=u64::MAX;
        /// Size of the flushed entries kept per replica. A log that grows for another replica may reach the size of its
        /// store, up to 64 times this. Purging waits for a follower that is closing its lag.
        "log_retention_bytes" => log_retention_bytes: ByteSize, default "512MiB", range MIB..=u64::MAX;
        /// Log entries purged per batch.
        "purge_batch_entries" => purge_batch_entries: u64, default "256", range 1..=1_000_000;
        /// Maximum lag at which a learner becomes a voter.
        "learner_max_lag_entries" => learner_max_lag_entries: u64, default "1000", range 0..=1_000_000;
        /// Rate limit for all snapshots that this node sends. Unless you set it, it rises for a group that lacks a
        /// working voter until log syncs slow down.
        "snapshot_bytes_per_second" => snapshot_bytes_per_second: ByteSize, default "32MiB", range 64 * KIB..=u64::MAX;
    }

    /// Memory, files and retention.
    storage: Storage {
        /// Memory for uncompressed blocks and write buffers, shared by all replicas. If unset, follows `node.memory`.
        "block_cache_bytes" => block_cache_bytes: ByteSize, default "128MiB", range MIB..=u64::MAX;
        /// Part of `block_cache_bytes` available to unflushed writes; at most half. If unset, follows `node.memory`.
        "write_buffer_bytes" => write_buffer_bytes: ByteSize, default "64MiB", range MIB..=u64::MAX;
        /// Flush and compaction threads per node. If unset, a quarter of the cores, from 2 to 32.
        "background_threads" => background_threads: u64, default "2", range 1..=1024;
        /// Maximum flush and compaction write rate per node. Use about two thirds of the disk's throughput, divided among
        /// the nodes that share it. Compactions run slower while writes and their backlog allow it.
        "background_bytes_per_second" => background_bytes_per_second: ByteSize, default "100MiB", range MIB..=u64::MAX;
        /// Maximum open files per replica. A replica that has more tables than about half of this reads more slowly.
        "max_open_files" => max_open_files: u64, default "16384", range 64..=1_000_000;
        /// Size of one Raft log file.
        "raftlog_file_bytes" => raftlog_file_bytes: ByteSize, default "64MiB", range MIB..=4 * GIB;
        /// Raft log size at which the node reclaims the oldest files. Replicas purge entries kept for absent followers,
        /// down to 1/16 of `raft.log_retention_bytes`; the rest is rewritten.
        "raftlog_max_bytes" => raftlog_max_bytes: ByteSize, default "1GiB", range 2 * MIB..=u64::MAX;
        /// Size of the Raft log's write queue. Replication waits while it is full.
        "raftlog_queue_bytes" => raftlog_queue_bytes: ByteSize, default "64MiB", range MIB..=4 * GIB;
        /// How long old versions stay readable without a hold. Reads at older snapshots are refused.
        "gc_retention_ms" => gc_retention: Duration, default "10m", range SECOND..=3650 * DAY;
        /// Rate per node for scanning and compacting rows that were overwritten, deleted or expired more than
        /// `storage.gc_retention_ms` ago. Scans run only if there may be garbage.
        "gc_bytes_per_second" => gc_bytes_per_second: ByteSize, default "16MiB", range 64 * KIB..=u64::MAX;
        /// Interval at which a node verifies its files and a group compares its replicas. 0 turns both off.
        "scrub_interval_ms" => scrub_interval: Duration, default "1day", range 0..=30 * DAY;
        /// Interval between flushes. A restart replays the log since the last flush. Unless this is set, a replica with
        /// under 1 MiB of new rows and garbage flushes only at every tenth interval.
        "flush_interval_ms" => flush_interval: Duration, default "30s", range 100..=DAY;
    }

    /// Request limits; use the same values on all nodes. Clients do not check them. The receiving node refuses a
    /// request over a limit, changes nothing, and names the limit in the error.
    limits: Limits {
        /// Maximum key size.
        "key_bytes" => key_bytes: ByteSize, default "4KiB", range 1..=64 * KIB;
        /// Maximum value size.
        "value_bytes" => value_bytes: ByteSize, default "8MiB", range 1..=MAX_PAYLOAD;
        /// Maximum total size of the keys and values in a request.
        "batch_bytes" => batch_bytes: ByteSize, default "16MiB", range 1..=MAX_PAYLOAD;
        /// Maximum idempotency key size.
        "idempotency_key_bytes" => idempotency_key_bytes: ByteSize, default "64", range 16..=KIB;
        /// How far ahead the `not_after` of a new idempotency key may be; unlimited if unset. Keys that already have a
        /// record can still be retried and settled. The Rust client needs its deadline plus two minutes by default.
        "not_after_horizon_ms" => not_after_horizon: Option<Duration>, range SECOND..=3650 * DAY;
        /// Maximum rows per scan page.
        "scan_rows" => scan_rows: u64, default "10000", range 1..=10_000_000;
        /// Maximum concurrent requests per node. Further requests fail with `OVERLOADED`.
        "max_requests" => max_requests: u64, default "4096", range 1..=1_000_000;
        /// Memory per node for requests and responses, including forwarded ones. A quarter of it is for client
        /// requests. Further responses wait, and further requests fail with `OVERLOADED`.
        "inflight_bytes" => inflight_bytes: ByteSize, default "384MiB", range 4 * MIB..=u64::MAX / 2;
        /// Maximum writes parked per node during cutovers; they count toward `max_requests`. Further writes to those
        /// ranges fail with `UNAVAILABLE`.
        "max_parked_requests" => max_parked_requests: u64, default "2048", range 0..=1_000_000;
        /// Maximum total size of the keys and values in parked writes.
        "parked_bytes" => parked_bytes: ByteSize, default "64MiB", range 1..=u64::MAX / 2;
        /// Timeout for requests that specify none.
        "default_deadline_ms" => default_deadline: Duration, default "10s", range 1..=DAY;
    }

    /// Transactions.
    txn: Txn {
        /// Lock lifetime without a heartbeat. After it expires, any blocked request may roll the transaction back.
        "lock_ttl_ms" => lock_ttl: Duration, default "10s", range 100..=10 * MINUTE;
        /// Maximum age of a transaction's snapshot at commit. Outcomes are kept for this long.
        "max_age_ms" => max_age: Duration, default "5m", range SECOND..=DAY;
        /// Cap on a commit's timeout, and so on how long it holds locks.
        "max_deadline_ms" => max_deadline: Duration, default "1m", range 100..=DAY;
        /// Maximum keys written per transaction.
        "max_mutations" => max_mutations: u64, default "100000", range 1..=10_000_000;
        /// Maximum keys and ranges read per transaction, and keys per batch read.
        "max_reads" => max_reads: u64, default "100000", range 1..=10_000_000;
        /// Maximum visible rows per group in a transaction's read ranges. Commit validates each one.
        "max_validated_rows" => max_validated_rows: u64, default "100000", range 1..=10_000_000;
        /// Maximum keys scanned per group during validation, including the deleted and expired keys that lie too
        /// sparsely to be skipped. The scan blocks apply in the group.
        "max_validated_keys" => max_validated_keys: u64, default "1000000", range 1..=1_000_000_000;
    }

    /// Watches.
    watch: Watch {
        /// Maximum watches of this node's clients. Further ones fail with `OVERLOADED`.
        "max_watchers" => max_watchers: u64, default "50000", range 0..=1_000_000;
        /// Memory for the events that this node reads for its watches. Further reads wait.
        "buffer_bytes" => buffer_bytes: ByteSize, default "128MiB", range MIB..=2 * GIB;
        /// Memory in which this node's leaders index the changes of watched ranges. A watch that is behind the index
        /// costs a scan of its range.
        "index_bytes" => index_bytes: ByteSize, default "64MiB", range 64 * KIB..=1024 * GIB;
        /// How long a client may leave a stream unread before it ends with `OVERLOADED`.
        "stall_timeout_ms" => stall_timeout: Duration, default "30s", range SECOND..=DAY;
        /// The lag above which a feed breaks and frees its history; at least `storage.gc_retention_ms`. The leader of
        /// group 1 enforces it, so use the same value on all nodes.
        "feed_max_lag_ms" => feed_max_lag: Duration, default "7days", range SECOND..=3650 * DAY;
    }

    /// Range moves. The leader of group 1 drives all jobs, so use the same values on all nodes.
    migration: Migration {
        /// Maximum chunk size. A chunk is one entry in the target's log and delays requests behind it, so chunks
        /// shrink, down to 256KiB, while entries are slow.
        /// A larger range moves in table files of eight times this size.
        "chunk_bytes" => chunk_bytes: ByteSize, default "1MiB", range 16 * KIB..=4 * MIB;
        /// A range of at least this size is linked instead of copied, if its target is an empty group on the same nodes.
        "min_link_bytes" => min_link_bytes: ByteSize, default "32MiB", range 0..=u64::MAX;
        /// Default copy rate limit of a move; 0 is unlimited.
        "bytes_per_second" => bytes_per_second: ByteSize, default "50MiB", range 0..=u64::MAX;
        /// Duty cycle of a copy, in percent. Lower values favour clients and lengthen the move. Ignored once writes are
        /// held back, or if the rate is unlimited.
        "share_percent" => share_percent: u64, default "50", range 1..=100;
        /// Chunks in flight per copy, sharing its rate and duty cycle. More help on high-latency links but delay
        /// commits on the target.
        "streams" => streams: u64, default "1", range 1..=16;
        /// Maximum concurrent copies. Further jobs queue in start order.
        "jobs_at_once" => jobs_at_once: u64, default "4", range 1..=64;
        /// Lowest rate to which writes to a range are throttled when its copy falls behind; 0 disables throttling.
        "slowest_writers_bytes_per_second" => slowest_writers_bytes_per_second: ByteSize, default "64KiB", range 0..=u64::MAX;
        /// How long a copy may try to catch up, or stall on a group that is leaderless or refuses rows, before the job
        /// fails.
        "catch_up_ms" => catch_up: Duration, default "10m", range SECOND..=7 * DAY;
        /// How long a failed job keeps its copy for a retry before it is abandoned.
        "failed_copy_kept_ms" => failed_copy_kept: Duration, default "1h", range 0..=30 * DAY;
    }

    /// Load and size statistics, which group leaders keep. Use the same values on all nodes.
    statistics: Statistics {
        /// Whether leaders measure their routes. Without it, `drover route hot` shows no figures, and nothing is split
        /// or merged automatically.
        "enabled" => enabled: bool, default "true";
        /// Length of each of the six windows over which load is measured.
        "window_ms" => window: Duration, default "10s", range 100..=10 * MINUTE;
    }

    /// The timestamp oracle, which runs on the leader of group 1.
    oracle: Oracle {
        /// Limit on how far ahead of the clock the timestamp ceiling is set. A new leader waits until that time is
        /// near, so a node uses no more than both election timeouts plus 300 ms, which is 1.2 s by default.
        "ceiling_ahead_ms" => ceiling_ahead: Duration, default "3s", range 100..=10 * MINUTE;
        /// Limit on the interval between ceiling renewals. A node renews sooner if its ceiling needs it, by default
        /// every 500 ms.
        "ceiling_renew_ms" => ceiling_renew: Duration, default "1s", range 10..=MINUTE;
        /// Cluster time follows the clocks of a majority of group 1's voters. It follows a larger jump than this only
        /// if those clocks are this close to each other.
        "max_clock_step_ms" => max_clock_step: Duration, default "1m", range 100..=DAY;
    }

    /// Free space and stalls.
    disk: Disk {
        /// Free space below which writes fail with `DISK_FULL`. They resume above 125% of this value; 0 disables the
        /// check.
        "reserve_bytes" => reserve_bytes: ByteSize, default "1GiB", range 0..=u64::MAX / 2;
        /// Interval between free space checks.
        "check_interval_ms" => check_interval: Duration, default "1s", range 10..=10 * MINUTE;
        /// How long one write or sync may take before the disk counts as stalled. The node then gives up leadership and
        /// reports itself not ready until the disk responds.
        "stall_timeout_ms" => stall_timeout: Duration, default "5s", range 100..=DAY;
        /// How often in a week one group's replica may be rebuilt on this node. After one more fault, the disk counts as
        /// failing and gets no new replicas.
        "max_rebuilds" => max_rebuilds: u64, default "3", range 0..=1_000_000;
    }

    /// Connections and shutdown.
    server: Server {
        /// Time that a stopping node has to transfer leadership and finish its requests.
        "drain_timeout_ms" => drain_timeout: Duration, default "15s", range 0..=60 * MINUTE;
        /// Maximum client connections per port; calls on further ones fail with `OVERLOADED`. Peers are exempt. The
        /// node lowers it so that all connections take at most half of the open file limit.
        "max_connections" => max_connections: u64, default "10000", range 1..=1_000_000;
        /// Time that a new gRPC connection has to start HTTP/2, and a Redis connection to authenticate.
        "handshake_timeout_ms" => handshake_timeout: Duration, default "10s", range 100..=60 * MINUTE;
        /// Time that a client has to transfer each 256KiB while `limits.inflight_bytes` is exhausted. A slower sender
        /// is refused, and a slower reader is disconnected.
        "slow_client_timeout_ms" => slow_client_timeout: Duration, default "3s", range 100..=60 * MINUTE;
        /// Interval between pings on an idle connection between nodes. Clients are not pinged.
        "http2_keepalive_interval_ms" => http2_keepalive_interval: Duration, default "1s", range 100..=60 * MINUTE;
        /// Time to wait for a ping response before closing the connection.
        "http2_keepalive_timeout_ms" => http2_keepalive_timeout: Duration, default "2s", range 100..=60 * MINUTE;
        /// Maximum requests that one connection runs at once, and the streams that it may always keep open.
        "http2_max_streams" => http2_max_streams: u64, default "1024", range 1..=1_000_000;
        /// Further streams, such as watches and waiting requests, that the connections of one port may keep open in
        /// total. Beyond that, calls fail with `OVERLOADED`.
        "http2_shared_streams" => http2_shared_streams: u64, default "65536", range 0..=1_000_000;
        /// Flow control window per stream.
        "http2_stream_window_bytes" => http2_stream_window_bytes: ByteSize, default "2MiB", range 64 * KIB..=2 * GIB - MIB;
        /// Flow control window per connection.
        "http2_connection_window_bytes" => http2_connection_window_bytes: ByteSize,
            default "8MiB", range 64 * KIB..=2 * GIB - MIB;
    }

    /// Access to the HTTP API and the console. Health probes and metrics ignore these settings.
    admin: Admin {
        /// Whether a node that does not authenticate callers serves more than loopback. Anyone who reaches the admin
        /// port can then operate the cluster. Keys stay on loopback.
        "allow_remote" => allow_remote: bool, default "false";
        /// With `admin.allow_remote`, serves keys to those callers too, if they address the node as `localhost`. Only
        /// for a container whose port is published on loopback: anyone who reaches the port can read and write all
        /// keys.
        "allow_remote_keys" => allow_remote_keys: bool, default "false";
        /// Names to accept in the `Host` header, such as a load balancer's. IP addresses, `localhost`, the advertised
        /// names and those in the node's certificate are always accepted.
        "hosts" => hosts: HostNames, example "\"db.example.com\"";
    }

    /// The port for etcd v3 clients; see `docs/using/etcd.md`.
    etcd: Etcd {
        /// Listen address for etcd's gRPC API and JSON gateway, such as `127.0.0.1:2379`. The port is off without it.
        "listen" => listen: Option<SocketAddr>;
        /// Address in etcd's member list. Defaults to `etcd.listen`, with the advertised gRPC host for a wildcard.
        "advertise" => advertise: Option<Address>;
        /// Keyspace that the port serves; created if the name is free. Defaults to `etcd`.
        "keyspace" => keyspace: Option<KeyspaceName>;
        /// The release of etcd that the port reports, for tools that demand one. It changes no other behaviour.
        "version" => version: EtcdVersion, default "3.5.24";
        /// Most compares of a Txn, and most operations of each branch, like etcd's `--max-txn-ops`.
        "max_txn_ops" => max_txn_ops: u64, default "128", range 16..=16_384;
        /// Timestamps per revision, a power of two. The first etcd keyspace fixes it for the life of the cluster,
        /// which then takes at most 65,536,000 / step etcd commits a second. Defaults to 512, which keeps revisions
        /// below 10^14 for 24 years; 16 keeps them below 2^53 for 69 years.
        "timestamp_step" => timestamp_step: Option<u64>, range 1..=4096;
    }

    /// The port for Redis clients; see `docs/using/redis.md`.
    redis: Redis {
        /// Listen address for Redis's protocol, such as `127.0.0.1:6379`. The port is off without it.
        "listen" => listen: Option<SocketAddr>;
        /// Address that Sentinel mode names. Defaults to `redis.listen`, with the advertised gRPC host for a wildcard.
        "advertise" => advertise: Option<Address>;
        /// The master's name in Sentinel mode. Use the same one on all nodes.
        "sentinel_name" => sentinel_name: MasterName, default "mymaster";
        /// The version that `INFO` and `HELLO` report. A higher one adds no command, but redis-py's cache needs 7.4.0.
        "version" => version: RedisVersion, default "7.0.15";
        /// Keyspace of database 0; database N uses this name with `-N`. Defaults to `redis`.
        "keyspace" => keyspace: Option<KeyspaceName>;
        /// Lists whose popped elements return if their delivery fails, such as `auto,emails*`. `auto` stands for the jobs
        /// in the usual queues of known job libraries, and `none` for nothing. Use the same value on all nodes.
        "redeliver" => redeliver: KeyPatterns, default "auto";
        /// Lists, sorted sets and streams that get backlog metrics, such as `celery,queue:*`. Monitors see their names.
        "queues" => queues: KeyPatterns;
        /// The most keys of each database that get backlog metrics.
        "max_sampled_queues" => max_sampled_queues: u64, default "100", range 0..=1000;
    }

    /// Scripts on the Redis port; see `docs/using/redis-scripts.md`.
    lua: Lua {
        /// CPU time of one script, without that of its commands. A script that exceeds it has no effect.
        "time_limit_ms" => time_limit: Duration, default "1m", range SECOND..=4 * MINUTE;
    }

    /// The port for DynamoDB and SQS clients; see `docs/using/aws.md`.
    aws: Aws {
        /// Listen address for DynamoDB's and SQS's APIs, such as `127.0.0.1:8000`. The port is off without it.
        "listen" => listen: Option<SocketAddr>;
        /// Address in the catalog. Defaults to `aws.listen`, with the advertised gRPC host for a wildcard.
        "advertise" => advertise: Option<Address>;
        /// Accepts and reports AWS's backup, encryption and policy settings, for tools such as Terraform. They protect
        /// nothing. Without it, requests that enable them are refused.
        "echo_protections" => echo_protections: bool, default "false";
    }

    /// DynamoDB on the AWS port; see `docs/using/dynamodb.md`.
    dynamodb: DynamoDb {
        /// Keyspace of all tables; created if the name is free. Defaults to `dynamodb`.
        "keyspace" => keyspace: Option<KeyspaceName>;
    }

    /// SQS on the AWS port; see `docs/using/sqs.md`.
    sqs: Sqs {
        /// Keyspace of all queues; created if the name is free. Defaults to `sqs`.
        "keyspace" => keyspace: Option<KeyspaceName>;
        /// The most queues that the backlog metrics cover; 0 turns them off.
        "max_sampled_queues" => max_sampled_queues: u64, default "100", range 0..=1000;
        /// Gives each queue its own backlog metrics, so monitors see its name. Otherwise the metrics show only the
        /// largest depth and age.
        "metrics_per_queue" => metrics_per_queue: bool, default "false";
    }

    /// The port for S3 clients; see `docs/using/s3.md`.
    s3: S3 {
        /// Listen address for S3's API, such as `127.0.0.1:9000`. The port is off without it.
        "listen" => listen: Option<SocketAddr>;
        /// Address in the catalog. Defaults to `s3.listen`, with the advertised gRPC host for a wildcard.
        "advertise" => advertise: Option<Address>;
        /// Keyspace of all buckets; created if the name is free. Defaults to `s3`.
        "keyspace" => keyspace: Option<KeyspaceName>;
        /// Domains of virtual hosts. With `s3.example.com`, the host `state.s3.example.com` is the bucket `state`.
        /// `localhost` and the host of `s3.advertise` always count.
        "domains" => domains: HostNames;
        /// Largest object or part that this node accepts.
        "max_object_bytes" => max_object_bytes: ByteSize, default "1GiB", range MIB..=5 * GIB;
    }

    /// The slow log of all ports; see `docs/operating/slow.md`.
    slow: Slow {
        /// A command that takes at least this long is logged. Time that it blocks on purpose does not count.
        "threshold_ms" => threshold: Duration, default "100ms", range 0..=60 * MINUTE;
        /// Commands that each node keeps in memory. A new one replaces the oldest.
        "entries" => entries: u64, default "1024", range 0..=10_000;
    }

    /// Logging to standard error.
    log: Log {
        /// A level (`error`, `warn`, `info`, `debug`, `trace`), or levels per module as in
        /// `info,drover_raftgroup=debug`.
        // The default silences openraft's log of failed membership changes: the caller receives the same error.
        "filter" => filter: LogFilter, default "info,openraft=error,openraft::raft::api::management=off";
        /// Output format; `json` writes one object per line.
        "format" => format: LogFormat, default "text";
        /// File that receives audit events and failed logins as JSON lines, or `-` for standard output.
        "audit_file" => audit_file: Option<PathBuf>;
    }
}
