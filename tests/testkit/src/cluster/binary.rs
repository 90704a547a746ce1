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
    // Tests are in `<profile>/build/<package>/<hash>/out/`, programs in `<profile>/`.
    let depth = if path.ends_with("out") { 4 } else { 0 };
    let path = path.ancestors().nth(depth).unwrap_or(&path).join(name);
    if !path.is_file() {
        return Err(ClusterError::Binary(format!("{} is not built; run `scripts/test TEST_NAME`", path.display())));
    }
    Ok(path)
}

/// Copies the server binary into `dir` and patches its compatibility version stamp, so that it acts as another version.
///
/// # Errors
/// If the binary is missing, does not contain exactly one stamp, or cannot be copied.
pub fn build_with_version(version: &str, dir: &Path) -> Result<PathBuf, ClusterError> {
    const LABEL: &[u8] = b"drover compatibility version: ";
    const VERSION_BYTES: usize = 16;
    let original = drover_binary()?;
    let mut bytes = std::fs::read(&original).map_err(ClusterError::io(format!("reading {}", original.display())))?;
    let found: Vec<usize> = bytes
        .windows(LABEL.len() + 1)
        .enumerate()
        // The label also occurs, without a version, in the code that parses it.
        .filter(|(_, window)| window.starts_with(LABEL) && window[LABEL.len()].is_ascii_digit())
        .map(|(at, _)| at + LABEL.len())
        .collect();
    let (1, true) = (found.len(), version.len() <= VERSION_BYTES) else {
        let why =
            format!("{} needs one version stamp that fits {version:?}, and has {}", original.display(), found.len());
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
