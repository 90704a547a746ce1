//! Keeps the server's modules free of import cycles, and wire protocols out of the crates below it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::purity::dependencies;
use crate::root;

type Imports = BTreeMap<String, BTreeSet<String>>;

/// The top-level modules that `source` names. Its module is `depth` levels below the crate's root.
fn imports(source: &str, depth: usize) -> BTreeSet<String> {
    let code: Vec<_> = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n").replace(&"super::".repeat(depth), "crate::");
    let name = |path: &str| path.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let paths = code.split("crate::").skip(1).flat_map(|path| match path.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap().split(',').collect(),
        None => vec![path],
    });
    paths.map(name).collect()
}

fn imports_below(path: &Path, depth: usize) -> BTreeSet<String> {
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .flat_map(|entry| imports_below(&entry.unwrap().path(), depth + 1))
            .collect();
    }
    imports(&fs::read_to_string(path).unwrap(), depth - usize::from(path.ends_with("mod.rs")))
}

/// The modules that are part of a cycle or depend on one.
fn cyclic(mut modules: Imports) -> Imports {
    loop {
        let names: BTreeSet<_> = modules.keys().cloned().collect();
        modules.retain(|module, imports| {
            imports.retain(|import| import != module && names.contains(import));
            !imports.is_empty()
        });
        if modules.len() == names.len() {
            return modules;
        }
    }
}

#[test]
fn the_servers_modules_import_each_other_in_one_direction() {
    let paths = fs::read_dir(root().join("crates/server/src")).unwrap().map(|entry| entry.unwrap().path());
    let mut modules: Imports =
        paths.map(|path| (path.file_stem().unwrap().to_str().unwrap().to_owned(), imports_below(&path, 1))).collect();
    // Each module re-exports its own old names from here.
    modules.remove("released");
    assert_eq!(cyclic(modules.clone()), Imports::new());

    for import in ["use crate::node::run;", "use crate::{tls::NodeTls, node};", "super::super::node::run()"] {
        modules.insert("services".to_owned(), imports(import, 2));
        assert!(cyclic(modules.clone()).contains_key("services"), "{import} goes unnoticed");
    }
}

#[test]
fn only_the_server_knows_the_wire_protocols() {
    let dependencies = dependencies();
    for package in ["drover-front", "drover-txn", "drover-config", "drover-datadir", "drover-recovery"] {
        for banned in ["axum", "drover-server", "hyper", "tonic"] {
            assert!(!dependencies[package].contains(banned), "{package} depends on {banned}");
        }
    }
}
