//! Checks the relations between cargo's profiles, which break without any warning.

use toml::{Table, Value};

fn profiles() -> Value {
    let manifest: Table = std::fs::read_to_string(crate::root().join("Cargo.toml")).unwrap().parse().unwrap();
    manifest["profile"].clone()
}

#[test]
fn the_tests_compile_dependencies_as_the_quick_profile_does() {
    let profiles = profiles();
    let dev = &profiles["dev"];
    let quick = &profiles["quick"];
    for setting in ["opt-level", "lto", "panic", "build-override"] {
        assert_eq!(dev.get(setting), quick.get(setting), "{setting}");
    }
    for (package, settings) in quick["package"].as_table().unwrap() {
        if !package.starts_with("drover") {
            assert_eq!(dev["package"].get(package), Some(settings), "{package}");
        }
    }
}

#[test]
fn release_and_dist_take_no_shortcut() {
    assert_eq!(profiles().get("release"), None, "`cargo install` must optimize everything");
    assert_eq!(profiles()["dist"]["inherits"].as_str(), Some("release"));
}

#[test]
fn the_scripts_optimize_luau() {
    assert!(profiles()["quick"]["package"]["mlua-sys"]["opt-level"].as_integer() >= Some(2));
}
