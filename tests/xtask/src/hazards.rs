//! Checks that `docs/internals/hazards.md`, the guard list and the tests in the sources agree.

use std::collections::BTreeSet;

use drover_guards::Guard;

use crate::root;

/// Hazards are numbered from 1 to this value.
const HAZARDS: u32 = 118;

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

/// Returns the name of each function in `source`, and the number in its `Hazard H12.` comment if it has one.
fn parse_functions(source: &str) -> impl Iterator<Item = (String, Option<u32>)> {
    let mut hazard = None;
    source.lines().filter_map(move |line| {
        if let Some(label) = line.trim_start().strip_prefix("/// Hazard H") {
            hazard = Some(label.trim_end_matches('.').parse().unwrap_or_else(|_| panic!("malformed label: {line}")));
        }
        let (name, _) = line.split_once("fn ")?.1.split_once('(')?;
        Some((name.to_owned(), hazard.take()))
    })
}

/// Returns all functions in the sources, with their hazards.
fn functions() -> BTreeSet<(String, Option<u32>)> {
    let mut dirs = vec![root().join("crates"), root().join("tests")];
    let mut found = BTreeSet::new();
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(path).unwrap();
                found.extend(parse_functions(&text));
            }
        }
    }
    found
}

#[test]
fn every_hazard_has_a_row_and_a_witness_with_its_label() {
    let rows = rows();
    let functions = functions();
    assert_eq!(rows.iter().map(|(hazard, _)| *hazard).collect::<Vec<_>>(), (1..=HAZARDS).collect::<Vec<_>>());
    for (hazard, guards) in rows {
        let labelled =
            guards.iter().flat_map(witness_names).any(|test| functions.contains(&(test.to_owned(), Some(hazard))));
        assert!(labelled, "no witness of {guards:?} has the comment `Hazard H{hazard}.`");
    }
}

#[test]
fn every_guard_is_in_the_row_of_its_label() {
    let source = read("crates/base/guards/src/guard.rs");
    let rows = rows();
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
    let functions: BTreeSet<_> = functions().into_iter().map(|(name, _)| name).collect();
    let missing: Vec<_> = Guard::ALL.iter().flat_map(witness_names).filter(|test| !functions.contains(*test)).collect();
    assert!(missing.is_empty(), "guard.rs lists tests that do not exist: {missing:?}");
}

#[test]
fn every_test_label_is_a_known_hazard() {
    for (name, hazard) in functions() {
        let known = hazard.is_none_or(|hazard| (1..=HAZARDS).contains(&hazard));
        assert!(known, "{name} is labelled with an unknown hazard");
    }
}

#[test]
fn rows_and_test_labels_are_parsed() {
    let row = parse_row("| H1 | A `route` is missing | `RoutesTile`, `DeltaFits` |");
    assert_eq!(row, Some((1, vec![Guard::RoutesTile, Guard::DeltaFits])));
    for line in ["# Hazards", "| hazard | what goes wrong | guards |", "| Hot keys | H5 |"] {
        assert_eq!(parse_row(line), None, "{line}");
    }
    let found: Vec<_> = parse_functions("/// Hazard H12.\n#[test]\nfn a() {}\nfn b() {}").collect();
    assert_eq!(found, [("a".to_owned(), Some(12)), ("b".to_owned(), None)]);
}
