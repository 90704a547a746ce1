//! Wraps the production catalog. The model changes it only through production commands.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use drover_catalog::job::{JobEvent, JobOptions, SplitJob};
use drover_catalog::{
    Bootstrap, BootstrapNode, Catalog, CatalogCommand, CatalogCommandKind, CatalogSettings, MOVES_RANGES, RegisterNode,
    RequestId, Route, RouteMap, RouteState, StartJob, Version,
};
use drover_types::{
    CatalogVersion, End, GroupId, Interval, JobEpoch, JobId, NodeId, PhysicalMs, RouteId, ShardId, StoreId,
};

use crate::scenario::Build;

/// The two groups.
pub const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];

/// The key that clients read and write. It is in the moving range.
pub fn key() -> Bytes {
    Bytes::from_static(b"c")
}

/// A key left of the moving range. It shares a route with the range until the move splits that route, and never moves.
pub fn beside() -> Bytes {
    Bytes::from_static(b"a")
}

/// The moving range. It is a strict subrange of the first route, so the move must split that route.
pub fn moving() -> Interval {
    Interval::new("b", End::Key("d".into())).expect("b lies below d")
}

/// All jobs, oldest first.
fn all_jobs(catalog: &Catalog) -> impl Iterator<Item = &SplitJob> {
    catalog.jobs().map(std::convert::AsRef::as_ref)
}

/// The catalog. Equality ignores informational logs and counters, which affect no decision.
#[derive(Debug, Clone)]
pub struct ModelCatalog {
    catalog: Catalog,
    /// The node's build. It never changes.
    pub build: Build,
    /// The owner of the moving range in each map version, starting with the first.
    owners: Vec<GroupId>,
    /// Whether an assertion in the production catalog has failed.
    broken: bool,
}

impl PartialEq for ModelCatalog {
    fn eq(&self, other: &Self) -> bool {
        self.owners == other.owners
            && self.broken == other.broken
            && self.catalog.routes() == other.catalog.routes()
            && all_jobs(&self.catalog).eq(all_jobs(&other.catalog))
            && self.counters() == other.counters()
    }
}

impl Eq for ModelCatalog {}

impl Hash for ModelCatalog {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.owners.hash(state);
        self.broken.hash(state);
        self.counters().hash(state);
        self.catalog.routes().into_iter().flat_map(|map| map.routes()).for_each(|route| route.hash(state));
        all_jobs(&self.catalog).for_each(|job| job.hash(state));
    }
}

/// The fixed time that all commands carry. The model has no durations.
fn now() -> PhysicalMs {
    PhysicalMs::new(1_000).expect("the time is in range")
}

impl ModelCatalog {
    /// Creates two routes, one per group. The first route contains the moving range.
    pub fn new(build: Build) -> Self {
        let node = NodeId(1);
        let bound = || Bytes::from_static(b"m");
        let route = |id, start: Bytes, end, group| Route {
            id: RouteId(id),
            interval: Interval::new(start, end).expect("the bounds ascend"),
            group,
            shard: ShardId(id),
            state: RouteState::Active,
        };
        let settings = CatalogSettings { delta_log: 1, audit_log: 1, request_log: 1, ..CatalogSettings::default() };
        let bootstrap = Bootstrap {
            settings,
            routes: vec![
                route(1, Bytes::new(), End::Key(bound()), GROUPS[0]),
                route(2, bound(), End::Unbounded, GROUPS[1]),
            ],
            groups: GROUPS.iter().map(|group| (*group, BTreeSet::from([node]))).collect(),
            nodes: BTreeMap::from([(
                node,
                BootstrapNode { address: "n1:1".to_owned(), admin_address: "n1:2".to_owned() },
            )]),
        };
        let register = RegisterNode {
            node: Some(node),
            store: StoreId([1; 16]),
            address: "n1:1".to_owned(),
            admin_address: "n1:2".to_owned(),
            version: if build == Build::RolledBack { Version::new(0, 1) } else { Version::new(1, 0) },
            capabilities: (build != Build::WithoutMoves).then(|| MOVES_RANGES.to_owned()).into_iter().collect(),
        };
        let mut catalog = Self { catalog: Catalog::default(), build, owners: Vec::new(), broken: false };
        for kind in [CatalogCommandKind::Bootstrap(Box::new(bootstrap)), CatalogCommandKind::RegisterNode(register)] {
            assert!(catalog.run(kind), "the catalog of the model can be created");
        }
        catalog
    }

    /// Applies a command and returns whether the catalog accepted it. An accepted command may change nothing.
    fn run(&mut self, kind: CatalogCommandKind) -> bool {
        // Each delivery gets a new request id, because the model does not test request deduplication.
        let number = self.catalog.meta().map_or(0, |meta| meta.next_request);
        let request_id = RequestId(u128::from(number).to_be_bytes());
        let command =
            CatalogCommand { request_id, actor: "model".to_owned(), now: now(), follower: None, hold: None, kind };
        match catch_unwind(AssertUnwindSafe(|| self.catalog.apply(&command))) {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return false,
            Err(_) => self.broken = true,
        }
        while self.owners.len() < self.version().0 as usize {
            self.owners.push(self.route().group);
        }
        true
    }

    /// Starts a job that moves the range to the other group.
    pub fn start_job(&mut self) -> bool {
        let route = self.route();
        let target = GROUPS.into_iter().find(|group| *group != route.group).expect("there are two groups");
        let start = StartJob {
            expected_version: self.version(),
            route: route.id,
            interval: moving(),
            target,
            options: JobOptions::default(),
        };
        self.run(CatalogCommandKind::StartJob(start))
    }

    /// Starts a job that moves the range into the shard of the key beside it.
    pub fn start_merge(&mut self) -> bool {
        self.run(CatalogCommandKind::StartMerge {
            expected_version: self.version(),
            route: self.route().id,
            neighbour: self.map().route_of(&beside()).id,
            options: JobOptions::default(),
        })
    }

    /// Merges the routes of the two keys.
    pub fn merge_routes(&mut self, expected_version: CatalogVersion, keys: [Bytes; 2]) -> bool {
        let [left, right] = keys.map(|key| self.map().route_of(&key).id);
        self.run(CatalogCommandKind::MergeRoutes { expected_version, left, right })
    }

    /// The route map.
    pub fn map(&self) -> &RouteMap {
        self.catalog.routes().expect("the catalog is bootstrapped")
    }

    /// Applies a job event and returns whether the catalog accepted it.
    pub fn job_event(&mut self, job: JobId, epoch: Option<JobEpoch>, event: JobEvent) -> bool {
        self.run(CatalogCommandKind::JobEvent { job, epoch, event })
    }

    /// All jobs, oldest first.
    pub fn jobs(&self) -> impl DoubleEndedIterator<Item = &SplitJob> {
        all_jobs(&self.catalog).collect::<Vec<_>>().into_iter()
    }

    /// Returns the job with this id.
    pub fn job(&self, id: JobId) -> Option<&SplitJob> {
        self.catalog.job(id).map(std::convert::AsRef::as_ref)
    }

    /// The jobs that have not ended.
    pub fn live(&self) -> impl Iterator<Item = &SplitJob> {
        self.jobs().filter(|job| !job.phase.has_ended())
    }

    /// The job horizon. Every job with a lower id has ended.
    pub fn horizon(&self) -> JobId {
        self.catalog.job_horizon()
    }

    /// The route map version.
    pub fn version(&self) -> CatalogVersion {
        self.catalog.routes().map_or(CatalogVersion(0), |routes| routes.version())
    }

    /// The route of the key that clients use.
    pub fn route(&self) -> &Route {
        self.map().route_of(&key())
    }

    /// All routes.
    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.catalog.routes().into_iter().flat_map(|map| map.routes())
    }

    /// The owner of the range in a map version.
    pub fn owner_at(&self, version: CatalogVersion) -> GroupId {
        self.owners[version.0 as usize - 1]
    }

    /// The version since which `group` has continuously owned the range, or `None` if it is not the owner.
    pub fn serves_since(&self, group: GroupId) -> Option<CatalogVersion> {
        let others = self.owners.iter().rev().position(|owner| *owner != group).unwrap_or(self.owners.len());
        (others > 0).then(|| CatalogVersion((self.owners.len() - others) as u64 + 1))
    }

    /// Whether an assertion in the production catalog has failed.
    pub fn is_broken(&self) -> bool {
        self.broken
    }

    /// Whether the catalog invariants hold: routes tile the key space and every job is valid.
    pub fn is_valid(&self) -> bool {
        !self.broken && self.catalog.validate().is_ok()
    }
}

impl ModelCatalog {
    fn counters(&self) -> Option<(CatalogVersion, JobId, ShardId, RouteId)> {
        self.catalog.meta().map(|meta| (meta.version, meta.next_job, meta.next_shard, meta.next_route))
    }
}
