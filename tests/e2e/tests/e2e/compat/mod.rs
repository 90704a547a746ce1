//! Programs and data of release 0.2 keep working. The recorded files are in `tests/e2e/release-0.2/`.

mod adoption;
mod cli;
mod client_api;
mod protos;
mod stored_data;

use std::path::PathBuf;

/// Returns the path of a recorded file. Tests run in their package's directory.
fn recorded(name: &str) -> PathBuf {
    PathBuf::from("release-0.2").join(name)
}

/// Whether the deep tests should overwrite the recorded files with the released binary's output.
fn is_recording() -> bool {
    std::env::var_os("RECORD_RELEASE").is_some()
}

/// Returns the binary of release 0.2, which `scripts/test --deep` builds.
pub fn released_binary() -> PathBuf {
    std::env::var_os("RELEASED_DROVER").expect("RELEASED_DROVER is set; run scripts/test --deep").into()
}

/// Fails unless every released item still exists. Additions are allowed.
fn assert_kept(released: &[String], current: &[String]) {
    assert!(!released.is_empty());
    let missing: Vec<_> = released.iter().filter(|item| !current.contains(item)).collect();
    assert!(missing.is_empty(), "removed or changed since release 0.2: {missing:#?}");
}
