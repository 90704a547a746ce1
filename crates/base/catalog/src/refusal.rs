//! Refusals of catalog commands.

use std::collections::BTreeSet;

use drover_types::advice::REPLACE_NODE;
use drover_types::{CatalogVersion, GroupId, JobId, NodeId, ReplicaId, RouteId, StoreId, Timestamp};

use crate::command::MAX_ACTOR_BYTES;
use crate::job::{JobRefusal, MAX_FAILURE_REASON_BYTES};
use crate::{GroupState, MAX_HOLDS, ReplicaState, RequestId, Version};

/// Why the catalog refused a command. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CatalogRefusal {
    /// There is no cluster yet.
    #[error("the cluster has not been created yet; nothing was changed; retry after it is created")]
    NotBootstrapped,
    /// The cluster already exists with a different configuration.
    #[error("the cluster was created with different routes, groups, nodes or settings; nothing was changed")]
    AlreadyBootstrapped,
    /// The initial configuration is invalid.
    #[error("the cluster cannot be created: {why}; nothing was changed")]
    BadBootstrap { why: String },
    /// The actor name is empty or too long.
    #[error("the actor name has {bytes} bytes; 1 to {MAX_ACTOR_BYTES} are allowed; nothing was changed")]
    Actor { bytes: usize },
    /// The request id was already used for a different request.
    #[error("request id {request} was used for another request; nothing was changed; retry with a new id")]
    RequestReused { request: RequestId },

    /// The catalog version differs from the one the caller expected.
    #[error(
        "the catalog is at version {current}, not at {expected}; nothing was changed; read the routes with \
         `drover route list` and retry with the current version"
    )]
    StaleVersion { expected: CatalogVersion, current: CatalogVersion },
    /// No route has this id.
    #[error("there is no route {route}; nothing was changed; run `drover route list`")]
    UnknownRoute { route: RouteId },
    /// The key exceeds the size limit.
    #[error("the key has {bytes} bytes; at most {limit} are allowed; nothing was changed")]
    KeyTooLarge { bytes: usize, limit: u32 },
    /// The key belongs to another route.
    #[error("route {route} covers {keys}, which does not contain {key}: route {holder} does; nothing was changed")]
    KeyOutside { route: RouteId, keys: String, key: String, holder: RouteId },
    /// A route already starts at the key.
    #[error("route {holder} already starts at {key}: there is nothing to split; nothing was changed")]
    KeyAtBoundary { holder: RouteId, key: String },

    /// A job is moving part or all of the route.
    #[error(
        "job {job} is moving keys of route {route}, or merging into it; nothing was changed; retry after the job ends"
    )]
    RouteInMove { route: RouteId, job: JobId },
    /// The interval to move is not within the route.
    #[error(
        "route {route} covers {keys}, which does not contain all of {wanted}; nothing was changed; run `drover route \
         list`"
    )]
    IntervalOutside { route: RouteId, keys: String, wanted: String },
    /// The routes of a merge are not adjacent in the given order.
    #[error(
        "route {right} does not start where route {left} ends; nothing was changed; name adjacent routes in key order"
    )]
    NotAdjacent { left: RouteId, right: RouteId },
    /// The routes of a merge do not share a shard yet.
    #[error(
        "routes {left} and {right} are in different shards; nothing was changed; use `drover route merge {left} \
         {right}`"
    )]
    DifferentShards { left: RouteId, right: RouteId },
    /// The target group already serves the range.
    #[error("group {group} already serves the range; nothing was changed")]
    SameGroup { group: GroupId },
    /// Another job is moving an overlapping range.
    #[error(
        "job {job} is moving keys of {interval}, or merging into them; nothing was changed; retry after the job ends"
    )]
    RangeInMove { interval: String, job: JobId },
    /// The limit on live jobs is reached.
    #[error("{live} jobs are running, which is the limit; nothing was changed; retry after one ends")]
    TooManyJobs { live: usize },
    /// The rate or pause limit is out of range.
    #[error("{why}; nothing was changed")]
    BadJobOptions { why: String },
    /// A group involved in the move has no live quorum.
    #[error(
        "only {live} of the {voters} voters of group {group} are on live nodes, fewer than a majority; nothing was \
         changed; bring the failed nodes back first"
    )]
    NoQuorum { group: GroupId, live: usize, voters: usize },
    /// The job's failure reason is too long.
    #[error("the reason has {bytes} bytes; at most {MAX_FAILURE_REASON_BYTES} are allowed; nothing was changed")]
    LongReason { bytes: usize },
    /// A job event was refused.
    #[error(transparent)]
    Job(#[from] JobRefusal),

    /// Groups may already have collected the snapshot.
    #[error("the snapshot at {at} can no longer be held (the oldest is {floor}); nothing was changed; use a newer one")]
    HoldTooOld { at: Timestamp, floor: Timestamp },
    /// The command depends on a hold that no longer exists.
    #[error(
        "the call depends on a hold at {at}, which has expired or was replaced or released; nothing was changed; take \
         the hold again, and check that the call is still needed"
    )]
    HoldEnded { at: Timestamp },
    /// The limit on holds is reached.
    #[error(
        "there are {MAX_HOLDS} holds, which is the limit; nothing was changed; release one from `drover hold list`"
    )]
    TooManyHolds,

    /// The node's id or addresses are invalid.
    #[error("the node cannot be registered: {why}; nothing was changed")]
    BadNode { why: String },
    /// The node has too many capabilities, or a name is invalid.
    #[error("the node's capabilities are invalid: {why}; nothing was changed")]
    Capabilities { why: String },
    /// No node has this id.
    #[error("there is no node {node}; nothing was changed; run `drover node list`")]
    UnknownNode { node: NodeId },
    /// The node is a bootstrap node that has not registered yet.
    #[error("node {node} has not registered yet; nothing was changed; register the node first")]
    NotRegistered { node: NodeId },
    /// The node id is registered with a different data directory.
    #[error(
        "node {node} is registered with another data directory ({registered}, not {store}); nothing was changed. A \
         node whose disk was wiped or replaced must join under a new id. {REPLACE_NODE}"
    )]
    OtherStore { node: NodeId, registered: StoreId, store: StoreId },
    /// The data directory is registered to a different node.
    #[error(
        "data directory {store} belongs to node {node}; nothing was changed. Start it as node {node}, or start with an \
         empty directory"
    )]
    StoreTaken { store: StoreId, node: NodeId },
    /// The node was removed.
    #[error(
        "node {node} was removed from the cluster and ids are never reused; nothing was changed. To join under a new \
         id, start on an empty directory with `drover server --data DIR --listen ADDR --join ADDR` (no node.id, no \
         --found)"
    )]
    NodeRemoved { node: NodeId },
    /// Another node uses the address.
    #[error(
        "{address} is the address of node {node}; nothing was changed. Use another address, or wait until node {node} \
         has expired or was removed"
    )]
    AddressTaken { address: String, node: NodeId },
    /// The build is too old.
    #[error(
        "the node runs version {version}, and the cluster may hold entries and formats of version {high_water} that it \
         cannot read; nothing was changed. Upgrade the node to {high_water} or later"
    )]
    VersionTooLow { version: Version, high_water: Version },
    /// The node still holds replicas.
    #[error("node {node} holds replicas of {}; nothing was changed; remove them first", names("group", .groups))]
    NodeInUse { node: NodeId, groups: BTreeSet<GroupId> },

    /// No group has this id.
    #[error("there is no group {group}; nothing was changed; run `drover group list`")]
    UnknownGroup { group: GroupId },
    /// Another replica change is in progress.
    #[error(
        "the replicas of group {group} are changing: node {node} is {}; nothing was changed; retry after that \
         completes{}", state_name(*.state), cancel_hint(*.state)
    )]
    ChangeUnderWay { group: GroupId, node: NodeId, state: ReplicaState },
    /// The node is not live, so a replica on it could not catch up.
    #[error("node {node} has not sent a recent heartbeat; nothing was changed; choose a live node")]
    NodeNotLive { node: NodeId },
    /// The node is draining.
    #[error(
        "node {node} is draining; nothing was changed; choose another node or run `drover node drain --undo {node}`"
    )]
    NodeDraining { node: NodeId },
    /// The node already holds a replica of the group.
    #[error("node {node} already holds a replica of group {group}; nothing was changed")]
    AlreadyReplica { group: GroupId, node: NodeId },
    /// The node holds no replica of the group.
    #[error("node {node} holds no replica of group {group}; nothing was changed")]
    NotAReplica { group: GroupId, node: NodeId },
    /// The list of nodes is empty.
    #[error("no nodes were specified to remove from group {group}; nothing was changed")]
    NothingToRemove { group: GroupId },
    /// The removal would leave the group without replicas.
    #[error("group {group} would have no replica left; nothing was changed; add another replica first")]
    LastReplica { group: GroupId },
    /// The removal covers a majority, so the remaining voters might lack committed entries.
    #[error(
        "{removed} of the {voters} voters of group {group} are a majority; nothing was changed; remove fewer at a time"
    )]
    Majority { group: GroupId, removed: usize, voters: usize },
    /// The remaining replicas would have no live quorum.
    #[error(
        "only {live} of the {voters} replicas that group {group} would have left are on live nodes, fewer than a \
         majority; nothing was changed; bring the failed nodes back, remove their replicas first, or add others"
    )]
    NoQuorumLeft { group: GroupId, live: usize, voters: usize },
    /// The replica id does not match, or the replica's state does not allow this step.
    #[error("replica {replica} of group {group} on node {node} {why}; nothing was changed; reload the group")]
    WrongReplica { group: GroupId, node: NodeId, replica: ReplicaId, why: &'static str },

    /// A command is malformed.
    #[error("{why}; nothing was changed")]
    BadCommand { why: String },
    /// The users, roles or tokens do not allow the change.
    #[error("{why}; nothing was changed")]
    Access { why: String },
    /// The keyspaces do not allow the change.
    #[error("{why}; nothing was changed")]
    Keyspace { why: String },
    /// The node is being emptied.
    #[error(
        "node {node} is being decommissioned; nothing was changed; choose another node or run `drover node \
         decommission --undo {node}`"
    )]
    NodeDecommissioning { node: NodeId },
    /// The group's lifecycle state does not allow the command.
    #[error("group {group} is {}, not {}; nothing was changed; run `drover group list`", .state.name(), .expected.name())]
    WrongGroupState { group: GroupId, state: GroupState, expected: GroupState },
    /// The default group cannot be removed.
    #[error("group 1 holds the catalog and can never be removed; nothing was changed")]
    DefaultGroup,
    /// No other group could take the routes.
    #[error("group {group} is the last active data group; nothing was changed; run `drover group create` first")]
    LastGroup { group: GroupId },
    /// A route or a running job names the group.
    #[error("{by} still needs group {group}; nothing was changed")]
    GroupInUse { group: GroupId, by: String },
    /// The state that the planner assumed has changed.
    #[error("{changed} has changed since the action was planned; nothing was changed")]
    StalePlan { changed: String },

    /// A node that is live or holds a replica lacks a required capability.
    #[error(
        "all nodes that are live or hold replicas must support {capability:?}, but {} {} not known to support it; \
         nothing was changed. Upgrade and start them first",
        names("node", .nodes), if .nodes.len() == 1 { "is" } else { "are" }
    )]
    CapabilityMissing { capability: &'static str, nodes: BTreeSet<NodeId> },
    /// Nodes may still run, or roll back to, builds that do not support the command.
    #[error(
        "this command requires version {required}, but the cluster version is {}; nothing was changed. Upgrade all \
         nodes, lift a freeze if there is one, and retry after the cluster version advances",
        .have.map_or_else(|| "not known yet".to_owned(), |have| have.to_string())
    )]
    ClusterVersionTooLow { required: Version, have: Option<Version> },
    /// The cluster version is not known yet.
    #[error(
        "the cluster version is not known until every live node has served for the settle time; nothing was changed; \
         retry later"
    )]
    NoClusterVersion,
}

/// Lists ids after their noun, as in "node 1" or "nodes 1, 2".
fn names(noun: &str, ids: &BTreeSet<impl ToString>) -> String {
    let list: Vec<String> = ids.iter().map(ToString::to_string).collect();
    format!("{noun}{} {}", if list.len() == 1 { "" } else { "s" }, list.join(", "))
}

fn state_name(state: ReplicaState) -> &'static str {
    match state {
        ReplicaState::Joining => "joining",
        ReplicaState::Active => "active",
        ReplicaState::Leaving => "leaving",
    }
}

fn cancel_hint(state: ReplicaState) -> &'static str {
    match state {
        ReplicaState::Joining => ", or cancel the join by removing only that replica",
        ReplicaState::Active | ReplicaState::Leaving => "",
    }
}
