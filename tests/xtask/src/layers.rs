//! Keeps the crates in their layers, and the server's modules free of import cycles.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::purity::{dependencies, directory};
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
    assert_eq!(cyclic(modules.clone()), Imports::new());

    for import in ["use crate::node::run;", "use crate::{tls::NodeTls, node};", "super::super::node::run()"] {
        modules.insert("services".to_owned(), imports(import, 2));
        assert!(cyclic(modules.clone()).contains_key("services"), "{import} goes unnoticed");
    }
}

/// The crates of Drover's own gRPC, which nodes also speak among themselves.
const NATIVE: [&str; 7] = ["client", "coordinator", "migrator", "seams", "tls", "transport", "wire"];
/// The folders of `crates/`, lowest first.
const LAYERS: [&str; 7] = ["base", "storage", "cluster", "node", "ports", "server", "tools"];

/// The position of a crate in [`LAYERS`]. The two public libraries use only `base`.
fn rank(package: &str) -> usize {
    let directory = directory(package);
    let layer = match package {
        "drover-server" => "server",
        "drover-client" | "drover-journal" => "base",
        "drover" => "tools",
        _ => directory.parent().unwrap().file_name().unwrap().to_str().unwrap(),
    };
    LAYERS.iter().position(|name| *name == layer).unwrap()
}

/// `package`, and all that it depends on through any chain of the workspace's crates.
fn closure(dependencies: &Imports, package: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut next = vec![package.to_owned()];
    while let Some(package) = next.pop() {
        if found.insert(package.clone()) {
            next.extend(dependencies.get(&package).into_iter().flatten().cloned());
        }
    }
    found
}

/// Each dependency on a higher layer, and each HTTP library below the ports that is not for Drover's own gRPC.
fn leaks(dependencies: &Imports) -> Vec<String> {
    let mut leaks = Vec::new();
    for package in closure(dependencies, "drover").iter().filter(|one| dependencies.contains_key(*one)) {
        let may_use_http =
            rank(package) >= rank("drover-kit") || NATIVE.contains(&package.trim_start_matches("drover-"));
        for used in &dependencies[package] {
            let is_higher = dependencies.contains_key(used) && rank(used) > rank(package);
            if is_higher || (!may_use_http && ["axum", "hyper", "tonic"].contains(&used.as_str())) {
                leaks.push(format!("{package} depends on {used}"));
            }
        }
    }
    leaks
}

#[test]
fn a_crate_depends_only_on_its_own_layer_and_lower_ones() {
    let dependencies = dependencies();
    assert_eq!(leaks(&dependencies), [""; 0]);
    for added in ["drover-resp", "drover-kit", "drover-front", "drover-backup", "axum"] {
        let mut changed = dependencies.clone();
        changed.get_mut("drover-fsm").unwrap().insert(added.to_owned());
        assert_eq!(leaks(&changed), [format!("drover-fsm depends on {added}")]);
    }
}

#[test]
fn only_the_server_depends_on_the_migrator() {
    let dependencies = dependencies();
    let mut users = closure(&dependencies, "drover");
    users.retain(|package| closure(&dependencies, package).contains("drover-migrator"));
    assert_eq!(Vec::from_iter(users), ["drover", "drover-migrator", "drover-server"]);
}
