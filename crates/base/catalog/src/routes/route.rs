use drover_types::{GroupId, Interval, JobId, RouteId, ShardId};

/// An interval of route keys and the group that serves it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Route {
    /// The operator-facing id.
    pub id: RouteId,
    /// The keys that the route covers.
    pub interval: Interval,
    /// The group that serves the route.
    pub group: GroupId,
    /// The shard that holds the rows in the group's store. Another group may have a shard with the same id.
    pub shard: ShardId,
    /// The operations that a route currently allows.
    pub state: RouteState,
}

impl Route {
    /// Whether the rows of both routes are in one shard of one group, so that they can merge without a move.
    pub fn shares_shard_with(&self, other: &Route) -> bool {
        self.group == other.group && self.shard == other.shard
    }
}

/// The operations that a route currently allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum RouteState {
    /// Reads and writes.
    #[default]
    Active,
    /// Reads only. Coordinators hold writes until the job has moved the interval or lifted the fence.
    WriteFenced {
        /// The job that owns the fence.
        job: JobId,
    },
}
