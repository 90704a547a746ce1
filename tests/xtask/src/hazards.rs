//! Checks that `docs/internals/hazards.md`, the guard list and the tests in the sources agree.

use std::collections::BTreeSet;

use drover_guards::Guard;

use crate::root;

/// Hazards are numbered from 1 to this value.
const HAZARDS: u32 = 73;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// Returns the code spans in Markdown text.
fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Parses a `| H12 | description | guards |` row. Returns `None` for other lines, and panics on an unknown guard.
fn parse_row(line: &str) -> Option<(u32, Vec<Guard>)> {
    let (hazard, rest) = line.strip_prefix("| H")?.split_once(" | ")?;
    let (_description, guards) = rest.split_once(" | ")?;
    let guard = |name| Guard::by_name(name).unwrap_or_else(|| panic!("H{hazard} lists unknown guard {name}"));
    Some((hazard.parse().ok()?, code_spans(guards).map(guard).collect()))
}

fn rows() -> Vec<(u32, Vec<Guard>)> {
    read("docs/internals/hazards.md").lines().filter_map(parse_row).collect()
}

/// Returns a guard's witness tests, without their module paths.
fn witness_names(guard: &Guard) -> impl Iterator<Item = &'static str> {
    guard.witnesses().iter().filter_map(|witness| witness.test.rsplit("::").next())
}

/// Returns the hazard number in a test name such as `h12_...`.
fn hazard_prefix(test: &str) -> Option<u32> {
    test.strip_prefix('h')?.split_once('_')?.0.parse().ok()
}

/// Returns the names of all functions in the sources.
fn functions() -> BTreeSet<String> {
    let (mut dirs, mut found) = (vec![root().join("crates"), root().join("tests")], BTreeSet::new());
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(path).unwrap();
                let names = text.split("fn ").skip(1).filter_map(|rest| rest.split_once('('));
                found.extend(names.map(|(name, _)| name.to_owned()));
            }
        }
    }
    found
}

#[test]
fn every_hazard_has_a_row_and_a_witness_named_after_it() {
    let rows = rows();
    assert_eq!(rows.iter().map(|(hazard, _)| *hazard).collect::<Vec<_>>(), (1..=HAZARDS).collect::<Vec<_>>());
    for (hazard, guards) in rows {
        let named = guards.iter().flat_map(witness_names).any(|test| hazard_prefix(test) == Some(hazard));
        assert!(named, "no witness of {guards:?} starts with h{hazard}_");
    }
}

#[test]
fn every_guard_is_in_the_row_of_its_label() {
    let (source, rows) = (read("crates/guards/src/guard.rs"), rows());
    for guard in Guard::ALL {
        let (above, _) = source.split_once(&format!("    {}:\n", guard.name())).unwrap();
        let comment = above.lines().rev().map_while(|line| line.trim_start().strip_prefix("///"));
        let label = comment.last().and_then(|first| first.strip_prefix(" H")?.split_once(':')?.0.parse::<u32>().ok());
        let label = label.unwrap_or_else(|| panic!("the comment on {guard:?} must start with one hazard label"));
        let listed = rows.iter().any(|(hazard, guards)| *hazard == label && guards.contains(guard));
        assert!(listed, "{guard:?} is missing from the row of H{label}");
    }
}

/// Covers the prose too, by treating every CamelCase code span as a guard name.
#[test]
fn the_page_names_no_unknown_guard() {
    let page = read("docs/internals/hazards.md");
    let is_camel_case = |span: &&str| span.starts_with(char::is_uppercase) && span.chars().all(char::is_alphanumeric);
    for name in code_spans(&page).filter(is_camel_case) {
        assert!(Guard::by_name(name).is_some(), "docs/internals/hazards.md names unknown guard {name}");
    }
}

#[test]
fn every_witness_exists() {
    let functions = functions();
    let missing: Vec<_> = Guard::ALL.iter().flat_map(witness_names).filter(|test| !functions.contains(*test)).collect();
    assert!(missing.is_empty(), "guard.rs lists tests that do not exist: {missing:?}");
}

#[test]
fn every_test_prefix_is_a_known_hazard() {
    for name in functions() {
        let known = hazard_prefix(&name).is_none_or(|hazard| (1..=HAZARDS).contains(&hazard));
        assert!(known, "{name} is named after an unknown hazard");
    }
}

#[test]
fn rows_and_test_prefixes_are_parsed() {
    let row = parse_row("| H1 | A `route` is missing | `RoutesTile`, `DeltaFits` |");
    assert_eq!(row, Some((1, vec![Guard::RoutesTile, Guard::DeltaFits])));
    for line in ["# Hazards", "| hazard | what goes wrong | guards |", "| Hot keys | H5 |"] {
        assert_eq!(parse_row(line), None, "{line}");
    }
    assert_eq!(["h12_x", "h_x", "hx", "x_h1"].map(hazard_prefix), [Some(12), None, None, None]);
}
