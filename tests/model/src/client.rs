//! What clients ask for, through coordinators that may know an old map only.
//!
//! A request is routed, judged and carried out in one action. What may lie between is in the choice of the map and of the
//! timestamp: a coordinator that lags sends by any older map, and an entry that comes late carries an old timestamp. A leader
//! keeps what it accepts above the reads that it has served itself; whatever its group accepts beyond that is for the gates.

use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, GroupId};

use crate::catalog::{GROUPS, beside, key};
use crate::ghost::{Broken, stored};
use crate::reach::{Reach, keys};
use crate::scenario::Scenario;
use crate::world::{World, place_of};

/// What a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// A write at a timestamp.
    Write { route: Route, reach: Reach, at: Timestamp },
    /// A read as of a timestamp.
    Read { route: Route, reach: Reach, at: Timestamp },
    /// The first part of a scan over both keys, by a coordinator in whose map a route ends between them.
    Scan { at: Timestamp },
    /// The rest of it, as of the same timestamp.
    ScanOn { route: Route },
    /// A compare-and-set that meets something else, at a timestamp.
    Compare { route: Route, at: Timestamp },
    /// The same of the key beside the range.
    CompareBeside { at: Timestamp },
    /// A transaction that has read the key commits in one entry, at a timestamp, and writes elsewhere.
    Validate { route: Route, at: Timestamp },
    /// A read of the first version passes the gates,
    BeginRead { route: Route },
    /// and looks at the rows of the group at any later time.
    EndRead { group: GroupId },
    /// The next attempt of the transaction, which reads the snapshot at `start_ts`, locks the key.
    Prepare { route: Route, start_ts: Timestamp },
    /// A prepare of the latest attempt comes again.
    PrepareAgain { route: Route },
    /// The transaction commits, in another group: from here on it is acknowledged.
    Commit,
    /// The lock of the attempt becomes a version, or goes.
    Resolve { route: Route },
    /// The attempt is given up.
    RollBack { route: Route },
    /// It is given up where its primary is. Its lock stays for now.
    GiveUp,
    /// The lock of an attempt that was given up like that goes, if it still stands.
    Unlock { route: Route },
}

/// How a request is routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// To whom.
    pub group: GroupId,
    /// By which version of the map.
    pub observed: Option<CatalogVersion>,
}

/// Where the transaction stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Stage {
    /// There is no attempt, or the latest was rolled back.
    #[default]
    Idle,
    /// The lock stands.
    Prepared,
    /// It is committed, and the lock is to become a version.
    Committed(Timestamp),
    /// All is done.
    Resolved,
}

/// The transaction. It writes the key, and its primary is elsewhere.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Txn {
    /// The latest attempt; zero before the first one.
    pub attempt: u8,
    /// The snapshot that the latest attempt reads.
    pub start_ts: Timestamp,
    /// Where it stands.
    pub stage: Stage,
    /// The attempt that was given up and whose lock nobody has looked for; zero: there is none.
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

    /// What may be asked for next.
    pub(crate) fn requests(&self, scenario: &Scenario, ask: &mut dyn FnMut(Request)) {
        let now = Timestamp::from_raw(self.clock);
        let fresh = Timestamp::from_raw(self.clock + 1);
        let routes = self.routes(scenario);
        // Before the range was carved out, one route held both keys.
        let undivided = Route { group: GROUPS[0], observed: Some(CatalogVersion::FIRST) };
        let both = scenario.beside.then_some((undivided, Reach::Both));
        for (route, reach) in routes.iter().map(|route| (*route, Reach::Key)).chain(both) {
            if self.left.writes > 0 {
                ask(Request::Write { route, reach, at: fresh });
                let low = self.lowest(route.group, reach);
                if scenario.low_timestamps && low <= now {
                    ask(Request::Write { route, reach, at: low });
                }
                // As an entry may that waited while others got past it.
                let lowest = self.unused(self.served(route.group, reach));
                if scenario.low_timestamps && lowest < low.min(fresh) {
                    ask(Request::Write { route, reach, at: lowest });
                }
            }
            if self.left.compares > 0 && reach == Reach::Key {
                ask(Request::Compare { route, at: fresh });
                ask(Request::Validate { route, at: fresh });
            }
            if self.left.slow_reads > 0 && reach == Reach::Key {
                ask(Request::BeginRead { route });
            }
            if scenario.reads {
                ask(Request::Read { route, reach, at: now });
                if now.raw() > 1 {
                    ask(Request::Read { route, reach, at: Timestamp::from_raw(1) });
                }
            }
        }
        if self.left.compares > 0 && scenario.beside {
            ask(Request::CompareBeside { at: fresh });
        }
        if self.left.slow_reads < scenario.slow_reads {
            GROUPS.into_iter().for_each(|group| ask(Request::EndRead { group }));
        }
        if self.left.scans > 0 {
            ask(Request::Scan { at: now });
        }
        if self.scan.is_some() {
            routes.iter().for_each(|route| ask(Request::ScanOn { route: *route }));
        }
        // The transaction's coordinator knows the present map, and one that it had before.
        for &route in routes.iter().filter(|route| route.observed.is_some()) {
            match self.txn.stage {
                Stage::Idle if self.txn.attempt < scenario.attempts => {
                    ask(Request::Prepare { route, start_ts: now });
                    if scenario.old_snapshots {
                        ask(Request::Prepare { route, start_ts: Timestamp::from_raw(1) });
                    }
                }
                Stage::Prepared => ask(Request::RollBack { route }),
                Stage::Committed(_) => ask(Request::Resolve { route }),
                Stage::Idle | Stage::Resolved => {}
            }
            if self.txn.given_up > 0 {
                ask(Request::Unlock { route });
            }
            if scenario.late_prepares && self.txn.attempt > 0 && self.txn.stage != Stage::Prepared {
                ask(Request::PrepareAgain { route });
            }
        }
        if self.txn.stage == Stage::Prepared {
            ask(Request::Commit);
            if scenario.late_rollbacks && self.txn.given_up == 0 {
                ask(Request::GiveUp);
            }
        }
    }

    /// The lowest timestamp at which a writer may hope to get through: above the newest version of each key where it goes, and
    /// above what the leader there has served.
    fn lowest(&self, group: GroupId, reach: Reach) -> Timestamp {
        let there = &self.groups[place_of(group)];
        let versions = reach
            .places()
            .iter()
            .flat_map(|key| there.state.owned.iter().filter_map(|owned| there.newest(owned.shard, &keys()[*key])));
        self.unused(versions.max().unwrap_or_default().max(self.served(group, reach)))
    }

    /// The highest timestamp at which the leader of a group has served a read of any of the keys. It accepts nothing below.
    fn served(&self, group: GroupId, reach: Reach) -> Timestamp {
        let read_at = &self.ghost.read_at[place_of(group)];
        reach.places().iter().map(|key| read_at[*key]).max().unwrap_or_default()
    }

    /// The lowest timestamp above `above` at which nothing was written.
    fn unused(&self, above: Timestamp) -> Timestamp {
        let mut unused = above.raw() + 1;
        while self.ghost.truth.iter().flatten().any(|(at, _)| at.raw() == unused) {
            unused += 1;
        }
        Timestamp::from_raw(unused)
    }

    /// Carries a request out; `None` if it is refused.
    pub(crate) fn ask(&mut self, request: &Request) -> Option<()> {
        match *request {
            Request::Write { route, reach, at } => {
                let is_value = self.left.writes % 2 == 1;
                let value = stored(is_value);
                self.at_group(route, |group| group.write(reach, route.observed, at, &value).is_ok())?;
                self.left.writes -= 1;
                self.clock = self.clock.max(at.raw());
                self.ghost.update(|ghost| reach.places().iter().for_each(|key| ghost.acknowledged(*key, at, is_value)));
            }
            Request::Read { route, reach, at } => {
                self.read(route, reach, at)?;
                self.judge_route(route);
            }
            Request::Scan { at } => {
                // It never moves, and every map has it there.
                self.read(Route { group: GROUPS[0], observed: Some(self.catalog.version()) }, Reach::Beside, at)?;
                self.left.scans -= 1;
                self.scan = Some(at);
            }
            Request::ScanOn { route } => {
                self.read(route, Reach::Key, self.scan?)?;
                self.judge_route(route);
                self.scan = None;
            }
            Request::Compare { route, at } => {
                let there = &mut self.groups[place_of(route.group)];
                let met = there.update(|group| group.compare(&key(), route.observed, at)).ok()?;
                self.judge_route(route);
                self.compared(0, at, met);
            }
            Request::CompareBeside { at } => {
                let observed = Some(self.catalog.version());
                let met = self.groups[0].update(|group| group.compare(&beside(), observed, at)).ok()?;
                self.compared(1, at, met);
            }
            Request::Validate { route, at } => {
                let met = self.groups[place_of(route.group)].update(|group| group.validate(route.observed, at)).ok()?;
                self.compared(0, at, met);
            }
            Request::BeginRead { route } => {
                self.at_group(route, |group| group.begin_read(route.observed, Timestamp::from_raw(1)).is_ok())?;
                self.left.slow_reads -= 1;
            }
            Request::EndRead { group } => {
                let (at, seen) = self.groups[place_of(group)].update(crate::group::Group::end_read)?;
                self.ghost.update(|ghost| ghost.served(place_of(group), 0, at, seen));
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
            Request::GiveUp => (self.txn.given_up, self.txn.stage) = (self.txn.attempt, Stage::Idle),
            Request::Unlock { route } => {
                let Txn { given_up, start_ts, .. } = self.txn;
                self.at_group(route, |group| group.resolve(route.observed, given_up, start_ts, None).is_ok())?;
                self.txn.given_up = 0;
            }
        }
        Some(())
    }

    /// An entry at `at` has met this of the key at a place.
    fn compared(&mut self, key: usize, at: Timestamp, met: Option<Timestamp>) {
        self.left.compares -= 1;
        self.clock = self.clock.max(at.raw());
        self.ghost.update(|ghost| ghost.compared(key, at, met));
    }

    /// Lets a group serve a read. `None` if it refuses.
    fn read(&mut self, route: Route, reach: Reach, at: Timestamp) -> Option<()> {
        let place = place_of(route.group);
        let seen = self.groups[place].read(reach, route.observed, at).ok()?;
        self.ghost.update(|ghost| {
            reach.places().iter().zip(seen).for_each(|(key, seen)| ghost.served(place, *key, at, seen));
        });
        Some(())
    }

    /// Lets a group carry an entry out. `None` if it refuses.
    fn at_group(&mut self, route: Route, entry: impl FnOnce(&mut crate::group::Group) -> bool) -> Option<()> {
        let place = place_of(route.group);
        let mut group = crate::group::Group::clone(&self.groups[place]);
        entry(&mut group).then_some(())?;
        self.judge_route(route);
        self.groups[place] = crate::shared::Shared::new(group);
        Some(())
    }

    /// Takes note if a request was accepted that should have been stale.
    fn judge_route(&mut self, route: Route) {
        let since = self.catalog.serves_since(route.group);
        let is_right = route.observed.is_some_and(|observed| since.is_some_and(|since| observed >= since));
        if !is_right {
            self.ghost.update(|ghost| ghost.breaks(Broken::Composed));
        }
    }

    /// The transaction comes to its end, by somebody who knows the present map.
    pub(crate) fn end_txn(&mut self) {
        let route = Route { group: self.catalog.route().group, observed: Some(self.catalog.version()) };
        let request = match self.txn.stage {
            Stage::Prepared => Request::RollBack { route },
            Stage::Committed(_) => Request::Resolve { route },
            Stage::Idle if self.txn.given_up > 0 => Request::Unlock { route },
            Stage::Idle | Stage::Resolved => return,
        };
        // Refused: it is tried again.
        let _ = self.ask(&request);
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
