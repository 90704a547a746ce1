//! Decides how an empty target is spread over groups. All keys are route keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_client::{GroupId, GroupInfo, Interval, Route, RouteId};

use super::locate::{bounded, owner, without};
use super::survey::Sample;

/// No share is smaller than `group_bytes` divided by this. A boundary outlasts the restore, and makes the transactions
/// that cross it slower, so it must save more than a few seconds.
const SMALLEST_SHARE_DIVISOR: u64 = 32;

/// The most groups over which a restore of `bytes` is spread.
pub fn most_groups(bytes: u64, group_bytes: u64) -> usize {
    (bytes / group_bytes.div_ceil(SMALLEST_SHARE_DIVISOR).max(1)) as usize
}

/// The part of a target that may move, and the bytes that it will get.
#[derive(Debug)]
pub struct Placement<'a> {
    /// Ascending, and not adjacent.
    target: Vec<Interval>,
    /// Ascending, with distinct keys.
    samples: Vec<Sample>,
    bytes: u64,
    routes: &'a [Route],
}

impl<'a> Placement<'a> {
    /// Leaves out the ranges of pinned groups.
    pub fn new(mut target: Vec<Interval>, samples: Vec<Sample>, routes: &'a [Route], groups: &[GroupInfo]) -> Self {
        let is_pinned = |route: &&Route| groups.iter().any(|group| group.pinned && group.group_id == route.group_id);
        for keys in routes.iter().filter(is_pinned).filter_map(keys_of) {
            target = without(&target, &keys);
        }
        target.sort_by(|one, other| one.start().cmp(other.start()));
        target.dedup_by(|next, last| {
            let touches = last.end().as_key().is_none_or(|end| end >= next.start());
            if touches {
                *last = last.hull(next);
            }
            touches
        });
        let mut sizes = BTreeMap::<Bytes, u64>::new();
        for sample in samples.into_iter().filter(|sample| target.iter().any(|keys| keys.contains(&sample.key))) {
            *sizes.entry(sample.key).or_default() += sample.bytes;
        }
        let bytes = sizes.values().sum();
        Self { target, samples: sizes.into_iter().map(|(key, bytes)| Sample { key, bytes }).collect(), bytes, routes }
    }

    /// One group for each node, or more so that they end half full. `None` if the routes are nearly as good already.
    pub fn wanted_groups(&self, nodes: usize, group_bytes: u64) -> Option<usize> {
        let for_size = (2 * self.bytes).div_ceil(group_bytes.max(1)) as usize;
        let shares = self.shares(nodes.max(for_size).min(most_groups(self.bytes, group_bytes)));
        let now = self.by_owner(&self.samples).into_values().max()?;
        let then = shares.iter().copied().map(sum).max()?;
        (2 * now > 3 * then).then_some(shares.len())
    }

    /// Up to `wanted` of the groups that a share leaves below three quarters of `group_bytes`, where the planner may
    /// start to split. The target's present owners come first, and then the smallest.
    pub fn usable_groups(&self, groups: &[GroupInfo], wanted: usize, group_bytes: u64) -> Vec<GroupId> {
        let size = |group: GroupId| {
            let own = self.routes.iter().filter(|route| route.group_id == group.0);
            own.filter_map(|route| route.row_bytes.or(route.approximate_bytes)).sum::<u64>()
        };
        let share = (self.bytes / wanted as u64).min(group_bytes / 2);
        let open = groups.iter().filter(|group| !group.pinned && !group.retiring).map(|group| GroupId(group.group_id));
        let mut usable: Vec<_> =
            open.filter(|group| *group != GroupId::DEFAULT && size(*group) + share <= group_bytes / 4 * 3).collect();
        let owners = self.by_owner(&self.samples);
        usable.sort_by_cached_key(|group| (!owners.contains_key(group), size(*group)));
        usable.truncate(wanted);
        usable
    }

    /// Gives each group one share, if possible one that it already owns most of. Omits ranges that get no sample.
    pub fn assign(&self, mut groups: Vec<GroupId>) -> Vec<(Interval, GroupId)> {
        let shares = self.shares(groups.len());
        let keep = |share: &&[Sample]| {
            let (owner, _) = self.by_owner(share).into_iter().max_by_key(|(_, bytes)| *bytes)?;
            Some(groups.remove(groups.iter().position(|group| *group == owner)?))
        };
        let kept: Vec<_> = shares.iter().map(keep).collect();
        let mut others = groups.into_iter();
        let mut ranges = Vec::new();
        for (n, share) in shares.iter().enumerate() {
            let group = kept[n].or_else(|| others.next()).expect("there are no more shares than groups");
            let start = if n == 0 { Bytes::new() } else { share[0].key.clone() };
            let keys = bounded(&start, shares.get(n + 1).map(|next| &next[0].key)).expect("the samples ascend");
            let parts = self.target.iter().filter_map(|part| part.intersection(&keys));
            let filled = parts.filter(|part| share.iter().any(|sample| part.contains(&sample.key)));
            ranges.extend(filled.map(|part| (part, group)));
        }
        ranges
    }

    /// Cuts the samples into at most `count` runs of similar size. A large object that must stay whole leaves fewer.
    fn shares(&self, count: usize) -> Vec<&[Sample]> {
        let mut shares = Vec::new();
        let mut rest = &self.samples[..];
        let mut taken = 0;
        for n in 1..=count as u64 {
            let mut length = 0;
            while let Some(next) =
                rest.get(length).filter(|next| taken + next.bytes / 2 < self.bytes * n / count as u64)
            {
                length += 1;
                taken += next.bytes;
            }
            shares.extend(rest.split_off(..length).filter(|share| !share.is_empty()));
        }
        shares
    }

    fn by_owner(&self, samples: &[Sample]) -> BTreeMap<GroupId, u64> {
        let mut sizes = BTreeMap::new();
        for (group, bytes) in samples.iter().filter_map(|one| Some((owner(self.routes, &one.key)?, one.bytes))) {
            *sizes.entry(group).or_default() += bytes;
        }
        sizes
    }
}

/// The moves that are still needed to give each range to its group.
pub fn moves(ranges: &[(Interval, GroupId)], routes: &[Route]) -> Vec<(RouteId, Interval, GroupId)> {
    let moves = ranges.iter().flat_map(|(keys, group)| {
        let elsewhere = routes.iter().filter(|route| route.group_id != group.0);
        elsewhere.filter_map(|route| Some((RouteId(route.route_id), keys_of(route)?.intersection(keys)?, *group)))
    });
    moves.collect()
}

fn keys_of(route: &Route) -> Option<Interval> {
    bounded(&route.start, route.end.as_ref())
}

fn sum(samples: &[Sample]) -> u64 {
    samples.iter().map(|sample| sample.bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn routes(starts: &[(&'static str, u64)]) -> Vec<Route> {
        let routes = starts.iter().enumerate().map(|(n, &(start, group_id))| {
            let end = starts.get(n + 1).map(|next| next.0.into());
            Route { start: start.into(), end, group_id, ..Route::default() }
        });
        routes.collect()
    }

    fn group(group_id: u64) -> GroupInfo {
        GroupInfo { group_id, ..GroupInfo::default() }
    }

    /// The target is `[a, z)`, and each letter gets 1 GiB.
    fn placement<'a>(keys: &str, routes: &'a [Route], groups: &[GroupInfo]) -> Placement<'a> {
        let samples = keys.bytes().map(|key| Sample { key: vec![key].into(), bytes: GIB }).collect();
        Placement::new(vec![bounded(&"a".into(), Some(&"z".into())).unwrap()], samples, routes, groups)
    }

    fn moved(placement: &Placement, groups: &[u64]) -> Vec<String> {
        let ranges = placement.assign(groups.iter().copied().map(GroupId).collect());
        moves(&ranges, placement.routes).iter().map(|(_, keys, group)| format!("{keys} {group}")).collect()
    }

    #[test]
    fn the_groups_grow_with_the_nodes_and_the_size_but_a_small_restore_stays_whole() {
        let routes = routes(&[("", 2)]);
        let wanted = |(nodes, gib)| placement("abcdefghijkl", &routes, &[]).wanted_groups(nodes, gib * GIB);
        assert_eq!([(3, 8), (9, 8), (3, 4), (9, 128)].map(wanted), [3, 9, 6, 3].map(Some));
        assert_eq!([(1, 32), (9, 256), (9, 1_000)].map(wanted), [None; 3]);
    }

    #[test]
    fn an_interrupted_placement_continues_and_a_good_one_stays() {
        assert_eq!(moved(&placement("abcdef", &routes(&[("", 2)]), &[]), &[2, 3, 4]), ["[c, e) 3", "[e, z) 4"]);
        assert_eq!(moved(&placement("abcdef", &routes(&[("", 2), ("e", 3)]), &[]), &[2, 3, 4]), ["[c, e) 4"]);
        assert_eq!(placement("abcdef", &routes(&[("", 2), ("b", 3), ("e", 4)]), &[]).wanted_groups(3, 8 * GIB), None);
    }

    #[test]
    fn an_object_that_must_stay_whole_gets_one_group() {
        let routes = routes(&[("", 2)]);
        assert_eq!(placement("bbbbbb", &routes, &[]).wanted_groups(9, 8 * GIB), None);
        assert_eq!(placement("abbbcd", &routes, &[]).wanted_groups(9, 8 * GIB), Some(4));
    }

    #[test]
    fn a_pinned_group_keeps_its_keys_and_only_open_groups_with_capacity_get_any() {
        let mut routes = routes(&[("", 2), ("e", 3), ("x", 4)]);
        let mut groups = [1, 2, 3, 4, 5, 6].map(group);
        groups[2].pinned = true;
        routes[2].row_bytes = Some(6 * GIB);
        groups[4].retiring = true;
        let placement = placement("abcdefgh", &routes, &groups);
        assert_eq!(placement.usable_groups(&groups, 4, 8 * GIB), [2, 6].map(GroupId));
        assert_eq!(moved(&placement, &[2, 6]), ["[c, e) 6"]);
    }
}
