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
    /// The shard that holds the rows in the group's store.
    pub shard: ShardId,
    /// The operations that a route currently allows.
    pub state: RouteState,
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
