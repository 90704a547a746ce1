//! Checks the relations between cargo's profiles, which break without any warning.

use toml::{Table, Value};

fn profile(name: &str) -> Value {
    let manifest: Table = std::fs::read_to_string(crate::root().join("Cargo.toml")).unwrap().parse().unwrap();
    manifest["profile"][name].clone()
}

#[test]
fn the_tests_compile_dependencies_as_the_release_profile_does() {
    let (dev, release) = (profile("dev"), profile("release"));
    for setting in ["opt-level", "lto", "panic", "build-override"] {
        assert_eq!(dev.get(setting), release.get(setting), "{setting}");
    }
    for (package, settings) in release["package"].as_table().unwrap() {
        if !package.starts_with("drover") {
            assert_eq!(dev["package"].get(package), Some(settings), "{package}");
        }
    }
}

#[test]
fn dist_inherits_no_shortcut_from_the_release_profile() {
    let dist = profile("dist");
    for (package, settings) in profile("release")["package"].as_table().unwrap() {
        for (setting, best) in [("opt-level", 3), ("codegen-units", 1)] {
            if settings.get(setting).is_some_and(|value| value.as_integer() != Some(best)) {
                let own = dist["package"].get(package).and_then(|settings| settings.get(setting));
                assert!(own.is_some(), "dist must set the {setting} of {package}");
            }
        }
    }
}
