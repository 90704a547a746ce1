//! Checks logged writes against ownership, fences and timestamp order.

use std::collections::{BTreeMap, BTreeSet};

use super::entries::Span;
use super::{Change, MAX_PROBLEMS, Write, contains, overlap};
use crate::routes::Row;

/// The result of checking writes.
#[derive(Debug, Default)]
pub struct Writes {
    pub checked: u64,
    /// Writes routed by a map that the harness observed.
    pub by_known_maps: u64,
    pub problems: Vec<String>,
}

/// Checks every write. `changes` must be sorted by group and index.
pub fn check_writes(writes: &[Write], changes: &[Change], spans: &[Span], maps: &BTreeMap<u64, Vec<Row>>) -> Writes {
    let fences = fences(changes);
    let mut found = Writes { checked: writes.len() as u64, ..Writes::default() };
    for write in writes {
        if let Err(why) = owned(write, spans) {
            found.problems.push(format!("{write:?}: {why}"));
        }
        if !write.is_new() {
            continue;
        }
        let shut = |fence: &&Fence| {
            fence.group == write.group
                && fence.from < write.index
                && fence.until.is_none_or(|until| write.index < until)
                && match &write.end {
                    None => contains(&fence.start, &fence.end, &write.key),
                    Some(end) => overlap((&fence.start, &fence.end), (&write.key, end)),
                }
        };
        if let Some(fence) = fences.iter().find(shut) {
            found.problems.push(format!("{write:?} was written behind {fence:?}"));
        }
        if let Some(map) = maps.get(&write.observed) {
            let rows = parts(write, |key| map.iter().find(|row| row.holds(key)), |row| &row.end);
            found.by_known_maps += u64::from(!rows.is_empty());
            if let Some(row) = rows.iter().find(|row| row.group != write.group) {
                found.problems.push(format!("{write:?}: the map of that version names group {}", row.group));
            }
        }
    }
    found.problems.truncate(MAX_PROBLEMS);
    found.problems.extend(out_of_order(writes));
    found
}

/// Problem prefix: an entry follows one with a newer timestamp.
pub const LOG_ORDER: &str = "logged after a newer entry";
/// Problem prefix: a write landed below an existing version of its key.
pub const HIDDEN: &str = "below a newer version of its key";
/// Problem prefix: a write landed below a comparison that should have seen it.
pub const BELOW_COMPARED: &str = "below an earlier comparison";

/// Checks that each entry's timestamp exceeds those of earlier writes and comparisons in its log. Reports each kind of
/// violation once per group.
fn out_of_order(writes: &[Write]) -> Vec<String> {
    let mut all: Vec<&Write> = writes.iter().filter(|write| write.is_new()).collect();
    all.sort_by_key(|write| (write.group, write.index));
    let mut problems = Vec::new();
    for group in all.chunk_by(|one, other| one.group == other.group) {
        // The highest timestamps so far: overall, of comparisons, and per key.
        let mut newest = 0;
        let mut compared = 0;
        let mut versions = BTreeMap::new();
        let mut reported = BTreeSet::new();
        // Writes within one entry are unordered.
        for entry in group.chunk_by(|one, other| one.index == other.index) {
            for write in entry {
                let version = versions.get(&write.key).copied().unwrap_or(0);
                let bounds = [(LOG_ORDER, newest), (BELOW_COMPARED, compared), (HIDDEN, version)];
                for (what, bound) in bounds.into_iter().filter(|(_, bound)| write.ts <= *bound) {
                    if reported.insert(what) {
                        problems.push(format!("{what}, at {bound}: {write:?}"));
                    }
                }
            }
            for write in entry {
                newest = newest.max(write.ts);
                if write.step == "compare-and-set" {
                    compared = compared.max(write.ts);
                }
                let version = versions.entry(&write.key).or_insert(0);
                *version = write.ts.max(*version);
            }
        }
    }
    problems
}

/// Returns the consecutive ranges that cover a write's keys, or nothing if there is a gap.
fn parts<'a, T>(
    write: &Write,
    holder: impl Fn(&str) -> Option<&'a T>,
    end: impl Fn(&'a T) -> &'a String,
) -> Vec<&'a T> {
    let mut parts = Vec::new();
    let mut key = write.key.as_str();
    while let Some(part) = holder(key) {
        parts.push(part);
        key = end(part);
        let is_last = key.is_empty() || write.end.as_ref().is_none_or(|end| !end.is_empty() && end.as_str() <= key);
        if is_last {
            return parts;
        }
    }
    Vec::new()
}

fn owned(write: &Write, spans: &[Span]) -> Result<(), String> {
    let owns = |span: &&Span, key: &str| {
        span.group == write.group
            && span.from < write.index
            && span.until.is_none_or(|until| write.index < until)
            && contains(&span.start, &span.end, key)
    };
    let owned = parts(write, |key| spans.iter().find(|span| owns(span, key)), |span| &span.end);
    if owned.is_empty() {
        return Err("the group does not own it".to_owned());
    }
    match owned.iter().find(|span| write.is_new() && write.observed < span.version) {
        Some(span) => Err(format!("routed by an older map than the one that assigned it to the group: {span:?}")),
        None => Ok(()),
    }
}

/// A period in which a range rejected new writes, bounded by log indices.
#[derive(Debug)]
struct Fence {
    group: u64,
    start: String,
    end: String,
    from: u64,
    until: Option<u64>,
}

fn fences(changes: &[Change]) -> Vec<Fence> {
    let mut fences: Vec<(u64, Fence)> = Vec::new();
    for change in changes.iter().filter(|change| change.job > 0) {
        let Change { group, index, job, start, end, .. } = change;
        let open = |(of, fence): &&mut (u64, Fence)| of == job && fence.group == *group && fence.until.is_none();
        match change.step.as_str() {
            "apply-write-fence" => {
                let start = start.clone();
                let end = end.clone();
                fences.push((*job, Fence { group: *group, start, end, from: *index, until: None }));
            }
            "clear" | "release-range" | "retire" => {
                if let Some((_, fence)) = fences.iter_mut().find(open) {
                    fence.until = Some(*index);
                }
            }
            _ => {}
        }
    }
    fences.into_iter().map(|(_, fence)| fence).collect()
}

#[cfg(test)]
mod tests {
    use super::super::entries::check_entries;
    use super::super::entries::tests::{change, moved};
    use super::*;

    fn write(group: u64, index: u64, step: &str, key: &str, observed: u64) -> Write {
        Write { group, index, step: step.to_owned(), key: key.to_owned(), end: None, observed, ts: index }
    }

    fn checked(write: Write, changes: Vec<Change>) -> Vec<String> {
        let reported: Vec<(u64, Change)> = changes.into_iter().map(|change| (1, change)).collect();
        let entries = check_entries(&reported, true);
        let row = |start: &str, end: &str, group| Row { start: start.into(), end: end.into(), group };
        let before = vec![row("", "", 2)];
        let after = vec![row("", "c", 2), row("c", "f", 3), row("f", "", 2)];
        let maps = BTreeMap::from([(8, before), (9, after.clone()), (12, after)]);
        check_writes(&[write], &entries.changes, &entries.spans, &maps).problems
    }

    #[test]
    fn a_write_must_be_owned_routed_by_no_older_map_and_not_behind_a_fence() {
        let table = [
            (write(2, 4, "put", "d", 1), None),
            (write(2, 19, "put", "d", 8), None),
            (write(2, 25, "put", "d", 8), Some("behind")),
            (write(2, 25, "resolve", "d", 0), None),
            (write(2, 31, "resolve", "d", 0), Some("does not own it")),
            (write(2, 31, "put", "x", 1), None),
            (write(3, 22, "put", "d", 9), Some("does not own it")),
            (write(3, 24, "put", "d", 9), None),
            (write(3, 24, "prepare", "d", 8), Some("older map")),
            (write(3, 24, "put", "f", 9), Some("does not own it")),
            // The logs show this group as the owner, but the map does not.
            (write(2, 10, "commit", "d", 12), Some("names group 3")),
        ];
        for (write, expect) in table {
            let found = checked(write.clone(), moved());
            match expect {
                None => assert_eq!(found, Vec::<String>::new(), "{write:?}"),
                Some(part) => assert!(found.iter().any(|problem| problem.contains(part)), "{write:?}: {found:?}"),
            }
        }
    }

    #[test]
    fn a_range_delete_must_own_its_whole_range() {
        let range = |group, index, start, end: &str, observed| Write {
            end: Some(end.to_owned()),
            ..write(group, index, "delete-range", start, observed)
        };
        let table = [
            (range(2, 4, "a", "", 8), None),
            (range(2, 10, "a", "d", 12), Some("names group 3")),
            (range(2, 25, "a", "d", 8), Some("behind")),
            (range(2, 31, "a", "d", 8), Some("does not own it")),
            (range(2, 31, "a", "c", 1), None),
            (range(3, 24, "c", "f", 9), None),
            (range(3, 24, "c", "g", 9), Some("does not own it")),
        ];
        for (write, expect) in table {
            let found = checked(write.clone(), moved());
            match expect {
                None => assert_eq!(found, Vec::<String>::new(), "{write:?}"),
                Some(part) => assert!(found.iter().any(|problem| problem.contains(part)), "{write:?}: {found:?}"),
            }
        }
    }

    #[test]
    fn logs_must_be_in_timestamp_order() {
        let at = |index, step, key, ts| Write { ts, ..write(2, index, step, key, 1) };
        let table: [(Vec<Write>, &[&str]); 7] = [
            (vec![at(1, "put", "a", 5), at(2, "put", "b", 6)], &[]),
            (vec![at(1, "commit", "a", 5), at(1, "commit", "b", 5)], &[]),
            (vec![at(1, "put", "a", 5), at(2, "put", "b", 5)], &[LOG_ORDER]),
            (vec![at(2, "put", "a", 4), at(1, "put", "a", 5)], &[LOG_ORDER, HIDDEN]),
            (vec![at(1, "compare-and-set", "a", 5), at(2, "put", "b", 4)], &[LOG_ORDER, BELOW_COMPARED]),
            (vec![at(1, "put", "a", 5), at(2, "resolve", "b", 3)], &[]),
            (vec![at(1, "put", "a", 5), Write { ts: 4, ..write(3, 2, "put", "a", 1) }], &[]),
        ];
        for (writes, expect) in table {
            let found = out_of_order(&writes);
            assert_eq!(found.len(), expect.len(), "{writes:?}: {found:?}");
            assert!(found.iter().zip(expect).all(|(problem, what)| problem.starts_with(what)), "{found:?}");
        }
    }

    #[test]
    fn writes_are_allowed_after_a_fence_is_lifted() {
        let range = ("c", "f");
        let lifted = vec![
            change(2, 1, "grant-range", ("", ""), 1),
            change(2, 20, "apply-write-fence", range, 1),
            change(2, 22, "clear", range, 1),
        ];
        assert_eq!(checked(write(2, 23, "put", "d", 8), lifted.clone()), Vec::<String>::new());
        assert_eq!(checked(write(2, 21, "put", "d", 8), lifted).len(), 1);
    }
}
