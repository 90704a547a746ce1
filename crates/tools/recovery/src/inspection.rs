//! The inspect file: what one node holds after replaying its logs. It contains keys and user names, but no values
//! or credentials.
//!
//! ```text
//! magic "DROVERIN" (8) | format = 6 (1) | Inspection, as serde over bincode 2 | CRC-32C of all that precedes (4, BE)
//! ```
//!
//! The encoding is positional and the file short-lived, so any change to these types takes a new format number.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_types::{
    CatalogVersion, ClusterId, GroupId, Interval, JobEpoch, JobId, KeyspaceId, Marker, NodeId, ReplicaId, RouteId,
    ShardId, StoreId, Timestamp, TxnId, TxnRef,
};
use serde::{Deserialize, Serialize};

use crate::error::{RecoveryError, refused};
use crate::plan::NextIds;
use crate::text::{self, Key};

const MAGIC: &[u8] = b"DROVERIN";
const FORMAT: u8 = 6;

/// The summary of one data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The directory's cluster.
    #[serde(with = "text")]
    pub cluster: ClusterId,
    /// The directory's node.
    pub node: NodeId,
    #[serde(with = "text")]
    pub(crate) store: StoreId,
    pub(crate) fingerprint: u128,
    /// The machine's clock.
    #[serde(with = "text")]
    pub(crate) clock: Timestamp,
    /// The node's `keyspaces` file.
    #[serde(with = "text::keyspaces")]
    pub(crate) keyspaces: Keyspaces,
    /// The usable replicas.
    pub replicas: Vec<Replica>,
    /// The damage that was found.
    pub faults: Vec<Fault>,
}

/// Damage in a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The group, unless the damage affects all.
    pub group: Option<GroupId>,
    /// The consequence and the cause.
    #[serde(with = "text")]
    pub message: String,
}

/// A log position, in Raft's order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Position {
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

/// A replica at the end of its log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The replica's group.
    pub group: GroupId,
    pub(crate) id: ReplicaId,
    /// Whether it has every entry that it acknowledged. Only then does it count towards a majority.
    pub complete: bool,
    /// Whether its rows differed from those of a majority.
    pub(crate) diverged: bool,
    /// The last entry.
    pub position: Position,
    /// One set, or two during a change.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    pub(crate) members: Vec<Member>,
    /// The highest ceiling, commit, floor, horizon or catalog time.
    #[serde(with = "text")]
    pub(crate) highest: Timestamp,
    #[serde(with = "text")]
    pub(crate) record_horizon: Timestamp,
    pub(crate) highest_job: JobId,
    pub(crate) owned: Vec<Owned>,
    pub(crate) imports: Vec<Import>,
    pub(crate) releases: Vec<Release>,
    pub(crate) locks: Vec<Locks>,
    pub(crate) commits: Vec<Commit>,
    pub(crate) catalog: Option<CatalogSummary>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub node: NodeId,
    pub replica: ReplicaId,
    #[serde(with = "text")]
    pub address: String,
}

/// The stored rows of an interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rows {
    #[serde(with = "text::interval")]
    pub interval: Interval,
    pub shard: ShardId,
    #[serde(with = "text::optional")]
    pub last_commit: Option<Timestamp>,
    /// The prefixes with versions, among those that look like a primary's and the fallbacks that the node knows.
    pub prefixes: Vec<Prefix>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prefix {
    pub key: Key,
    #[serde(with = "text")]
    pub last_commit: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owned {
    pub rows: Rows,
    pub route: RouteId,
    /// The oldest map that the owner accepts.
    pub version: CatalogVersion,
    /// The time of the handover to this owner, or of the latest among joined intervals.
    #[serde(with = "text")]
    pub floor: Timestamp,
    pub moving_to: Option<GroupId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Import {
    pub rows: Rows,
    pub job: JobId,
    pub source: GroupId,
    /// Set if the copy is complete and matched its source.
    pub closed_in: Option<JobEpoch>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Release {
    #[serde(with = "text::interval")]
    pub interval: Interval,
    pub target: GroupId,
    pub version: CatalogVersion,
}

/// Identifies one attempt of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttemptName {
    /// The transaction.
    #[serde(with = "text")]
    pub id: TxnId,
    #[serde(with = "text")]
    pub(crate) attempt: String,
}

impl From<TxnRef> for AttemptName {
    fn from(txn: TxnRef) -> Self {
        Self { id: txn.id, attempt: txn.attempt.to_string() }
    }
}

/// The locks of one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Locks {
    pub txn: AttemptName,
    pub primary: Key,
    pub keys: Vec<Key>,
}

/// A record or marker of a commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub txn: AttemptName,
    #[serde(with = "text")]
    pub commit_ts: Timestamp,
    /// `None` for a marker.
    pub primary: Option<Key>,
    /// The keys whose locks a record does not know to be resolved.
    pub remote: Vec<Key>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CatalogSummary {
    pub version: CatalogVersion,
    /// The major and the minor version.
    pub cluster_version: Option<(u16, u16)>,
    pub next: NextIds,
    pub nodes: Vec<KnownNode>,
    pub groups: Vec<KnownGroup>,
    pub removed_groups: BTreeSet<GroupId>,
    pub routes: Vec<KnownRoute>,
    pub handovers: Vec<Handover>,
    pub wanted_replicas: u8,
    pub users: Vec<KnownUser>,
    #[serde(with = "text::keyspaces")]
    pub keyspaces: Keyspaces,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownNode {
    pub id: NodeId,
    pub store: Option<[u8; 16]>,
    #[serde(with = "text")]
    pub address: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownGroup {
    pub id: GroupId,
    pub next_replica: ReplicaId,
    /// Whether the planner adds its missing replicas.
    pub grows: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownUser {
    #[serde(with = "text")]
    pub name: String,
    /// Separated by spaces.
    #[serde(with = "text")]
    pub roles: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownRoute {
    pub id: RouteId,
    pub start: Key,
    pub group: GroupId,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Handover {
    pub job: JobId,
    pub epoch: JobEpoch,
    pub version: CatalogVersion,
    #[serde(with = "text")]
    pub floor: Timestamp,
    #[serde(with = "text")]
    pub history_start: Timestamp,
    #[serde(with = "text")]
    pub record_horizon: Timestamp,
}

/// The prefix and id of the primary that a route key would be in, under any marker. Under another than the `known`
/// one, a bound on the id keeps random keys of `default` from matching.
pub(crate) fn primary_of(key: &Bytes, known: &Keyspaces) -> Option<(Bytes, u32)> {
    let (id, _) = Marker::from_bytes(key.get(..size_of::<Marker>())?)?.decode(key)?;
    let is_known = known.marker().is_some_and(|marker| key.starts_with(marker));
    let end = if is_known { KeyspaceId::FEEDS.0 } else { 1 << 24 };
    (1..end).contains(&id.0).then(|| (key.slice(..Marker::OVERHEAD_BYTES), id.0))
}

impl Inspection {
    /// Encodes the inspect file.
    pub fn encode(&self) -> Vec<u8> {
        let body = bincode::serde::encode_to_vec(self, bincode::config::standard()).expect("all lengths are known");
        let mut bytes = [MAGIC, &[FORMAT], &body].concat();
        bytes.extend(crc_fast::crc32_iscsi(&bytes).to_be_bytes());
        bytes
    }

    /// Decodes an inspect file.
    ///
    /// # Errors
    /// If it is another kind of file, damaged, or from another release.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecoveryError> {
        if !bytes.starts_with(MAGIC) {
            return Err(refused("this is not an inspect file", "pass the files that `drover recover inspect` wrote"));
        }
        let damaged =
            || refused("the inspect file is damaged or incomplete", "copy it again, or inspect the node again");
        let checked =
            bytes.split_last_chunk().filter(|(content, crc)| crc_fast::crc32_iscsi(content).to_be_bytes() == **crc);
        match checked.and_then(|(content, _)| content.strip_prefix(MAGIC)).ok_or_else(damaged)? {
            [FORMAT, body @ ..] => match bincode::serde::borrow_decode_from_slice(body, bincode::config::standard()) {
                Ok((inspection, read)) if read == body.len() => Ok(inspection),
                Ok(_) | Err(_) => Err(damaged()),
            },
            _ => Err(refused("another release wrote the inspect file", "use one release for all steps")),
        }
    }
}
