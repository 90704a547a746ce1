//! Restricts the dependencies of crates that must compute the same results on every replica.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

use crate::root;

/// Pure crates and their allowed dependencies. They use no I/O, clock, randomness or async runtime.
const PURE: &[(&str, &[&str])] = &[
    ("drover-types", &["bytes", "drover-guards", "memchr", "serde", "thiserror"]),
    ("drover-catalog", &["bytes", "drover-guards", "drover-types", "thiserror", "xxhash-rust"]),
    ("drover-planner", &["bytesize", "drover-catalog", "drover-guards", "drover-types", "drover-wire"]),
];

/// The state machine's allowed dependencies. It also needs the store, the Raft types, the traits and channels through
/// which Raft calls it, and a way to run blocking work.
const FSM: (&str, &[&str]) = (
    "drover-fsm",
    &[
        "bytes",
        "drover-catalog",
        "drover-guards",
        "drover-mvcc",
        "drover-rafttypes",
        "drover-seams",
        "drover-sort",
        "drover-types",
        "drover-wire",
        "futures",
        "openraft",
        "parking_lot",
        "prost",
        "thiserror",
        "tokio",
        "tracing",
        "xxhash-rust",
    ],
);

/// Returns the directory of a crate under `crates/`.
pub fn directory(package: &str) -> PathBuf {
    let layers = root().join("crates").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut candidates = layers.chain([root().join("crates")]).map(|at| at.join(package.trim_start_matches("drover-")));
    candidates.find(|path| path.join("Cargo.toml").exists()).unwrap_or_else(|| panic!("{package} is not in crates/"))
}

/// Returns each workspace package's direct dependencies, excluding dev-dependencies.
pub fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let args = ["metadata", "--no-deps", "--offline", "--format-version", "1"];
    let output = Command::new(cargo).args(args).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    let packages = metadata["packages"].as_array().unwrap().iter().map(|package| {
        let all = package["dependencies"].as_array().unwrap().iter();
        let built_with =
            all.filter(|dependency| dependency["kind"] != "dev").map(|dependency| text(&dependency["name"]));
        (text(&package["name"]), built_with.collect())
    });
    packages.collect()
}

#[test]
fn deterministic_crates_have_only_allowed_dependencies() {
    let dependencies = dependencies();
    for (package, allowed) in PURE.iter().chain([&FSM]) {
        let allowed: BTreeSet<String> = allowed.iter().map(|&name| name.to_owned()).collect();
        assert_eq!(dependencies[*package], allowed, "{package}");
    }
}

#[test]
fn deterministic_crates_ban_the_same_calls() {
    let bans = |package: &str| std::fs::read_to_string(directory(package).join("clippy.toml")).unwrap();
    for (package, _) in PURE {
        assert_eq!(bans(package), bans(PURE[0].0), "{package}");
    }
    // The state machine bans the same calls but gives different reasons.
    let calls = |text: &str| -> Vec<String> {
        text.lines().filter_map(|line| Some(line.split_once("path = ")?.1.split_once(',')?.0.to_owned())).collect()
    };
    assert_eq!(calls(&bans(FSM.0)), calls(&bans(PURE[0].0)));
}
