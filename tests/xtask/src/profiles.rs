//! Cargo silently compiles a dependency twice if two profiles differ in any of its settings.

use toml::{Table, Value};

fn profile(manifest: &str, name: &str) -> Value {
    let manifest: Table = std::fs::read_to_string(crate::root().join(manifest)).unwrap().parse().unwrap();
    manifest["profile"][name].clone()
}

#[test]
fn the_tests_compile_dependencies_as_the_release_profile_does() {
    let release = profile("Cargo.toml", "release");
    for manifest in ["Cargo.toml", "tests/sim/Cargo.toml"] {
        let dev = profile(manifest, "dev");
        for setting in ["opt-level", "lto", "panic", "build-override"] {
            assert_eq!(dev.get(setting), release.get(setting), "{setting} in {manifest}");
        }
        for (package, settings) in release["package"].as_table().unwrap() {
            if !package.starts_with("drover") {
                assert_eq!(dev["package"].get(package), Some(settings), "{package} in {manifest}");
            }
        }
    }
}
