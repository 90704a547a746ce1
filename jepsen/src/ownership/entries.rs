//! Reconstructs and checks range ownership from logged entries.

use std::collections::BTreeMap;

use super::{Change, MAX_PROBLEMS, overlap};

/// A period in which a group owned a range, bounded by log indices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub group: u64,
    pub start: String,
    pub end: String,
    /// The catalog version at which the group acquired the range.
    pub version: u64,
    /// The index of the entry that granted the range.
    pub from: u64,
    /// The index of the entry that released it, joined it with a neighbour, or raised its version.
    pub until: Option<u64>,
}

/// The reconstructed ownership and its problems.
#[derive(Debug, Default)]
pub struct Entries {
    /// The deduplicated entries, sorted by group and index.
    pub changes: Vec<Change>,
    pub spans: Vec<Span>,
    pub moves_compared: u64,
    pub problems: Vec<String>,
}

/// Merges and checks the ownership changes that all nodes logged.
pub fn check_entries(reported: &[(u64, Change)], clocks_agree: bool) -> Entries {
    let mut found = Entries::default();
    found.changes = deduplicate(reported, &mut found.problems);
    found.spans = spans(&found.changes, &mut found.problems);
    two_since_one_version(&found.spans, &found.changes, &mut found.problems);
    for active in found.changes.iter().filter(|change| change.step == "activate-range") {
        match handed_over(active, &found.changes, clocks_agree) {
            Ok(()) => found.moves_compared += 1,
            Err(why) => found.problems.push(why),
        }
    }
    found.problems.truncate(MAX_PROBLEMS);
    found
}

fn range(change: &Change) -> String {
    format!("[{}, {})", change.start, change.end)
}

/// Deduplicates entries, keeping the earliest time, and reports replicas that disagree.
fn deduplicate(reported: &[(u64, Change)], problems: &mut Vec<String>) -> Vec<Change> {
    let mut entries: BTreeMap<(u64, u64, &str), (u64, Change)> = BTreeMap::new();
    for (node, change) in reported {
        let key = (change.group, change.index, change.start.as_str());
        let (first, known) = entries.entry(key).or_insert_with(|| (*node, change.clone()));
        let same_time = Change { at: known.at.clone(), ..change.clone() };
        if same_time != *known {
            problems.push(format!("node {node} logged {change:?}, but node {first} logged {known:?}"));
        }
        if change.at < known.at {
            known.at.clone_from(&change.at);
        }
    }
    entries.into_values().map(|(_, change)| change).collect()
}

/// Computes ownership spans from changes sorted by group and index.
fn spans(changes: &[Change], problems: &mut Vec<String>) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for change in changes {
        let Change { group, index, start, end, version, .. } = change;
        let is_met = |span: &Span| {
            span.group == *group && span.until.is_none() && overlap((&span.start, &span.end), (start, end))
        };
        match change.step.as_str() {
            "grant-range" | "activate-range" => {
                if let Some(owned) = spans.iter().find(|span| is_met(span)) {
                    problems.push(format!("group {group} acquires {} at {index} but owns {owned:?}", range(change)));
                }
                let start = start.clone();
                let end = end.clone();
                spans.push(Span { group: *group, start, end, version: *version, from: *index, until: None });
            }
            "join-intervals" => {
                let mut parts: Vec<&mut Span> = spans.iter_mut().filter(|span| is_met(span)).collect();
                parts.sort_by(|one, other| one.start.cmp(&other.start));
                let reached = parts.iter().try_fold(start, |at, part| (part.start == *at).then_some(&part.end));
                if reached != Some(end) || parts.iter().map(|part| part.version).max() != Some(*version) {
                    problems.push(format!("group {group} joins {} at {index} but owns {parts:?}", range(change)));
                }
                parts.into_iter().for_each(|part| part.until = Some(*index));
                let start = start.clone();
                let end = end.clone();
                spans.push(Span { group: *group, start, end, version: *version, from: *index, until: None });
            }
            "require-version" => {
                let (met, others): (Vec<Span>, Vec<Span>) = spans.into_iter().partition(is_met);
                spans = others;
                if met.is_empty() || met.iter().any(|span| span.version >= *version) {
                    problems.push(format!("group {group} requires {version} of {} but owns {met:?}", range(change)));
                }
                spans.extend(met.iter().flat_map(|whole| cut(whole, change)));
                let start = start.clone();
                let end = end.clone();
                spans.push(Span { group: *group, start, end, version: *version, from: *index, until: None });
            }
            "release-range" => match spans.iter().position(is_met) {
                Some(at) if spans[at].version == *version => {
                    let whole = spans.remove(at);
                    spans.extend(cut(&whole, change));
                }
                other => {
                    let owned = other.map(|at| &spans[at]);
                    problems.push(format!("group {group} releases {} at {index} but owns {owned:?}", range(change)));
                }
            },
            _ => {}
        }
    }
    spans
}

/// Ends the part of a span that `change` covers, and keeps the rest.
fn cut(whole: &Span, Change { start, end, index, .. }: &Change) -> impl Iterator<Item = Span> {
    let piece = |start: &str, end: &str| Span { start: start.into(), end: end.into(), ..whole.clone() };
    let below = (whole.start < *start).then(|| piece(&whole.start, start));
    let above = (!end.is_empty() && (whole.end.is_empty() || *end < whole.end)).then(|| piece(end, &whole.end));
    let covered = piece(start.max(&whole.start), if above.is_some() { end } else { &whole.end });
    below.into_iter().chain(above).chain([Span { until: Some(*index), ..covered }])
}

fn two_since_one_version(spans: &[Span], changes: &[Change], problems: &mut Vec<String>) {
    // A joined span continues the version of one of its parts.
    let is_joined = |span: &Span| {
        changes
            .iter()
            .any(|change| (change.group, change.index) == (span.group, span.from) && change.step == "join-intervals")
    };
    let spans: Vec<&Span> = spans.iter().filter(|span| !is_fenced_throughout(span, changes)).collect();
    for (n, one) in spans.iter().enumerate() {
        let same =
            |other: &&Span| other.version == one.version && overlap((&one.start, &one.end), (&other.start, &other.end));
        let others = spans[n + 1..].iter().copied().filter(same);
        let others = others.filter(|other| other.group != one.group || !is_joined(other));
        problems.extend(others.map(|other| format!("two owners at one version: {one:?} and {other:?}")));
    }
}

/// Whether a span began behind the read fence that ended with its release, and so served nothing. An adoption can raise
/// a source's version to that of the cutover.
fn is_fenced_throughout(span: &Span, changes: &[Change]) -> bool {
    let of_group = || changes.iter().filter(|change| change.group == span.group);
    let release = of_group().find(|change| change.step == "release-range" && Some(change.index) == span.until);
    release.is_some_and(|release| {
        let fence = of_group().rfind(|change| change.job == release.job && change.step == "arm-read-fence");
        fence.is_some_and(|fence| fence.index < span.from)
    })
}

/// Checks that the source fenced an activated range first and held the same rows.
fn handed_over(active: &Change, changes: &[Change], clocks_agree: bool) -> Result<(), String> {
    let what =
        format!("group {} acquired {} through job {} at {}", active.group, range(active), active.job, active.index);
    let of_job = |change: &&Change| change.job == active.job && change.group != active.group;
    let closing = |change: &&Change| change.step == "arm-read-fence" && change.epoch == active.epoch;
    let Some(closed) = changes.iter().filter(of_job).find(closing) else {
        return Err(format!("{what}, but no group fenced it in that epoch"));
    };
    if (&closed.start, &closed.end) != (&active.start, &active.end) {
        return Err(format!("{what}, but group {} fenced {}", closed.group, range(closed)));
    }
    if closed.version >= active.version {
        return Err(format!("{what} with version {}, but the source had version {}", active.version, closed.version));
    }
    let later = |change: &&Change| change.group == closed.group && change.index > closed.index;
    if let Some(opened) = changes.iter().filter(of_job).filter(later).find(|change| change.step != "release-range") {
        return Err(format!("{what}, but group {} continued with {} at {}", closed.group, opened.step, opened.index));
    }
    if clocks_agree && active.at < closed.at {
        return Err(format!("{what} at time {}, but group {} fenced it at {}", active.at, closed.group, closed.at));
    }
    let scanned = |change: &&Change| change.step == "scanned" && change.armed_at == active.armed_at;
    // A repeated scan for the same arming yields the same checksum.
    let base = changes.iter().filter(|change| change.job == active.job).find(scanned);
    // A link has no scan, and both groups' checksums cover only the tracked writes. A copy without a scan differs from
    // those by the rows that it has copied.
    let rows = base.map_or(0, |base| base.rows).wrapping_add(closed.rows);
    let checksum = base.map_or(0, |base| base.checksum).wrapping_add(closed.checksum);
    if closed.armed_at != active.armed_at || (rows, checksum) != (active.rows, active.checksum) {
        let source = match base {
            Some(_) => "the source had",
            None => "the source checksum is missing, and a link would have",
        };
        return Err(format!(
            "{what} with {} rows, checksum {:032x}; {source} {rows}, {checksum:032x}",
            active.rows, active.checksum
        ));
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn change(group: u64, index: u64, step: &str, (start, end): (&str, &str), version: u64) -> Change {
        Change {
            group,
            index,
            job: if step == "grant-range" { 0 } else { 4 },
            epoch: 1,
            step: step.to_owned(),
            fence: match step {
                "apply-write-fence" => "write-fenced",
                "seal" => "sealed",
                "arm-read-fence" => "read-fenced",
                "arm-migration" | "clear" => "open",
                _ => "",
            }
            .to_owned(),
            start: start.to_owned(),
            end: end.to_owned(),
            version,
            armed_at: 5,
            floor: if step == "activate-range" { 70 } else { 0 },
            rows: 1,
            checksum: 100,
            at: format!("2026-01-01T00:00:{:02}.000000Z", index),
        }
    }

    /// Group 2 initially owns all keys, then c..f moves to group 3.
    pub fn moved() -> Vec<Change> {
        let range = ("c", "f");
        vec![
            change(1, 3, "scanned", range, 0),
            change(2, 1, "grant-range", ("", ""), 1),
            change(2, 5, "arm-migration", range, 1),
            change(2, 20, "apply-write-fence", range, 1),
            change(2, 21, "seal", range, 1),
            change(2, 22, "arm-read-fence", range, 1),
            change(2, 30, "release-range", range, 1),
            Change { rows: 2, checksum: 200, ..change(3, 23, "activate-range", range, 9) },
        ]
    }

    fn problems(changes: Vec<Change>) -> Vec<String> {
        let reported: Vec<(u64, Change)> = changes.into_iter().map(|change| (1, change)).collect();
        check_entries(&reported, true).problems
    }

    #[test]
    fn a_valid_cutover_splits_the_ownership_span() {
        let reported: Vec<(u64, Change)> = moved().into_iter().map(|change| (1, change)).collect();
        let found = check_entries(&reported, true);
        assert_eq!((found.problems, found.moves_compared), (Vec::new(), 1));
        let of = |span: &Span| (span.group, span.start.clone(), span.end.clone(), span.until);
        let spans: Vec<_> = found.spans.iter().map(of).collect();
        let text = str::to_owned;
        let expect = [
            (2, text(""), text("c"), None),
            (2, text("f"), text(""), None),
            (2, text("c"), text("f"), Some(30)),
            (3, text("c"), text("f"), None),
        ];
        assert_eq!(spans, expect);
    }

    #[test]
    fn a_link_has_no_scan_and_must_have_the_tracked_writes() {
        let linked = |checksum| {
            let mut all = moved();
            all[7] = Change { rows: 1, checksum, ..all[7].clone() };
            all.remove(0);
            problems(all)
        };
        assert_eq!(linked(100), [""; 0]);
        assert!(linked(101)[0].contains("a link would have"));
    }

    #[test]
    fn a_join_must_cover_owned_spans_and_take_their_highest_version() {
        let joined = |range, version| {
            problems(vec![
                change(2, 1, "grant-range", ("", "c"), 1),
                change(2, 2, "grant-range", ("c", "f"), 5),
                change(2, 3, "join-intervals", range, version),
                change(2, 4, "release-range", ("b", "d"), version),
            ])
        };
        assert_eq!(joined(("", "f"), 5), Vec::<String>::new());
        assert!(joined(("", "f"), 1)[0].contains("joins") && joined(("", "g"), 5)[0].contains("joins"));
    }

    #[test]
    fn a_required_version_must_rise_and_binds_the_next_owner() {
        let required = |version| {
            let mut all = moved();
            all[3..7].iter_mut().for_each(|change| change.version = version);
            all.push(change(2, 10, "require-version", ("c", "f"), version));
            problems(all)
        };
        assert_eq!(required(8), [""; 0]);
        assert!(required(1)[0].contains("requires 1") && required(10)[0].contains("the source had version 10"));
    }

    #[test]
    fn a_source_may_reach_the_cutovers_version_only_behind_its_read_fence() {
        let required_at = |index| {
            let mut all = moved();
            all[6].version = 9;
            all.push(Change { job: 0, ..change(2, index, "require-version", ("c", "f"), 9) });
            problems(all)
        };
        assert_eq!(required_at(25), [""; 0]);
        assert!(required_at(10)[0].contains("two owners at one version"));
    }

    #[test]
    fn invalid_ownership_changes_are_reported() {
        type Damage = fn(&mut Vec<Change>);
        let table: [(Damage, &str); 10] = [
            (|all| drop(all.remove(5)), "no group fenced it"),
            (|all| all[5].epoch = 0, "no group fenced it"),
            (|all| all.push(change(2, 25, "clear", ("c", "f"), 1)), "continued with clear"),
            (|all| all[7].at = "2026-01-01T00:00:21.999999Z".to_owned(), "fenced it at"),
            (|all| all[7].checksum += 1, "the source had"),
            (|all| drop(all.remove(0)), "the source checksum is missing"),
            (|all| all[7].version = 1, "two owners at one version"),
            (|all| all[6].version = 2, "releases [c, f)"),
            (|all| all.push(change(2, 40, "grant-range", ("x", ""), 12)), "acquires [x, )"),
            (|all| all[5].end = "e".to_owned(), "fenced [c, e)"),
        ];
        for (damage, expect) in table {
            let mut all = moved();
            damage(&mut all);
            let found = problems(all);
            assert!(found.iter().any(|problem| problem.contains(expect)), "{expect}: {found:?}");
        }
    }

    #[test]
    fn replicas_must_agree_on_an_entry_except_for_its_time() {
        let later = |change: Change| Change { at: "2027".to_owned(), ..change };
        let mut reported: Vec<(u64, Change)> = moved().into_iter().map(|change| (1, change)).collect();
        reported.extend(moved().into_iter().map(|change| (2, later(change))));
        assert_eq!(check_entries(&reported, true).problems, Vec::<String>::new());
        reported.push((3, Change { checksum: 7, ..moved().remove(7) }));
        assert!(check_entries(&reported, true).problems[0].starts_with("node 3 logged"));
    }
}
