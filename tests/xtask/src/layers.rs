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
    let paths = fs::read_dir(root().join("crates/node/server/src")).unwrap().map(|entry| entry.unwrap().path());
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

/// The crates of Drover's own gRPC, which nodes also speak among themselves.
const NATIVE: [&str; 7] = ["client", "coordinator", "migrator", "seams", "tls", "transport", "wire"];
/// The messages and encodings of other protocols.
const CODECS: [&str; 5] = ["awsclient", "dynamotypes", "etcdtypes", "lua", "resp"];
/// Parts of the command line that are clients of another protocol, or read its rows.
const TOOLS: [&str; 2] = ["backup", "bench"];

fn is_one_of(package: &str, names: &[&str]) -> bool {
    package.strip_prefix("drover-").is_some_and(|name| names.contains(&name))
}

/// `package`, and all that it depends on through any chain of the workspace's crates.
fn closure(dependencies: &Imports, package: &str) -> BTreeSet<String> {
    let (mut found, mut next) = (BTreeSet::new(), vec![package.to_owned()]);
    while let Some(package) = next.pop() {
        if found.insert(package.clone()) {
            next.extend(dependencies.get(&package).into_iter().flatten().cloned());
        }
    }
    found
}

/// Each way in which the core reaches a wire protocol. The core is every crate but the codecs, the tools, the server and
/// its ports. A port is a crate on `socket` that only the server and other ports use.
fn leaks(dependencies: &Imports) -> Vec<String> {
    let reaches = |package: &str, other: &str| closure(dependencies, package).contains(other);
    let is_port = |package: &str| {
        let has = |name| dependencies[package].contains(name);
        (has("drover-socket") || has("drover-aws"))
            && dependencies["drover-server"].contains(package)
            && !reaches("drover-adapter", package)
    };
    let is_wire =
        |package: &str| is_one_of(package, &CODECS) || is_one_of(package, &["server", "socket"]) || is_port(package);
    let mut core = closure(dependencies, "drover");
    core.retain(|one| one.starts_with("drover-") && !is_wire(one) && !is_one_of(one, &TOOLS));
    let mut leaks = Vec::new();
    for package in core {
        for used in closure(dependencies, &package).iter().filter(|used| dependencies.contains_key(*used)) {
            let has_http = ["axum", "hyper", "tonic"].iter().any(|library| dependencies[used].contains(*library));
            if is_wire(used) || (has_http && !is_one_of(used, &NATIVE)) {
                leaks.push(format!("{package} depends on {used}"));
            }
        }
    }
    leaks
}

#[test]
fn only_the_server_knows_the_wire_protocols() {
    let dependencies = dependencies();
    assert_eq!(leaks(&dependencies), [""; 0]);
    for added in ["drover-resp", "drover-sqs", "drover-socket", "drover-backup", "axum"] {
        let mut changed = dependencies.clone();
        changed.get_mut("drover-hlc").unwrap().insert(added.to_owned());
        assert!(leaks(&changed).iter().any(|leak| leak.starts_with("drover-fsm ")), "{added} goes unnoticed");
    }
}

#[test]
fn only_the_server_depends_on_the_migrator() {
    let dependencies = dependencies();
    let mut users = closure(&dependencies, "drover");
    users.retain(|package| closure(&dependencies, package).contains("drover-migrator"));
    assert_eq!(Vec::from_iter(users), ["drover", "drover-migrator", "drover-server"]);
}
