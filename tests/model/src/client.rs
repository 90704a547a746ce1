//! Client requests, sent through coordinators that may have a stale route map.
//!
//! One action routes, validates and applies a request. The choice of map and timestamp models the delays between those
//! steps: a lagging coordinator uses an older map, and a delayed entry carries an old timestamp. A leader admits only
//! writes above the reads that it has served itself. The gates must reject every other unsafe write.

use drover_types::{CatalogVersion, GroupId, Timestamp};

use crate::catalog::{GROUPS, beside, key};
use crate::ghost::{Violation, stored};
use crate::scenario::Scenario;
use crate::scope::{Scope, keys};
use crate::world::{World, index_of};

/// A client request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// A write at a timestamp.
    Write { route: Route, scope: Scope, at: Timestamp },
    /// A read as of a timestamp.
    Read { route: Route, scope: Scope, at: Timestamp },
    /// The first part of a scan over both keys, by a coordinator whose map has a route boundary between them.
    Scan { at: Timestamp },
    /// The second part of the scan, at the same timestamp.
    ContinueScan { route: Route },
    /// A compare-and-set whose comparison fails.
    Compare { route: Route, at: Timestamp },
    /// A failing compare-and-set on the key beside the range.
    CompareBeside { at: Timestamp },
    /// A single-entry commit of a transaction that read the key and writes elsewhere.
    Validate { route: Route, at: Timestamp },
    /// A read of the first version passes the gates and stalls.
    BeginRead { route: Route },
    /// The stalled read resumes and reads the group's rows.
    EndRead { group: GroupId },
    /// The next attempt of the transaction, which reads the snapshot at `start_ts`, locks the key.
    Prepare { route: Route, start_ts: Timestamp },
    /// A duplicate of the latest attempt's prepare arrives.
    PrepareAgain { route: Route },
    /// The transaction commits in another group. Its write now counts as acknowledged.
    Commit,
    /// The committed attempt's lock becomes a version.
    Resolve { route: Route },
    /// The attempt rolls back and removes its lock.
    RollBack { route: Route },
    /// The attempt rolls back at its primary and leaves its lock behind.
    GiveUp,
    /// Removes the lock left by [`Request::GiveUp`], if it still exists.
    Unlock { route: Route },
}

/// How a request is routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// The destination group.
    pub group: GroupId,
    /// The map version that routed the request.
    pub observed: Option<CatalogVersion>,
}

/// The transaction's progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Stage {
    /// There is no attempt, or the latest was rolled back.
    #[default]
    Idle,
    /// The latest attempt holds the lock.
    Prepared,
    /// The transaction has committed, but its lock is unresolved.
    Committed(Timestamp),
    /// The lock has become a version.
    Resolved,
}

/// The transaction. It writes the key, and its primary is elsewhere.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Txn {
    /// The latest attempt; zero before the first one.
    pub attempt: u8,
    /// The snapshot that the latest attempt reads.
    pub start_ts: Timestamp,
    /// The transaction's progress.
    pub stage: Stage,
    /// The rolled-back attempt whose lock is not yet cleaned up, or zero if there is none.
    pub given_up: u8,
}

impl World {
    fn routes(&self, scenario: &Scenario) -> Vec<Route> {
        let maps = self.maps(scenario.old_maps);
        let mut routes: Vec<Route> =
            maps.iter().map(|(version, group)| Route { group: *group, observed: Some(*version) }).collect();
        if scenario.no_map {
            routes.push(Route { group: maps[0].1, observed: None });
        }
        routes
    }

    /// Lists the enabled client requests.
    pub(crate) fn requests(&self, scenario: &Scenario, emit: &mut dyn FnMut(Request)) {
        let now = Timestamp::from_raw(self.clock);
        let next_ts = Timestamp::from_raw(self.clock + 1);
        let routes = self.routes(scenario);
        // One route held both keys before the move split it, and holds them again after a merge.
        let version = if scenario.merges { self.catalog.version() } else { CatalogVersion::FIRST };
        let undivided = Route { group: GROUPS[0], observed: Some(version) };
        let both = scenario.beside.then_some((undivided, Scope::Both));
        for (route, scope) in routes.iter().map(|route| (*route, Scope::Key)).chain(both) {
            if self.budget.writes > 0 {
                emit(Request::Write { route, scope, at: next_ts });
                let low = self.lowest(route.group, scope);
                if scenario.low_timestamps && low <= now {
                    emit(Request::Write { route, scope, at: low });
                }
                // Models a delayed entry that later entries overtook.
                let lowest = self.unused(self.served(route.group, scope));
                if scenario.low_timestamps && lowest < low.min(next_ts) {
                    emit(Request::Write { route, scope, at: lowest });
                }
            }
            if self.budget.compares > 0 && scope == Scope::Key {
                emit(Request::Compare { route, at: next_ts });
                emit(Request::Validate { route, at: next_ts });
            }
            if self.budget.slow_reads > 0 && scope == Scope::Key {
                emit(Request::BeginRead { route });
            }
            if scenario.reads {
                emit(Request::Read { route, scope, at: now });
                if now.raw() > 1 {
                    emit(Request::Read { route, scope, at: Timestamp::from_raw(1) });
                }
            }
        }
        if self.budget.compares > 0 && scenario.beside {
            emit(Request::CompareBeside { at: next_ts });
        }
        if self.budget.slow_reads < scenario.slow_reads {
            GROUPS.into_iter().for_each(|group| emit(Request::EndRead { group }));
        }
        if self.budget.scans > 0 {
            emit(Request::Scan { at: now });
        }
        if self.scan.is_some() {
            routes.iter().for_each(|route| emit(Request::ContinueScan { route: *route }));
        }
        // The transaction's coordinator uses the current map or an older one.
        for &route in routes.iter().filter(|route| route.observed.is_some()) {
            match self.txn.stage {
                Stage::Idle if self.txn.attempt < scenario.attempts => {
                    emit(Request::Prepare { route, start_ts: now });
                    if scenario.old_snapshots {
                        emit(Request::Prepare { route, start_ts: Timestamp::from_raw(1) });
                    }
                }
                Stage::Prepared => emit(Request::RollBack { route }),
                Stage::Committed(_) => emit(Request::Resolve { route }),
                Stage::Idle | Stage::Resolved => {}
            }
            if self.txn.given_up > 0 {
                emit(Request::Unlock { route });
            }
            if scenario.late_prepares && self.txn.attempt > 0 && self.txn.stage != Stage::Prepared {
                emit(Request::PrepareAgain { route });
            }
        }
        if self.txn.stage == Stage::Prepared {
            emit(Request::Commit);
            if scenario.late_rollbacks && self.txn.given_up == 0 {
                emit(Request::GiveUp);
            }
        }
    }

    /// The lowest timestamp at which a write could succeed: above the newest version of each key in the group, and
    /// above the reads that its leader has served.
    fn lowest(&self, group: GroupId, scope: Scope) -> Timestamp {
        let there = &self.groups[index_of(group)];
        let versions = scope
            .indexes()
            .iter()
            .flat_map(|key| there.state.owned.iter().filter_map(|owned| there.newest(owned.shard, &keys()[*key])));
        self.unused(versions.max().unwrap_or_default().max(self.served(group, scope)))
    }

    /// The highest timestamp at which the group's leader served a read of any of the keys. It admits no lower write.
    fn served(&self, group: GroupId, scope: Scope) -> Timestamp {
        let read_at = &self.ghost.read_at[index_of(group)];
        scope.indexes().iter().map(|key| read_at[*key]).max().unwrap_or_default()
    }

    /// The lowest timestamp above `above` at which nothing was written.
    fn unused(&self, above: Timestamp) -> Timestamp {
        let mut unused = above.raw() + 1;
        while self.ghost.history.iter().flatten().any(|(at, _)| at.raw() == unused) {
            unused += 1;
        }
        Timestamp::from_raw(unused)
    }

    /// Executes a request. Returns `None` if it is refused.
    pub(crate) fn execute(&mut self, request: &Request) -> Option<()> {
        match *request {
            Request::Write { route, scope, at } => {
                let is_value = self.budget.writes % 2 == 1;
                let value = stored(is_value);
                self.at_group(route, |group| group.write(scope, route.observed, at, &value).is_ok())?;
                self.budget.writes -= 1;
                self.clock = self.clock.max(at.raw());
                self.ghost
                    .update(|ghost| scope.indexes().iter().for_each(|key| ghost.acknowledged(*key, at, is_value)));
            }
            Request::Read { route, scope, at } => {
                self.read(route, scope, at)?;
                self.check_route(route);
            }
            Request::Scan { at } => {
                // This key never moves, so every map routes it to the first group.
                self.read(Route { group: GROUPS[0], observed: Some(self.catalog.version()) }, Scope::Beside, at)?;
                self.budget.scans -= 1;
                self.scan = Some(at);
            }
            Request::ContinueScan { route } => {
                self.read(route, Scope::Key, self.scan?)?;
                self.check_route(route);
                self.scan = None;
            }
            Request::Compare { route, at } => {
                let there = &mut self.groups[index_of(route.group)];
                let found = there.update(|group| group.compare(&key(), route.observed, at)).ok()?;
                self.check_route(route);
                self.compared(0, at, found);
            }
            Request::CompareBeside { at } => {
                let observed = Some(self.catalog.version());
                let found = self.groups[0].update(|group| group.compare(&beside(), observed, at)).ok()?;
                self.compared(1, at, found);
            }
            Request::Validate { route, at } => {
                let found =
                    self.groups[index_of(route.group)].update(|group| group.validate(route.observed, at)).ok()?;
                self.compared(0, at, found);
            }
            Request::BeginRead { route } => {
                self.at_group(route, |group| group.begin_read(route.observed, Timestamp::from_raw(1)).is_ok())?;
                self.budget.slow_reads -= 1;
            }
            Request::EndRead { group } => {
                let (at, seen) = self.groups[index_of(group)].update(crate::group::Group::end_read)?;
                self.ghost.update(|ghost| ghost.served(index_of(group), 0, at, seen));
            }
            Request::Prepare { route, start_ts } => {
                let number = self.txn.attempt + 1;
                self.at_group(route, |group| group.prepare(route.observed, number, start_ts, &stored(true)).is_ok())?;
                self.txn = Txn { attempt: number, start_ts, stage: Stage::Prepared, ..self.txn };
                self.ghost.update(|ghost| ghost.prepared(0, start_ts));
            }
            Request::PrepareAgain { route } => {
                let Txn { attempt, start_ts, .. } = self.txn;
                self.at_group(route, |group| group.prepare(route.observed, attempt, start_ts, &stored(true)).is_ok())?;
            }
            Request::Commit => {
                self.clock += 1;
                let at = Timestamp::from_raw(self.clock);
                self.txn.stage = Stage::Committed(at);
                self.ghost.update(|ghost| ghost.acknowledged(0, at, true));
            }
            Request::Resolve { route } => {
                let Txn { attempt, start_ts, stage: Stage::Committed(at), .. } = self.txn else { return None };
                self.at_group(route, |group| group.resolve(route.observed, attempt, start_ts, Some(at)).is_ok())?;
                self.txn.stage = Stage::Resolved;
            }
            Request::RollBack { route } => {
                let Txn { attempt, start_ts, .. } = self.txn;
                self.at_group(route, |group| group.resolve(route.observed, attempt, start_ts, None).is_ok())?;
                self.txn.stage = Stage::Idle;
            }
            Request::GiveUp => {
                self.txn.given_up = self.txn.attempt;
                self.txn.stage = Stage::Idle;
            }
            Request::Unlock { route } => {
                let Txn { given_up, start_ts, .. } = self.txn;
                self.at_group(route, |group| group.resolve(route.observed, given_up, start_ts, None).is_ok())?;
                self.txn.given_up = 0;
            }
        }
        Some(())
    }

    /// Records that an entry at `at` read version `found` of the key with index `key`.
    fn compared(&mut self, key: usize, at: Timestamp, found: Option<Timestamp>) {
        self.budget.compares -= 1;
        self.clock = self.clock.max(at.raw());
        self.ghost.update(|ghost| ghost.compared(key, at, found));
    }

    /// Serves a read from a group. Returns `None` if the group refuses it.
    fn read(&mut self, route: Route, scope: Scope, at: Timestamp) -> Option<()> {
        let index = index_of(route.group);
        let seen = self.groups[index].read(scope, route.observed, at).ok()?;
        self.ghost.update(|ghost| {
            scope.indexes().iter().zip(seen).for_each(|(key, seen)| ghost.served(index, *key, at, seen));
        });
        Some(())
    }

    /// Applies an entry to a group. Returns `None` if the group refuses it.
    fn at_group(&mut self, route: Route, entry: impl FnOnce(&mut crate::group::Group) -> bool) -> Option<()> {
        let index = index_of(route.group);
        let mut group = crate::group::Group::clone(&self.groups[index]);
        entry(&mut group).then_some(())?;
        self.check_route(route);
        self.groups[index] = crate::shared::Shared::new(group);
        Some(())
    }

    /// Records a violation if the group should have refused an accepted request as stale.
    fn check_route(&mut self, route: Route) {
        let since = self.catalog.serves_since(route.group);
        let is_right = route.observed.is_some_and(|observed| since.is_some_and(|since| observed >= since));
        if !is_right {
            self.ghost.update(|ghost| ghost.record_violation(Violation::Composed));
        }
    }

    /// Finishes the transaction using the current map.
    pub(crate) fn end_txn(&mut self) {
        let route = Route { group: self.catalog.route().group, observed: Some(self.catalog.version()) };
        let request = match self.txn.stage {
            Stage::Prepared => Request::RollBack { route },
            Stage::Committed(_) => Request::Resolve { route },
            Stage::Idle if self.txn.given_up > 0 => Request::Unlock { route },
            Stage::Idle | Stage::Resolved => return,
        };
        // If the group refuses, the next fair step retries.
        let _ = self.execute(&request);
    }
}
impl World {
    /// Whether a transaction holds locks, or has just committed.
    pub(crate) fn has_open_txn(&self) -> bool {
        match self.txn.stage {
            Stage::Prepared | Stage::Committed(_) => true,
            Stage::Idle => self.txn.given_up > 0,
            Stage::Resolved => false,
        }
    }
}
