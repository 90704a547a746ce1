//! Generates the tables of the manual's page of tested programs, and checks that they agree with the tests.

use std::fs;
use std::path::Path;

use super::table::{DIRECTORIES, TABLE, in_checkout};

const PAGE: &str = "docs/reference/programs.md";
const MARKER: &str = "<!-- The rest is generated from tests/e2e/programs/programs.toml -->\n";
const PORTS: [&str; 5] = ["etcd", "Redis", "DynamoDB", "SQS", "S3"];

fn section(port: &str) -> String {
    let programs = TABLE.values().filter(|row| row.ports.iter().any(|own| own == port));
    let mut rows: Vec<_> =
        programs.map(|row| format!("| {} | {} | {} | {} |\n", row.name, row.version(), row.needs, row.test)).collect();
    rows.sort_by_key(|row| row.to_lowercase());
    format!("\n## {port}\n\n| program | version | needs | test |\n|---|---|---|---|\n{}", rows.concat())
}

/// The code of the tests in `path`, apart from the table's.
fn sources(path: &Path) -> String {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| sources(&entry.unwrap().path())).collect();
    }
    let is_test = path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("programs/table.rs");
    if is_test { fs::read_to_string(path).unwrap() } else { String::new() }
}

#[test]
fn the_page_is_up_to_date() {
    for (id, row) in TABLE.iter() {
        let has_ports = !row.ports.is_empty() && row.ports.iter().all(|port| PORTS.contains(&port.as_str()));
        assert!(has_ports, "the ports of {id} must be among {PORTS:?}");
    }
    let found = fs::read_to_string(in_checkout(PAGE)).unwrap();
    let page = [found.split_once(MARKER).unwrap().0, MARKER, &PORTS.map(section).concat()].concat();
    if std::env::var_os("DROVER_UPDATE_DOCS").is_some() {
        return fs::write(in_checkout(PAGE), page).unwrap();
    }
    assert!(found == page, "{PAGE} is out of date: DROVER_UPDATE_DOCS=1 scripts/test programs::page");
}

#[test]
fn tests_name_every_listed_program_and_look_for_no_other() {
    let code = sources(&in_checkout("tests/e2e/tests/e2e"));
    let is_named = |name: &str| ['"', ' '].iter().any(|end| code.contains(&format!("\"{name}{end}")));
    for id in TABLE.keys() {
        assert!(is_named(id) || TABLE.values().any(|row| row.with.contains(id)), "no test runs {id}");
        assert!(!code.contains(&format!("Command::new(\"{id}\")")), "start {id} with `programs::program`");
    }
    for directory in DIRECTORIES {
        assert!(!is_named(directory), "a test reads {directory}; add its program to programs.toml instead");
    }
}
