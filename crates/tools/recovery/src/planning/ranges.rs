//! Gives each key one owner, from the claims of the groups' best replicas.
//!
//! Floors order the owners of a key, because each handover takes a fresh timestamp. Versions do not: a keyspace step
//! also raises that of a piece that was handed over, and a deposed leader may log one for a range that has left.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, End, GroupId, Interval, RouteId, ShardId, Timestamp};

use super::evidence::Evidence;
use crate::inspection::{Import, KnownRoute, Owned, Rows};
use crate::plan::{Condition, Group, NextIds, Range, Route};

/// Rows that a group could serve.
#[derive(PartialEq)]
struct Claim<'a> {
    group: GroupId,
    rows: &'a Rows,
    version: CatalogVersion,
    /// No later than the handover to any newer owner.
    floor: Timestamp,
    is_owned: bool,
    is_intact: bool,
    reason: String,
    history_start: Timestamp,
    record_horizon: Timestamp,
}

#[derive(PartialEq)]
enum Owner<'a> {
    Claimed(&'a Claim<'a>),
    Empty(GroupId),
}

pub fn plan(evidence: &Evidence, groups: &[Group], ceiling: Timestamp, next: &mut NextIds) -> Vec<Range> {
    let mut claims = Vec::new();
    for (&group, (_, replica)) in &evidence.best {
        claims.extend(replica.owned.iter().map(|owned| of_owner(evidence, group, owned)));
        claims.extend(replica.imports.iter().filter_map(|import| of_import(evidence, group, import)));
    }
    let routes = evidence.catalog.into_iter().flat_map(|catalog| &catalog.routes);
    let routes: BTreeMap<&Bytes, &KnownRoute> = routes.map(|route| (&route.start.0, route)).collect();
    let first_data_group = groups.get(1).map_or(GroupId::DEFAULT, |group| group.id);

    let mut ranges = Vec::<Range>::new();
    let mut previous = None;
    for (interval, candidates) in cut(&claims, routes.keys().copied()) {
        let routed = routes.range::<Bytes, _>(..=interval.start()).next_back().map(|(_, route)| route.group);
        let owner =
            winner(evidence, &candidates).map_or(Owner::Empty(routed.unwrap_or(first_data_group)), Owner::Claimed);
        if previous.as_ref() != Some(&owner) {
            ranges.push(begin(&owner, interval.clone(), ceiling, next));
        }
        previous = Some(owner);
        let range = ranges.last_mut().expect("the first piece begins a range");
        range.interval = range.interval.hull(&interval);
        // As in a split, a route's id stays with its start.
        match (routes.get(interval.start()), range.routes.last_mut()) {
            (Some(known), _) => range.routes.push(Route { id: known.id, interval }),
            (None, Some(last)) => last.interval = last.interval.hull(&interval),
            (None, None) => range.routes.push(Route { id: RouteId(allocate(&mut next.route.0)), interval }),
        }
    }
    ranges
}

fn of_owner<'a>(evidence: &Evidence, group: GroupId, owned: &'a Owned) -> Claim<'a> {
    let (is_intact, reason) = match owned.moving_to {
        _ if !evidence.is_intact(group) => (false, format!("group {group} lost its majority")),
        // The target may have accepted writes before the source heard of the handover.
        Some(target) if !evidence.is_intact(target) && guards::on(Guard::RecoveryReportsDoubt) => {
            (false, format!("it was moving to group {target}, which lost its majority"))
        }
        Some(_) | None => (true, format!("group {group} kept its majority")),
    };
    let (history_start, record_horizon) = Default::default();
    let rows = &owned.rows;
    let version = owned.version;
    Claim { group, rows, version, floor: owned.floor, is_owned: true, is_intact, reason, history_start, record_horizon }
}

/// A closed import is a claim if the catalog or the source's release shows its handover.
fn of_import<'a>(evidence: &Evidence, group: GroupId, import: &'a Import) -> Option<Claim<'a>> {
    let rows = &import.rows;
    let closed_in = import.closed_in?;
    let handover = evidence.catalog.and_then(|catalog| catalog.handovers.iter().find(|one| one.job == import.job));
    let (version, floor, history_start, record_horizon) = match handover {
        Some(handover) => (handover.version, handover.floor, handover.history_start, handover.record_horizon),
        None => {
            let (_, source) = evidence.best.get(&import.source)?;
            let release = source.releases.iter().rfind(|one| one.target == group && one.interval == rows.interval)?;
            (release.version, rows.last_commit.unwrap_or_default(), Timestamp::ZERO, source.record_horizon)
        }
    };
    // A damaged catalog may show a handover that was never committed, after which the source accepted more writes.
    let is_certain = handover.is_some_and(|one| one.epoch == closed_in) && evidence.is_intact(GroupId::DEFAULT);
    let is_intact = is_certain && evidence.is_intact(group);
    let doubt = if is_intact { "" } else { ", and may lack later writes" };
    let reason = format!("it is the copy that job {} moved from group {}{doubt}", import.job, import.source);
    Some(Claim { group, rows, version, floor, is_owned: false, is_intact, reason, history_start, record_horizon })
}

/// Cuts the key space at `starts` and at the bounds of all claims. Returns each piece with the claims on it.
fn cut<'a>(claims: &'a [Claim<'a>], starts: impl Iterator<Item = &'a Bytes>) -> Vec<(Interval, Vec<&'a Claim<'a>>)> {
    let bounds =
        claims.iter().map(|claim| &claim.rows.interval).flat_map(|one| [Some(one.start()), one.end().as_key()]);
    let starts: BTreeSet<Bytes> = bounds.flatten().chain(starts).cloned().chain([Bytes::new()]).collect();
    let ends = starts.iter().skip(1).cloned().map(End::Key).chain([End::Unbounded]);
    let piece = |(start, end)| (Interval::new(start, end).expect("the starts ascend"), Vec::new());
    let mut pieces: Vec<_> = starts.iter().cloned().zip(ends).map(piece).collect();
    for claim in claims {
        let claimed = &claim.rows.interval;
        let first = pieces.partition_point(|(piece, _)| piece.start() < claimed.start());
        for (_, candidates) in pieces[first..].iter_mut().take_while(|(piece, _)| claimed.covers(piece)) {
            candidates.push(claim);
        }
    }
    pieces
}

/// The newest claim wins, but no copy is newer than the rows of an intact owner.
fn winner<'a>(evidence: &Evidence, candidates: &[&'a Claim<'a>]) -> Option<&'a Claim<'a>> {
    let has_intact_owner = candidates.iter().any(|claim| claim.is_owned && evidence.is_intact(claim.group));
    let floor = |claim: &Claim| guards::on(Guard::RecoveryNewestOwner).then_some(claim.floor);
    let claims = || candidates.iter().copied();
    let owner = claims().filter(|claim| claim.is_owned).max_by_key(|claim| (floor(claim), claim.version));
    // A copy's version is exact, but its floor may be a lower bound. Either can prove that it is newer.
    let is_newer = |copy: &&Claim| owner.is_none_or(|owner| copy.version > owner.version || floor(copy) > floor(owner));
    let copies = claims().filter(|claim| !claim.is_owned && !has_intact_owner);
    copies.filter(is_newer).max_by_key(|copy| copy.version).or(owner)
}

fn begin(owner: &Owner, interval: Interval, ceiling: Timestamp, next: &mut NextIds) -> Range {
    match *owner {
        Owner::Claimed(claim) => Range {
            interval,
            condition: if claim.is_intact { Condition::Intact } else { Condition::Damaged },
            reason: claim.reason.clone(),
            last_commit: claim.rows.last_commit,
            group: claim.group,
            shard: claim.rows.shard,
            history_start: if claim.is_intact { claim.history_start } else { ceiling },
            record_horizon: claim.record_horizon,
            routes: Vec::new(),
        },
        Owner::Empty(group) => Range {
            interval,
            condition: Condition::Lost,
            reason: "no survivor owns it, so it starts empty".to_owned(),
            last_commit: None,
            group,
            shard: ShardId(allocate(&mut next.shard.0)),
            history_start: ceiling,
            record_horizon: Timestamp::ZERO,
            routes: Vec::new(),
        },
    }
}

fn allocate(next: &mut u64) -> u64 {
    std::mem::replace(next, next.saturating_add(1))
}
