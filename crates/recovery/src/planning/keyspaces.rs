//! Decides where each keyspace lives.
//!
//! Without an intact catalog, the newest known map may be older than the rows, so the rows correct it: a version or lock
//! in a primary proves that its keyspace exists and has switched. A copy continues only if its state and both sides are
//! certain. Otherwise it *restarts*: the switch moves to the ceiling, and `disk/rewrite.rs` turns the primary's newest
//! versions into writes above it. The result is an ordinary adoption that has copied nothing yet.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_catalog::keyspace::KeyspaceState::{Alias, Complete, Copying, Dropping, Paused, Switching};
use drover_catalog::keyspace::{Keyspace, Keyspaces};
use drover_hlc::Timestamp;
use drover_keys::{GroupId, Interval, escape};

use super::evidence::Evidence;
use crate::inspection::primary_of;
use crate::plan::{self, Condition, Range, ranges_from};
use crate::text::Key;

#[derive(Default)]
pub struct Planned {
    pub map: Keyspaces,
    pub keyspaces: Vec<plan::Keyspace>,
    pub warnings: Vec<String>,
}

/// What has survived of a primary or a fallback.
#[derive(Default)]
struct Side {
    conditions: Vec<Condition>,
    has_rows: bool,
}

impl Side {
    fn is_intact(&self) -> bool {
        self.conditions.iter().all(|condition| *condition == Condition::Intact)
    }
}

pub fn plan(evidence: &Evidence, ranges: &[Range], ceiling: Timestamp) -> Planned {
    let (known, is_certain) = (evidence.keyspaces(), evidence.is_intact(GroupId::DEFAULT));
    let (mut planned, mut stored) = (Planned::default(), BTreeSet::new());
    let found: BTreeSet<_> =
        ranges.iter().flat_map(|range| stored_keys(evidence, range)).filter_map(primary_of).collect();
    for (prefix, id) in found {
        if known.marker().is_some_and(|marker| prefix.starts_with(marker)) {
            stored.insert(id);
        } else if !is_certain && !known.is_reserved() {
            planned.warnings.push(format!(
                "The keys that start with {} seem to belong to a keyspace that no survivor knows. They will be in \
                 `default`, with that prefix.",
                escape(&prefix)
            ));
        }
    }
    if known.version().0 == 0 {
        return planned;
    }

    let mut all = Vec::new();
    for id in &stored | &known.iter().map(|one| one.id).collect() {
        let mut keyspace =
            known.get(id).cloned().unwrap_or_else(|| Keyspace::new(id, new_name(known, id), None, Complete));
        let conditions = overlapping(ranges, known.primary(id)).map(|range| range.condition).collect();
        let primary = Side { conditions, has_rows: stored.contains(&id) };
        let fallback = fallback(evidence, ranges, &keyspace);
        let mut decided = decide(&mut keyspace, &primary, &fallback, is_certain, ceiling);
        if known.get(id).is_none() {
            decided.condition = Condition::Damaged;
            decided.outcome = "it was dropped, or its name and prefix are lost; only its rows survived".to_owned();
        }
        if known.get(id) != Some(&keyspace) {
            keyspace.version = evidence.next_version();
        }
        planned.keyspaces.push(decided);
        all.push(keyspace);
    }
    let is_reserved = known.is_reserved() || !stored.is_empty();
    let map = Keyspaces::new(evidence.next_version(), known.marker().cloned(), is_reserved, all);
    Planned { map: map.with_freed(known.freed().to_vec()), ..planned }
}

/// `is_certain` says that the state of `keyspace` is the latest.
fn decide(
    keyspace: &mut Keyspace,
    primary: &Side,
    fallback: &Side,
    is_certain: bool,
    ceiling: Timestamp,
) -> plan::Keyspace {
    let is_exact = is_certain && primary.is_intact() && fallback.is_intact();
    let restarts = match keyspace.state {
        Alias | Switching | Paused => primary.has_rows,
        Copying => !is_exact,
        // The fallback may have keys that the primary has lost, or `default` may have reused a dropped prefix.
        Complete => fallback.has_rows && (!primary.is_intact() || (!is_certain && fallback.is_intact())),
        Dropping => false,
    };
    let (sides, outcome): (&[&Side], _) = match keyspace.state {
        _ if restarts => {
            (&[primary, fallback], "its copy starts again; history is dropped, and commit timestamps rise")
        }
        Alias | Switching | Paused if is_certain || primary.is_intact() => (&[fallback], "its prefix has its keys"),
        Alias | Switching | Paused => (&[primary, fallback], "its prefix has its keys, unless a switch was lost"),
        Copying => (&[primary, fallback], "its copy continues"),
        Complete => (&[primary], "it keeps its keys"),
        Dropping if fallback.has_rows && !is_certain => {
            (&[primary], "its drop continues; old keys may return in its prefix")
        }
        Dropping => (&[primary], "its drop continues"),
    };
    if restarts {
        (keyspace.state, keyspace.records_until) = (Copying, Timestamp::MAX);
        (keyspace.history_start, keyspace.switch_ts) = (ceiling, Some(ceiling));
    } else if matches!(keyspace.state, Switching | Paused) {
        keyspace.state = Switching;
        if !is_exact {
            keyspace.history_start = ceiling;
        }
    }
    let conditions = sides.iter().flat_map(|side| side.conditions.iter().copied());
    let condition = conditions.reduce(|one, other| if one == other { one } else { Condition::Damaged });
    plan::Keyspace {
        id: keyspace.id,
        name: keyspace.name.clone(),
        state: keyspace.state.name().to_owned(),
        // Without a marker, the primary has no ranges yet.
        condition: condition.unwrap_or(if is_certain { Condition::Intact } else { Condition::Damaged }),
        outcome: outcome.to_owned(),
        restarts,
        purges: fallback.has_rows && (keyspace.state == Complete || (keyspace.state == Dropping && is_certain)),
    }
}

fn fallback(evidence: &Evidence, ranges: &[Range], keyspace: &Keyspace) -> Side {
    let mut side = Side::default();
    for range in overlapping(ranges, keyspace.fallback()) {
        side.conditions.push(range.condition);
        // A node that does not know the prefix has not looked for it.
        let owner = evidence.best.get(&range.group).filter(|_| range.last_commit.is_some());
        side.has_rows |= owner.is_some_and(|(node, _)| evidence.nodes[node].keyspaces.get(keyspace.id).is_none())
            || stored_keys(evidence, range).any(|key| Some(key) == keyspace.prefix.as_ref());
    }
    side
}

fn overlapping(ranges: &[Range], keys: Option<Interval>) -> impl Iterator<Item = &Range> {
    keys.into_iter().flat_map(|keys| {
        ranges_from(ranges, keys.start()).iter().take_while(move |range| range.interval.overlaps(&keys))
    })
}

/// The recorded prefixes and the locked keys that a range keeps.
fn stored_keys<'a>(evidence: &'a Evidence, range: &'a Range) -> impl Iterator<Item = &'a Bytes> {
    let keys = evidence.best.get(&range.group).into_iter().flat_map(|(_, replica)| {
        let rows = replica.owned.iter().map(|one| &one.rows).chain(replica.imports.iter().map(|one| &one.rows));
        let rows = rows.filter(|rows| rows.shard == range.shard && rows.interval.overlaps(&range.interval));
        rows.flat_map(|rows| &rows.prefixes).chain(replica.locks.iter().flat_map(|locks| &locks.keys))
    });
    keys.map(|Key(key)| key).filter(|key| Interval::under(key).overlaps(&range.interval))
}

fn new_name(known: &Keyspaces, id: u32) -> String {
    let mut names = std::iter::once(format!("recovered-{id}")).chain((2..).map(|n| format!("recovered-{id}-{n}")));
    names.find(|name| known.named(name).is_none()).expect("the names do not end")
}
