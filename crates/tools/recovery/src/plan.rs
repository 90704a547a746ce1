//! The plan, which is JSON and doubles as the report.
//!
//! The new cluster id is a hash of all other fields. It reveals edits, and nodes that applied different plans refuse
//! each other.

use std::collections::BTreeSet;

use drover_catalog::Catalog;
use drover_catalog::keyspace::Keyspaces;
use drover_types::{
    CatalogVersion, ClusterId, GroupId, Interval, JobId, NodeId, ReplicaId, RouteId, ShardId, StoreId, Timestamp,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::error::{RecoveryError, refused};
use crate::inspection::{AttemptName, Position};
use crate::text::{self, Key};

pub(crate) const FORMAT: u32 = 4;
/// Counters stay below this, so that the cluster can increment them.
const MAX_COUNTER: u64 = 1 << 62;

/// What a recovery keeps, loses and cannot know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub(crate) format: u32,
    /// The cluster that lost a quorum.
    #[serde(with = "text")]
    pub old_cluster: ClusterId,
    /// The recovered cluster.
    #[serde(with = "text")]
    pub new_cluster: ClusterId,
    /// All new timestamps are above this one.
    #[serde(with = "text")]
    pub ceiling: Timestamp,
    /// The last timestamp that the survivors can have issued. They lack any later write.
    #[serde(with = "text")]
    pub issued_until: Timestamp,
    /// The nodes that must apply the plan.
    pub survivors: Vec<Survivor>,
    /// The known nodes that were not inspected. They cannot return.
    pub lost_nodes: BTreeSet<NodeId>,
    /// All groups, by id.
    pub groups: Vec<Group>,
    /// The whole key space, in order.
    pub ranges: Vec<Range>,
    /// The named keyspaces, by id.
    pub keyspaces: Vec<Keyspace>,
    /// The transactions that held locks or are in doubt.
    pub transactions: Vec<Transaction>,
    /// Consequences besides the loss of rows.
    pub warnings: Vec<String>,
    /// What the survivors cannot tell.
    pub unknown: Vec<String>,
    /// The commands that restore the replicas of groups that the planner will not grow.
    pub commands: Vec<String>,
    /// Whether the users survive, with their tokens and access keys.
    pub keeps_users: bool,
    /// The commands that create the dropped users again, with their last known roles.
    pub user_commands: Vec<String>,
    pub(crate) catalog_version: CatalogVersion,
    pub(crate) next: NextIds,
    #[serde(with = "text::keyspaces")]
    pub(crate) keyspace_map: Keyspaces,
}

/// How much of a group, range or keyspace has survived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// Every acknowledged write, except those of transactions in doubt.
    Intact,
    /// A state that may be old.
    Damaged,
    /// Nothing.
    Lost,
}

impl Condition {
    /// The name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Self::Intact => "intact",
            Self::Damaged => "damaged",
            Self::Lost => "lost",
        }
    }
}

/// An inspected node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Survivor {
    /// The node's id, which it keeps.
    pub node: NodeId,
    /// The last known address. The node registers its current one when it starts.
    pub address: Option<String>,
    #[serde(with = "text")]
    pub(crate) store: StoreId,
    #[serde(with = "text")]
    pub(crate) fingerprint: u128,
}

/// A group of the recovered cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The group's id.
    pub id: GroupId,
    /// A lost group is recreated empty.
    pub condition: Condition,
    /// Why it has that condition.
    pub reason: String,
    /// The node that becomes its only voter.
    pub voter: NodeId,
    /// The end of that node's log, unless the group is lost.
    pub position: Option<Position>,
    pub(crate) replica: ReplicaId,
}

/// Keys that share an owner and a condition. They become one owned interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Range {
    /// The keys.
    #[serde(with = "text::interval")]
    pub interval: Interval,
    /// A lost range is recreated empty.
    pub condition: Condition,
    /// Why it has that condition.
    pub reason: String,
    /// The newest version in the stored interval that the range comes from, before locks are resolved.
    #[serde(with = "text::optional")]
    pub last_commit: Option<Timestamp>,
    /// The owner.
    pub group: GroupId,
    pub(crate) shard: ShardId,
    /// Lower bounds for the owner's values.
    #[serde(with = "text")]
    pub(crate) history_start: Timestamp,
    #[serde(with = "text")]
    pub(crate) record_horizon: Timestamp,
    pub(crate) routes: Vec<Route>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Route {
    pub id: RouteId,
    #[serde(with = "text::interval")]
    pub interval: Interval,
}

/// A named keyspace of the recovered cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyspace {
    pub(crate) id: u32,
    /// `recovered-ID` if only its rows have survived.
    pub name: String,
    /// The state in which it starts.
    pub state: String,
    /// The combined condition of the ranges that may hold its keys.
    pub condition: Condition,
    /// What the recovery does with it.
    pub outcome: String,
    /// Whether its copy starts again at the ceiling.
    pub(crate) restarts: bool,
    /// Whether its fallback has versions to delete.
    pub(crate) purges: bool,
}

/// An unfinished transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    /// The transaction and its attempt.
    pub txn: AttemptName,
    /// The timestamp at which its locks commit, or `None` if they are rolled back.
    #[serde(with = "text::optional")]
    pub commit_ts: Option<Timestamp>,
    /// Whether it may be partly applied, or its client may have seen the other outcome.
    pub in_doubt: bool,
    /// The keys that it is known to write. There may be more.
    pub keys: BTreeSet<Key>,
}

/// The first unused ids.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NextIds {
    pub node: NodeId,
    pub group: GroupId,
    pub route: RouteId,
    pub shard: ShardId,
    pub job: JobId,
}

impl Plan {
    /// Encodes the plan file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec_pretty(self).expect("a plan has no maps");
        bytes.push(b'\n');
        bytes
    }

    /// Decodes and checks a plan file. Its layout may have changed, but not its content.
    ///
    /// # Errors
    /// If it is not a plan of this release, was edited, or is inconsistent.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecoveryError> {
        let advice = "pass the unchanged file that `drover recover plan` wrote, and use one release for all steps";
        // Malformed bytes become U+FFFD, so the plan then fails to parse or to match its checksum.
        let (text, ..) = encoding_rs::UTF_8.decode(bytes);
        let parsed = serde_json::from_str(&text);
        let plan: Self = parsed.map_err(|error| refused(format!("this is not a recovery plan: {error}"), advice))?;
        plan.check().map(|()| plan)
    }

    pub(crate) fn derived_id(&self) -> ClusterId {
        ClusterId(xxh3_128(&Self { new_cluster: self.old_cluster, ..self.clone() }.encode()).to_be_bytes())
    }

    pub(crate) fn check(&self) -> Result<(), RecoveryError> {
        if self.format != FORMAT {
            return Err(refused("another release wrote the plan", "use one release for all steps"));
        }
        if self.new_cluster != self.derived_id() {
            return Err(refused("the plan was edited or damaged", "write it again with `drover recover plan`"));
        }
        self.validate().map_err(|why| {
            refused(format!("the plan is inconsistent: {why}"), "inspect all surviving nodes and plan again")
        })
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let NextIds { node, group, route, shard, job } = self.next;
        let ids = [node.0, group.0, route.0, shard.0, job.0, self.catalog_version.0];
        let positions = self.groups.iter().filter_map(|group| group.position).map(|at| at.term.max(at.index).max(1));
        let mut counters = ids.into_iter().chain(positions).chain(self.groups.iter().map(|group| group.replica.0));
        if counters.any(|counter| !(1..MAX_COUNTER).contains(&counter)) {
            return Err("an id or a log position is out of range".to_owned());
        }
        let is_sorted = self.survivors.is_sorted_by(|a, b| a.node < b.node)
            && self.groups.is_sorted_by(|a, b| a.id < b.id)
            && self.ranges.is_sorted_by(|a, b| a.interval.end().as_key() == Some(b.interval.start()))
            && self.transactions.is_sorted_by(|a, b| a.txn < b.txn);
        if !is_sorted {
            return Err("nodes, groups, ranges or transactions are repeated or out of order".to_owned());
        }
        if !self.keyspaces.iter().map(|one| one.id).eq(self.keyspace_map.iter().map(|one| one.id)) {
            return Err("the keyspaces do not match their map".to_owned());
        }
        for range in &self.ranges {
            let hull = range.routes.iter().map(|route| route.interval.clone()).reduce(|a, b| a.hull(&b));
            if hull.as_ref() != Some(&range.interval) {
                return Err(format!("the routes of {} do not match it", range.interval));
            }
        }
        let commits = self.transactions.iter().map(|txn| txn.commit_ts);
        if self.ranges.iter().map(|range| range.last_commit).chain(commits).any(|at| at >= Some(self.ceiling)) {
            return Err("a commit is not below the ceiling".to_owned());
        }
        crate::catalog::rebuild(&Catalog::default(), self).map(drop).map_err(|error| error.to_string())
    }
}

/// The ranges from the one that contains `key` onwards.
pub(crate) fn ranges_from<'a>(ranges: &'a [Range], key: &[u8]) -> &'a [Range] {
    &ranges[ranges.partition_point(|range| !range.interval.end().is_above(key))..]
}

/// The ranges that share a key with `keys`.
pub(crate) fn overlapping(ranges: &[Range], keys: Option<Interval>) -> impl Iterator<Item = &Range> {
    keys.into_iter().flat_map(|keys| {
        ranges_from(ranges, keys.start()).iter().take_while(move |range| range.interval.overlaps(&keys))
    })
}
