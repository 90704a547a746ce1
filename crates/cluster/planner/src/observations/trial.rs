//! Measures the throughput after a split for CPU, so that a harmful split can be undone. The planner's cost model
//! misses some things, such as the latency of commits.

use std::time::Duration;

use drover_catalog::{Catalog, Route};
use drover_types::{GroupId, Interval};
use drover_wire::proto::v1;

use super::Observations;
use crate::cpu::{Cpu, GAP_PERCENT};
use crate::figures::is_below;
use crate::work::CROSSING_WRITES;

/// A split did harm if its groups serve less than this percentage of their earlier load.
const HARM_PERCENT: u64 = 85;
/// A lower load is no harm if the busiest node's CPU has also fallen by this many percentage points. The clients then
/// send fewer requests.
const EASED_PERCENT: u64 = 10;

/// A split whose outcome is unknown or harmful.
#[derive(Debug, Clone)]
pub(crate) struct Trial {
    pub groups: [GroupId; 2],
    interval: Interval,
    /// What the two groups served before the split.
    before: u64,
    /// How busy the source's leader was then.
    percent: u64,
    /// How long the move has taken. The compactions that it leaves behind, and a move back, take about as long.
    pub moved_for: Duration,
    /// The groups' current load, and for how long it has been below the threshold of harm.
    harm: Option<(u64, Duration)>,
}

impl Trial {
    /// `groups` are the source and the target.
    pub(super) fn begin(observations: &Observations, groups: [GroupId; 2], interval: &Interval) -> Option<Self> {
        let leader = observations.nodes.get(&observations.leader(groups[0])?)?;
        let before = groups.iter().filter_map(|id| served(observations.groups.get(id)?.statistics()?)).sum();
        let percent = Cpu::of(leader.status()?)?.own_percent();
        Some(Self { groups, interval: interval.clone(), before, percent, moved_for: Duration::ZERO, harm: None })
    }

    /// The route that the split has made, while the target has it.
    pub fn route<'a>(&self, catalog: &'a Catalog) -> Option<&'a Route> {
        let route = catalog.routes()?.route_of(self.interval.start());
        (route.group == self.groups[1] && route.interval == self.interval).then_some(route)
    }

    /// Describes the harm, and returns how long it has lasted.
    pub fn harm(&self) -> Option<(String, Duration)> {
        let [source, target] = self.groups;
        let before = self.before;
        let (now, time) = self.harm?;
        Some((
            format!("groups {source} and {target} serve {now}/s since their split, and served {before}/s before"),
            time,
        ))
    }

    /// Returns whether the trial goes on.
    pub(super) fn observe(&mut self, catalog: &Catalog, observations: &Observations, elapsed: Duration) -> bool {
        if catalog.is_held_by_job(&self.interval) {
            // Measure only the original move, not one that undoes it.
            if self.harm.is_none() {
                self.moved_for += elapsed;
            }
            return true;
        }
        let Some(route) = self.route(catalog).filter(|_| catalog.group(self.groups[0]).is_some()) else { return false };
        let Some((now, percent)) = self.measure(catalog, observations, route) else { return true };
        let lasting = self.harm.filter(|_| !self.is_beside_a_copy(catalog));
        self.harm = Some((now, lasting.map_or(Duration::ZERO, |(_, time)| time + elapsed)));
        is_below(now, HARM_PERCENT, self.before)
            && percent + EASED_PERCENT > self.percent
            && !self.is_lopsided(observations)
    }

    /// Whether a node of the groups also has a group whose replicas change. The snapshot takes CPU that the split would
    /// be blamed for, and a cluster that has just grown does both at once.
    fn is_beside_a_copy(&self, catalog: &Catalog) -> bool {
        let nodes = self.groups.iter().filter_map(|id| catalog.group(*id)).flat_map(|group| group.replicas.keys());
        let mut changing = catalog.groups().filter(|group| group.in_change().is_some());
        changing.any(|group| nodes.clone().any(|node| group.replicas.contains_key(node)))
    }

    /// Whether the target's leader is short of CPU while the source's has some to spare, as on a slower machine. It
    /// then sheds a part of the range, which gains more than moving all of it back.
    fn is_lopsided(&self, observations: &Observations) -> bool {
        let cpu = |group: GroupId| Cpu::of(observations.nodes.get(&observations.leader(group)?)?.status()?);
        let [Some(source), Some(target)] = self.groups.map(cpu) else { return false };
        target.is_short() && source.percent() + GAP_PERCENT <= target.percent()
    }

    /// What the groups serve, and how busy their busiest node is.
    fn measure(&self, catalog: &Catalog, observations: &Observations, route: &Route) -> Option<(u64, u64)> {
        observations.figures(route).load?;
        let mut load = 0;
        let mut percent = 0;
        for id in self.groups {
            load += served(observations.groups.get(&id)?.statistics().filter(|totals| totals.complete)?)?;
            let statuses = catalog.group(id)?.replicas.keys().filter_map(|node| observations.nodes.get(node)?.status());
            percent = statuses.filter_map(Cpu::of).map(Cpu::own_percent).fold(percent, u64::max);
        }
        Some((load, percent))
    }
}

/// A group's load in client requests. It excludes the extra steps of commits that cross groups.
fn served(group: &v1::GroupStatistics) -> Option<u64> {
    let is_foreign = |link: &&v1::RouteLink| group.routes.iter().all(|route| route.route_id != link.route_id);
    let crossing: u64 =
        group.routes.iter().flat_map(|route| &route.links).filter(is_foreign).map(|link| link.load).sum();
    Some(group.load?.saturating_sub((2.0 * CROSSING_WRITES * crossing as f64) as u64))
}
