//! Locates the programs that tests start. Tests never run cargo; `scripts/test` builds everything first.

use std::path::{Path, PathBuf};

use super::ClusterError;

/// Returns the server binary: `DROVER_BIN` if it is set, otherwise the one built with the running test.
///
/// # Errors
/// If the file does not exist.
pub fn drover_binary() -> Result<PathBuf, ClusterError> {
    match std::env::var_os("DROVER_BIN").map(PathBuf::from) {
        Some(path) if path.is_file() => Ok(path),
        Some(path) => Err(ClusterError::Binary(format!("DROVER_BIN={} is not a file", path.display()))),
        None => built_program("drover"),
    }
}

/// Returns the path of a program in the cargo profile directory of the running test.
///
/// # Errors
/// If it has not been built.
pub fn built_program(name: &str) -> Result<PathBuf, ClusterError> {
    let mut path = std::env::current_exe().map_err(ClusterError::io("locating this program"))?;
    path.pop();
    // Tests are in `<profile>/deps/`, programs in `<profile>/`.
    if path.ends_with("deps") {
        path.pop();
    }
    path.push(name);
    if !path.is_file() {
        return Err(ClusterError::Binary(format!("{} is not built; run `scripts/test TEST_NAME`", path.display())));
    }
    Ok(path)
}

/// Copies the server into `dir` and writes another compatibility version over the stamp of the copy: another build, as far as
/// versions go.
///
/// # Errors
/// If there is no server, its stamp is not found exactly once, or the copy cannot be written.
pub fn build_with_version(version: &str, dir: &Path) -> Result<PathBuf, ClusterError> {
    copy_with_version(&drover_binary()?, version, dir)
}

/// As [`build_with_version`], of this server.
///
/// # Errors
/// If its stamp is not found exactly once, or the copy cannot be written.
pub fn copy_with_version(original: &Path, version: &str, dir: &Path) -> Result<PathBuf, ClusterError> {
    const LABEL: &[u8] = b"drover compatibility version: ";
    const VERSION_BYTES: usize = 16;
    let mut bytes = std::fs::read(original).map_err(ClusterError::io(format!("reading {}", original.display())))?;
    let found: Vec<usize> = bytes
        .windows(LABEL.len() + 1)
        .enumerate()
        // The label also stands in the code that looks for it, without a version behind it.
        .filter(|(_, window)| window.starts_with(LABEL) && window[LABEL.len()].is_ascii_digit())
        .map(|(at, _)| at + LABEL.len())
        .collect();
    let (1, true) = (found.len(), version.len() <= VERSION_BYTES) else {
        let why = format!("{} has {} version stamps, and {version:?} has to fit in", original.display(), found.len());
        return Err(ClusterError::Binary(why));
    };
    bytes[found[0]..found[0] + VERSION_BYTES].fill(b' ');
    bytes[found[0]..found[0] + version.len()].copy_from_slice(version.as_bytes());
    let copy = dir.join(format!("drover-{version}"));
    std::fs::write(&copy, bytes).map_err(ClusterError::io(format!("writing {}", copy.display())))?;
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&copy, executable).map_err(ClusterError::io(format!("changing {}", copy.display())))?;
    Ok(copy)
}
