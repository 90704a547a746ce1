//! Decides where each keyspace lives.
//!
//! Without an intact catalog, the newest known map may be older than the rows, so the rows correct it: a version or lock
//! in a primary proves that its keyspace exists and has switched. A copy continues only if its state and both sides are
//! certain. Otherwise it *restarts*: the switch moves to the ceiling, and `disk/rewrite.rs` turns the primary's newest
//! versions into writes above it. The result is an ordinary adoption that has copied nothing yet.
//!
//! A damaged replica may end with entries that never committed, so its rows and versions can raise a doubt, but are never
//! the reason to delete anything.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_catalog::keyspace::KeyspaceState::{Alias, Complete, Copying, Dropping, Paused, Switching};
use drover_catalog::keyspace::{Keyspace, Keyspaces};
use drover_types::protocols::Protocol;
use drover_types::{GroupId, Interval, Timestamp, escape};

use super::evidence::Evidence;
use crate::inspection::primary_of;
use crate::plan::{self, Condition, Range, overlapping};
use crate::text::Key;

#[derive(Default)]
pub struct Planned {
    pub map: Keyspaces,
    pub keyspaces: Vec<plan::Keyspace>,
    pub warnings: Vec<String>,
}

/// What has survived of a primary or a fallback.
struct Side {
    conditions: Vec<Condition>,
    /// An upper bound on its versions, if it may have any.
    last_commit: Option<Timestamp>,
    /// Whether all of it may have taken a step that is newer than the known map.
    is_ahead: bool,
}

impl Side {
    fn new(evidence: &Evidence, ranges: &[Range], keys: Option<Interval>, last_commit: Option<Timestamp>) -> Self {
        let conditions = overlapping(ranges, keys.clone()).map(|range| range.condition).collect();
        let is_ahead = overlapping(ranges, keys)
            .all(|range| range.condition != Condition::Intact || evidence.is_ahead_of_keyspaces(range));
        Self { conditions, last_commit, is_ahead }
    }

    fn has_rows(&self) -> bool {
        self.last_commit.is_some()
    }

    fn is_intact(&self) -> bool {
        self.conditions.iter().all(|condition| *condition == Condition::Intact)
    }
}

/// What the survivors show of one keyspace.
struct Findings {
    primary: Side,
    fallback: Side,
    /// Whether the known state is the latest.
    is_certain: bool,
    /// Whether the fallback may have writes from after the known switch, which never committed or was followed by a drop.
    is_reused: bool,
    /// Whether only the log of a damaged catalog shows the switch.
    is_switch_in_doubt: bool,
}

impl Findings {
    fn new(evidence: &Evidence, ranges: &[Range], keyspace: &Keyspace, has_rows: bool) -> Self {
        let &Keyspace { id, switch_ts, .. } = keyspace;
        let is_certain = evidence.is_intact(GroupId::DEFAULT);
        let last_commit = last_fallback_commit(evidence, ranges, keyspace);
        let mut saved = evidence.nodes.values().filter_map(|node| node.keyspaces.get(id));
        Self {
            primary: Side::new(evidence, ranges, evidence.keyspaces().primary(id), has_rows.then_some(Timestamp::MAX)),
            fallback: Side::new(evidence, ranges, keyspace.fallback(), last_commit),
            is_certain,
            is_reused: !is_certain && switch_ts.is_some() && last_commit > switch_ts,
            is_switch_in_doubt: !is_certain && switch_ts.is_some() && !saved.any(|one| one.switch_ts == switch_ts),
        }
    }
}

pub fn plan(evidence: &Evidence, ranges: &[Range], ceiling: Timestamp) -> Planned {
    let known = evidence.keyspaces();
    let is_certain = evidence.is_intact(GroupId::DEFAULT);
    let mut planned = Planned::default();
    let mut stored = BTreeSet::new();
    let found: BTreeSet<_> = ranges
        .iter()
        .flat_map(|range| stored_keys(evidence, range))
        .filter_map(|(key, _)| primary_of(key, known))
        .collect();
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
        let findings = Findings::new(evidence, ranges, &keyspace, stored.contains(&id));
        // A survivor has missed the purge of a keyspace that the catalog has removed.
        if known.get(id).is_none() && is_certain && known.is_reserved() && !findings.primary.is_intact() {
            keyspace.state = Dropping;
        }
        let mut decided = decide(&mut keyspace, &findings, ceiling);
        if known.get(id).is_none() && keyspace.state != Dropping {
            decided.condition = Condition::Damaged;
            decided.outcome = "it was dropped, or its name and prefix are lost; only its rows survived".to_owned();
        }
        raise_floor(&mut keyspace, &mut decided, ceiling);
        planned.warnings.extend(detach_if_torn(&mut keyspace, decided.condition));
        planned.warnings.extend(served_warning(&keyspace, &findings, decided.condition));
        planned.warnings.extend(prefix_warning(&keyspace, decided.condition));
        if known.get(id) != Some(&keyspace) {
            keyspace.version = evidence.next_version();
        }
        planned.keyspaces.push(decided);
        all.push(keyspace);
    }
    planned.warnings.extend(freed_warning(known, ranges));
    let is_reserved = known.is_reserved() || !stored.is_empty();
    let map = Keyspaces::new(evidence.next_version(), known.marker().cloned(), is_reserved, all);
    Planned {
        map: map.with_freed(known.freed().to_vec()).with_breaks(known.breaks().to_vec()).with_standby(known.standby()),
        ..planned
    }
}

fn decide(keyspace: &mut Keyspace, findings: &Findings, ceiling: Timestamp) -> plan::Keyspace {
    let Findings { primary, fallback, is_certain, is_reused, .. } = findings;
    let is_exact = *is_certain && primary.is_intact() && fallback.is_intact();
    let restarts = match keyspace.state {
        Alias | Switching | Paused => primary.has_rows(),
        Copying => !is_exact,
        // The fallback may have keys that the primary lacks.
        Complete => *is_reused || (fallback.has_rows() && !primary.is_intact()),
        Dropping => false,
    };
    let (condition, outcome) = report(keyspace, findings, restarts);
    if restarts {
        keyspace.state = Copying;
        keyspace.records_until = Timestamp::MAX;
        keyspace.history_start = ceiling;
        keyspace.switch_ts = Some(ceiling);
    } else if matches!(keyspace.state, Switching | Paused) {
        keyspace.state = Switching;
        if !is_exact {
            keyspace.history_start = ceiling;
        }
    }
    plan::Keyspace {
        id: keyspace.id,
        name: keyspace.name.clone(),
        state: keyspace.state.name().to_owned(),
        condition,
        outcome,
        restarts,
        purges: matches!(keyspace.state, Complete | Dropping) && fallback.has_rows() && !is_reused,
    }
}

/// The condition of a keyspace in its known state, what happens to it, and what it may lack.
fn report(keyspace: &Keyspace, findings: &Findings, restarts: bool) -> (Condition, String) {
    let &Findings { ref primary, ref fallback, is_certain, is_reused, is_switch_in_doubt } = findings;
    let (sides, action): (&[&Side], _) = match keyspace.state {
        _ if restarts => {
            (&[primary, fallback], "its copy starts again; history is dropped, and commit timestamps rise")
        }
        Alias | Switching | Paused if is_certain || primary.is_intact() => (&[fallback], "it stays in its prefix"),
        Alias | Switching | Paused => (&[primary, fallback], "it stays in its prefix"),
        Copying => (&[primary, fallback], "its copy continues"),
        Complete if is_switch_in_doubt => (&[primary, fallback], "it stays complete"),
        Complete => (&[primary], "it stays complete"),
        Dropping if is_reused => (&[primary], "its drop continues; old keys may return in its prefix"),
        Dropping => (&[primary], "its drop continues"),
    };
    let conditions = sides.iter().flat_map(|side| side.conditions.iter().copied());
    // Without a marker, the primary has no ranges yet.
    let condition = conditions
        .reduce(|one, other| if one == other { one } else { Condition::Damaged })
        .unwrap_or(Condition::Intact);
    // Copied versions keep their timestamps, so the last surviving commit does not show how much of the copy arrived.
    let may_be_purged = keyspace.prefix.is_some() && (keyspace.state == Complete || !is_certain);
    let (condition, doubt) = match condition {
        _ if keyspace.state == Dropping => return (condition, action.to_owned()),
        Condition::Lost => (condition, "all its keys are missing"),
        Condition::Damaged if may_be_purged && !primary.is_intact() => (
            condition,
            "keys of any age may be missing if the survivors missed part of its adoption's copy, and deleted keys may \
             return",
        ),
        _ if is_reused => {
            (Condition::Damaged, "it may have been dropped, and takes in the keys written to its prefix since")
        }
        Condition::Damaged => (condition, "writes may be missing, and deleted keys may return"),
        // Both sides require a newer map before either is purged.
        Condition::Intact if !is_certain && primary.is_ahead && fallback.is_ahead => (
            Condition::Damaged,
            "keys of any age may be missing if it was adopted or dropped after the survivors last saw the catalog",
        ),
        Condition::Intact if keyspace.state == Complete => return (condition, "it keeps its keys".to_owned()),
        Condition::Intact => return (condition, action.to_owned()),
    };
    (condition, format!("{action}; {doubt}"))
}

/// Compacts every revision that the old cluster can have issued, because a client may have seen events that are lost. The
/// mapping stays, so the surviving rows keep their revisions.
fn raise_floor(keyspace: &mut Keyspace, decided: &mut plan::Keyspace, ceiling: Timestamp) {
    let Some(revisions) = keyspace.served.as_mut().and_then(|served| served.revisions.as_mut()) else { return };
    // The oracle resumes above the ceiling's whole millisecond.
    revisions.floor = revisions.revision(ceiling).saturating_add(1);
    decided.outcome += &format!("; revisions below {} are compacted", revisions.floor);
    if decided.condition == Condition::Damaged {
        decided.outcome += ", and keys whose lease is lost are deleted";
    }
}

/// Stops serving rows that may be from different times, where clients could not notice it. Returns the warning.
fn detach_if_torn(keyspace: &mut Keyspace, condition: Condition) -> Option<String> {
    let is_torn = condition == Condition::Damaged && keyspace.state != Dropping;
    let served = keyspace.served.as_mut().filter(|served| is_torn && !served.importing)?;
    let damage = Protocol::named(&served.protocol).detaches_because()?;
    if served.attached {
        served.attached = false;
        served.epoch = served.epoch.saturating_add(1);
    }
    let name = &keyspace.name;
    Some(format!(
        "Keyspace {name} will be detached, because {damage}. Drop it and restore a backup, or accept the damage with \
         `drover keyspace attach {name}`."
    ))
}

fn served_warning(keyspace: &Keyspace, findings: &Findings, condition: Condition) -> Option<String> {
    let name = &keyspace.name;
    let served = keyspace.served.as_ref().filter(|_| keyspace.state != Dropping)?;
    if served.importing {
        return Some(format!(
            "Keyspace {name} stays detached, because no survivor saw its import or restore finish. Drop it and repeat that."
        ));
    }
    if condition == Condition::Damaged
        && let Some(warning) = Protocol::named(&served.protocol).damage_warning(name)
    {
        return Some(warning);
    }
    (served.revisions.is_some() && !findings.is_certain && findings.primary.is_ahead).then(|| {
        format!(
            "If keyspace {name} was imported or restored after the survivors last saw the catalog, its revisions are wrong \
             and may repeat. In that case, drop it and restore a backup."
        )
    })
}

fn prefix_warning(keyspace: &Keyspace, condition: Condition) -> Option<String> {
    let prefix = keyspace.prefix.as_ref().filter(|_| condition != Condition::Intact && keyspace.state != Dropping)?;
    Some(format!(
        "The keys under {} belong to keyspace {}, which is {}. They may be missing even where the range of the prefix \
         is intact: compare them with a backup.",
        escape(prefix),
        keyspace.name,
        condition.name()
    ))
}

fn freed_warning(known: &Keyspaces, ranges: &[Range]) -> Option<String> {
    let may_be_stale = |range: &Range| range.condition == Condition::Damaged && range.last_commit.is_some();
    let freed = known.freed().iter().map(|freed| &freed.prefix).filter(|prefix| !prefix.is_empty());
    let stale = freed.filter(|prefix| overlapping(ranges, Some(Interval::under(prefix))).any(may_be_stale));
    let stale: BTreeSet<String> = stale.map(|prefix| escape(prefix)).collect();
    (!stale.is_empty())
        .then(|| format!("Keys of dropped keyspaces may return under {}.", Vec::from_iter(stale).join(", ")))
}

fn last_fallback_commit(evidence: &Evidence, ranges: &[Range], keyspace: &Keyspace) -> Option<Timestamp> {
    let prefix = keyspace.prefix.as_ref()?;
    let of_range = |range: &Range| {
        // A node that does not know the prefix has not looked for it.
        let (node, _) = evidence.best.get(&range.group)?;
        let unseen = range.last_commit.filter(|_| evidence.nodes[node].keyspaces.get(keyspace.id).is_none());
        let seen = stored_keys(evidence, range).filter(|(key, _)| key.starts_with(prefix));
        seen.map(|(_, at)| at).chain(unseen).max()
    };
    overlapping(ranges, keyspace.fallback()).filter_map(of_range).max()
}

/// The recorded prefixes and the locked keys that a range keeps, each with an upper bound on its commits.
fn stored_keys<'a>(evidence: &'a Evidence, range: &'a Range) -> impl Iterator<Item = (&'a Bytes, Timestamp)> {
    let keys = evidence.best.get(&range.group).into_iter().flat_map(|(_, replica)| {
        let rows = replica.owned.iter().map(|one| &one.rows).chain(replica.imports.iter().map(|one| &one.rows));
        let rows = rows.filter(|rows| rows.shard == range.shard && rows.interval.overlaps(&range.interval));
        let locked = replica.locks.iter().flat_map(|locks| &locks.keys).map(|key| (key, Timestamp::MAX));
        rows.flat_map(|rows| &rows.prefixes).map(|prefix| (&prefix.key, prefix.last_commit)).chain(locked)
    });
    keys.map(|(Key(key), at)| (key, at)).filter(|(key, _)| Interval::under(key).overlaps(&range.interval))
}

fn new_name(known: &Keyspaces, id: u32) -> String {
    let mut names = std::iter::once(format!("recovered-{id}")).chain((2..).map(|n| format!("recovered-{id}-{n}")));
    names.find(|name| known.named(name).is_none()).expect("the names do not end")
}
